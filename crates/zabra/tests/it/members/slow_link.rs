//! Tests of a learner that receives the leader's snapshot over a slow connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use zabra_testkit::{Direction, Proxy, ServerProcess, Verdict};

use super::*;

const MB: usize = 1_000_000;

/// A limit on the total number of bytes that the leader may send over a link.
#[derive(Default)]
struct Valve {
    allowed: AtomicUsize,
    passed: AtomicUsize,
}

impl Valve {
    fn pass(&self, len: usize) {
        while self.passed.load(SeqCst) >= self.allowed.load(SeqCst) {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.passed.fetch_add(len, SeqCst);
    }

    fn open_until(&self, bytes: usize, learner: &ServerProcess) {
        self.allowed.store(bytes, SeqCst);
        helpers::wait_until(learner, "the link has carried enough", |_| self.passed.load(SeqCst) >= bytes);
    }
}

fn peak_memory(server: &ServerProcess) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid().unwrap())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() * 1024
}

/// Tests that an observer syncs a 20 MB database over a throttled connection while writes continue. First,
/// `during_copy` megabytes are written while the snapshot is being sent. Then `after_copy` megabytes are
/// written while the observer is catching up on that first batch.
fn catch_up(during_copy: usize, after_copy: usize) {
    let mut ensemble =
        helpers::voters(1).with_observers(1).with("standaloneEnabled", "false").create().unwrap();
    let (valve, leader) = (Arc::new(Valve::default()), ensemble.member(1));
    let shared = Arc::clone(&valve);
    let proxy = Proxy::to(([127, 0, 0, 1], leader.quorum_port()).into()).hook(move || {
        let valve = Arc::clone(&shared);
        move |direction, bytes: &[u8]| {
            if direction == Direction::ToClient {
                valve.pass(bytes.len());
            }
            Verdict::Forward
        }
    });
    let proxy = proxy.start().unwrap();
    let address = leader.address(proxy.addr().port(), leader.election_port());
    ensemble.member_mut(2).set_address_of(1, &address);
    // Force a snapshot, because the leader could otherwise send the learner its whole transaction log.
    ensemble.server_mut(1).spec_mut().config.set("forceSnapshotSync", true);
    helpers::start(&mut ensemble, &[1]);

    let (mut client, _) = RawClient::connect(ensemble.server(1).addr(), 120_000).unwrap();
    let data = vec![7; MB];
    for node in 0..20 {
        assert_eq!(client.call(&RawRequest::create(&format!("/{node}"), &data, 0)).unwrap().err, 0);
    }
    let mut write = |megabytes| {
        for _ in 0..megabytes {
            assert_eq!(client.call(&RawRequest::set_data("/0", Some(&data), -1)).unwrap().err, 0);
        }
    };
    ensemble.server_mut(2).spawn().unwrap();
    valve.open_until(MB, ensemble.server(2));
    write(during_copy);
    valve.open_until(21 * MB, ensemble.server(2));
    write(after_copy);
    valve.allowed.store(usize::MAX, SeqCst);

    ensemble.server_mut(2).wait_serving().unwrap();
    let learner = helpers::connect(ensemble.server(2), TEST_TIMEOUT);
    learner.sync("/").wait().unwrap();
    let version = learner.exists("/0").wait().unwrap().unwrap().version;
    assert_eq!(usize::try_from(version), Ok(during_copy + after_copy));
    let metrics = four_letter(ensemble.server(1).addr(), "mntr", TEST_TIMEOUT).unwrap();
    assert!(
        metrics.contains("zk_snap_count\t1\n"),
        "the copy restarted\n{}",
        ensemble.server(1).log_tail(20)
    );
    for id in [1, 2] {
        let peak = peak_memory(ensemble.server(id));
        assert!(peak < 250 * MB, "server {id} used {peak} bytes");
    }
}

#[test]
#[ignore = "slow: writes 300 MB"]
fn learner_catches_up_on_writes_made_during_its_snapshot_transfer() {
    catch_up(280, 0);
}

#[test]
#[ignore = "slow: writes 315 MB"]
fn learner_catches_up_on_writes_made_after_its_snapshot_transfer() {
    catch_up(15, 280);
}
