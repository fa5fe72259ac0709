//! Tests of the archive settings of `zabra server`.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use tempfile::TempDir;
use zabra_testkit::{RawClient, RawRequest, four_letter, free_port};

use super::{TIMEOUT, archiving_server, file_url, succeed, text, wait_for_metric, zabra};

fn get(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    response
}

#[test]
fn config_check_validates_the_archive_settings_without_writing_anything() {
    let dir = TempDir::new().unwrap();
    let url = format!("archive.url={}", file_url(&dir.path().join("archive")));
    for (lines, is_valid, expected) in [
        (url.clone(), true, "unencrypted"),
        ("archive.url=ftp://host/archive".to_owned(), false, "archive.url: "),
        ("archive.url=file:/mnt/zk".to_owned(), false, "mistyped URL"),
        ("archive.url=s3:/backups/zk".to_owned(), false, "mistyped URL"),
        ("archive.url=s3://bucket/prefix".to_owned(), false, "credentials"),
        (format!("{url}\narchive.recipients=age1wrong"), false, "archive.recipients: "),
        (format!("{url}\narchive.signingKeyFile=missing.key"), false, "archive.signingKeyFile: "),
    ] {
        fs::write(dir.path().join("zoo.cfg"), format!("dataDir=data\nclientPort=2181\n{lines}\n")).unwrap();
        let output = zabra(&["server", "--check", "zoo.cfg"]).current_dir(&dir).output().unwrap();
        assert_eq!(output.status.code(), Some(if is_valid { 0 } else { 2 }), "{lines}: {}", text(&output));
        assert!(text(&output).contains(expected), "{lines}: {}", text(&output));
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}

#[test]
#[cfg(target_os = "linux")]
fn server_has_archiver_threads_only_if_archive_url_is_set() {
    let has_archiver_threads = |server: &zabra_testkit::ServerProcess| {
        let threads = fs::read_dir(format!("/proc/{}/task", server.pid().unwrap())).unwrap();
        let mut names = threads.filter_map(|thread| fs::read(thread.ok()?.path().join("comm")).ok());
        names.any(|name| name.starts_with(b"archive"))
    };
    let dir = TempDir::new().unwrap();
    let archiving = archiving_server(&file_url(dir.path()));
    let plain = zabra_testkit::ServerSpec::new(archiving.program.clone()).start().unwrap();
    let archiving = archiving.start().unwrap();
    wait_for_metric(&archiving, "archive_bases", |bases| bases > 0);
    assert!(has_archiver_threads(&archiving) && !has_archiver_threads(&plain));
}

#[test]
fn unreachable_store_is_reported_without_credentials_while_clients_are_served() {
    let (closed_port, admin_port) = (free_port().unwrap(), free_port().unwrap());
    let server = archiving_server("s3://bucket/prefix")
        .with("archive.s3.endpoint", &format!("http://127.0.0.1:{closed_port}"))
        .with("archive.s3.accessKeyId", "hunter2-id")
        .with_property("zookeeper.archive.s3.secretAccessKey", "hunter2-key")
        .with("admin.enableServer", "true")
        .with("admin.serverAddress", "127.0.0.1")
        .with("admin.serverPort", &admin_port.to_string())
        .start()
        .unwrap();
    let (mut client, _) = RawClient::connect(server.addr(), 30_000).unwrap();
    assert_eq!(client.call(&RawRequest::create("/n", b"", 0)).unwrap().err, 0);
    wait_for_metric(&server, "archive_failing", |failing| failing == 1);
    let problems = get(admin_port, "/api/v1/ensemble");
    assert!(problems.contains("Clients are not affected"), "{problems}");

    let words = ["conf", "envi"].map(|word| four_letter(server.addr(), word, TIMEOUT).unwrap());
    let commands = ["conf", "icfg", "sysp"].map(|name| get(admin_port, &format!("/commands/{name}")));
    for shown in words.into_iter().chain(commands).chain([problems, server.log_tail(1000)]) {
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn stopping_server_archives_its_last_writes_and_logs_the_checkpoint() {
    let dir = TempDir::new().unwrap();
    let url = file_url(dir.path());
    let mut server = archiving_server(&url).with("archive.interval", "1h").start().unwrap();
    wait_for_metric(&server, "archive_bases", |bases| bases > 0);
    let (mut client, _) = RawClient::connect(server.addr(), 30_000).unwrap();
    wait_for_metric(&server, "archive_pieces", |pieces| pieces > 1);
    assert_eq!(client.call(&RawRequest::create("/last", b"", 0)).unwrap().err, 0);
    server.stop().unwrap();
    let history = succeed(&mut zabra(&["history", "/last", "--from", &url]));
    assert!(history.contains("create") && history.contains("127.0.0.1"), "{history}");
    assert!(server.log_tail(1000).contains("archive checkpoint"), "{}", server.log_tail(1000));
    assert!(server.data_dir().join("archive-signing.key.pub").exists());
}
