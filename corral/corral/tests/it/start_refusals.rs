//! `corral up` refuses to start rather than give a weaker cloud or lose its state, and each remedy works.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use zabra_testkit::eventually;

use crate::cloud::Cloud;

fn refusal(data: &Path) -> String {
    Cloud::refusal(data, |up| up.arg("--pretend"))
}

/// Returns the simulated hypervisor's VMs, with the epoch of each.
fn guests(data: &Path) -> String {
    fs::read_to_string(data.join("pretended.json")).unwrap()
}

/// Returns a data directory in which `web` runs while Corral is stopped.
fn stopped_host_with_a_vm() -> tempfile::TempDir {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("run hello --name web");
    assert!(cloud.end("TERM"));
    data
}

#[track_caller]
fn assert_resumes(data: &Path, guests_before: &str) {
    let cloud = Cloud::start(data);
    eventually("the VM is known to run", || cloud.line_ok("why web").contains("web is running"));
    assert_eq!((cloud.api(&["listHosts"])["count"].as_u64(), &*guests(data)), (Some(1), guests_before));
    assert!(cloud.end("TERM"));
}

#[test]
fn missing_qemu_is_refused_and_leaves_the_choice_open() {
    let data = tempfile::tempdir().unwrap();
    let refusal = Cloud::refusal(data.path(), |up| up.env("PATH", "/nonexistent"));
    assert!(
        refusal.contains("QEMU is not installed. To run real VMs: ") && refusal.contains("--pretend"),
        "{refusal}"
    );
    assert!(!data.path().join("simulated").exists());
    assert!(Cloud::start(data.path()).line_ok("run hello").ends_with("Running\n"));
}

// Test tags: slow
#[test]
fn lost_host_id_is_refused_with_the_command_that_restores_it() {
    let data = stopped_host_with_a_vm();
    let (data, file) = (data.path(), data.path().join("host.id"));
    let (id, before) = (fs::read(&file).unwrap(), guests(data));
    for (state, content) in [("empty", Some(&b""[..])), ("damaged", Some(b"\0\xff")), ("missing", None)] {
        content.map_or_else(|| fs::remove_file(&file), |content| fs::write(&file, content)).unwrap();
        let refusal = refusal(data);
        assert!(refusal.contains(&format!("host.id is {state}")), "{refusal}");
        let remedy = refusal.split('`').find(|it| it.starts_with("printf")).unwrap();
        assert!(Command::new("sh").args(["-c", remedy]).status().unwrap().success());
        assert_eq!(fs::read(&file).unwrap(), id);
    }
    assert_resumes(data, &before);
}

// Test tags: slow
#[test]
fn changed_host_id_is_refused_and_a_changed_copy_is_repaired() {
    const OTHER: &str = "01234567-89ab-4def-8123-456789abcdef";
    let data = stopped_host_with_a_vm();
    let (data, [file, copy]) = (data.path(), ["host.id", "host.id.copy"].map(|it| data.path().join(it)));
    let (id, before) = (fs::read(&file).unwrap(), guests(data));
    // Release 0.1.5 saved no copy.
    for has_copy in [true, false] {
        if !has_copy {
            fs::remove_file(&copy).unwrap();
        }
        fs::write(&file, OTHER).unwrap();
        let refusal = refusal(data);
        assert!(refusal.contains("host.id has changed") && !refusal.contains("killed"), "{refusal}");
        let remedy = refusal.split('`').find(|it| it.starts_with("printf")).unwrap();
        assert!(Command::new("sh").args(["-c", remedy]).status().unwrap().success());
        assert_eq!(fs::read(&file).unwrap(), id);
    }
    fs::write(&copy, OTHER).unwrap();
    assert_resumes(data, &before);
    assert_eq!(fs::read(&copy).unwrap(), id);
}

// Test tags: slow
#[test]
fn damaged_state_files_are_all_named_and_deleting_them_ends_no_vm() {
    let data = stopped_host_with_a_vm();
    let (data, before) = (data.path(), guests(data.path()));
    let names =
        ["tried", "made", "encryption", "held", "migrations", "mirrors", "nvram", "switches", "confined"];
    let files = names.map(|name| data.join(format!("{name}.json")));
    for (file, content) in files.iter().zip(["", "{\"half"].iter().cycle()) {
        fs::write(file, content).unwrap();
    }
    let said = refusal(data);
    for file in &files {
        let line = said.lines().find(|line| line.contains(file.to_str().unwrap()));
        assert!(line.is_some_and(|line| line.contains("Delete the file")), "{}: {said}", file.display());
        fs::remove_file(file).unwrap();
    }
    fs::write(&files[0], "7").unwrap();
    assert!(refusal(data).contains("tried.json is damaged"));
    fs::remove_file(&files[0]).unwrap();
    assert_resumes(data, &before);
}

#[test]
fn new_host_sends_nothing_to_a_remote_ensemble_without_tls() {
    let (data, mock) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    // Linux connects this address to loopback, but Corral does not know that.
    let ensemble = format!("0.0.0.0:{}", mock.local_addr().unwrap().port());
    let options = ["--pretend", "--ensemble", &ensemble];
    mock.set_nonblocking(true).unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    let _refused = Cloud::spawn(data.path(), |up| up.args(options).stderr(log.reopen().unwrap()));
    eventually("the host names both options", || {
        assert_eq!(mock.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
        let said = fs::read_to_string(&log).unwrap();
        said.contains("--ensemble-ca") && said.contains("--no-encryption")
    });

    let other = tempfile::tempdir().unwrap();
    let _accepted = Cloud::spawn(other.path(), |up| up.args(options).arg("--no-encryption"));
    eventually("the host connects", || mock.accept().is_ok());
}
