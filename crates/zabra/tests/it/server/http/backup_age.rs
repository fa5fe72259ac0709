//! The metrics of the newest backup.

use std::io::Read;

use zabra_testkit::{RawClient, RawRequest, eventually};

use super::{Response, SUPER_USER, Server, head, send};

const TIME: &str = "zabra_backup_timestamp_seconds";

const LOGIN: &str = "Authorization: digest super:secret\r\n";

/// The ways to download all data without `zabra backup`.
const DOWNLOADS: [&str; 3] = ["GET /commands/backup", "GET /commands/snapshot", "POST /api/v1/backup"];

#[test]
fn time_of_a_stored_backup_survives_a_restart() {
    let mut server = Server::start("", SUPER_USER);
    assert_eq!((server.metric(TIME), server.metric("zabra_backup_age_seconds")), (None, None));
    let (is_stored, output) = server.zabra(&["backup", "/dev/full"]);
    assert!(!is_stored && output.contains("No space left"), "{output}");
    assert_eq!(server.metric(TIME), None);

    assert!(server.zabra(&["backup", "zk.backup"]).0);
    let (time, age) = (server.metric(TIME).unwrap(), server.metric("zabra_backup_age_seconds").unwrap());
    server.restart();
    assert_eq!(server.metric(TIME), Some(time));
    assert!(server.metric("zabra_backup_age_seconds").unwrap() > age);
}

// Test tags: slow
#[test]
fn only_complete_downloads_count_as_backups() {
    let server = Server::start("", SUPER_USER);
    let mut zk = RawClient::connect(server.clients, 60_000).unwrap().0;
    // The data exceeds the socket buffers, even after compression.
    let noise = (0..125_000).scan(1_u64, |state, _| {
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        Some(state.to_be_bytes())
    });
    let data: Vec<_> = noise.flatten().collect();
    for number in 0..12 {
        assert_eq!(zk.call(&RawRequest::create(&format!("/n{number}"), &data, 0)).unwrap().err, 0);
    }
    for line in DOWNLOADS {
        let mut status = [0; 12];
        send(server.admin, &head(line, LOGIN)).read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200", "{line}");
    }
    assert_eq!(server.request("GET /commands/snapshot?streaming=false", LOGIN, "").status, 200);
    assert_eq!(server.metric(TIME), None);
    for line in DOWNLOADS {
        let before = server.metric(TIME);
        assert_eq!(Response::read(send(server.admin, &head(line, LOGIN))).status, 200);
        eventually(&format!("{line} counts"), || server.metric(TIME) > before);
    }
}
