//! Commands on a host that has no quorum.
//!
//! Test tags: suite=emergencies

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use zabra_testkit::{eventually, free_port};

use super::Site;
use crate::cloud::{Cloud, corral};

/// Starts a founder with a fixed port for its API, as a real host has.
fn spawn_founder(site: &Site, number: usize, port: u16) -> Cloud {
    Cloud::spawn_on_port(&site.directory(number), port, |up| {
        up.args(["--pretend", "--hosts", &site.addresses.join(","), "--address", &site.addresses[number]]);
        up.args(["--session-timeout", "10", "--key"]).arg(site.root.path().join("key"))
    })
}

/// Starts a command, and returns it with the first line of its stderr that contains `text`.
fn spawn_until(command: &mut Command, text: &str) -> (Child, String) {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::with_capacity(1, child.stderr.as_mut().unwrap()).lines();
    let line = lines.map(Result::unwrap).find(|line| line.contains(text));
    (child, line.unwrap_or_else(|| panic!("the command has not printed {text:?}")))
}

#[track_caller]
fn assert_stops_waiting(child: Child) {
    let output = child.wait_with_output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(
        !output.status.success() && said.contains("stopped waiting") && said.contains("quorum"),
        "{said}"
    );
}

/// Cuts the power of three voters, and starts the first again. Returns it with the variables for a remote client.
fn start_one_of_three(site: &Site) -> (Cloud, Vec<(String, String)>) {
    let port = free_port().unwrap();
    let others = [1, 2].map(|number| site.spawn(number, "--hosts", &[0, 1, 2]));
    let (first, others) = (spawn_founder(site, 0, port).ready(), others.map(Cloud::ready));
    let environment = first.environment();
    drop((first, others));
    let first = spawn_founder(site, 0, port);
    eventually("the port is open", || std::net::TcpStream::connect(("127.0.0.1", port)).ok());
    (first, environment)
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/emergencies`"]
fn one_voter_of_three_names_the_voters_that_commands_wait_for() {
    let site = Site::new(3);
    let (first, environment) = start_one_of_three(&site);
    let silent = format!("No answer from {}", site.addresses[1..].iter().min().unwrap());
    let report = first.line_ok("voters");
    assert!(report.contains(&silent) && report.contains("corral voters recover"), "{report}");
    let quorum: Value = serde_json::from_str(&first.line_ok("voters --json")).unwrap();
    assert!(quorum["total"] == 3 && quorum["up"] == 0 && quorum["degraded"] == true, "{quorum}");

    let mut remote = corral(site.root.path());
    let output = remote.env_remove("CORRAL_DATA").envs(environment).arg("voters").output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("waits for a quorum") && !said.contains(&site.addresses[1]), "{said}");

    let (list, notice) = spawn_until(corral(&site.directory(0)).args(["size", "ls"]), "waiting up to");
    assert!(notice.contains(&silent), "{notice}");
    let _second = site.spawn(1, "--hosts", &[0, 1, 2]);
    let output = list.wait_with_output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("tiny"), "{output:?}");
    assert!(!site.directory(0).join("waiting.json").exists());
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/emergencies`"]
fn command_stops_waiting_for_a_starting_host() {
    let site = Site::new(3);
    let _first = start_one_of_three(&site);
    assert_stops_waiting(spawn_until(corral(&site.directory(0)).arg("hosts"), "waiting up to").0);
}

#[test]
fn founder_that_has_never_had_a_quorum_lists_the_voters() {
    let site = Site::new(3);
    let first = site.spawn(0, "--hosts", &[0, 1, 2]);
    eventually("the host says what it waits for", || {
        first.line_err("ls").contains("No answer from").then_some(())
    });
    let report = first.line_ok("voters");
    assert!(site.addresses.iter().all(|address| report.contains(address)), "{report}");
}

#[test]
#[ignore = "takes long; run by `cargo xtask long corral/emergencies`"]
fn command_stops_waiting_for_its_work_after_the_quorum_is_lost() {
    let site = Site::new(3);
    let [first, second, third] = site.found();
    // The download lasts, because this server accepts connections and never answers.
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/image.qcow2", server.local_addr().unwrap());
    let mut add = corral(&site.directory(0));
    let add = add.args(["image", "add", "slow", &url]).stderr(Stdio::piped()).spawn().unwrap();
    eventually("the image is listed", || first.line_ok("image ls").contains("slow").then_some(()));
    drop((second, third));
    assert_stops_waiting(add);
    let alerts = first.run(&["alerts"]);
    assert!(String::from_utf8_lossy(&[alerts.stdout, alerts.stderr].concat()).contains("quorum"));
}
