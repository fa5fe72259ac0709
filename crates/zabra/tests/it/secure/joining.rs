//! Tests that a server which does not require client authentication cannot `--join` an ensemble that requires
//! it.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};

use zabra_testkit::{ZooCfg, eventually, free_port, write_myid};

use crate::secure::check_contains;

/// A server process, which is killed at the end of the test.
pub(super) struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) fn start(words: &[&str], variables: &[(&str, &str)], log: &Path) -> Server {
    let mut command = Command::new(crate::zabra_bin());
    command.arg("server").args(words).envs(variables.iter().copied());
    Server(command.stderr(File::create(log).unwrap()).spawn().unwrap())
}

fn address() -> String {
    format!("127.0.0.1:{}:{}", free_port().unwrap(), free_port().unwrap())
}

#[test]
fn server_cannot_join_an_ensemble_that_requires_authentication_unless_it_also_requires_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let jaas = "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_ann=\"pw\"; };\n\
                Client { org.apache.zookeeper.server.auth.DigestLoginModule required username=\"ann\" password=\"pw\"; };";
    fs::write(path("jaas.conf"), jaas).unwrap();
    let login =
        format!("-Djava.security.auth.login.config={} -Dzookeeper.fips-mode=false", path("jaas.conf"));
    let open = "-Dzookeeper.admin.enableServer=false -Dzookeeper.skipACL=yes";
    let closed = format!(
        "{open} {login} -Dzookeeper.sessionRequireClientSASLAuth=true \
         -Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
    );
    let member = format!("127.0.0.1:{}", free_port().unwrap());
    write_myid(path("1"), 1).unwrap();
    let config = ZooCfg::new()
        .with_data_dir(path("1"))
        .with("initLimit", 10)
        .with("syncLimit", 5)
        .with_reconfig()
        .with_lines(&format!("server.1={};{member}\n", address()));
    fs::write(path("zoo.cfg"), config.to_string()).unwrap();
    let _member = start(&[&path("zoo.cfg")], &[("SERVER_JVMFLAGS", &closed)], &dir.path().join("1.log"));
    let members = || {
        let output = crate::secure::zabra(&["shell", "-s", &member, "get", "/zookeeper/config"], &login);
        String::from_utf8(output.stdout).unwrap()
    };
    eventually("the first server is listed", || {
        check_contains(&members(), "server.1=").map_err(|_| fs::read_to_string(path("1.log")).unwrap())
    });

    let log = dir.path().join("2.log");
    let join = |flags: &str| {
        let port = free_port().unwrap().to_string();
        let words = ["--join", &member, "--data", &path("2"), "--address", &address(), "--port", &port];
        start(&words, &[("SERVER_JVMFLAGS", flags), ("CLIENT_JVMFLAGS", &login)], &log)
    };
    let any_digest =
        format!("{open} -Dzookeeper.enforce.auth.enabled=true -Dzookeeper.enforce.auth.schemes=digest");
    for flags in [open, &any_digest] {
        let mut refused = join(flags);
        eventually("the server without authentication exits", || {
            refused.0.try_wait().unwrap().ok_or("the server without authentication is still running")
        });
        check_contains(&fs::read_to_string(&log).unwrap(), "the members require authentication").unwrap();
        assert_eq!(members().matches("server.").count(), 1);
    }

    let _joined = join(&closed);
    eventually("the server has joined", || {
        check_contains(&fs::read_to_string(&log).unwrap(), "is a member of the ensemble and votes")
    });
}
