//! Quotas: their warnings, their metric, and the shell commands that change them.
//!
//! Test tags: slow

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use zabra_auth::DigestAlgorithm;
use zabra_client::blocking::Client;
use zabra_testkit::{EnsembleSpec, Program, ServerProcess, ServerSpec, eventually, four_letter};
use zabra_types::KeeperError;

fn spec() -> ServerSpec {
    let program = Program::Native(vec![crate::zabra_bin().into(), "server".into()]);
    ServerSpec::new(program).with("forceSync", "no").with("enforceQuota", "true")
}

fn connect(server: &ServerProcess) -> Client {
    Client::connect(&server.addr().to_string()).unwrap()
}

fn shell(server: &ServerProcess, line: &str) -> Output {
    let mut command = Command::new(crate::zabra_bin());
    command.args(["shell", "-s", &server.addr().to_string()]).args(line.split(' '));
    command.stdin(Stdio::null()).output().unwrap()
}

#[track_caller]
fn run(server: &ServerProcess, lines: &[&str]) {
    for line in lines {
        let output = shell(server, line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Returns the server's count of the refusals below a top-level znode.
fn refusals(server: &ServerProcess, top: &str) -> u64 {
    let name = format!("zk_{top}_quota_exceeded_error_per_namespace\t");
    let metrics = four_letter(server.addr(), "mntr", Duration::from_secs(60)).unwrap();
    metrics.lines().find_map(|line| line.strip_prefix(&name)).map_or(0, |count| count.parse().unwrap())
}

/// Returns the paths of all quota znodes.
fn quota_znodes(server: &ServerProcess) -> String {
    String::from_utf8(shell(server, "ls -R /zookeeper/quota").stdout).unwrap()
}

#[test]
fn each_exceeded_quota_is_logged_once() {
    let server = spec().start().unwrap();
    let client = connect(&server);
    let quotas = [
        ("/a", "-n 2", "count=3, softCountLimit=2"),
        ("/b", "-N 2", "count=3, hardCountLimit=2"),
        ("/c", "-b 1", "bytes=2, softByteLimit=1"),
        ("/d", "-B 1", "bytes=2, hardByteLimit=1"),
    ];
    for (path, limit, figures) in quotas {
        run(&server, &[&format!("create {path}"), &format!("setquota {limit} {path}")]);
        let created = (0..4).filter(|n| client.create(format!("{path}/{n}"), "x").wait().is_ok()).count();
        assert_eq!(created, if figures.contains("hard") { 1 } else { 4 }, "{limit}");
        let warning = format!("Quota exceeded: {path} [current {figures}]");
        eventually("the warning is logged", || server.log_tail(100).contains(&warning));
    }
    assert_eq!(server.log_tail(100).matches("Quota exceeded").count(), quotas.len());
    assert_eq!(["a", "b", "c", "d"].map(|top| refusals(&server, top)), [0, 3, 0, 3]);
}

#[test]
fn ensemble_counts_each_refusal_once_for_the_operation_that_failed() {
    let ensemble = EnsembleSpec::new(spec(), 3).start().unwrap();
    let leader = ensemble.server(ensemble.wait_leader().unwrap());
    run(leader, &["create /other", "create /full", "setquota -N 1 /full"]);
    let total = |top| ensemble.members().map(|member| refusals(member.server(), top)).sum::<u64>();
    let clients: Vec<_> = ensemble.members().map(|member| connect(member.server())).collect();
    for client in &clients {
        let error = client.create("/full/x", "").wait().unwrap_err();
        assert_eq!(error.keeper(), Some(KeeperError::QuotaExceeded));
    }
    assert_eq!(total("full"), 3);
    for client in &clients {
        let multi = client.transaction().create("/other/x", "").create("/full/x", "").create("/full/y", "");
        assert_eq!(multi.commit().wait().unwrap_err().keeper(), Some(KeeperError::QuotaExceeded));
    }
    assert_eq!((total("full"), total("other")), (6, 0));
    eventually("the leader logs the refusal", || leader.log_tail(100).contains("Quota exceeded: /full "));
}

#[test]
fn refused_delquota_changes_nothing() {
    let server = spec().start().unwrap();
    run(&server, &["create -p /teams/pay", "create /teams/web", "create /jobs", "setquota -N 9 /jobs"]);
    run(&server, &["setquota -N 9 /teams/pay", "setquota -N 9 /teams/web"]);
    run(&server, &["setAcl /zookeeper/quota world:anyone:ra"]);
    let before = quota_znodes(&server);
    let refused = shell(&server, "delquota /jobs");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.starts_with("Insufficient permission : /zookeeper/quota/jobs\n"), "{error}");
    assert!(error.contains("only the super user"), "{error}");
    assert_eq!((refused.status.code(), quota_znodes(&server)), (Some(1), before));

    // The directory that another quota needs stays, so its protected parent does not matter.
    run(&server, &["delquota /teams/pay", "setAcl /zookeeper/quota world:anyone:cdrwa"]);
    let left = quota_znodes(&server);
    assert!(left.contains("/teams/web/zookeeper_limits") && !left.contains("pay"), "{left}");
    run(&server, &["delquota /teams/web", "create -p /zookeeper/quota/jobs/a/b", "delquota /jobs"]);
    let left = quota_znodes(&server);
    assert!(left.contains("/jobs/a/b") && !left.contains("zookeeper_") && !left.contains("teams"), "{left}");
}

#[test]
fn refused_setquota_leaves_nothing_behind() {
    let super_digest = DigestAlgorithm::Sha1.identity("super:secret");
    let server = spec().with("DigestAuthenticationProvider.superDigest", &super_digest).start().unwrap();
    let mut create = Command::new(crate::zabra_bin());
    create.args(
        "namespace create pay --path /teams/pay --member world:anyone --auth digest:super:secret".split(' '),
    );
    let created = create.env("ZABRA_SERVER", server.addr().to_string()).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    for path in ["/teams", "/teams/pay"] {
        let refused = shell(&server, &format!("setquota -N 9 {path}"));
        assert!(String::from_utf8_lossy(&refused.stderr).contains("only the super user"), "{refused:?}");
        assert_eq!(refused.status.code(), Some(1), "{path}");
        assert_eq!(quota_znodes(&server), "/zookeeper/quota\n", "{path}");
    }
    run(&server, &["--auth digest:super:secret setquota -N 9 /teams/pay"]);
    assert_eq!(shell(&server, "delquota /teams/pay").status.code(), Some(1));
    assert!(quota_znodes(&server).contains("/teams/pay/zookeeper_limits"));
}
