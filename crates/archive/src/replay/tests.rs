//! Tests of replay on data directories with fuzzy snapshots, several epochs and gaps.

use std::fs;
use std::ops::ControlFlow::Continue;
use std::sync::Arc;
use std::time::{Duration, Instant};

use proptest::prelude::*;
use tempfile::TempDir;
use zabra_proto::{AclList, CreateTxn, FieldLimit, SubTxn, Txn, TxnHeader, TxnType, encode_txn};
use zabra_storage::{
    DataDirs, LogOptions, RealDisk, SharedTree, SnapshotOptions, TxnLog, list_logs, write_snapshot,
};
use zabra_tree::{Tree, TreeOptions};
use zabra_types::{Acl, Epoch, OwnerRules, Perms, SessionId, WallTime, Xid, Zxid};

use super::*;

/// A standalone server's files, and the digest of its tree after each transaction.
struct Server {
    _root: TempDir,
    dirs: DataDirs,
    tree: Tree,
    log: TxnLog,
    next: Zxid,
    clock: i64,
    digests: Vec<(Zxid, u64)>,
}

impl Server {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        let dirs = DataDirs::new(root.path(), root.path());
        fs::create_dir(&dirs.logs).unwrap();
        let options = LogOptions {
            dir: dirs.logs.clone(),
            force_sync: false,
            growth: 0,
            file_size_max: None,
            payload_len_max: FieldLimit::default(),
        };
        let log = TxnLog::open(Arc::new(RealDisk), options, Zxid::ZERO);
        let (tree, next) = (Tree::new(TreeOptions::default()), Zxid::new(Epoch::new(1), 1));
        let mut server = Self { _root: root, dirs, tree, log, next, clock: 0, digests: Vec::new() };
        server.snapshot();
        server
    }

    fn commit(&mut self, kind: TxnType, txn: &Txn<'_>) -> Zxid {
        self.clock += 10;
        let (zxid, time) = (self.next, WallTime::from_millis(self.clock));
        let header = TxnHeader {
            session: SessionId::from_raw(7),
            cxid: Xid::default(),
            zxid,
            time,
            kind: kind.code(),
        };
        self.tree.apply(&header, txn, &mut ());
        let mut payload = Vec::new();
        encode_txn(&mut payload, &header, txn, None);
        self.log.append(zxid, &payload).unwrap();
        self.log.flush().unwrap();
        self.digests.push((zxid, self.tree.digest()));
        self.next = zxid.next().unwrap();
        zxid
    }

    fn create(&mut self, path: &str, data: &[u8], ephemeral: bool) -> Zxid {
        let acl = AclList::encode_entries(&[Acl::world(Perms::ALL)]);
        let acl = AclList::from_encoded(&acl).unwrap();
        let parent_cversion = self.tree.get(path.rsplit_once('/').unwrap().0).unwrap().cversion() + 1;
        let create = CreateTxn { path: path.into(), data: Some(data), acl, ephemeral, parent_cversion };
        self.commit(TxnType::Create, &Txn::Create(create))
    }

    /// Creates, changes or deletes one of a few large znodes, so that a snapshot takes several steps.
    fn step(&mut self, choice: u8) {
        let (path, data) = (format!("/n{}", choice % 8), vec![choice; 9000]);
        match self.tree.get(&path).map(|node| node.version() + 1) {
            None => self.create(&path, &data, false),
            Some(_) if choice > 200 => self.commit(TxnType::Delete, &Txn::Delete { path: path.into() }),
            Some(version) => {
                self.commit(TxnType::SetData, &Txn::SetData { path: path.into(), data: Some(&data), version })
            }
        };
    }

    fn elect(&mut self) {
        self.next = Zxid::new(Epoch::new(self.next.epoch().get() + 1), 1);
    }

    fn snapshot(&mut self) {
        let options = SnapshotOptions { sync: false, ..SnapshotOptions::default() };
        write_snapshot(&RealDisk, &self.dirs.snapshots, &self.tree, options).unwrap();
        self.log.roll().unwrap();
    }

    fn files(&self) -> LocalFiles {
        LocalFiles::open(self.dirs.clone(), OwnerRules::default()).unwrap()
    }

    fn rebuild(&self, until: Until) -> Result<Tree, ReplayError> {
        rebuild(&self.files(), until, &|| ()).map(|replayed| replayed.tree)
    }

    fn history(&self, path: &str) -> Vec<String> {
        let mut lines = Vec::new();
        let selection = Selection { path, recursive: true, since: None };
        changes(&self.files(), selection, &mut |event| {
            let text = |state: Option<&NodeState>| {
                String::from_utf8(state.and_then(|state| state.data.clone()).flatten().unwrap_or_default())
                    .unwrap()
            };
            match event {
                Event::Change(Change { kind, path, part, before, after, .. }) => {
                    lines.push(format!("{kind:?} {path} {part:?} {}>{}", text(before), text(after)));
                }
                Event::Gap { .. } => lines.push("gap".to_owned()),
                Event::Start(_) => {}
            }
            Continue(())
        })
        .unwrap();
        lines
    }
}

