//! Tests of changes to the archive's encryption settings.

use std::path::Path;

use tempfile::TempDir;
use zabra_testkit::{RawClient, RawRequest, ServerProcess};

use super::{archiving_server, file_url, succeed, wait_for_metric, wait_until_archived, zabra};

fn keygen(file: &Path) -> String {
    succeed(zabra(&["archive", "keygen"]).arg(file)).trim().to_owned()
}

fn create(server: &ServerProcess, path: &str) {
    let (mut client, _) = RawClient::connect(server.addr(), 30_000).unwrap();
    assert_eq!(client.call(&RawRequest::create(path, b"", 0)).unwrap().err, 0);
}

/// Replaces the server's settings for encryption with one line, and restarts the server.
fn restart_with(server: &mut ServerProcess, key: &str, value: &str) {
    server.stop().unwrap();
    server.spec_mut().config.remove("archive.recipients");
    server.spec_mut().config.set(key, value);
    server.start().unwrap();
}

#[test]
fn server_writes_clear_text_to_an_encrypted_archive_only_if_encryption_is_ended() {
    let dir = TempDir::new().unwrap();
    let (url, key) = (file_url(&dir.path().join("archive")), keygen(&dir.path().join("key")));
    let mut server = archiving_server(&url).with("archive.recipients", &key).start().unwrap();
    wait_for_metric(&server, "archive_bases", |bases| bases == 1);
    let info = || succeed(&mut zabra(&["archive", "info", &url]));

    restart_with(&mut server, "archive.retention", "1d");
    create(&server, "/secret");
    wait_for_metric(&server, "archive_failing", |failing| failing == 1);
    assert!(info().contains(", encrypted\n"), "{}", info());

    restart_with(&mut server, "archive.endEncryption", "true");
    wait_for_metric(&server, "archive_bases", |bases| bases == 1);
    wait_until_archived(&server);
    assert!(info().contains("only partly encrypted"), "{}", info());
}

#[test]
fn new_key_alone_restores_the_latest_state() {
    let dir = TempDir::new().unwrap();
    let url = file_url(&dir.path().join("archive"));
    let mut server = archiving_server(&url).start().unwrap();
    wait_for_metric(&server, "archive_bases", |bases| bases == 1);
    for name in ["first", "second"] {
        create(&server, &format!("/{name}"));
        let (file, restored) = (dir.path().join(name), dir.path().join(format!("restored-{name}")));
        let key = keygen(&file);
        restart_with(&mut server, "archive.recipients", &key);
        wait_for_metric(&server, "archive_bases", |bases| bases == 1);
        create(&server, &format!("/after-{name}"));
        wait_until_archived(&server);
        succeed(zabra(&["restore", &url, "--drill", "--identity"]).arg(file).arg("--to").arg(restored));
        let info = succeed(&mut zabra(&["archive", "info", &url]));
        assert!(info.contains("only partly encrypted") && info.contains(&key[key.len() - 12..]), "{info}");
    }
}
