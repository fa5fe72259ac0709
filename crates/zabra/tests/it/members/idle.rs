//! Members without clients.
//!
//! Test tags: slow

use std::fs;
use std::time::{Duration, Instant};

use zabra_testkit::ServerProcess;

use super::helpers::{voters, wait_until};

/// Returns how often the server's threads have gone to sleep.
fn sleeps(server: &ServerProcess) -> u32 {
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid().unwrap())).unwrap();
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse::<u32>().ok())
    };
    threads.flatten().filter_map(of_thread).sum()
}

/// Ten wake-ups per second are for the leader's heartbeats, and twenty for the member's own pulse, because tokio's
/// timer wheel wakes twice for each long sleep. One calm second is enough, so a busy machine does not matter.
#[test]
fn idle_follower_wakes_up_for_little_more_than_its_heartbeats() {
    let mut spec = voters(3).with("tickTime", "2000");
    // Further network threads would wake each other.
    let zabra = ["env".into(), "TOKIO_WORKER_THREADS=1".into(), crate::zabra_bin().into(), "server".into()];
    spec.server.program = zabra_testkit::Program::Native(zabra.into());
    let mut ensemble = spec.start().unwrap();
    let follower = ensemble.wait_leader().unwrap() % 3 + 1;
    wait_until(ensemble.server_mut(follower), "there are at most 52 wake-ups per second", |server| {
        let (begun, before) = (Instant::now(), sleeps(server));
        std::thread::sleep(Duration::from_secs(1));
        // The count falls if a thread exits.
        let count = sleeps(server).checked_sub(before);
        count.is_some_and(|count| f64::from(count) <= 52.0 * begun.elapsed().as_secs_f64())
    });
}
