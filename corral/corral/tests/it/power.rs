//! Tests of power management with simulated hosts, against `ipmi_sim` or a script that stands in for `ipmitool`.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use zabra_testkit::{eventually, free_ports};

use crate::cloud::Cloud;

const PASSWORD: &str = "bmc-secret";

/// Stands in for `ipmitool`. The power state is in the file `power` next to it.
const IPMITOOL: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit
echo "$*" >> calls
[ "$IPMI_PASSWORD" = bmc-secret ] || { echo 'Error: Unable to establish IPMI v2 / RMCP+ session' >&2; exit 1; }
case "$*" in
*status) if [ "$(cat power)" = 1 ]; then echo 'Chassis Power is on'; else echo 'Chassis Power is off'; fi ;;
*off) [ -e stuck ] || echo 0 > power ;;
*on) echo 1 > power ;;
esac
"#;

/// The program through which `ipmi_sim` switches the power. Cutting it kills the process in the file `pid`.
const CHASSIS: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit
case "$1 $2" in
'get power') echo "power:$(cat power)" ;;
'set power')
    echo "$3" >> switched
    [ -e stuck ] && exit
    if [ "$3" = 0 ] && [ -e pid ]; then kill -KILL "$(cat pid)"; rm pid; fi
    echo "$3" > power ;;
esac
"#;

/// A cloud whose first process has no agent.
struct Site {
    directory: tempfile::TempDir,
    address: String,
}

impl Site {
    fn new() -> Self {
        let address = format!("127.0.0.1:{}", free_ports(7).unwrap().start);
        let site = Self { directory: tempfile::tempdir().unwrap(), address };
        for (name, text) in [("key", "the key of this test"), ("password", PASSWORD), ("power", "1")] {
            site.write(name, text);
        }
        site
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.file(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default().trim().into()
    }

    fn write_script(&self, name: &str, text: &str) {
        self.write(name, text);
        fs::set_permissions(self.file(name), fs::Permissions::from_mode(0o700)).unwrap();
    }

    fn start(&self, name: &str, roles: &str) -> Cloud {
        let path = format!("{}:{}", self.directory.path().display(), std::env::var("PATH").unwrap());
        Cloud::start_with(&self.file(name), |up| {
            match name {
                "first" => up.args(["--hosts", &self.address, "--address", &self.address]),
                _ => up.args(["--join", &self.address]),
            };
            up.args(["--pretend", "--session-timeout", "3", "--only", roles, "--key"]).arg(self.file("key"));
            up.env("PATH", path)
        })
    }

    fn host_id(&self, name: &str) -> String {
        self.read(&format!("{name}/host.id"))
    }

    fn setup_line(&self, host: &str, port: u16, password: &str) -> String {
        let file = self.file(password);
        format!(
            "host power setup {host} 127.0.0.1 --port {port} --user admin --password-file {} --ha",
            file.display()
        )
    }
}

fn describe(cloud: &Cloud, host: &str) -> Value {
    cloud.api(&["listHosts", &format!("id={host}")])["host"][0].clone()
}

fn await_ha_state(cloud: &Cloud, host: &str, state: &str) {
    eventually(state, || describe(cloud, host)["hostha"]["hastate"] == state);
}

#[test]
fn host_is_configured_fenced_declared_off_and_removed() {
    let site = Site::new();
    site.write_script("ipmitool", IPMITOOL);
    let cloud = site.start("first", "api,controller");
    let agent = site.start("agent", "agent");
    let host = &site.host_id("agent");
    assert!(cloud.line_err(&format!("host power on {host}")).contains("has no BMC"));
    assert!(cloud.line_err(&format!("host off {host}")).contains("only a disconnected host"));
    site.write("long", &"x".repeat(21));
    assert!(cloud.line_err(&site.setup_line(host, 1, "long")).contains("at most 20 bytes"));
    site.write("typo", "typo");
    assert!(cloud.line_err(&site.setup_line(host, 1, "typo")).contains("were stored, and HA is off"));
    assert_eq!(describe(&cloud, host)["hostha"]["haenable"], false);
    assert!(cloud.line_ok(&site.setup_line(host, 1, "password")).contains("HA Available"));
    assert!(cloud.line_err(&format!("host power off {host}")).contains("--force"));
    assert_eq!(cloud.api(&["listHosts", "outofbandmanagementpowerstate=On"])["count"], 1);
    assert_eq!(
        cloud.api(&["listHostHAProviders", "hypervisor=KVM"])["haprovider"][0]["haprovider"],
        "kvmhaprovider"
    );

    cloud.line_ok("set host.ha.fence.delay 1");
    cloud.line_ok("set failover.shutdown.delay 0");
    assert!(agent.end("TERM"));
    await_ha_state(&cloud, host, "Fenced");
    assert_eq!(site.read("power"), "0");
    assert!(cloud.line_ok("api listEvents").contains("powering off the silent host"));
    assert!(cloud.line_ok(&format!("why {host}")).contains("is powered off"));
    assert!(cloud.line_ok(&format!("host off {host}")).contains("Degraded"));
    assert!(cloud.line_ok(&format!("host off {host} --cancel")).contains("Enabled"));

    let shown = ["api listHosts", "api listAsyncJobs", "api listEvents", "host power ls --json"]
        .map(|it| cloud.line_ok(it));
    assert!(!shown.concat().contains(PASSWORD) && !site.read("calls").contains(PASSWORD));
    cloud.line_ok(&format!("host rm {host}"));
    assert_eq!(cloud.api(&["listHostHAResources"])["hostha"], Value::Null);
}

/// A running `ipmi_sim`, which is killed on drop.
struct Simulator(Child);

impl Simulator {
    /// Starts the simulator, and returns it with its port.
    fn start(site: &Site) -> (Self, u16) {
        // `free_ports` reserves a port by binding it for UDP, which the simulator needs.
        let port = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        site.write_script("chassis", CHASSIS);
        let chassis = site.file("chassis");
        let lan = format!(
            "name \"bmc\"\nset_working_mc 0x20\nstartlan 1\naddr 127.0.0.1 {port}\npriv_limit admin\n\
             allowed_auths_admin md5\nguid a123456789abcdefa123456789abcdef\nendlan\n\
             chassis_control \"{}\"\nuser 2 true \"admin\" \"{PASSWORD}\" admin 10 md5\n",
            chassis.display()
        );
        site.write("lan.conf", &lan);
        site.write(
            "commands",
            "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n",
        );
        let mut command = Command::new("ipmi_sim");
        command
            .args(["-n", "-c", "lan.conf", "-f", "commands", "-s", "."])
            .current_dir(site.directory.path());
        let child = command.stdin(Stdio::null()).spawn();
        let simulator = Self(child.expect("ipmi_sim should be installed (package openipmi)"));
        let socket = format!("0100007F:{port:04X}");
        eventually("the simulator listens", || {
            fs::read_to_string("/proc/net/udp").unwrap().contains(&socket)
        });
        (simulator, port)
    }

