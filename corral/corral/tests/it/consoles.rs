//! Consoles and SSH key resets with simulated VMs. `corral/testing/run vms.hosts` tests them with a real guest.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use crate::KEY;
use crate::cloud::{Cloud, corral};
use crate::user::{User, text};

/// Opens a WebSocket. Returns the HTTP status and, after an upgrade, the first frame.
pub(crate) fn open(url: &str) -> (u16, Vec<u8>, TcpStream) {
    let (host, path) = url.strip_prefix("ws://").unwrap().split_once('/').unwrap();
    let mut stream = TcpStream::connect(host).unwrap();
    let upgrade = "Connection: keep-alive, Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13";
    write!(stream, "GET /{path} HTTP/1.1\r\nHost: {host}\r\n{upgrade}\r\nSec-WebSocket-Key: a2V5\r\n\r\n")
        .unwrap();
    let mut reader = BufReader::new(&stream);
    let head: Vec<_> =
        (&mut reader).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let (status, mut frame) = (head[0][9..12].parse().unwrap(), vec![0; 2]);
    if status == 101 {
        reader.read_exact(&mut frame).unwrap();
        frame.resize(2 + usize::from(frame[1]), 0);
        reader.read_exact(&mut frame[2..]).unwrap();
    }
    (status, frame, stream)
}

#[test]
fn only_the_owner_and_administrators_open_consoles_and_reset_keys() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let [ann, ben] = ["ann", "ben"].map(|name| admin.create_account(name));
    let vm = ann.deploy(&[("name", "web")]);
    let id = text(&vm["id"]);
    let serial = [("virtualmachineid", id), ("type", "serial")];
    let url = || text(&ann.ok("createConsoleEndpoint", &serial)["consoleendpoint"]["url"]).to_owned();
    let error = |words: &[&str]| String::from_utf8(ann.run(words).stderr).unwrap();

    assert_eq!(ben.call("createConsoleEndpoint", &serial).unwrap_err().0, 531);
    let ticket = url();
    assert_eq!(open(&ticket.replace("token=e", "token=f")).0, 403);
    assert_eq!(open(&ticket).1, [0x89, 0], "a ping says that the console is open");
    assert!(String::from_utf8_lossy(&open(&ticket).1).contains("the ticket has been used"));
    assert!(error(&["log", "web"]).contains("web has no serial log"));
    let events = ann.ok("listEvents", &[("type", "VM.CONSOLE.OPEN")]);
    assert_eq!((&events["count"], text(&events["event"][0]["username"])), (&1.into(), "ann"));
    assert!(text(&events["event"][0]["description"]).starts_with("issued a ticket"));
    assert!(error(&["vnc", "web"]).contains("web is simulated and has no screen"));
    let log = "0123456789\n".repeat(20_000);
    std::fs::write(data.path().join(format!("logs/{id}.log")), &log).unwrap();
    assert_eq!(ann.run(&["log", "web"]).stdout, log.as_bytes());

    // In a pipe, the escape key is data like any other byte.
    let mut attach = corral(data.path());
    attach.args(["attach", id]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut attach = attach.spawn().unwrap();
    let mut input = attach.stdin.take().unwrap();
    input.write_all(b"a\x1db\n").unwrap();
    let mut lines = BufReader::new(attach.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains("simulated"));
    assert_eq!(lines.next().unwrap(), "a\x1db");

    let key = data.path().join("laptop.pub");
    std::fs::write(&key, KEY).unwrap();
    let reset = ["reset-key", "web", key.to_str().unwrap()];
    assert!(error(&reset).contains("stop it first"));
    assert!(ann.ok("listSSHKeyPairs", &[("name", "laptop")])["sshkeypair"][0].is_null());
    assert!(error(&["reset-key", "web", "nope.pub"]).contains("file nope.pub does not exist"));
    let (unused, (_, _, mut held)) = (url(), open(&url()));
    let account = [("account", "ann"), ("domainid", text(&vm["domainid"])), ("lock", "true")];
    admin.ok("disableAccount", &account);
    assert_eq!(open(&unused).0, 403);
    let mut rest = Vec::new();
    while !String::from_utf8_lossy(&rest).contains("no longer have access") {
        assert_eq!((&mut held).take(1).read_to_end(&mut rest).unwrap(), 1);
    }
    admin.ok("enableAccount", &account[..2]);

    ann.ok("stopVirtualMachine", &[("id", id)]);
    let ended = attach.wait_with_output().unwrap();
    assert!(!ended.status.success() && String::from_utf8(ended.stderr).unwrap().contains("has stopped"));
    assert!(error(&["attach", "web"]).contains("web is not running"));

    assert_eq!(ann.run(&reset).stdout, b"web  laptop\n");
    let by_name = [("id", id), ("keypair", "laptop")];
    assert_eq!(ben.call("resetSSHKeyForVirtualMachine", &by_name).unwrap_err().0, 531);
    assert_eq!(admin.ok("resetSSHKeyForVirtualMachine", &by_name)["virtualmachine"]["keypairs"], "laptop");
    let repeated = ann.ok("resetSSHKeyForVirtualMachine", &[("id", id), ("keypairs", "laptop,laptop")]);
    assert_eq!(repeated["virtualmachine"]["keypairs"], "laptop");
    assert_eq!(ann.call("resetSSHKeyForVirtualMachine", &by_name[..1]).unwrap_err().0, 431);
}
