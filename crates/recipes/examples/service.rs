//! An example that uses group membership, configuration, a lock and a leader election.
//! docs/start/languages.md shows the same program in seven languages.
//!
//! `cargo run -p zabra-recipes --example service HOSTS`

#![expect(clippy::print_stdout, reason = "examples print their results")]

use zabra_client::Client;
use zabra_recipes::leader::LeaderLatch;
use zabra_recipes::lock::{Lock, Mutex};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = std::env::args().nth(1).ok_or("which server?")?;
    let client = Client::connect(&servers).await?;

    client.create("/app/members/me", "").ephemeral().parents().await?;
    println!("members: {}", client.children("/app/members").await?.join(" "));

    client.create("/app/colour", "green").await?;
    let ((colour, _), changed) = client.get("/app/colour").watch().await?;
    println!("colour: {}", String::from_utf8_lossy(&colour));
    client.set("/app/colour", "blue").await?;
    changed.await;
    println!("colour: {}", String::from_utf8_lossy(&client.get("/app/colour").await?.0));

    let guard = Mutex::new(&client, "/app/lock")?.acquire().await?;
    println!("the lock is ours");
    guard.release().await?;

    let candidate = LeaderLatch::start(&client, "/app/leader", "me")?;
    candidate.leading().await?;
    println!("leading");
    candidate.close().await?;
    Ok(client.close().await?)
}
