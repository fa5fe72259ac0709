//! Tests archiving of an ensemble under load while its servers, network and archive store fail. Afterwards,
//! restored data and the archived history are compared with the writes that the clients made.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use zabra_testkit::{
    Ensemble, EnsembleSpec, JvmOptions, Program, Proxy, Rng, ServerSpec, ZooKeeperInstall, rounds,
};

use super::minio::Minio;
use super::model::{Change, Nodes, Writer, nodes_at, nodes_of};
use super::{
    TIMEOUT, archiving_server, file_url, metric, succeed, wait_for_metric, wait_until_archived, zabra,
};

const WRITERS: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StoreFault {
    Healthy,
    Fails,
    Hangs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerFault {
    KillLeader,
    KillFollower,
    KillAll,
    IsolateLeader,
    IsolateFollower,
}

/// An archive store that a test can make unavailable.
enum Store {
    /// A directory that is accessed through a symbolic link. To simulate an outage, the link is pointed at a
    /// regular file.
    Directory(TempDir),
    /// An S3 server behind a proxy.
    Bucket { proxy: Proxy, _server: Minio },
}

impl Store {
    fn directory() -> Self {
        let dir = TempDir::new().unwrap();
        fs::create_dir(dir.path().join("healthy")).unwrap();
        fs::write(dir.path().join("broken"), "").unwrap();
        let store = Self::Directory(dir);
        store.set(StoreFault::Healthy);
        store
    }

    fn bucket() -> Self {
        let server = Minio::start();
        Self::Bucket { proxy: Proxy::to(server.addr()).start().unwrap(), _server: server }
    }

    fn url(&self) -> String {
        match self {
            Self::Directory(dir) => file_url(&dir.path().join("link/archive")),
            Self::Bucket { proxy, .. } => {
                format!("s3://{}/zoo?endpoint=http://{}", Minio::BUCKET, proxy.addr())
            }
        }
    }

    fn set(&self, fault: StoreFault) {
        match (self, fault) {
            (Self::Directory(dir), _) => {
                let target = if fault == StoreFault::Healthy { "healthy" } else { "broken" };
                symlink(target, dir.path().join("next")).unwrap();
                zabra_system::file::rename(dir.path().join("next"), dir.path().join("link")).unwrap();
            }
            (Self::Bucket { proxy, .. }, StoreFault::Healthy) => proxy.heal(),
            (Self::Bucket { proxy, .. }, StoreFault::Hangs) => proxy.black_hole(),
            (Self::Bucket { proxy, .. }, StoreFault::Fails) => {
                proxy.refuse();
                proxy.cut();
            }
        }
    }
}

/// Returns a `zabra` command that has the credentials for the test's S3 bucket.
fn tool(arguments: &[&str]) -> Command {
    let mut command = zabra(arguments);
    command.env("AWS_ACCESS_KEY_ID", Minio::ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", Minio::SECRET_KEY);
    command
}

/// Three servers that reach each other through proxies.
struct Cluster {
    ensemble: Ensemble,
    /// The proxies between the servers, each with the ids of the two servers that it connects.
    links: Vec<([u8; 2], Proxy)>,
    store: Store,
    /// The number of writes that the clients have completed.
    written: Arc<AtomicUsize>,
}

impl Cluster {
    fn start(store: Store) -> Self {
        let server = archiving_server(&store.url())
            .with("archive.s3.accessKeyId", Minio::ACCESS_KEY)
            .with("archive.s3.secretAccessKey", Minio::SECRET_KEY)
            // Purge all the time, so that the archive depends on the logs that are kept for it.
            .with("snapCount", "30")
            .with("autopurge.purgeInterval", "200ms")
            // A member that received a snapshot has no log before it, so it would leave a gap as the leader.
            .with("commitLogCount", "1000000")
            .with("snapshotSizeFactor", "0");
        let mut ensemble = EnsembleSpec::new(server, 3).with("tickTime", "400").create().unwrap();
        let mut links = Vec::new();
        for (from, to) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
            let target = ensemble.member(to);
            let proxies = [target.quorum_port(), target.election_port()]
                .map(|port| Proxy::to((Ipv4Addr::LOCALHOST, port).into()).start().unwrap());
            let address = target.address(proxies[0].addr().port(), proxies[1].addr().port());
            ensemble.member_mut(from).set_address_of(to, &address);
            links.extend(proxies.map(|proxy| ([from, to], proxy)));
        }
        for member in ensemble.members_mut() {
            // A server asks others to call it back at its own address, which would bypass the proxies. They
            // use their member lists instead if that address is a wildcard.
            let own = format!("0.0.0.0:{}:{}", member.quorum_port(), member.election_port());
            member.set_address_of(member.id(), &own);
        }
        ensemble.start().unwrap();
        let cluster = Self { ensemble, links, store, written: Arc::default() };
        wait_for_metric(cluster.ensemble.server(cluster.leader()), "archive_base_age_ms", |age| age >= 0);
        cluster
    }

    fn leader(&self) -> u8 {
        self.ensemble.wait_leader().unwrap()
    }

    /// Waits until the clients have completed `count` more writes.
    fn let_clients_write(&self, count: usize) {
        let (goal, deadline) = (self.written.load(Relaxed) + count, Instant::now() + TIMEOUT);
        let logs = || {
            self.ensemble
                .members()
                .map(|member| member.server().log_tail(30))
                .collect::<Vec<_>>()
                .join("\n\n")
        };
        while self.written.load(Relaxed) < goal {
            assert!(Instant::now() < deadline, "the clients make no progress:\n{}", logs());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Injects a fault into the archive store and then into the servers, and finally removes both faults. The
    /// clients must keep completing writes throughout.
    #[expect(clippy::print_stderr, reason = "a failure's output must show the fault")]
    fn suffer(&mut self, store_fault: StoreFault, server_fault: ServerFault) {
        eprintln!("store: {store_fault:?}, servers: {server_fault:?}");
        self.store.set(store_fault);
        self.let_clients_write(100);
        let leader = self.leader();
        if store_fault != StoreFault::Healthy {
            wait_for_metric(self.ensemble.server(leader), "archive_lag_ms", |lag| lag > 300);
        }
        let follower = leader % 3 + 1;
        let (killed, isolated) = match server_fault {
            ServerFault::KillLeader => (vec![leader], None),
            ServerFault::KillFollower => (vec![follower], None),
            ServerFault::KillAll => (vec![1, 2, 3], None),
            ServerFault::IsolateLeader => (vec![], Some(leader)),
            ServerFault::IsolateFollower => (vec![], Some(follower)),
        };
        killed.iter().for_each(|&id| self.ensemble.server_mut(id).kill().unwrap());
        let cut = || self.links.iter().filter(|(ends, _)| isolated.is_some_and(|id| ends.contains(&id)));
        cut().for_each(|(_, proxy)| proxy.black_hole());
        if server_fault != ServerFault::KillAll {
            self.let_clients_write(100);
        }
        cut().for_each(|(_, proxy)| proxy.heal());
        self.ensemble.start().unwrap();
        self.let_clients_write(30);
        self.store.set(StoreFault::Healthy);
    }

    /// Runs the clients while injecting each of the `faults`, then stops the servers. Returns the clients'
    /// changes in zxid order.
    fn run(&mut self, faults: &[(StoreFault, ServerFault)]) -> Vec<Change> {
        /// Stops the clients even if the test fails.
        struct StopOnDrop<'a>(&'a AtomicBool);
        impl Drop for StopOnDrop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Relaxed);
            }
        }
        let servers: Vec<SocketAddr> = self.ensemble.members().map(|member| member.server().addr()).collect();
        let (stop, written) = (&AtomicBool::new(false), &*Arc::clone(&self.written));
        let mut changes: Vec<Change> = std::thread::scope(|scope| {
            let writers = (0..WRITERS).map(|number| Writer::new(number, &servers));
            let writers: Vec<_> =
                writers.map(|writer| scope.spawn(move || writer.run(stop, written))).collect();
            let stopper = StopOnDrop(stop);
            self.let_clients_write(30);
            wait_for_metric(self.ensemble.server(self.leader()), "archive_pieces", |pieces| pieces > 2);
            faults.iter().for_each(|&(store_fault, server_fault)| self.suffer(store_fault, server_fault));
            self.let_clients_write(30);
            drop(stopper);
            writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
        });
        wait_until_archived(self.ensemble.server(self.leader()));
        for member in self.ensemble.members_mut() {
            assert_eq!(metric(member.server(), "archive_gaps"), Some(0), "{}", member.server().log_tail(40));
        }
        self.ensemble.members_mut().for_each(|member| member.server_mut().kill().unwrap());
        changes.sort_by_key(|change| change.zxid);
        changes
    }
}

