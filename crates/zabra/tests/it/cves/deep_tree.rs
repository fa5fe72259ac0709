//! CVE-2026-115448: writing the snapshot of a very deep tree overflowed the stack.
//!
//! The tests write and read trees of more than 100 MB with a debug build. The largest takes three minutes of CPU time.
//! Test tags: timeout=9m

use std::fs;

use zabra_proto::OpCode;
use zabra_testkit::{Body, EnsembleSpec, RawRequest, ServerProcess, Shape, eventually};

use super::{connect, run, spec, succeed};

fn create_chain(server: &ServerProcess, root: &str, depth: usize) {
    let mut zk = connect(server);
    // Each creation makes the server look for recursive watches on all ancestors.
    succeed(&mut zk, &RawRequest::path_and_number(OpCode::AddWatch, "/elsewhere", 1));
    for first in (0..depth).step_by(100) {
        for level in first..first + 100 {
            zk.send(&RawRequest::create(&format!("{root}{}", "/d".repeat(level)), b"", 0)).unwrap();
        }
        (0..100).for_each(|_| assert_eq!(zk.receive_reply(Shape::Path).unwrap().err, 0));
    }
}

#[track_caller]
fn assert_has_chain(server: &ServerProcess, root: &str, depth: usize) {
    let mut zk = connect(server);
    succeed(&mut zk, &RawRequest::path(OpCode::Sync, "/"));
    let count = zk.call(&RawRequest::path(OpCode::GetAllChildrenNumber, root)).unwrap().body;
    assert_eq!(count, Body::Number(depth as i32 - 1));
}

/// Waits for a snapshot that is large enough to have a chain of this depth, and returns its path.
fn large_snapshot(server: &ServerProcess, depth: usize) -> String {
    eventually("the server writes a snapshot", || {
        let files = fs::read_dir(server.data_dir().join("version-2")).unwrap().map(|file| file.unwrap());
        let snapshots = files.filter(|file| {
            let name = file.file_name().into_string().unwrap();
            name.strip_prefix("snapshot.").is_some_and(|zxid| u64::from_str_radix(zxid, 16).is_ok())
        });
        let mut large =
            snapshots.filter(|file| file.metadata().is_ok_and(|it| it.len() >= (depth * depth) as u64));
        large.next().map(|file| file.path().display().to_string())
    })
}

#[test]
#[ignore = "slow"]
fn deep_tree_survives_sync_snapshot_and_restart_of_an_ensemble() {
    /// A recursion with frames of 200 bytes would overflow a thread's stack of 2 MiB. The paths take 144 MB.
    const DEPTH: usize = 12_000;
    /// In milliseconds. On a busy machine, a debug build needs longer than the default for one batch of deep deletions.
    const PATIENCE: &str = "180000";
    let spec = spec().with("commitLogCount", "10").with("snapshotSizeFactor", "-1");
    let spec = spec.with("maxSessionTimeout", PATIENCE);
    let mut ensemble =
        EnsembleSpec::new(spec, 3).with("initLimit", "60").with("syncLimit", "60").start().unwrap();
    let late = ensemble.wait_leader().unwrap() % 3 + 1;
    ensemble.server_mut(late).stop().unwrap();
    create_chain(ensemble.server(late % 3 + 1), "/deep", DEPTH);
    ensemble.start().unwrap();
    large_snapshot(ensemble.server(late), DEPTH);
    // One member now loads the leader's snapshot, and the others replay their logs.
    ensemble.members_mut().for_each(|member| member.server_mut().kill().unwrap());
    ensemble.start().unwrap();
    ensemble.members().for_each(|member| assert_has_chain(member.server(), "/deep", DEPTH));
    run(ensemble.server(late), &["shell", "-timeout", PATIENCE, "deleteall", "/deep"]);
    assert_eq!(run(ensemble.server(late), &["shell", "ls", "/"]).trim(), "[zookeeper]");
}

#[test]
#[ignore = "slow"]
fn tools_handle_a_deep_tree() {
    const DEPTH: usize = 6000;
    let mut server = spec().start().unwrap();
    server.spec_mut().config.set("snapCount", 2);
    create_chain(&server, "/deep", DEPTH);
    server.restart().unwrap();
    let mut zk = connect(&server);
    (0..5).for_each(|_| succeed(&mut zk, &RawRequest::set_data("/", None, -1)));
    let snapshot = large_snapshot(&server, DEPTH);
    server.spec_mut().config.remove("snapCount");
    server.restart().unwrap();
    let address = server.addr().to_string();
    for words in [
        &["data", "snapshot", &snapshot][..],
        &["data", "snapshot", "--json", &snapshot],
        &["data", "export", &snapshot],
        &["data", "summary", &snapshot, "/", "0"],
        &["data", "compare", "-l", &snapshot, "-r", &snapshot, "-b", "0", "-n", "0"],
        &["history", "/deep", "--recursive", "--from", "zoo.cfg"],
        &["backup", "zk.backup", "--from", "zoo.cfg"],
        &["migrate", "verify", "--ignore-problems", "--backup", "zk.backup", &address],
        &["shell", "setquota", "-n", "5", "/deep"],
        &["shell", "ls", "-R", "/deep"],
        &["shell", "tree", "/deep"],
        &["shell", "export", "/deep", "deep.json"],
        &["shell", "deleteall", "/deep"],
        &["restore", "zk.backup", "--path", "/deep", "--yes"],
        &["shell", "mv", "/deep", "/moved"],
        &["shell", "import", "deep.json"],
    ] {
        run(&server, words);
    }
    for root in ["/deep", "/moved"] {
        assert_has_chain(&server, root, DEPTH);
    }
}

/// A deep tree has long paths, of which only a few fit into one request.
#[test]
fn shell_moves_and_deletes_subtrees_with_long_paths() {
    let (server, name) = (spec().start().unwrap(), "n".repeat(30_000));
    let mut zk = connect(&server);
    succeed(&mut zk, &RawRequest::create("/a", b"", 0));
    (0..40).for_each(|number| succeed(&mut zk, &RawRequest::create(&format!("/a/{name}{number}"), b"", 0)));
    run(&server, &["shell", "mv", "/a", "/b"]);
    run(&server, &["shell", "cp", "/b", "/c"]);
    run(&server, &["shell", "deleteall", "/b"]);
    run(&server, &["zkcli", "-server", &server.addr().to_string(), "deleteall", "/c"]);
    assert_eq!(run(&server, &["shell", "ls", "/"]).trim(), "[zookeeper]");
}
