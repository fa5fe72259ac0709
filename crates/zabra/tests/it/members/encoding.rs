//! Data that ZooKeeper encodes differently than Zabra would.

use zabra_client::blocking::Client;
use zabra_testkit::{JvmOptions, ServerProcess, ZooKeeperInstall};
use zabra_types::{Acl, KeeperError, Perms};

use crate::members::TEST_TIMEOUT;
use crate::members::helpers::{connect, start, voters};

const USER: &str = "\u{1f600}";

fn log_in(server: &ServerProcess) -> Client {
    let builder = Client::builder().auth("digest", format!("{USER}:secret")).connect_within(TEST_TIMEOUT);
    builder.connect_blocking(&server.addr().to_string()).unwrap()
}

fn assert_protected(server: &ServerProcess) {
    let owner = log_in(server);
    owner.sync("/").wait().unwrap();
    assert_eq!(&owner.get("/private").wait().unwrap().0[..], b"kept");
    assert!(owner.acl("/private").wait().unwrap().0[0].id.starts_with(&format!("{USER}:")));
    let refused = connect(server, TEST_TIMEOUT).get("/private").wait().unwrap_err();
    assert_eq!(refused.keeper(), Some(KeeperError::NoAuth));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn acl_that_zookeeper_encoded_with_surrogates_is_read_from_proposals_snapshots_and_logs() {
    let mut ensemble = voters(3).create().unwrap();
    ensemble.member_mut(3).set_program(ZooKeeperInstall::require().program(&JvmOptions::small()));
    start(&mut ensemble, &[3, 1]);
    assert_eq!(ensemble.leader(), Some(3));
    let creator = [Acl::new(Perms::ALL, "auth", "")];
    log_in(ensemble.server(3)).create("/private", "kept").acl(creator).wait().unwrap();
    assert_protected(ensemble.server(1));
    start(&mut ensemble, &[2]);
    assert_protected(ensemble.server(2));

    (1..=3).for_each(|id| ensemble.server_mut(id).kill().unwrap());
    let zabra = ensemble.server_mut(1).spec_mut().program.clone();
    ensemble.member_mut(3).set_program(zabra);
    start(&mut ensemble, &[1, 2, 3]);
    (1..=3).for_each(|id| assert_protected(ensemble.server(id)));
}
