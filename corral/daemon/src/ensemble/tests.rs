//! The size of the embedded servers' transaction logs.

use super::server::Seat;
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn standalone_server_purges_its_first_log_while_a_record_is_rewritten() {
    let data = tempfile::tempdir().unwrap();
    let server = start_standalone(data.path()).await.unwrap();
    let client = Client::builder().session_timeout(Duration::from_secs(120));
    let client = client.connect(&server.connect_string()).await.unwrap();
    let (first_log, record) = (server.data_dir().join("version-2/log.1"), vec![b'x'; 1_000_000]);
    let mut written_mb = 0;
    assert!(first_log.exists());
    while first_log.exists() {
        // Four snapshots are due within 90 MB. The rest allows for those that a busy machine skips.
        assert!(written_mb < 1000, "the first log is still there");
        client.set("/", &record).await.unwrap();
        written_mb += 1;
    }
}

#[test]
fn voter_limits_its_log_and_purges_after_each_snapshot() {
    let (data, key) = (tempfile::tempdir().unwrap(), CloudKey::generate());
    let (files, mode) = (EnsembleFiles::write(data.path(), &key).unwrap(), TlsMode::Required);
    let digest = Peers::new(Transport::new(&files).unwrap(), &key).super_digest();
    let (records, address) = (Records::of(data.path()), SocketAddr::from(([127, 0, 0, 1], 2181)));
    records.set_id(1).unwrap();
    let server = Server::new(records, address, mode, files, digest, key.password_mask());
    let roster = Roster::of_founders(&[address]);
    let seat = Seat { id: 1, members: Members::Fixed(roster), may_create: true };
    let storage = server.config(&seat, mode).unwrap().storage;
    assert_eq!((storage.snap_size_max, storage.purge.after_snapshots), (Some(LOG_KIB_MAX << 10), true));
}