/// A server that commits a transaction between any two steps of a snapshot.
struct Busy(std::cell::RefCell<Server>, u8);

impl SharedTree for Busy {
    fn with_tree<R>(&self, look: impl FnOnce(&Tree) -> R) -> R {
        look(&self.0.borrow().tree)
    }

    fn pause(&self, written: usize) {
        let mut server = self.0.borrow_mut();
        let choice = (written + server.digests.len() * 61) as u8 ^ self.1;
        server.step(choice);
    }
}

#[test]
fn time_search_warns_if_a_clock_that_ran_ahead_hides_later_transactions() {
    let mut server = Server::new();
    let before = server.create("/before", b"", false);
    server.clock += 1 << 35;
    server.create("/future", b"", false);
    server.clock -= 1 << 35;
    let hidden = server.create("/hidden", b"", false);
    let replayed = rebuild(&server.files(), Until::Time(WallTime::from_millis(1000)), &|| ()).unwrap();
    assert_eq!((replayed.tree.last_zxid(), replayed.unreached), (before, None));
    assert!(replayed.warnings[0].contains(&hidden.to_string()), "{:?}", replayed.warnings);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]
    #[test]
    fn replay_rebuilds_the_exact_data_tree_at_every_zxid(choices in prop::collection::vec(any::<u8>(), 20..40)) {
        let mut server = Server::new();
        for choice in choices {
            server.step(choice);
            if choice % 11 == 0 {
                server.elect();
            } else if choice % 7 == 0 {
                let (dir, busy) = (server.dirs.snapshots.clone(), Busy(server.into(), choice));
                let options = SnapshotOptions { sync: false, ..SnapshotOptions::default() };
                write_snapshot(&RealDisk, &dir, &busy, options).unwrap();
                server = busy.0.into_inner();
            }
        }
        for &(zxid, digest) in &server.digests {
            let tree = server.rebuild(Until::Zxid(zxid)).unwrap();
            prop_assert_eq!((tree.last_zxid(), tree.digest()), (zxid, digest));
        }
        prop_assert_eq!(server.rebuild(Until::End).unwrap().digest(), server.tree.digest());
    }
}

#[test]
fn replay_stops_at_the_first_transaction_after_the_target_time_even_if_the_clock_later_went_back() {
    let mut server = Server::new();
    let first = server.create("/at-10", b"", false);
    server.clock = 90;
    server.create("/at-100", b"", false);
    server.clock = 10;
    let last = server.create("/at-20", b"", false);
    let at = |millis| server.rebuild(Until::Time(WallTime::from_millis(millis))).map(|tree| tree.last_zxid());
    assert_eq!((at(50).unwrap(), at(100).unwrap()), (first, last));
    assert!(matches!(at(9), Err(ReplayError::TimeTooEarly { earliest: Some(time) }) if time.millis() == 10));
}

#[test]
fn replay_target_must_be_a_logged_zxid_or_the_start_of_an_epoch() {
    let mut server = Server::new();
    let first = server.create("/a", b"", false);
    server.elect();
    let last = server.create("/b", b"", false);
    for missing in [first.next().unwrap(), last.next().unwrap(), Zxid::new(Epoch::new(3), 0)] {
        assert!(matches!(server.rebuild(Until::Zxid(missing)), Err(ReplayError::NoSuchZxid { .. })));
    }
    assert_eq!(server.rebuild(Until::Zxid(Zxid::new(last.epoch(), 0))).unwrap().last_zxid(), first);
}

