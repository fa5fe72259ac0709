//! An example of a naming service based on sequential znodes. Each worker gets a name that has never been
//! used before, and other workers can look it up by that name. The name is removed when the worker's session
//! ends.
//!
//! `cargo run -p zabra-recipes --example naming [hosts]`

#![expect(clippy::print_stdout, reason = "examples print their results")]

mod server;

use std::collections::BTreeSet;
use std::error::Error;

use zabra_client::Client;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (hosts, _server) = server::hosts().await?;
    let names = server::unique_path("names");
    let reader = Client::connect(&hosts).await?;
    reader.ensure_path(&names).await?;

    let mut workers = Vec::new();
    for port in 4000..4005 {
        let client = Client::connect(&hosts).await?;
        // A protected create puts a GUID in the znode's name, so that the client can find the znode again if
        // the reply is lost.
        let created = client
            .create(format!("{names}/worker-"), format!("127.0.0.1:{port}"))
            .ephemeral()
            .sequential()
            .protected()
            .await?;
        let name = name_of(&created.path);
        println!("port {port} is called {name}");
        workers.push((client, name, created.path));
    }
    let given: BTreeSet<&str> = workers.iter().map(|(_, name, _)| name.as_str()).collect();
    assert_eq!(given.len(), workers.len(), "names must be unique");

    let (_, name, path) = &workers[3];
    let (address, _) = reader.get(path).await?;
    println!("{name} is at {}", String::from_utf8_lossy(&address));
    assert_eq!(address, "127.0.0.1:4003");

    // Names are never reused, because a parent's sequence number only increases.
    let (client, gone, path) = workers.remove(0);
    client.close().await?;
    assert!(reader.exists(&path).await?.is_none());
    let again = reader.create(format!("{names}/worker-"), "elsewhere").ephemeral().sequential().await?;
    println!("{gone} is gone; the next is {}", name_of(&again.path));
    assert_ne!(name_of(&again.path), gone);
    Ok(())
}

/// Returns the znode's name from `worker-` onwards, without the GUID prefix that a protected create adds.
fn name_of(path: &str) -> String {
    path.rfind("worker-").map_or_else(String::new, |at| path[at..].to_owned())
}