/// Restores the archive to `zxid` in a new directory below `root`.
fn restore(url: &str, zxid: i64, root: &Path) -> PathBuf {
    let dir = root.join("restored");
    succeed(tool(&["restore", url, "--zxid", &format!("{zxid:#x}"), "--drill", "--to"]).arg(&dir));
    dir
}

/// Starts `program` on a copy of a restored directory, and returns the znodes that it serves.
fn served_nodes(program: Program, restored: &Path) -> Nodes {
    let mut server = ServerSpec::new(program).with("preAllocSize", "64").create().unwrap();
    let data = server.data_dir().join("version-2");
    fs::create_dir_all(&data).unwrap();
    for file in fs::read_dir(restored.join("version-2")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), data.join(file.file_name())).unwrap();
    }
    server.start().unwrap();
    nodes_of(server.addr())
}

/// Restores the archive to the last write and to random earlier writes, and compares each restored tree with
/// the model. Every 25th restored tree is also checked by starting ZooKeeper on it.
fn check_restores(url: &str, changes: &[Change], count: usize, zookeeper: Option<&ZooKeeperInstall>) {
    let mut rng = Rng::new(changes.len() as u64);
    for round in 0..count {
        let zxid = if round == 0 { changes.last().unwrap().zxid } else { rng.pick(changes).zxid };
        let root = TempDir::new().unwrap();
        let (restored, expected) = (restore(url, zxid, root.path()), nodes_at(changes, zxid));
        assert_eq!(served_nodes(archiving_server(url).program, &restored), expected, "at {zxid:#x}");
        if let Some(zookeeper) = zookeeper.filter(|_| round % 25 == 0) {
            let program = zookeeper.program(&JvmOptions::small());
            assert_eq!(served_nodes(program, &restored), expected, "ZooKeeper at {zxid:#x}");
        }
    }
}

