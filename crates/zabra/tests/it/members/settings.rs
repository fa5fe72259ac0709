//! Settings that must be equal on all members.

use std::fs;
use std::time::Duration;

use zabra_client::blocking::Client;
use zabra_testkit::ZooKeeperInstall;

use super::{Server, TEST_TIMEOUT, change, ensemble, first, output_text, voters};

fn configure(server: &Server, lines: &str) {
    fs::write(server.config(), fs::read_to_string(server.config()).unwrap() + lines).unwrap();
}

fn create_ttl_znode(server: &Server, path: &str) {
    server.wait_until("the TTL znode is created", || {
        let client =
            Client::builder().connect_within(TEST_TIMEOUT).connect_blocking(&server.client_address());
        let created = client.unwrap().create(path, "").ttl(Duration::from_secs(3600)).wait();
        assert!(
            !created.as_ref().is_err_and(|it| it.keeper() == Some(zabra_types::KeeperError::Unimplemented))
        );
        created.is_ok() || server.has(path)
    });
}

#[test]
fn joining_server_adopts_unset_settings_and_refuses_conflicting_ones() {
    let root = tempfile::tempdir().unwrap();
    let (mut one, mut two) = (first(&root), Server::new(&root, "two"));
    configure(&one, "extendedTypesEnabled=true\nenforceQuota=true\n");
    one.run_zabra(&one.config());
    one.wait_serving();

    let mut conflicting = two.join_command(&one);
    conflicting.env("SERVER_JVMFLAGS", "-Dzookeeper.enforceQuota=false");
    two.run(conflicting);
    two.wait_until("the server reports the other setting", || {
        assert_eq!(two.mode(), None, "it joined with another setting");
        two.log().contains("enforceQuota is true on the members, but false here")
    });
    two.kill();
    assert_eq!(voters(&one), [1]);

    two.join(&one, &[]);
    two.wait_until("the server has joined", || two.dir.join("joined").exists());
    change(&["remove", "1"], &two);
    create_ttl_znode(&two, "/ttl");
    assert!(fs::read_to_string(two.config()).unwrap().contains("enforceQuota=true"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn joining_server_detects_that_zookeeper_has_ttl_znodes_enabled() {
    for is_enabled in [true, false] {
        let root = tempfile::tempdir().unwrap();
        let (mut one, mut two) = (first(&root), Server::new(&root, "two"));
        configure(&one, &format!("extendedTypesEnabled={is_enabled}\n"));
        one.run_zookeeper(&ZooKeeperInstall::require());
        one.wait_serving();
        two.join(&one, &["--observer"]);
        two.wait_serving();
        assert_eq!(
            fs::read_to_string(two.config()).unwrap().contains("extendedTypesEnabled=true"),
            is_enabled
        );
    }
}

#[test]
fn recovery_without_a_configuration_keeps_ttl_znodes_enabled() {
    let root = tempfile::tempdir().unwrap();
    let mut one = first(&root);
    configure(&one, "extendedTypesEnabled=true\n");
    one.run_zabra(&one.config());
    create_ttl_znode(&one, "/ttl");
    one.kill();
    let mut new = Server { child: None, client_port: one.client_port, dir: root.path().join("new") };
    let [quorum, election] = [(); 2].map(|()| zabra_testkit::free_port().unwrap());
    let (old, address) = (&one.dir, format!("127.0.0.1:{quorum}:{election}"));
    let output = ensemble(&[
        "recover",
        old.to_str().unwrap(),
        "--to",
        new.dir.to_str().unwrap(),
        "--port",
        &new.client_port.to_string(),
        "--address",
        &address,
    ]);
    assert!(output.status.success(), "{}", output_text(&output));
    configure(&new, "admin.enableServer=false\n");
    new.run_zabra(&new.config());
    assert!(new.has("/ttl"));
    create_ttl_znode(&new, "/other");
}
