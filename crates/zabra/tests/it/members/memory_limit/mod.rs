//! Members in real memory cgroups, with znodes and watches at their full shares. Each test prints the peaks.
//!
//! Test tags: suite=memory-limit

mod container;
mod loads;
mod paused_clients;

use std::fs;

use zabra_proto::OpCode;
use zabra_testkit::{Ensemble, RawClient, RawRequest, ServerProcess, Shape, eventually, four_letter};
use zabra_types::KeeperError;

use self::container::{Cgroup, Volume};
use super::helpers::{start, voters, wait_for_metric, wait_until};
use super::{TEST_TIMEOUT, output_text, repair, zabra};

const LIMIT: usize = 256 << 20;
const REFUSED: i32 = KeeperError::RuntimeInconsistency.code();
const LARGE_LEN: usize = 500_000;
/// The number of large writes during a fault. They add up to 70% of the limit.
const LARGE_WRITES: usize = 360;
const OBSERVER: u8 = 4;

/// Three voters and an observer. The fields are dropped in this order.
struct Rig {
    name: &'static str,
    ensemble: Ensemble,
    cgroups: Vec<Cgroup>,
    volumes: Vec<Volume>,
    watchers: Vec<RawClient>,
    leader: u8,
    follower: u8,
    /// The percentage of the limit that the znodes took when the guard stopped them.
    share: usize,
}

fn percent(bytes: usize) -> usize {
    (bytes * 100 + LIMIT / 2) / LIMIT
}

fn metric(server: &ServerProcess, name: &str) -> Option<usize> {
    let page = four_letter(server.addr(), "mntr", TEST_TIMEOUT).ok()?;
    page.lines().find_map(|line| line.strip_prefix(&format!("zk_{name}\t"))?.parse().ok())
}

/// Returns the peak RSS without the program's file, which is page cache.
fn peak_rss(server: &ServerProcess) -> Option<usize> {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid()?)).ok()?;
    let kib = |name| {
        let value = status.lines().find_map(|line| line.strip_prefix(name))?;
        value.trim().trim_end_matches(" kB").parse::<usize>().ok()
    };
    Some((kib("VmHWM:")? - kib("RssFile:")?) << 10)
}

/// Sends the requests without waiting for replies, and returns the error codes.
fn pipeline(zk: &mut RawClient, requests: &[RawRequest], shape: Shape) -> std::io::Result<Vec<i32>> {
    zk.send_all((1..).zip(requests))?;
    requests.iter().map(|_| Ok(zk.receive_reply(shape)?.err)).collect()
}

impl Rig {
    fn empty(name: &'static str, settings: &[(&str, &str)]) -> Self {
        let volumes: Vec<_> = (1..=OBSERVER).map(|_| Volume::new()).collect();
        let cgroups: Vec<_> = (1..=OBSERVER).map(|id| Cgroup::new(id, LIMIT)).collect();
        let spec = voters(3).with_observers(1).with("syncLimit", "20");
        let spec = settings.iter().fold(spec, |spec, (key, value)| spec.with(key, value));
        let mut ensemble = spec.create().unwrap();
        for ((member, cgroup), volume) in ensemble.members_mut().zip(&cgroups).zip(&volumes) {
            let data = volume.path().join("data");
            zabra_testkit::write_myid(&data, member.id()).unwrap();
            member.set_program(cgroup.server());
            member.server_mut().spec_mut().config.set("dataDir", data.display());
        }
        ensemble.start().unwrap();
        let leader = ensemble.wait_leader().unwrap();
        let follower = leader % 3 + 1;
        let rig = Self { name, ensemble, cgroups, volumes, watchers: Vec::new(), leader, follower, share: 0 };
        let mut zk = rig.client(leader);
        for (path, data) in
            [("/large", &vec![0; LARGE_LEN][..]), ("/small", b""), (repair::PATH, repair::DATA)]
        {
            assert_eq!(zk.call(&RawRequest::create(path, data, 0)).unwrap().err, 0);
        }
        rig
    }

    fn full(name: &'static str, settings: &[(&str, &str)]) -> Self {
        let mut rig = Self::empty(name, settings);
        rig.fill_znodes(4000);
        (1..=OBSERVER).for_each(|id| rig.fill_watches(id));
        rig
    }

    fn server(&self, id: u8) -> &ServerProcess {
        self.ensemble.server(id)
    }

    fn client(&self, id: u8) -> RawClient {
        eventually("a session", || self.try_client(id))
    }

