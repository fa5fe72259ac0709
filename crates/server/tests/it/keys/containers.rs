//! Deletion of empty containers and expired TTL znodes: `znode.container.*`.

use zabra_proto::OpCode;
use zabra_testkit::{RawClient, RawRequest, eventually, open_acl};

use crate::keys::test_server::*;

fn create_as(op: OpCode, path: &str, flags: i32, ttl_ms: i64) -> RawRequest {
    RawRequest::create_with(op, path, Some(b""), Some(&open_acl()), flags, ttl_ms)
}

fn container(zk: &mut RawClient, path: &str) {
    assert_eq!(err(zk, &create_as(OpCode::CreateContainer, path, 4, 0)), 0);
}

/// Creates a container, then creates and deletes a child, leaving it empty.
fn used_container(zk: &mut RawClient, path: &str) {
    container(zk, path);
    let child = format!("{path}/child");
    assert_eq!(create(zk, &child, b"").err, 0);
    assert_eq!(err(zk, &RawRequest::delete(&child, -1)), 0);
}

fn is_gone(zk: &mut RawClient, path: &str) -> bool {
    err(zk, &get(path)) == -101
}

#[test]
fn periodic_check_deletes_emptied_containers_and_expired_ttl_nodes() {
    for ttl_keys in
        ["", "extendedTypesEnabled=true\n", "extendedTypesEnabled=true\nemulate353TTLNodes=true\n"]
    {
        let server = TestServer::start(&format!("-Dznode.container.checkIntervalMs=20\n{ttl_keys}"));
        let mut zk = server.client();
        container(&mut zk, "/new");
        used_container(&mut zk, "/used");
        if !ttl_keys.is_empty() {
            assert_eq!(err(&mut zk, &create_as(OpCode::CreateTtl, "/brief", 5, 1)), 0);
            assert_eq!(err(&mut zk, &create_as(OpCode::CreateTtl, "/long", 5, 10_000_000)), 0);
            eventually("the node expires", || is_gone(&mut zk, "/brief"));
            assert!(!is_gone(&mut zk, "/long"));
        }
        eventually("the container is deleted", || is_gone(&mut zk, "/used"));
        assert!(!is_gone(&mut zk, "/new"), "a container that never had children is kept");
    }
}

#[test]
fn container_that_never_had_children_is_deleted_after_the_max_never_used_interval() {
    let server = TestServer::start(
        "-Dznode.container.checkIntervalMs=20\n-Dznode.container.maxNeverUsedIntervalMs=1\n",
    );
    let mut zk = server.client();
    container(&mut zk, "/new");
    eventually("the container is deleted", || is_gone(&mut zk, "/new"));
}

#[test]
fn container_nodes_are_deleted_no_faster_than_the_configured_rate() {
    let server =
        TestServer::start("-Dznode.container.checkIntervalMs=20\n-Dznode.container.maxPerMinute=1\n");
    let mut zk = server.client();
    used_container(&mut zk, "/a");
    used_container(&mut zk, "/b");
    eventually("one container is deleted", || is_gone(&mut zk, "/a") || is_gone(&mut zk, "/b"));
    // The other container is not deleted until a minute later.
    assert!(!is_gone(&mut zk, "/a") || !is_gone(&mut zk, "/b"));
}