#[test]
fn replay_uses_a_snapshot_to_detect_transactions_missing_from_the_log_at_the_end_of_an_epoch() {
    let mut server = Server::new();
    server.create("/a", b"", false);
    server.log.roll().unwrap();
    let lost = server.create("/b", b"", false);
    server.snapshot();
    server.elect();
    server.create("/c", b"", false);
    fs::remove_file(&list_logs(&RealDisk, &server.dirs.logs).unwrap()[1].path).unwrap();
    assert_eq!(server.history("/"), ["Create /a None >", "gap", "Create /c None >"]);
    assert!(server.rebuild(Until::End).unwrap().get("/b").is_some());

    // The older snapshot and the logs must not be used in place of the damaged snapshot.
    let snapshot = server.dirs.snapshots.join(format!("snapshot.{:x}", lost.raw()));
    let mut bytes = fs::read(&snapshot).unwrap();
    bytes[60] ^= 1;
    fs::write(&snapshot, bytes).unwrap();
    assert!(matches!(server.rebuild(Until::End), Err(ReplayError::Interrupted { .. })));
}

#[test]
fn replaying_a_damaged_log_succeeds_only_if_the_target_zxid_precedes_the_damage() {
    let mut server = Server::new();
    let good = server.create("/a", b"", false);
    server.create("/b", b"damage here", false);
    server.create("/c", b"", false);
    let log = list_logs(&RealDisk, &server.dirs.logs).unwrap().remove(0).path;
    let mut bytes = fs::read(&log).unwrap();
    let at = bytes.windows(6).position(|bytes| bytes == b"damage").unwrap();
    bytes[at] ^= 1;
    fs::write(&log, bytes).unwrap();
    assert!(matches!(server.rebuild(Until::End), Err(ReplayError::Interrupted { last, .. }) if last == good));
    assert_eq!(server.rebuild(Until::Zxid(good)).unwrap().last_zxid(), good);
}

#[test]
fn sequence_counters_reached_after_the_restore_point_are_found_even_if_the_parent_znode_was_deleted() {
    let mut server = Server::new();
    server.create("/app", b"", false);
    let point = server.create("/app/queue", b"", false);
    for _ in 0..3 {
        server.create("/app/queue/item", b"", false);
        server.commit(TxnType::Delete, &Txn::Delete { path: "/app/queue/item".into() });
    }
    server.commit(TxnType::Delete, &Txn::Delete { path: "/app/queue".into() });
    let mut tree = server.rebuild(Until::Zxid(point)).unwrap();
    let (counters, error) = later_counters(&server.files(), &tree, &|| ());
    assert!(error.is_none());
    assert_eq!(tree.raise_sequence_counters(&counters), 1);
    assert_eq!(tree.get("/app/queue").unwrap().cversion(), 3);
}

#[test]
fn znode_history_includes_multi_operations_and_ephemeral_nodes_but_omits_failed_multis() {
    let mut server = Server::new();
    server.create("/app", b"1", false);
    server.create("/apple", b"", false);
    server.create("/app/lock", b"me", true);
    let set = |data: &'static [u8]| SubTxn {
        kind: TxnType::SetData.code(),
        txn: Txn::SetData { path: "/app".into(), data: Some(data), version: 1 },
    };
    let error = SubTxn { kind: TxnType::Error.code(), txn: Txn::Error { code: -101 } };
    server.commit(TxnType::Multi, &Txn::Multi(vec![set(b"failed"), error]));
    server.commit(TxnType::Multi, &Txn::Multi(vec![set(b"2"), set(b"3")]));
    server.commit(TxnType::CloseSession, &Txn::CloseSession { paths: None });
    server.commit(TxnType::DeleteContainer, &Txn::Delete { path: "/app".into() });
    assert_eq!(
        server.history("/app"),
        [
            "Create /app None >1",
            "Create /app/lock None >me",
            "SetData /app Some((1, 2)) 1>2",
            "SetData /app Some((2, 2)) 2>3",
            "SessionEnded /app/lock None me>",
            "Reaped /app None 3>",
        ]
    );
}

fn limits(last: Zxid, memory_max: usize) -> Limits {
    Limits { last, deadline: Instant::now() + Duration::from_secs(3600), memory_max }
}

#[test]
fn an_excerpt_needs_memory_only_for_its_own_znodes() {
    let mut server = Server::new();
    server.create("/small", b"kept", false);
    let mut last = server.create("/large", b"", false);
    for n in 0..40 {
        last = server.create(&format!("/large/{n}"), &[0; 5000], false);
        if n == 19 {
            server.snapshot();
        }
    }
    let (files, in_snapshot) = (server.files(), server.digests[21].0);
    let rebuilt = |first, root: &str, with_data, until| {
        let includes = |path: &str| path.starts_with(root);
        let excerpt = Window::new(&files, first, limits(last, 50_000)).excerpt(&includes, with_data);
        rebuild(&excerpt, Until::Zxid(until), &|| ()).map(|replayed| replayed.tree)
    };
    let small = rebuilt(1, "/small", true, last).unwrap();
    assert!(small.get("/small").unwrap().data() == Some(b"kept") && small.get("/large").is_none());
    // The first exceeds the limit in the snapshot, and the second in the log.
    assert!(matches!(rebuilt(1, "/large", true, in_snapshot), Err(ReplayError::MemoryLimit)));
    assert!(matches!(rebuilt(0, "/large", true, server.digests[20].0), Err(ReplayError::MemoryLimit)));
    assert_eq!(rebuilt(1, "/large", false, last).unwrap().get("/large").unwrap().num_children(), 40);
}