/// Checks that the archived history lists exactly the changes that the clients made, and never attributes a
/// change to the wrong client.
fn check_history(url: &str, changes: &[Change]) {
    let printed = succeed(&mut tool(&["history", "/", "--recursive", "--json", "--from", url]));
    let lines: Vec<Value> = printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let mut epochs_with_actors = BTreeSet::new();
    for (line, change) in lines.iter().zip(changes) {
        let found = [&line["zxid"], &line["operation"], &line["path"], &line["version"]].map(Value::clone);
        let zxid = format!("{:#x}", change.zxid);
        let expected: [Value; 4] =
            [zxid.into(), change.operation.into(), change.path.as_str().into(), change.version.into()];
        assert_eq!(found, expected);
        if !line["identities"].is_null() {
            assert_eq!(line["identities"], Value::from([format!("digest:{}", change.user)]), "{line}");
            assert_eq!(line["address"], "127.0.0.1", "{line}");
            epochs_with_actors.insert(change.zxid >> 32);
        }
    }
    assert_eq!(lines.len(), changes.len());
    assert!(epochs_with_actors.len() >= 2, "the history names clients only in epochs {epochs_with_actors:?}");
}

#[test]
fn ensemble_archive_matches_the_model_after_a_leader_kill_during_a_store_outage() {
    let mut cluster = Cluster::start(Store::directory());
    let changes = cluster.run(&[(StoreFault::Fails, ServerFault::KillLeader)]);
    let url = cluster.store.url();
    check_restores(&url, &changes, 4, None);
    check_history(&url, &changes);
}

// The test takes an ensemble through fifteen faults, and then starts a server on each of 100 restores.
// Test tags: timeout=10m
#[test]
#[ignore = "slow, and needs MinIO and ZooKeeper"]
fn ensemble_archive_matches_the_model_under_all_faults() {
    use ServerFault::{IsolateFollower, IsolateLeader, KillAll, KillFollower, KillLeader};
    let zookeeper = ZooKeeperInstall::require();
    let mut cluster = Cluster::start(Store::bucket());
    let faults =
        [KillLeader, IsolateLeader, KillAll, KillFollower, IsolateFollower].into_iter().flat_map(|fault| {
            [StoreFault::Fails, StoreFault::Hangs, StoreFault::Healthy]
                .map(|store_fault| (store_fault, fault))
        });
    let changes = cluster.run(&faults.collect::<Vec<_>>().repeat(rounds(1)));
    let url = cluster.store.url();
    check_restores(&url, &changes, 100, Some(&zookeeper));
    check_history(&url, &changes);
    succeed(&mut tool(&["archive", "verify", &url]));
}
