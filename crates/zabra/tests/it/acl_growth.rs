//! `setACL` under a memory limit.
//!
//! Test tags: slow

use zabra_proto::AclEntry;
use zabra_testkit::{Program, RawClient, RawRequest, ServerProcess, ServerSpec, open_acl};
use zabra_types::KeeperError;

const REFUSED: i32 = KeeperError::RuntimeInconsistency.code();
const LIMIT: usize = 48 << 20;
const LARGE_LEN: usize = 500_000;
/// Their large ACLs take twice the limit.
const ZNODES: usize = 200;

fn start() -> (ServerProcess, RawClient) {
    let spec = ServerSpec::new(Program::Native(vec![crate::zabra_bin().into(), "server".into()]));
    let server = spec.with("forceSync", "no").with("memoryLimitBytes", &LIMIT.to_string()).start().unwrap();
    let (mut zk, _) = RawClient::connect(server.addr(), 40_000).unwrap();
    for index in 0..ZNODES {
        assert_eq!(zk.call(&RawRequest::create(&format!("/n{index}"), b"", 0)).unwrap().err, 0);
    }
    (server, zk)
}

/// Gives a znode an open ACL with a further entry of about `len` bytes, which is different for each `user`.
fn set_acl(zk: &mut RawClient, znode: usize, user: usize, len: usize) -> i32 {
    let mut acl = open_acl();
    let id = format!("{user:03}{}:hash", "u".repeat(len));
    acl.push(AclEntry { scheme: Some("digest".into()), id: Some(id.into()), ..acl[0].clone() });
    zk.call(&RawRequest::set_acl(&format!("/n{znode}"), Some(&acl), -1)).unwrap().err
}

#[test]
fn full_server_refuses_large_acls_but_lets_clients_protect_znodes() {
    let (_server, mut zk) = start();
    let refused = (0..ZNODES).find(|&index| set_acl(&mut zk, index, index, LARGE_LEN) == REFUSED);
    let refused = refused.expect("no ACL was refused");
    assert!((LIMIT / 4..LIMIT).contains(&(refused * LARGE_LEN)), "{refused}");
    assert_eq!(set_acl(&mut zk, refused, refused, 900), 0);
    assert_eq!(set_acl(&mut zk, 0, 0, LARGE_LEN - 100), 0);
    assert_eq!(set_acl(&mut zk, 1, 1, 0), 0);
}

#[test]
fn acls_that_replace_a_shared_one_stop_below_the_limit() {
    let (_server, mut zk) = start();
    (0..ZNODES).for_each(|index| assert_eq!(set_acl(&mut zk, index, 0, LARGE_LEN), 0));
    let refused = (0..ZNODES).find(|&index| set_acl(&mut zk, index, index, LARGE_LEN) == REFUSED);
    assert!(refused.is_some_and(|refused| refused * LARGE_LEN < LIMIT), "{refused:?}");
    assert_eq!(set_acl(&mut zk, 1, 1, 0), 0);
}
