//! Access control keys: `skipACL`, `DigestAuthenticationProvider.*`, `enforce.auth.*`, `ensembleAuthName`.

use zabra_proto::OpCode;
use zabra_server::StartError;
use zabra_storage::RealDisk;
use zabra_testkit::{Body, RawClient, RawRequest, Shape};
use zabra_types::Perms;

use crate::keys::test_server::*;

/// Sends an auth packet and returns the reply's error code.
fn auth(zk: &mut RawClient, scheme: &str, proof: &[u8]) -> i32 {
    zk.send_all([(-4, &RawRequest::auth(scheme, Some(proof)))]).expect("sent");
    zk.receive_reply(Shape::Nothing).expect("a reply").err
}

/// Creates a znode with an `auth` ACL entry and returns the ids that the entry expanded to.
fn ids_of(zk: &mut RawClient, path: &str) -> Vec<Vec<u8>> {
    let list = [entry(Perms::ALL, "auth", "")];
    assert_eq!(create_with(zk, path, &list).err, 0);
    match zk.call(&RawRequest::path(OpCode::GetAcl, path)).expect("a reply").body {
        Body::AclStat(Some(rows), _) => rows.into_iter().filter_map(|row| row.id.0).collect(),
        other => panic!("expected an ACL, got {other:?}"),
    }
}

#[test]
fn permissions_are_not_checked_when_the_skip_acl_setting_is_on() {
    for (lines, expected) in [("", -102), ("skipACL=yes\n", 0)] {
        let server = TestServer::start(lines);
        let mut zk = server.client();
        assert_eq!(create_with(&mut zk, "/mine", &[entry(Perms::READ, "ip", "10.9.8.7")]).err, 0);
        assert_eq!(err(&mut zk, &get("/mine")), expected, "{lines}");
        assert_eq!(err(&mut zk, &set("/mine", b"x")), expected, "{lines}");
    }
}

#[test]
fn digest_scheme_can_be_disabled() {
    let list = [entry(Perms::ALL, "digest", "ben:hash")];
    let server = TestServer::start("");
    let mut zk = server.client();
    assert_eq!(create_with(&mut zk, "/a", &list).err, 0);
    assert_eq!(auth(&mut zk, "digest", b"ben:secret"), 0);

    let server = TestServer::start("DigestAuthenticationProvider.enabled=false\n");
    let mut zk = server.client();
    assert_eq!(create_with(&mut zk, "/a", &list).err, -114);
    assert_eq!(auth(&mut zk, "digest", b"ben:secret"), -115);
    assert!(closes(&mut zk));
}

#[test]
fn digest_alg_setting_selects_hash_algorithm_for_digest_ids() {
    for (lines, id) in [
        ("", "ben:PC0ZklqkbevtIFBcBaL/OQ9DLeA="),
        (
            "DigestAuthenticationProvider.digestAlg=SHA-256\n",
            "ben:PSGk+8S26vw56RDChMsNKLJIJd3NZMZZtIz37wLW7Vk=",
        ),
        (
            "DigestAuthenticationProvider.digestAlg=SHA3-256\n",
            "ben:BXyI1SPzqUHocQNwPVbAgCXz7VIEsjJZT5B8I/Au28s=",
        ),
    ] {
        let server = TestServer::start(lines);
        let mut zk = server.client();
        assert_eq!(auth(&mut zk, "digest", b"ben:secret"), 0);
        let ids = ids_of(&mut zk, "/a");
        assert_eq!(ids, [id.as_bytes()], "{}", String::from_utf8_lossy(&ids[0]));
    }
}

#[test]
pub(super) fn client_authenticated_as_the_super_user_can_read_a_node_despite_its_acl() {
    // The hash of super:admin.
    let server =
        TestServer::start("DigestAuthenticationProvider.superDigest=super:xQJmxLMiHGwaqBvst5y6rkB6HQs=\n");
    let mut zk = server.client();
    assert_eq!(create_with(&mut zk, "/locked", &[entry(Perms::READ, "ip", "10.9.8.7")]).err, 0);
    assert_eq!(auth(&mut zk, "digest", b"super:wrong"), 0);
    assert_eq!(err(&mut zk, &get("/locked")), -102);
    assert_eq!(auth(&mut zk, "digest", b"super:admin"), 0);
    assert_eq!(err(&mut zk, &get("/locked")), 0);
}

#[test]
pub(super) fn enforce_auth_rejects_unauthenticated_clients() {
    let server = TestServer::start("enforce.auth.enabled=true\nenforce.auth.schemes=digest\n");
    let mut zk = server.client();
    assert_eq!(err(&mut zk, &get("/")), -124);
    assert!(closes(&mut zk));
    let mut zk = server.client();
    assert_eq!(auth(&mut zk, "digest", b"ben:secret"), 0);
    assert_eq!(err(&mut zk, &get("/")), 0);
    // Every connection has an `ip` identity.
    let server = TestServer::start("enforce.auth.enabled=true\nenforce.auth.schemes=digest,ip\n");
    assert_eq!(err(&mut server.client(), &get("/")), 0);
}

#[test]
fn ensemble_auth_name_refuses_clients_of_another_ensemble() {
    let provider = "authProvider.1=org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider\n";
    let server = TestServer::start(&format!("{provider}ensembleAuthName=blue,green\n"));
    let mut zk = server.client();
    assert_eq!(auth(&mut zk, "ensemble", b"green"), 0);
    assert_eq!(err(&mut zk, &get("/")), 0);
    zk.send_all([(-4, &RawRequest::auth("ensemble", Some(b"red")))]).expect("sent");
    assert!(closes(&mut zk));
    // With no name configured, any name is accepted.
    let server = TestServer::start(provider);
    assert_eq!(auth(&mut server.client(), "ensemble", b"red"), 0);
    // Without the provider, the scheme is unknown.
    let server = TestServer::start("");
    assert_eq!(auth(&mut server.client(), "ensemble", b"green"), -115);
}

#[test]
fn unsupported_auth_providers_prevent_startup() {
    for (lines, key) in [
        ("secureClientPort=0\nssl.authProvider=own\nauthProvider.own=com.example.Own\n", "ssl.authProvider"),
        (
            "authProvider.1=org.apache.zookeeper.server.auth.KeyAuthenticationProvider\nenforce.auth.enabled=true\n\
             enforce.auth.schemes=auth\n",
            "enforce.auth.schemes",
        ),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        let refused = TestServer::try_start(dir.path(), lines, std::sync::Arc::new(RealDisk));
        let Err(StartError::Refused(refusals)) = refused else { panic!("{lines} was not refused") };
        assert!(refusals.iter().any(|refusal| refusal.key == key), "{refusals:?}");
        assert!(!dir.path().join("version-2").exists(), "the data directory is untouched");
    }
}
