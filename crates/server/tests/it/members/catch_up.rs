//! A member that joins with a snapshot while clients write.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use zabra_testkit::{Direction, Proxy, Verdict, eventually};

use super::*;

const JOINER: usize = 2;
const NODES: usize = 8;

/// The state of a link that stops reading at NEWLEADER, as a ZooKeeper learner does while it writes a snapshot.
#[derive(Default)]
struct HeldLink {
    new_leaders: AtomicUsize,
    is_released: AtomicBool,
}

fn spec(config: &mut Config, at: usize) -> &mut ServerSpec {
    let Mode::Ensemble(ensemble) = &mut config.mode else { unreachable!("they are members") };
    ensemble.members.servers.values_mut().nth(at).expect("a member")
}

/// Routes the joiner's connections to the leader through a proxy.
fn hold_link(members: &mut Members, leader: usize, link: Arc<HeldLink>) -> Proxy {
    let port = &mut spec(&mut members.configs[JOINER], leader).addresses[0].quorum_port;
    let new_hook = move || {
        let (link, mut seen) = (Arc::clone(&link), Some(Vec::new()));
        move |direction, chunk: &[u8]| {
            if let (Direction::ToClient, Some(bytes)) = (direction, &mut seen) {
                bytes.extend_from_slice(chunk);
                // The packet type and a zxid with counter 0, followed by the length of the membership.
                let is_new_leader =
                    |head: &[u8]| matches!(head, [0, 0, 0, 10, 0, 0, 0, 1..=9, 0, 0, 0, 0, 0, 0, _, _, b's']);
                if bytes.windows(17).any(is_new_leader) {
                    seen = None;
                    link.new_leaders.fetch_add(1, SeqCst);
                    eventually("the link is released", || link.is_released.load(SeqCst).then_some(()));
                }
            }
            Verdict::Forward
        }
    };
    let proxy = Proxy::to(([127, 0, 0, 1], *port).into()).hook(new_hook).start().expect("a proxy");
    *port = proxy.addr().port();
    proxy
}

fn join_during_heavy_writes(role: PeerRole) {
    let mut members = Members::configured(|config| {
        spec(config, JOINER).role = role;
        config.sessions.tick_time = Duration::from_secs(1);
        config.quorum.force_snapshot_sync = true;
        // The leader queues 8 MiB for a learner, and keeps 2 MiB of transactions.
        config.limits.memory_limit = Some(32 << 20);
        // The leader rolls its log several times, and tries to purge the files that the joiner needs.
        config.storage.snap_size_max = Some(4 << 20);
        config.storage.purge.after_snapshots = true;
    });
    (0..JOINER).for_each(|at| members.run(at));
    let leader = members.leader();
    let (mut client, _) = members.client(leader);
    let path = |number: usize| format!("/n{}", number % NODES);
    for number in 0..NODES {
        assert_eq!(call(&mut client, &RawRequest::create(&*path(number), b"", 0)).err, 0);
    }
    let link = Arc::new(HeldLink::default());
    let _proxy = hold_link(&mut members, leader, Arc::clone(&link));
    members.run(JOINER);
    eventually("the leader sends NEWLEADER", || (link.new_leaders.load(SeqCst) > 0).then_some(()));

    let mut write = |number: usize, len| {
        let request = RawRequest::set_data(&*path(number), Some(&vec![number as u8; len]), -1);
        assert_eq!(call(&mut client, &request).err, 0);
    };
    // This exceeds the queue and the socket buffers together.
    (0..160).for_each(|number| write(number, 128 << 10));
    link.is_released.store(true, SeqCst);
    (0..50).for_each(|number| write(number * 2, 100));

    let replicas = [0, 1, JOINER].map(|at| {
        let (mut client, _) = members.client(at);
        assert!(exists(&mut client, &path(0)));
        let read = |number| call(&mut client, &RawRequest::read(OpCode::GetData, &*path(number), false)).body;
        (0..NODES).map(read).collect::<Vec<_>>()
    });
    assert!(replicas.iter().all(|replica| *replica == replicas[leader]), "the replicas differ");
    assert_eq!(link.new_leaders.load(SeqCst), 1, "the member had to synchronize again");
}

/// The memory limit applies to the whole process, which `cargo test` shares between all tests.
fn in_own_process(test: impl FnOnce()) {
    const IS_CHILD: &str = "ZABRA_TEST_OWN_PROCESS";
    if std::env::var_os(IS_CHILD).is_some() {
        return test();
    }
    let mut child = Command::new(std::env::current_exe().expect("the test binary"));
    child.args(["--exact", std::thread::current().name().expect("the test's name")]).env(IS_CHILD, "1");
    let output = child.output().expect("a child process");
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    // A name that matches no test would also exit with 0.
    assert!(output.status.success() && report.contains(" 1 passed"), "{report}");
}

#[test]
fn follower_needs_one_snapshot_despite_heavy_writes() {
    in_own_process(|| join_during_heavy_writes(PeerRole::Participant));
}

#[test]
fn observer_needs_one_snapshot_despite_heavy_writes() {
    in_own_process(|| join_during_heavy_writes(PeerRole::Observer));
}
