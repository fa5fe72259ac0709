//! Breaks each thing that a restore depends on, and checks that the server reports it.

use std::time::Instant;

use zabra_testkit::{RawClient, RawRequest, Rng, ServerProcess, ServerSpec, free_port};

use super::bucket::Bucket;
use super::{TIMEOUT, metric, text, wait_for_metric, wait_until_archived, zabra};

struct Monitored {
    server: ServerProcess,
    console: String,
}

impl Monitored {
    fn start(spec: ServerSpec) -> Self {
        let port = free_port().unwrap();
        let spec = spec
            .with("admin.enableServer", "true")
            .with("admin.serverAddress", "127.0.0.1")
            .with("admin.serverPort", &port.to_string());
        Self { server: spec.start().unwrap(), console: format!("http://127.0.0.1:{port}") }
    }

    /// Creates `count` znodes, each in its own log piece.
    fn write(&self, count: usize) {
        wait_for_metric(&self.server, "archive_bases", |bases| bases > 0);
        let (mut client, _) = RawClient::connect(self.server.addr(), 30_000).unwrap();
        for _ in 0..count {
            assert_eq!(client.call(&RawRequest::create("/n", b"", 2)).unwrap().err, 0);
            wait_until_archived(&self.server);
        }
    }

    fn restart(&mut self, key: &str, value: &str) {
        self.server.stop().unwrap();
        self.server.spec_mut().config.set(key, value);
        self.server.start().unwrap();
    }

    /// Waits until `zabra status` prints the console's description of a problem, and the metric on which the
    /// alert depends is positive.
    fn assert_reports(&self, problem: &str, metric: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let printed = text(&zabra(&["status", &self.console]).output().unwrap());
            if printed.contains(problem) {
                break;
            }
            assert!(Instant::now() < deadline, "{printed}\n{}", self.server.log_tail(20));
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        wait_for_metric(&self.server, metric, |value| value > 0);
    }

    fn assert_recovers(&self) {
        wait_for_metric(&self.server, "archive_verified_age_ms", |age| age >= 0);
        wait_for_metric(&self.server, "archive_failing", |failing| failing == 0);
    }
}

#[test]
fn failing_base_snapshot_is_reported() {
    let bucket = Bucket::start();
    let mut monitored = Monitored::start(bucket.server().with("archive.url", ""));
    let (mut client, _) = RawClient::connect(monitored.server.addr(), 30_000).unwrap();
    let (mut rng, bytes) = (Rng::new(1), Vec::from_iter(0..=u8::MAX));
    let data: Vec<u8> = (0..50_000).map(|_| *rng.pick(&bytes)).collect();
    assert_eq!(client.call(&RawRequest::create("/large", &data, 0)).unwrap().err, 0);
    bucket.lock().body_len_max = Some(10_000);
    monitored.restart("archive.url", &bucket.url());
    monitored.assert_reports("it has no base snapshot and uploads of one fail", "archive_base_failing");
    let metrics = ["archive_failing", "archive_base_missing", "archive_verified_age_ms"];
    assert_eq!(metrics.map(|name| metric(&monitored.server, name)), [1, 1, -1].map(Some));
    assert!(!zabra(&["status", &monitored.console]).output().unwrap().status.success());

    bucket.lock().body_len_max = None;
    monitored.assert_recovers();
    assert_eq!(metric(&monitored.server, "archive_base_missing"), Some(0));
}

#[test]
fn refused_deletions_are_reported() {
    let bucket = Bucket::start();
    bucket.lock().refuses_deletions = true;
    let mut monitored = Monitored::start(bucket.server());
    monitored.write(3);
    // A server cleans up when it starts.
    monitored.restart("archive.retention", "1d");
    monitored.assert_reports("expired data is not deleted", "archive_cleanup_failing");
    assert_eq!(metric(&monitored.server, "archive_failing"), Some(1));
    bucket.lock().refuses_deletions = false;
    monitored.assert_recovers();
}

#[test]
fn deleted_base_snapshot_is_reported_and_replaced() {
    let bucket = Bucket::start();
    let monitored = Monitored::start(bucket.server().with("archive.verifyInterval", "200ms"));
    monitored.assert_recovers();
    let mut contents = bucket.lock();
    contents.objects.retain(|key, _| !key.ends_with(".000000"));
    contents.body_len_max = Some(0);
    drop(contents);
    monitored.assert_reports("failed its verification", "archive_verify_failing");
    bucket.lock().body_len_max = None;
    monitored.assert_recovers();
    monitored.assert_reports("found damaged or missing data", "archive_damages");
    assert_eq!(metric(&monitored.server, "archive_bases"), Some(2));
}

#[test]
fn failing_store_and_the_resulting_gap_are_reported() {
    let bucket = Bucket::start();
    let mut monitored = Monitored::start(bucket.server());
    monitored.write(1);
    bucket.lock().body_len_max = Some(0);
    let (mut client, _) = RawClient::connect(monitored.server.addr(), 30_000).unwrap();
    monitored.assert_reports("EntityTooLarge", "archive_failing");
    monitored.server.kill().unwrap();
    drop(client);

    // A server without archiving purges the logs that the archive needs.
    monitored.server.spec_mut().config.set("snapCount", "2");
    monitored.server.spec_mut().config.set("autopurge.purgeInterval", "50ms");
    monitored.server.spec_mut().config.set("archive.url", "");
    monitored.server.start().unwrap();
    (client, _) = RawClient::connect(monitored.server.addr(), 30_000).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while monitored.server.data_dir().join("version-2/log.1").exists() {
        assert!(Instant::now() < deadline, "{}", monitored.server.log_tail(20));
        assert_eq!(client.call(&RawRequest::create("/n", b"", 2)).unwrap().err, 0);
    }
    bucket.lock().body_len_max = None;
    monitored.restart("archive.url", &bucket.url());
    monitored.assert_reports("The archive has a gap", "archive_gaps");
    monitored.assert_recovers();
}
