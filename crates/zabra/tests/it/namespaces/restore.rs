//! Restores of znodes that were in a namespace.
//!
//! Test tags: slow

use tempfile::TempDir;
use zabra_testkit::RawRequest;

use super::rig::{NO_NODE, PAY, SUPER, Team, assert_has, create_pay, spec, zabra, zabra_as};

#[test]
fn subtree_leaves_its_namespace_only_with_consent() {
    let (server, other, dir) = (spec().start().unwrap(), spec().start().unwrap(), TempDir::new().unwrap());
    let [backup, drill] = ["zk.backup", "drill"].map(|name| dir.path().join(name).display().to_string());
    let address = server.addr();
    create_pay(address, "--path /teams/pay");
    let mut team = Team::connect(address, PAY);
    assert_eq!(team.create("/teams/pay/key", b"secret"), 0);
    zabra(address, &format!("backup {backup}")).unwrap();
    let restore = |login: &str, words: &str| {
        zabra_as(login, &address.to_string(), &format!("restore {backup} --yes --path {words}"))
    };
    let refusal = ["from a namespace", "--accept-exposure", "nothing was changed"];
    for (login, copy) in [(SUPER, "/teams/pay/one"), (PAY, "/teams/pay/two")] {
        for words in ["/teams/pay --as /old", "/teams --as /old --acls", "/teams/pay/key --as /old"] {
            assert_has(&restore(login, words).unwrap_err(), &refusal);
            assert_eq!(team.get("/old"), NO_NODE);
        }
        for words in ["/teams/pay", "/teams", &format!("/teams/pay --as {copy}")] {
            assert_eq!(team.err(&RawRequest::set_data("/teams/pay/key", Some(b""), -1)), 0);
            let output = restore(login, words).unwrap();
            assert!(output.contains("restored /teams") && !output.contains("namespace"), "{output}");
        }
    }
    zabra(address, "namespace create public --reader world:anyone").unwrap();
    assert_has(&restore(SUPER, "/teams/pay --as /public/old").unwrap_err(), &refusal);

    let elsewhere = |words: &str| zabra(other.addr(), &format!("restore {words} --yes"));
    assert_has(&elsewhere(&format!("{backup} --path /teams/pay")).unwrap_err(), &refusal);
    elsewhere(&format!("{backup} --path /teams/pay --accept-exposure")).unwrap();
    assert_has(&elsewhere(&format!("{backup} --namespaces")).unwrap_err(), &["creation zxid", "--force"]);

    elsewhere(&format!("{backup} --path /teams/pay/key --to {drill} --drill")).unwrap();
    assert_has(&elsewhere(&format!("{drill}/zoo.cfg --force")).unwrap_err(), &["source has namespaces"]);
}

#[test]
fn identities_without_a_provider_are_reported() {
    let provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    let source = spec().with("authProvider.1", provider).start().unwrap();
    let (target, dir) = (spec().start().unwrap(), TempDir::new().unwrap());
    let backup = dir.path().join("zk.backup").display().to_string();
    let shell = |server, words: &str| zabra(server, &format!("shell --auth digest:{SUPER} {words}")).unwrap();
    zabra(source.addr(), "namespace create pay --member sasl:pay").unwrap();
    shell(source.addr(), "create /teams x sasl:ops:cdrwa");
    zabra(source.addr(), &format!("backup {backup}")).unwrap();
    for words in [&format!("restore {backup} --yes --namespaces"), "namespace ls"] {
        assert_has(&zabra(target.addr(), words).unwrap(), &["no provider for the scheme sasl"]);
    }
    zabra(target.addr(), "namespace create ml --path /teams/data/ml").unwrap();
    assert_has(&shell(target.addr(), "getAcl /teams/data"), &["'sasl,'ops"]);
}