    /// Every wait calls this, so it also ends the test after an OOM kill.
    fn try_client(&self, id: u8) -> Option<RawClient> {
        assert!(self.cgroups.iter().all(|cgroup| cgroup.oom_kills() == 0), "the kernel has killed a member");
        Some(RawClient::connect(self.server(id).addr(), 120_000).ok()?.0)
    }

    fn hang(&self, id: u8) -> container::Hang {
        self.volumes[usize::from(id) - 1].hang()
    }

    /// Creates znodes with `len` bytes of data until the guard refuses them.
    fn fill_znodes(&mut self, len: usize) {
        let (mut zk, data) = (self.client(self.leader), vec![7; len]);
        for batch in 0.. {
            let creates: Vec<_> =
                (0..500).map(|at| RawRequest::create(&format!("/n{batch}-{at}"), &data, 0)).collect();
            if pipeline(&mut zk, &creates, Shape::Path).unwrap().contains(&REFUSED) {
                break;
            }
        }
        self.share = percent(metric(self.server(self.leader), "memory_data_bytes").unwrap());
    }

    /// Sets watches on one member until it refuses even those of a new client.
    fn fill_watches(&mut self, id: u8) {
        let name = "w".repeat(100_000);
        loop {
            let (mut zk, watcher) = (self.client(id), self.watchers.len());
            let watch = |at: usize| RawRequest::read(OpCode::Exists, &format!("/{watcher}-{at}{name}"), true);
            let accepted = (0..).take_while(|at| zk.call(&watch(*at)).unwrap().err != REFUSED).count();
            if accepted == 0 {
                return;
            }
            self.watchers.push(zk);
        }
    }

    /// Overwrites `path` through the member `id`, and repeats the writes that an election interrupts.
    fn overwrite(&self, id: u8, path: &str, len: usize, (batches, each): (usize, usize)) {
        let (mut zk, writes) =
            (self.client(id), vec![RawRequest::set_data(path, Some(&vec![1; len]), -1); each]);
        for _ in 0..batches {
            eventually("the writes succeed", || {
                let is_done = pipeline(&mut zk, &writes, Shape::Stat)
                    .is_ok_and(|errors| errors.iter().all(|error| *error == 0));
                if !is_done {
                    zk = self.client(id);
                }
                is_done
            });
        }
    }

    fn write_large_values(&self, id: u8) {
        self.overwrite(id, "/large", LARGE_LEN, (LARGE_WRITES / 20, 20));
    }

    fn has_logged(&self, id: u8, text: &str) -> bool {
        self.server(id).log_tail(usize::MAX).contains(text)
    }

    /// Checks that all members have the same writes, and that none has exceeded its limit.
    fn finish(&self, share_min: usize) {
        let stats = |id| {
            let mut zk = self.try_client(id)?;
            zk.call(&RawRequest::path(OpCode::Sync, "/")).ok()?;
            let stat = |path| Some(zk.call(&RawRequest::read(OpCode::Exists, path, false)).ok()?.body);
            ["/", "/large", "/small"].into_iter().map(stat).collect::<Option<Vec<_>>>()
        };
        eventually("all members have the same data", || {
            let first = stats(1);
            first.is_some() && (2..=OBSERVER).all(|id| stats(id) == first)
        });
        assert!(
            (1..=OBSERVER).all(|id| peak_rss(self.server(id)).unwrap() < LIMIT),
            "a peak exceeds the limit"
        );
        assert!(self.share >= share_min, "the znodes got only {}% of the limit", self.share);
    }
}

impl Drop for Rig {
    /// Prints the peaks, also after a failure.
    #[expect(clippy::print_stdout, clippy::print_stderr, reason = "the peaks are these tests' result")]
    fn drop(&mut self) {
        println!("{}: znodes {}% of the limit", self.name, self.share);
        let shown =
            |bytes: Option<usize>| bytes.map_or("unknown".to_owned(), |bytes| format!("{}%", percent(bytes)));
        for (id, cgroup) in (1..).zip(&self.cgroups) {
            let role = if id == self.leader {
                "leader"
            } else if id == OBSERVER {
                "observer"
            } else {
                "follower"
            };
            let (rss, all, kills) =
                (shown(peak_rss(self.server(id))), shown(cgroup.peak()), cgroup.oom_kills());
            println!("  {id} {role:8}  peak RSS {rss}, with page cache {all}, OOM kills {kills}");
            if std::thread::panicking() {
                eprintln!("--- server {id}\n{}", self.server(id).log_tail(15));
            }
        }
    }
}

