//! A TLS-only ensemble stays TLS-only when it grows, shrinks and is recovered.

use std::fs::{self, File};
use std::process::{Child, Command};

use serde_json::Value;
use zabra_testkit::{ZooCfg, eventually, free_port, write_myid};

use crate::secure::test_ca::TestCa;
use crate::secure::{check_contains, text, zabra};

/// A server process on the local host. The process is killed on drop.
struct Member {
    child: Child,
    address: String,
    file: String,
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Member {
    fn start(ca: &TestCa, id: u8, members: &str, words: &[&str]) -> Self {
        let (dir, port) = (ca.file(&format!("data{id}")), free_port().unwrap());
        write_myid(&dir, id).unwrap();
        let config = ZooCfg::new()
            .with_data_dir(&dir)
            .with("initLimit", 10)
            .with("syncLimit", 5)
            .without_admin_server()
            .with_reconfig()
            .with("secureClientPort", port)
            .with("secureClientPortAddress", "127.0.0.1")
            .with("ssl.keyStore.location", ca.file("server.store.pem"))
            .with("ssl.trustStore.location", ca.file("ca.pem"))
            .with("X509AuthenticationProvider.superUser", "CN=server")
            .with_lines(members);
        Self::run(ca, ca.write(&format!("{id}.cfg"), &config.to_string()), format!("127.0.0.1:{port}"), words)
    }

    fn run(ca: &TestCa, file: String, address: String, words: &[&str]) -> Self {
        let mut command = Command::new(crate::zabra_bin());
        command.arg("server").args(words).arg(&file).env("CLIENT_JVMFLAGS", ca.flags("server"));
        let child = command.stderr(File::create(format!("{file}.log")).unwrap()).spawn().unwrap();
        Self { child, address, file }
    }

    fn has_logged(&self, words: &str) -> Result<(), String> {
        check_contains(&fs::read_to_string(format!("{}.log", self.file)).unwrap(), words)
    }
}

fn address() -> String {
    format!("127.0.0.1:{}:{}", free_port().unwrap(), free_port().unwrap())
}

// The test takes too long for the gate's `security` step.
// Test tags: suite=external
#[test]
#[ignore = "needs openssl"]
fn membership_changes_never_open_a_plaintext_port() {
    let ca = TestCa::new();
    let run = |words: &[&str]| {
        let done = zabra(words, &ca.flags("server"));
        if done.status.success() { Ok(text(&done.stdout).to_owned()) } else { Err(format!("{done:?}")) }
    };
    let members = format!("server.1={}\nserver.2={}\n", address(), address());
    let [one, two] = [1, 2].map(|id| Member::start(&ca, id, &members, &[]));
    let both = format!("{},{}", one.address, two.address);
    eventually("the ensemble accepts a write", || run(&["shell", "-s", &both, "create", "/kept"]));

    let bare = run(&["server", "--join", &both, "--data", &ca.file("bare")]).unwrap_err();
    check_contains(&bare, "would accept plaintext clients").unwrap();
    let three = Member::start(&ca, 3, "", &["--join", &both, "--address", &address()]);
    eventually("server 3 votes", || three.has_logged("server 3 is a member of the ensemble and votes"));
    let all = format!("{both},{}", three.address);
    let reported: Value =
        serde_json::from_str(&run(&["ensemble", "remove", "1", "--yes", "--json", "-s", &all]).unwrap())
            .unwrap();
    let left = reported["servers"].as_array().unwrap();
    assert!(
        left.len() == 2 && left.iter().all(|server| server["votes"] == true && server["clients"].is_null()),
        "{reported}"
    );

    let file = three.file.clone();
    drop([one, two]);
    eventually("the quorum is lost", || {
        check_contains(
            &run(&["ensemble", "plan", "-s", &three.address]).unwrap_or_else(|error| error),
            "no quorum",
        )
    });
    drop(three);
    let recover = ["ensemble", "recover", &file, "--to", &ca.file("new"), "--address", &address(), "--json"];
    let reported: Value = serde_json::from_str(&run(&recover).unwrap()).unwrap();
    let [file, clients] =
        ["config", "clients"].map(|key| reported["server"][key].as_str().unwrap().to_owned());
    assert!(!fs::read_to_string(&file).unwrap().contains(';'));
    let renewed = Member::run(&ca, file, clients, &[]);
    eventually("the new ensemble has the data", || run(&["shell", "-s", &renewed.address, "get", "/kept"]));

    let plain = zabra(&["connection-check", &renewed.address], "");
    assert!(!plain.status.success());
    check_contains(text(&plain.stdout), "the server uses TLS on this port").unwrap();
}

#[test]
#[ignore = "needs openssl"]
fn a_tls_only_ensemble_is_backed_up_and_restored_by_its_super_user() {
    let ca = TestCa::new();
    ca.issue("stranger", "");
    let run_as = |user: &str, words: &[&str]| {
        let done = zabra(words, &ca.flags(user));
        if done.status.success() { Ok(text(&done.stdout).to_owned()) } else { Err(format!("{done:?}")) }
    };
    let run = |words: &[&str]| run_as("server", words);
    let members = format!("server.1={}\nserver.2={}\n", address(), address());
    let [one, two] = [1, 2].map(|id| Member::start(&ca, id, &members, &[]));
    let (both, file) = (format!("{},{}", one.address, two.address), ca.file("zk.backup"));
    eventually("the ensemble accepts a write", || {
        run(&["shell", "-s", &both, "create", "/secret", "old", "x509:CN=owner:cdrwa"])
    });

    check_contains(
        &run_as("stranger", &["backup", &file, "-s", &both]).unwrap_err(),
        "admin.backupIdentities lists. Pass the super user's certificate",
    )
    .unwrap();
    let plain = zabra(&["backup", &file, "-s", &both], "");
    check_contains(text(&plain.stderr), "this port uses TLS; pass --client-configuration").unwrap();
    assert_eq!(text(&plain.stderr).matches("TLS;").count(), 1);
    assert!(!fs::exists(&file).unwrap());
    run(&["backup", &file, "-s", &both]).unwrap();

    for subtree in [&["--path", "/secret"][..], &[]] {
        run(&["shell", "-s", &both, "set", "/secret", "new"]).unwrap();
        let restore = [&["restore", &file, "--yes", "-s", &both], subtree].concat();
        check_contains(&run_as("stranger", &restore).unwrap_err(), "super user").unwrap();
        run(&restore).unwrap();
        for member in [&one, &two] {
            eventually("the member has the data", || {
                check_contains(&run(&["shell", "-s", &member.address, "get", "/secret"])?, "old")
            });
        }
    }

    run(&["restore", &file, "--to", &ca.file("drill"), "--drill", "--config", &one.file]).unwrap();
    let settings = fs::read_to_string(ca.file("drill/zoo.cfg")).unwrap();
    assert!(settings.contains("\nsecureClientPort=") && !settings.contains("\nclientPort"), "{settings}");
}
