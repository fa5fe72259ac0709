//! Patching hosts with `corral host drain` and `corral host return`.
//!
//! Test tags: slow

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;

use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::hosts::JoinedCloud;
use crate::user::User;

fn host_of(cloud: &Cloud, vm: &str) -> String {
    let listed = cloud.api(&["listVirtualMachines", &format!("name={vm}"), "state=Running"]);
    listed["virtualmachine"][0]["hostid"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn drain_succeeds_only_when_the_vms_have_left_and_the_return_brings_them_back() {
    let hosts = JoinedCloud::new();
    let (cloud, _first) = (hosts.start("records", "api,controller"), hosts.start("a", "agent"));
    let a = hosts.id("a");
    for name in ["web", "db", "off"] {
        cloud.line_ok(&format!("run hello --name {name} --size tiny"));
    }
    cloud.line_ok("stop off");
    assert!(cloud.line_ok(&format!("why {a}")).contains("The host is in service, and runs 2 VMs."));

    let refusal = cloud.line_err(&format!("host drain {a}"));
    let names = |vm: &str| refusal.contains(&format!("VM {vm} cannot migrate"));
    assert!(names("web") && names("db") && !names("off"), "{refusal}");
    assert!(cloud.line_ok(&format!("why {a}")).contains("cannot reboot yet:\n    VM "));
    assert!(cloud.line_err(&format!("host power cycle {a}")).contains("VM web cannot migrate"));

    let _second = hosts.start("b", "agent");
    let b = hosts.id("b");
    assert!(cloud.line_ok(&format!("host drain {a}")).ends_with("  Maintenance\n"));
    assert_eq!([host_of(&cloud, "web"), host_of(&cloud, "db")], [&*b; 2]);
    let state = cloud.api(&["getHostMaintenance", &format!("id={a}")])["hostmaintenance"].take();
    assert!(state["canreboot"] == true && state["away"].as_array().unwrap().len() == 2, "{state}");

    assert!(cloud.line_ok(&format!("host return {a}")).ends_with("  Enabled\n"));
    assert_eq!([host_of(&cloud, "web"), host_of(&cloud, "db")], [&*a; 2]);

    cloud.line_ok(&format!("host drain {a} --no-wait"));
    eventually("the drain ends without its client", || {
        cloud.line_ok(&format!("why {a}")).contains("in maintenance, and can reboot")
    });
    cloud.line_ok(&format!("host return {a} --without-vms"));
    cloud.line_ok(&format!("host return {a}"));
    assert_eq!([host_of(&cloud, "web"), host_of(&cloud, "db")], [&*b; 2]);
}

#[test]
fn only_voter_cannot_reboot() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let host = cloud.api(&["listHosts"])["host"][0]["id"].as_str().unwrap().to_owned();
    let refusal = cloud.line_err(&format!("host drain {host}"));
    assert!(refusal.contains("would lose its quorum, because it has only 1 voter"), "{refusal}");
}

/// Returns the URL of a proxy for `endpoint` that lacks `getHostMaintenance`, like an API server of release 0.1.5.
fn previous_release(endpoint: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/client/api", listener.local_addr().unwrap());
    let agent: ureq::Agent =
        ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build().into();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty());
            let length =
                lines.filter_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
            let mut form = vec![0; length.last().unwrap_or(0)];
            stream.read_exact(&mut form).unwrap();
            let form = String::from_utf8(form).unwrap();
            let body = if form.contains("command=getHostMaintenance") {
                r#"{"errorresponse": {"errorcode": 432, "errortext": "unknown command"}}"#.to_owned()
            } else if form.contains("name=getHostMaintenance") {
                r#"{"listapisresponse": {}}"#.to_owned()
            } else {
                let request = agent.post(&endpoint).content_type("application/x-www-form-urlencoded");
                request.send(&form).unwrap().body_mut().read_to_string().unwrap()
            };
            let head = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: application/json";
            write!(stream.get_mut(), "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        }
    });
    url
}

#[test]
fn host_commands_work_with_an_api_server_of_the_previous_release() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let host = cloud.api(&["listHosts"])["host"][0]["id"].as_str().unwrap().to_owned();
    let mut admin = User::admin(&cloud);
    admin.endpoint = previous_release(admin.endpoint.clone());
    for (line, succeeds, text) in [
        ("host power off HOST", false, "It may be running VMs"),
        ("host drain HOST", false, "is in maintenance, but the API server cannot tell"),
        ("host return HOST", true, "  Enabled"),
        ("host drain HOST --no-wait", true, "Maintenance"),
        ("host power off HOST", false, "BMC"),
    ] {
        let output = admin.run(&line.replace("HOST", &host).split(' ').collect::<Vec<_>>());
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() == succeeds && said.contains(text), "{line}: {said}");
    }
}