#[test]
#[ignore = "needs root"]
fn learners_with_hung_disks_stay_below_the_limit() {
    let rig = Rig::full("hung disks of a follower and an observer", &[]);
    let hangs = [rig.follower, OBSERVER].map(|id| rig.hang(id));
    rig.write_large_values(rig.leader);
    drop(hangs);
    rig.finish(59);
}

#[test]
#[ignore = "needs root"]
fn hung_follower_with_little_data_stays_below_the_limit() {
    let rig = Rig::empty("hung disk, no data", &[]);
    let hang = rig.hang(rig.follower);
    (0..2).for_each(|_| rig.write_large_values(rig.leader));
    drop(hang);
    rig.finish(0);
}

#[test]
#[ignore = "needs root"]
fn small_znodes_and_writes_stay_below_the_limit_with_a_hung_disk() {
    let mut rig = Rig::empty("hung disk, small znodes and writes", &[]);
    rig.fill_znodes(100);
    (1..=OBSERVER).for_each(|id| rig.fill_watches(id));
    let hang = rig.hang(rig.follower);
    rig.overwrite(rig.leader, "/small", 0, (500, 1000));
    drop(hang);
    rig.finish(59);
}

#[test]
#[ignore = "needs root"]
fn leader_with_a_hung_disk_stays_below_the_limit() {
    let rig = Rig::full("hung disk of the leader", &[]);
    let hang = rig.hang(rig.leader);
    rig.write_large_values(rig.follower);
    drop(hang);
    rig.finish(59);
    assert!(rig.has_logged(rig.follower, "does not complete writes"), "the leader has not handed over");
}

#[test]
#[ignore = "needs root"]
fn frozen_learners_stay_below_the_limit() {
    let rig = Rig::full("frozen follower and observer", &[]);
    [rig.follower, OBSERVER].into_iter().for_each(|id| rig.server(id).pause().unwrap());
    rig.write_large_values(rig.leader);
    [rig.follower, OBSERVER].into_iter().for_each(|id| rig.server(id).resume().unwrap());
    rig.finish(59);
}

#[test]
#[ignore = "needs root"]
fn follower_that_has_missed_an_epoch_stays_below_the_limit() {
    let mut rig = Rig::full("frozen follower, then an election", &[("snapshotSizeFactor", "10")]);
    let (leader, follower) = (rig.leader, rig.follower);
    rig.server(follower).pause().unwrap();
    rig.write_large_values(leader);
    rig.ensemble.server_mut(leader).kill().unwrap();
    start(&mut rig.ensemble, &[leader]);
    rig.server(follower).resume().unwrap();
    rig.finish(59);
}

#[test]
#[ignore = "needs root"]
fn snapshot_transfer_stays_below_the_limit() {
    let rig = Rig::full("snapshot transfer during writes", &[("forceSnapshotSync", "true")]);
    let snapshots = |server: &ServerProcess| metric(server, "snap_count").unwrap();
    let before = snapshots(rig.server(rig.leader));
    rig.server(rig.follower).pause().unwrap();
    wait_for_metric(rig.server(rig.leader), "synced_followers", 1);
    rig.server(rig.follower).resume().unwrap();
    wait_until(rig.server(rig.leader), "a snapshot", |leader| snapshots(leader) > before);
    rig.write_large_values(rig.leader);
    rig.finish(59);
}

#[test]
#[ignore = "needs root"]
fn truncation_stays_below_the_limit() {
    let mut rig = Rig::full("truncation", &[]);
    let (leader, others) = (rig.leader, [rig.follower, rig.follower % 3 + 1]);
    rig.finish(0);
    // Only the leader logs this write, and applies it when it restarts.
    let (mut zk, fsyncs) = (rig.client(leader), metric(rig.server(leader), "cnt_fsynctime"));
    others.into_iter().for_each(|id| rig.server(id).pause().unwrap());
    zk.send(&RawRequest::set_data("/small", Some(b""), -1)).unwrap();
    wait_until(rig.server(leader), "the write is logged", |server| metric(server, "cnt_fsynctime") > fsyncs);
    (1..=3).for_each(|id| rig.ensemble.server_mut(id).kill().unwrap());
    start(&mut rig.ensemble, &others);
    start(&mut rig.ensemble, &[leader]);
    rig.finish(59);
    assert!(rig.has_logged(leader, "truncated the history"));
}

