//! Injects a disk fault at every step of a restore, and checks that the restore is atomic and loses no
//! acknowledged write.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use zabra_config::{Endpoint, SnapshotCompression};
use zabra_proto::OpCode;
use zabra_storage::{
    Epochs, Fault, FaultDisk, Loss, inspect_epochs, write_accepted_epoch, write_current_epoch,
};
use zabra_testkit::{Body, RawClient, RawRequest};
use zabra_types::{Epoch, SessionId, Zxid};

use crate::operators::backup::{SUPER_USER, allow_backups};
use crate::operators::common::{TestServer, succeed};
use crate::operators::http::request;

fn start(disk: &FaultDisk) -> TestServer {
    TestServer::start_on(Arc::new(disk.clone()), |config| {
        config.storage.data_dir = PathBuf::from("/data");
        config.admin.enabled = true;
        config.admin.listen = Endpoint::loopback(0);
        allow_backups(config);
    })
}

fn value(client: &mut RawClient) -> Option<Vec<u8>> {
    let reply = client.call(&RawRequest::read(OpCode::GetData, "/n", false)).ok()?;
    match reply.body {
        Body::DataStat(data, _) => data.0,
        body => panic!("{body:?}"),
    }
}

/// Restores a snapshot with a fault injected at the `nth` disk operation, simulates a crash and checks the
/// recovered data. Returns whether the restore performed enough disk operations to hit the fault.
fn restore_with(nth: u64, fault: Fault, loss: Loss) -> bool {
    let disk = FaultDisk::new();
    let running = start(&disk);
    let admin = running.server().admin_address().unwrap();
    let (mut client, session) = running.client();
    succeed(&mut client, &RawRequest::create("/n", b"saved", 0));
    succeed(&mut client, &RawRequest::create("/ephemeral", b"", 1));
    let snapshot = request(admin, "GET", "/commands/snapshot", &[SUPER_USER], b"").body;
    succeed(&mut client, &RawRequest::set_data("/n", Some(b"later"), -1));
    let before = disk.calls();
    disk.fail_at(nth, fault);
    let answer = request(admin, "POST", "/commands/restore", &[SUPER_USER], &snapshot);
    let reached = disk.calls() >= before + nth;

    // A write acknowledged now must survive the crash.
    let written = RawClient::connect(running.address(), 10_000).is_ok_and(|(mut client, _)| {
        client.call(&RawRequest::create("/written", b"", 0)).is_ok_and(|reply| reply.err == 0)
    });
    drop(client);
    running.abandon();
    disk.crash(loss, nth);
    let running = start(&disk);
    let (mut client, _) = running.client();
    let found = value(&mut client).unwrap();
    match answer.status {
        200 => assert_eq!(found, b"saved", "call {nth}"),
        // After a failed restore, the server either kept serving the old data, or stopped and may recover
        // either the old or the restored data.
        500 if written => assert_eq!(found, b"later", "call {nth}"),
        500 => assert!(found == b"saved" || found == b"later", "call {nth}"),
        status => panic!("{status}"),
    }
    let id = SessionId::from_raw(session.session);
    let has_session = RawClient::renew(running.address(), 10_000, id, &session.password).is_ok();
    let has_node = client.call(&RawRequest::read(OpCode::Exists, "/ephemeral", false)).unwrap().err == 0;
    let is_old = found == b"later";
    assert_eq!(
        (has_session, has_node),
        (is_old, is_old),
        "call {nth}: sessions end if and only if the data is restored"
    );
    let there = client.call(&RawRequest::read(OpCode::Exists, "/written", false)).unwrap();
    assert!(there.err == 0 || !written, "call {nth}: an acknowledged write is lost");
    reached
}

// Test tags: slow
#[test]
fn restore_is_atomic_under_disk_faults() {
    for (fault, loss) in [
        (Fault::Io, Loss::Unsynced),
        (Fault::Io, Loss::Prefix),
        (Fault::NoSpace, Loss::Nothing),
        (Fault::ShortWrite, Loss::Unsynced),
        (Fault::PowerLoss, Loss::Unsynced),
        (Fault::PowerLoss, Loss::Scattered),
    ] {
        let reached = (1..60).take_while(|&nth| restore_with(nth, fault, loss)).count();
        assert!((5..59).contains(&reached), "{reached} calls change the disk");
    }
}

#[test]
fn restore_writes_a_higher_epoch_to_the_epoch_files_of_a_former_ensemble_member() {
    let disk = FaultDisk::new();
    let running = start(&disk);
    let (admin, dir) = (running.server().admin_address().unwrap(), Path::new("/data/version-2"));
    let promised = Epoch::new(1 << 20);
    write_accepted_epoch(&disk, dir, promised).unwrap();
    write_current_epoch(&disk, dir, Epoch::new(3)).unwrap();
    let snapshot = request(admin, "GET", "/commands/snapshot", &[SUPER_USER], b"").body;
    let answer = request(admin, "POST", "/commands/restore", &[SUPER_USER], &snapshot);
    let answer: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
    let epoch = Zxid::from_raw(answer["last_zxid"].as_i64().unwrap()).epoch();
    assert!(epoch > promised, "{answer}");
    assert_eq!(inspect_epochs(&disk, dir, Zxid::ZERO).unwrap(), Epochs { accepted: epoch, current: epoch });
}

#[test]
fn restore_rejects_snapshot_exceeding_limit_before_or_after_decompression() {
    const LIMIT: usize = 10_000;
    let running = TestServer::start_with(|config| {
        config.admin.enabled = true;
        config.admin.listen = Endpoint::loopback(0);
        allow_backups(config);
        config.admin.restore_len_max = LIMIT as u64;
        config.storage.snapshot_compression = SnapshotCompression::Gzip;
    });
    let admin = running.server().admin_address().unwrap();
    let snapshot = || request(admin, "GET", "/commands/snapshot", &[SUPER_USER], b"").body;
    let restore = |body: &[u8]| request(admin, "POST", "/commands/restore", &[SUPER_USER], body);
    let (mut client, _) = running.client();
    succeed(&mut client, &RawRequest::create("/n", b"small", 0));
    let small = snapshot();
    succeed(&mut client, &RawRequest::set_data("/n", Some(&[0; LIMIT]), -1));
    let compressed = snapshot();
    assert!(compressed.len() < LIMIT);
    succeed(&mut client, &RawRequest::set_data("/n", Some(b"current"), -1));

    for body in [compressed, vec![0; LIMIT + 1]] {
        let refused = restore(&body);
        assert!(
            refused.status == 413 && refused.text().contains("admin.restore.maxBytes"),
            "{}",
            refused.text()
        );
        assert_eq!(value(&mut client).unwrap(), b"current");
    }
    assert_eq!(restore(&small).status, 200);
    assert_eq!(value(&mut running.client().0).unwrap(), b"small");
}
