//! Group membership. Workers join a group, and a monitor keeps a list of them. One worker leaves, and another
//! loses its session.
//!
//! `cargo run -p zabra-recipes --example group_membership [hosts]`

#![expect(clippy::print_stdout, reason = "examples print their results")]

mod server;

use std::error::Error;

use zabra_client::Client;
use zabra_recipes::membership::{GroupMember, Members};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (hosts, _server) = server::hosts().await?;
    let group = server::unique_path("workers");
    let join = async |id: &str, address: &'static str| {
        let client = Client::connect(&hosts).await?;
        let member = GroupMember::join(&client, &group, id, address).await?;
        Ok::<_, Box<dyn Error>>((client, member))
    };
    let (_client, first) = join("worker-1", "10.0.0.1:9000").await?;

    let monitor = Client::connect(&hosts).await?;
    let members = Members::of(&monitor, &group).await?;
    let (second_client, _second) = join("worker-2", "10.0.0.2:9000").await?;
    let _third = join("worker-3", "10.0.0.3:9000").await?;
    wait_for(&members, &["worker-1", "worker-2", "worker-3"]).await?;

    first.leave().await?;
    wait_for(&members, &["worker-2", "worker-3"]).await?;

    // The session of a crashed worker ends in the same way, after its timeout.
    second_client.close().await?;
    wait_for(&members, &["worker-3"]).await
}

/// Waits until the group has exactly these members, and prints them.
async fn wait_for(members: &Members, expected: &[&str]) -> Result<(), Box<dyn Error>> {
    let mut events = members.events();
    while !members.current().keys().eq(expected) {
        events.next().await.ok_or("the monitor's client was closed")?;
    }
    println!("members: {}", expected.join(", "));
    Ok(())
}