#[test]
#[ignore = "needs root"]
fn repair_stays_below_the_limit() {
    let rig = Rig::full("repair", &[("scrub.interval", "1s")]);
    repair::damage_memory(rig.server(rig.follower));
    wait_until(rig.server(rig.follower), "a repair", |server| {
        metric(server, "data_repairs") == Some(1) || peak_rss(server).is_none()
    });
    rig.finish(59);
}

#[test]
#[ignore = "needs root"]
fn restore_is_refused_until_it_fits_the_limit() {
    let rig =
        Rig::full("restore", &[("DigestAuthenticationProvider.superDigest", super::restoring::SUPER_DIGEST)]);
    let (leader, mut zk) = (rig.server(rig.leader), rig.client(rig.leader));
    let (address, znodes) = (leader.addr().to_string(), metric(leader, "znode_count").unwrap());
    let run =
        |words: &[&str]| zabra(words).args(["-s", &address]).current_dir(leader.home()).output().unwrap();
    assert!(run(&["backup", "zk.backup"]).status.success());
    let refused = output_text(&run(&["restore", "zk.backup", "--yes"]));
    assert!(refused.contains("do not fit beside"), "{refused}");
    assert_eq!(metric(leader, "znode_count"), Some(znodes));

    for batch in 0..znodes / 500 {
        let deletes: Vec<_> = (0..500).map(|at| RawRequest::delete(&format!("/n{batch}-{at}"), -1)).collect();
        pipeline(&mut zk, &deletes, Shape::Nothing).unwrap();
    }
    let restored = run(&["restore", "zk.backup", "--yes"]);
    assert!(restored.status.success(), "{}", output_text(&restored));
    rig.finish(59);
    assert_eq!(metric(rig.server(OBSERVER), "znode_count"), Some(znodes));
    assert!(!(1..=OBSERVER).any(|id| rig.has_logged(id, "the znodes already take")), "the share was lifted");
}

#[test]
#[ignore = "needs root"]
fn backup_in_a_members_container_stops_before_the_kernel_kills_the_member() {
    let mut rig =
        Rig::empty("backup", &[("DigestAuthenticationProvider.superDigest", super::restoring::SUPER_DIGEST)]);
    let backup = |rig: &Rig| {
        let (server, cgroup) = (rig.server(rig.leader), &rig.cgroups[usize::from(rig.leader) - 1]);
        let mut command = cgroup.zabra(&["backup", "zk.backup", "-s", &server.addr().to_string()]);
        command.current_dir(server.home()).output().unwrap()
    };
    let fits = backup(&rig);
    assert!(fits.status.success(), "{}", output_text(&fits));
    rig.fill_znodes(4000);
    let stopped = backup(&rig);
    assert_eq!(stopped.status.code(), Some(6), "{}", output_text(&stopped));
    assert!(output_text(&stopped).contains("outside the server's container"));
    rig.finish(59);
}

#[test]
#[ignore = "needs root"]
fn data_above_a_third_is_exempt_only_if_it_comes_from_an_earlier_release() {
    let mut rig = Rig::empty("restarts with 40% of data", &[]);
    // A lower limit can turn any amount of data into more than a third.
    let marker = rig.volumes[usize::from(rig.follower) - 1].path().join("data/memory-share-applied");
    eventually("the marker exists", || marker.exists());
    let mut zk = rig.client(rig.leader);
    for at in 0..LIMIT / 5 * 2 / LARGE_LEN {
        assert_eq!(zk.call(&RawRequest::create(&format!("/n{at}"), &vec![7; LARGE_LEN], 0)).unwrap().err, 0);
    }
    rig.finish(0);
    for is_upgrade in [false, true] {
        rig.ensemble.server_mut(rig.follower).kill().unwrap();
        if is_upgrade {
            fs::remove_file(&marker).unwrap();
        }
        start(&mut rig.ensemble, &[rig.follower]);
        assert_eq!(rig.has_logged(rig.follower, "the znodes already take"), is_upgrade);
    }
}

#[test]
#[ignore = "needs root"]
fn watches_of_one_member_leave_the_znodes_a_third_of_the_limit() {
    let mut rig = Rig::empty("an observer's watches first, then its disk hangs", &[]);
    rig.fill_watches(OBSERVER);
    assert!(metric(rig.server(OBSERVER), "memory_client_bytes") > Some(LIMIT / 3));
    rig.fill_znodes(4000);
    let hang = rig.hang(OBSERVER);
    rig.write_large_values(rig.leader);
    drop(hang);
    rig.finish(33);
}