#[test]
fn a_window_ends_at_its_last_zxid_and_its_deadline() {
    let mut server = Server::new();
    let committed = server.create("/a", b"", false);
    server.create("/uncommitted", b"", false);
    let (files, limits) = (server.files(), limits(committed, 1 << 20));
    assert_eq!(
        rebuild(&Window::new(&files, 0, limits), Until::End, &|| ()).unwrap().tree.last_zxid(),
        committed
    );
    let late = Window::new(&files, 0, Limits { deadline: Instant::now(), ..limits });
    assert!(matches!(late.load(0), Err(ReplayError::TimeLimit)));
    assert!(matches!(late.deletions(&|_| true), Err(ReplayError::TimeLimit)));
}

#[test]
fn a_window_lists_the_newest_deletions_that_fit_and_skips_ephemeral_znodes() {
    let mut server = Server::new();
    for (path, ephemeral) in [("/a", false), ("/b", false), ("/c", false), ("/lock", true)] {
        server.create(path, b"", ephemeral);
        server.commit(TxnType::Delete, &Txn::Delete { path: path.into() });
    }
    let (files, last) = (server.files(), server.tree.last_zxid());
    let deletions = Window::new(&files, 0, limits(last, 2500)).deletions(&|_| true).unwrap();
    assert_eq!(deletions.paths, ["/b", "/c"]);
    assert_eq!(deletions.cut.unwrap().0, server.digests[1].0);
}

#[test]
fn an_excerpt_tells_which_transactions_its_fuzzy_snapshot_may_contain() {
    let mut server = Server::new();
    (0..8).for_each(|choice| server.step(choice));
    let (dir, busy) = (server.dirs.snapshots.clone(), Busy(server.into(), 0));
    write_snapshot(&RealDisk, &dir, &busy, SnapshotOptions { sync: false, ..SnapshotOptions::default() })
        .unwrap();
    let mut server = busy.0.into_inner();
    let last = server.create("/after", b"", false);
    let files = server.files();
    let excerpt = Window::new(&files, 1, limits(last, 1 << 20)).excerpt(&|_| true, false);
    let mut settled = Vec::new();
    changes(&excerpt, Selection { path: "/", recursive: true, since: None }, &mut |event| {
        if let Event::Change(change) = event {
            settled.push(excerpt.is_after_snapshot(change.header));
        }
        Continue(())
    })
    .unwrap();
    assert_eq!((settled.first(), settled.last()), (Some(&false), Some(&true)));
}

#[test]
fn logs_without_a_snapshot_are_replayed_only_if_they_start_with_the_first_transaction() {
    for (first, is_whole) in [(1, true), (2, false), (0x1_0000_0001, false)] {
        let mut server = Server::new();
        fs::remove_file(server.dirs.snapshots.join("snapshot.0")).unwrap();
        server.next = Zxid::from_raw(first);
        server.create("/a", b"data", false);
        let files = LocalFiles::open(server.dirs.clone(), OwnerRules::default()).unwrap();
        let digest = rebuild(&files, Until::End, &|| ()).ok().map(|replayed| replayed.tree.digest());
        assert_eq!(digest, is_whole.then(|| server.tree.digest()), "{first:#x}");
    }
}

#[test]
fn a_window_forgets_the_ephemeral_znodes_that_a_close_does_not_list() {
    let mut server = Server::new();
    for number in 0..20 {
        server.create(&format!("/{number}"), b"", true);
        server.commit(TxnType::CloseSession, &Txn::CloseSession { paths: Some(Vec::new()) });
    }
    server.create("/0", b"", false);
    let last = server.commit(TxnType::Delete, &Txn::Delete { path: "/0".into() });
    let files = server.files();
    let window = Window::new(&files, 0, limits(last, 2500));
    assert_eq!(window.deletions(&|_| true).unwrap().paths, ["/0"]);
    window.excerpt(&|_| true, false).read(Zxid::ZERO, &mut |_| Ok(Continue(()))).unwrap();
}
