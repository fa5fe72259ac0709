//! Data directory locking, and purging of files that are no longer needed.

use super::*;

/// Tries to start a server on a data directory that another server has locked, and returns the error message.
fn in_use_error(config: Config) -> String {
    match TestServer::start_on(config, Arc::new(RealDisk)).map(drop) {
        Err(error @ StartError::InUse { .. }) => error.to_string(),
        other => panic!("two servers on one directory: {other:?}"),
    }
}

#[test]
fn second_server_on_the_same_data_directory_fails_with_an_error_identifying_the_first_server() {
    let dir = tempfile::tempdir().expect("a directory");
    let [data_dir, log_dir, other] = ["data", "log", "other"].map(|name| dir.path().join(name));
    let with = |data_dir: &Path, log_dir: &Path| {
        let mut config = config(data_dir);
        config.storage.data_log_dir = log_dir.to_owned();
        config
    };
    let first = TestServer::start(with(&data_dir, &log_dir));
    let mut zk = client(first.addr());
    assert_eq!(create(&mut zk, "/a", b"x").err, 0);
    let id = format!("in use by process {}", std::process::id());
    for (data_dir, log_dir) in
        [(&data_dir, &log_dir), (&data_dir, &other), (&other, &log_dir), (&other, &data_dir)]
    {
        let error = in_use_error(with(data_dir, log_dir));
        assert!(error.contains(&id) && error.contains(&first.addr().to_string()), "{error}");
    }
    assert_eq!(create(&mut zk, "/b", b"y").err, 0, "the first server keeps serving");
    drop(zk);
    first.stop().expect("the server stops cleanly");

    let second = TestServer::start(with(&data_dir, &log_dir));
    assert_eq!(data(&client(second.addr()).call(&get("/b", false)).expect("a reply")), Some(b"y".to_vec()));
}

#[cfg(target_os = "linux")]
#[test]
fn zookeeper_process_using_the_directory_is_detected() {
    use std::os::unix::fs::PermissionsExt;
    use std::process::{Command, Stdio};

    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    TestServer::start(config(&data_dir)).stop().expect("the server stops cleanly");
    let file = dir.path().join("zoo.cfg");
    std::fs::write(&file, "clientPort=2181\ndataDir = data\n").expect("written");

    // A script's process name is its file name, so this one appears as `java`.
    let java = dir.path().join("java");
    std::fs::write(&java, "#!/bin/sh\necho running\nread line\n").expect("written");
    std::fs::set_permissions(&java, std::fs::Permissions::from_mode(0o755)).expect("made executable");
    let mut zookeeper = Command::new(&java)
        .args(["-Xmx1g", "org.apache.zookeeper.server.quorum.QuorumPeerMain", "zoo.cfg"])
        .current_dir(dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("runs");
    std::io::Read::read_exact(zookeeper.stdout.as_mut().expect("its output"), &mut [0; 8]).expect("it runs");
    let error = in_use_error(config(&data_dir));
    assert!(error.contains(&format!("process {} (Apache ZooKeeper zoo.cfg)", zookeeper.id())), "{error}");
    drop(TestServer::start(config(&dir.path().join("elsewhere"))));

    drop(zookeeper.stdin.take());
    zookeeper.wait().expect("it ends");
    drop(TestServer::start(config(&data_dir)));
}

#[test]
fn default_configuration_purges_old_snapshots() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut config = config(dir.path());
    config.storage.snap_count = 4;
    let server = TestServer::start(config.clone());
    let mut zk = client(server.addr());
    assert_eq!(create(&mut zk, "/a", b"").err, 0);
    let files = |prefix: &str| {
        let entries = std::fs::read_dir(dir.path().join("version-2")).expect("listed").flatten();
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).count()
    };
    let first = dir.path().join("version-2/snapshot.0");
    let mut written = 0;
    while first.exists() {
        written += 1;
        assert!(written < 10_000, "old snapshots are not being purged");
        assert_eq!(zk.call(&set("/a", &[1; 4000])).expect("a reply").err, 0);
    }
    drop(zk);
    server.stop().expect("the server stops cleanly");
    assert!(files("snapshot.") >= 3);
    let server = TestServer::start(config);
    let mut zk = client(server.addr());
    assert_eq!(data(&zk.call(&get("/a", false)).expect("a reply")).map(|data| data.len()), Some(4000));
}
