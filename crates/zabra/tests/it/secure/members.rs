//! An ensemble that serves no client without TLS grows, shrinks and is recovered, and stays so.

use std::fs::{self, File};
use std::process::{Child, Command};

use serde_json::Value;
use zabra_testkit::free_port;

use crate::secure::authority::Authority;
use crate::secure::{eventually, has, text, zabra};

/// A server on this host, as all are. It is killed at the end.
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
    fn start(ca: &Authority, id: u8, members: &str, words: &[&str]) -> Self {
        let (dir, port) = (ca.file(&format!("data{id}")), free_port().unwrap());
        fs::create_dir(&dir).unwrap();
        fs::write(format!("{dir}/myid"), id.to_string()).unwrap();
        let (key, trusted) = (ca.file("server.store.pem"), ca.file("ca.pem"));
        let lines = format!(
            "dataDir={dir}\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\nreconfigEnabled=true\nstandaloneEnabled=false\n\
             secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\nssl.keyStore.location={key}\n\
             ssl.trustStore.location={trusted}\nX509AuthenticationProvider.superUser=CN=server\n{members}"
        );
        Self::run(ca, ca.write(&format!("{id}.cfg"), &lines), format!("127.0.0.1:{port}"), words)
    }

    fn run(ca: &Authority, file: String, address: String, words: &[&str]) -> Self {
        let mut command = Command::new(crate::zabra_bin());
        command.arg("server").args(words).arg(&file).env("CLIENT_JVMFLAGS", ca.flags("server"));
        let child = command.stderr(File::create(format!("{file}.log")).unwrap()).spawn().unwrap();
        Self { child, address, file }
    }

    fn has_said(&self, words: &str) -> Result<(), String> {
        has(&fs::read_to_string(format!("{}.log", self.file)).unwrap(), words)
    }
}

fn address() -> String {
    format!("127.0.0.1:{}:{}", free_port().unwrap(), free_port().unwrap())
}

#[test]
#[ignore = "needs openssl"]
fn no_change_of_members_opens_a_port_without_tls() {
    let ca = Authority::new();
    let run = |words: &[&str]| {
        let done = zabra(words, &ca.flags("server"));
        if done.status.success() { Ok(text(&done.stdout).to_owned()) } else { Err(format!("{done:?}")) }
    };
    let members = format!("server.1={}\nserver.2={}\n", address(), address());
    let [one, two] = [1, 2].map(|id| Member::start(&ca, id, &members, &[]));
    let both = format!("{},{}", one.address, two.address);
    eventually(|| run(&["shell", "-s", &both, "create", "/kept"]));

    let bare = run(&["server", "--join", &both, "--data", &ca.file("bare")]).unwrap_err();
    has(&bare, "would let clients in without").unwrap();
    let three = Member::start(&ca, 3, "", &["--join", &both, "--address", &address()]);
    eventually(|| three.has_said("server 3 is a member of the ensemble and votes"));
    let all = format!("{both},{}", three.address);
    let told: Value =
        serde_json::from_str(&run(&["ensemble", "remove", "1", "--yes", "--json", "-s", &all]).unwrap())
            .unwrap();
    let left = told["servers"].as_array().unwrap();
    assert!(
        left.len() == 2 && left.iter().all(|server| server["votes"] == true && server["clients"].is_null()),
        "{told}"
    );

    let file = three.file.clone();
    drop([one, two]);
    eventually(|| {
        has(&run(&["ensemble", "plan", "-s", &three.address]).unwrap_or_else(|error| error), "no quorum")
    });
    drop(three);
    let recover = ["ensemble", "recover", &file, "--to", &ca.file("new"), "--address", &address(), "--json"];
    let told: Value = serde_json::from_str(&run(&recover).unwrap()).unwrap();
    let [file, clients] = ["config", "clients"].map(|key| told["server"][key].as_str().unwrap().to_owned());
    assert!(!fs::read_to_string(&file).unwrap().contains(';'));
    let renewed = Member::run(&ca, file, clients, &[]);
    eventually(|| run(&["shell", "-s", &renewed.address, "get", "/kept"]));

    let plain = zabra(&["connection-check", &renewed.address], "");
    assert!(!plain.status.success());
    has(text(&plain.stdout), "the server speaks TLS on this port").unwrap();
}