    fn signal(&self, signal: &str) {
        zabra_testkit::signal(self.0.id(), signal).unwrap();
    }
}

impl Drop for Simulator {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs ipmitool and ipmi_sim, and takes a minute"]
fn frozen_host_is_powered_off_through_ipmi_although_its_bmc_first_hangs_and_then_lies() {
    let site = Site::new();
    let (bmc, port) = Simulator::start(&site);
    let cloud = site.start("first", "api,controller,storage");
    let frozen = site.start("frozen", "agent");
    let host = &site.host_id("frozen");
    cloud.line_ok("run hello --name web");
    let _spare = site.start("spare", "agent");

    assert!(cloud.line_ok(&site.setup_line(host, port, "password")).contains("  On"));
    for setting in [
        "outofbandmanagement.cipher.suite 3",
        "outofbandmanagement.action.timeout 3",
        "host.ha.fence.delay 1",
    ] {
        cloud.line_ok(&format!("set {setting}"));
    }
    site.write("wrong", "wrong");
    assert!(
        cloud.line_err(&site.setup_line(host, port, "wrong")).contains("check the address, user, password")
    );
    cloud.line_ok(&site.setup_line(host, port, "password"));
    assert!(
        cloud.line_err(&site.setup_line(&site.host_id("spare"), port, "password")).contains("already belong")
    );
    site.write("stuck", "");
    assert!(
        cloud.line_err(&format!("host power off {host} --force")).contains("still reports the power as on")
    );

    // The failover does not wait for the BMC.
    bmc.signal("STOP");
    site.write("pid", &frozen.pid().to_string());
    frozen.pause();
    eventually("the VM has failed over", || {
        let vm = &cloud.api(&["listVirtualMachines"])["virtualmachine"][0];
        vm["state"] == "Running" && vm["hostid"] == site.host_id("spare")
    });
    await_ha_state(&cloud, host, "Fencing");
    let why = || cloud.line_ok(&format!("why {host}"));
    assert!(why().contains("did not answer within 3 seconds"), "{}", why());

    bmc.signal("CONT");
    eventually("the BMC is found to stay on", || why().contains("still reports the power as on"));
    assert_eq!(describe(&cloud, host)["hostha"]["hastate"], "Fencing");

    eventually("the alert is raised", || cloud.line_ok("alerts").contains("power-fencing"));

    fs::remove_file(site.file("stuck")).unwrap();
    await_ha_state(&cloud, host, "Fenced");
    assert_eq!(describe(&cloud, host)["outofbandmanagement"]["powerstate"], "Off");
    assert!(!site.file("pid").exists(), "the host's process was not killed");
    drop(frozen);

    // A host that boots is not powered off again.
    assert!(cloud.line_ok(&format!("host power on {host}")).contains("  On"));
    let _returned = site.start("frozen", "agent");
    await_ha_state(&cloud, host, "Available");
    assert_eq!(site.read("switched").replace('\n', ""), "0001");
}
