//! A distributed lock shared by many workers. Each updates the same account with a read-modify-write, which
//! would lose updates without the lock. One worker crashes while holding the lock.
//!
//! `cargo run -p zabra-recipes --example distributed_lock [hosts]`

#![expect(clippy::print_stdout, reason = "examples print their results")]

mod server;

use std::error::Error;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use zabra_client::Client;
use zabra_recipes::Fence;
use zabra_recipes::lock::{Lock, Mutex};

const WORKERS: u64 = 16;
const DEPOSITS: u64 = 25;

type Failure = Box<dyn Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let (hosts, _server) = server::hosts().await.map_err(|error| error.to_string())?;
    let path = server::unique_path("account");
    let client = Client::connect(&hosts).await?;
    client.create(&path, "0 0").parents().await?;

    // This worker crashes while holding the lock. Closing its client ends the session immediately. After a
    // real crash, the others would wait for the session timeout.
    let crashing = Client::builder().session_timeout(Duration::from_secs(4)).connect(&hosts).await?;
    let guard = Mutex::new(&crashing, format!("{path}-lock"))?.with_data("crashing worker").acquire().await?;
    println!("the worker that will crash holds the lock with fencing token {}", guard.fence());

    let started = Instant::now();
    let mut workers = JoinSet::new();
    for worker in 0..WORKERS {
        workers.spawn(work(hosts.clone(), path.clone(), format!("worker {worker}")));
    }
    let lock = Mutex::new(&client, format!("{path}-lock"))?;
    while lock.participants().await?.len() <= WORKERS as usize {
        tokio::task::yield_now().await;
    }
    println!("{WORKERS} workers are waiting; the lock holder crashes");
    crashing.close().await?;
    println!("the crashed worker lost its lock: {}", guard.lost().await);

    while let Some(done) = workers.join_next().await {
        done??;
    }
    let (balance, _) = read(&client, &path).await?;
    println!(
        "{WORKERS} workers made {DEPOSITS} deposits each in {:?}; balance: {balance}",
        started.elapsed()
    );
    assert_eq!(balance, WORKERS * DEPOSITS);
    client.close().await?;
    Ok(())
}

/// Makes `DEPOSITS` deposits, acquiring the lock for each.
async fn work(hosts: String, path: String, name: String) -> Result<(), Failure> {
    let client = Client::connect(&hosts).await?;
    let lock = Mutex::new(&client, format!("{path}-lock"))?.with_data(name);
    for _ in 0..DEPOSITS {
        let guard = lock.acquire().await?;
        guard.protect(deposit(&client, &path, guard.fence())).await??;
        guard.release().await?;
    }
    Ok(client.close().await?)
}

/// Adds a deposit to the account with a read-modify-write, which must not interleave with another worker's.
/// The account stores the highest fencing token it has seen and accepts only higher ones. This keeps a
/// stalled worker that has lost the lock from corrupting the balance.
async fn deposit(client: &Client, path: &str, fence: Fence) -> Result<(), Failure> {
    let (balance, highest) = read(client, path).await?;
    if fence.get() <= highest {
        return Err(format!("fencing token {fence} is not newer than {highest}").into());
    }
    client.set(path, format!("{} {fence}", balance + 1)).await?;
    Ok(())
}

/// Returns the balance and the highest fencing token seen so far.
async fn read(client: &Client, path: &str) -> Result<(u64, i64), Failure> {
    let (data, _) = client.get(path).await?;
    let text = String::from_utf8(data.to_vec())?;
    let (balance, highest) = text.split_once(' ').ok_or("the account's data must contain two numbers")?;
    Ok((balance.parse()?, highest.parse()?))
}
