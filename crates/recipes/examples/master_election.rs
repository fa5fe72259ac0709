//! Leader election with failover. Every node is a candidate, the elected master does the work, and another
//! node takes over when it leaves.
//!
//! `cargo run -p zabra-recipes --example master_election [hosts]`

#![expect(clippy::print_stdout, reason = "examples print their results")]

mod server;

use std::error::Error;
use std::time::Instant;

use tokio::sync::mpsc;
use zabra_client::Client;
use zabra_recipes::Fence;
use zabra_recipes::leader::{Candidate, LeaderElection};

const NODES: usize = 5;

struct Node {
    client: Client,
    candidate: Candidate,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (hosts, _server) = server::hosts().await?;
    let path = server::unique_path("master");
    let (elected, mut masters) = mpsc::unbounded_channel();

    let mut nodes = Vec::new();
    for number in 0..NODES {
        let client = Client::connect(&hosts).await?;
        let election = LeaderElection::new(&client, &path)?.with_id(number.to_string());
        let elected = elected.clone();
        // The master's task. If leadership is lost, the future is dropped at its next await point.
        let candidate = election.start(move |leadership| {
            let elected = elected.clone();
            async move {
                // This example only reports the new master. Real work would pass the fencing token along with
                // its writes.
                let _ = elected.send((number, leadership.fence()));
                std::future::pending().await
            }
        });
        nodes.push(Some(Node { client, candidate }));
    }

    let mut highest: Option<Fence> = None;
    let mut left = NODES;
    while let Some((master, fence)) = masters.recv().await {
        assert!(Some(fence) > highest, "each master must have a higher fencing token");
        highest = Some(fence);
        println!("node {master} is the master, with fencing token {fence}; {left} nodes are left");
        let node = nodes[master].take().ok_or("a node that is gone cannot be elected")?;
        left -= 1;
        let began = Instant::now();
        if master % 2 == 0 {
            println!("the master resigns");
            node.candidate.close().await;
            node.client.close().await?;
        } else {
            println!("the master loses its session");
            node.client.close().await?;
        }
        if left == 0 {
            break;
        }
        let next = nodes.iter().flatten().next().ok_or("no node is left in the election")?;
        while next.candidate.election().leader().await?.is_none_or(|leader| leader.fence <= fence) {
            tokio::task::yield_now().await;
        }
        println!("a new master was elected after {:?}", began.elapsed());
    }
    Ok(())
}
