//! Tests with unmodified third-party CloudStack clients.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cloud::Cloud;

/// Returns the path of a program in the virtual environment of the CloudStack clients.
pub(crate) fn installed(program: &str) -> PathBuf {
    let program = root().join("testing/interop/.cache/cs/bin").join(program);
    assert!(program.exists(), "{} is missing: run `testing/interop/install cs`", program.display());
    program
}

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Runs a client with the cloud's environment variables, and returns its stdout and stderr.
pub(crate) fn run_client(client: &mut Command, cloud: &Cloud) -> String {
    let output = client.envs(cloud.environment()).env("NO_PROXY", "127.0.0.1").output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Runs an Ansible playbook from `corral/testing/ansible` with one `NAME=VALUE` variable, and returns the
/// output.
pub(crate) fn play(cloud: &Cloud, data: &Path, playbook: &str, variable: &str) -> String {
    let program = installed("ansible-playbook");
    let home = program.parent().unwrap().parent().unwrap();
    let mut ansible = Command::new(&program);
    ansible.arg(root().join("corral/testing/ansible").join(playbook)).args(["-e", variable]);
    ansible.env("ANSIBLE_COLLECTIONS_PATH", home.join("collections")).env("ANSIBLE_PIPELINING", "true");
    ansible.env("ANSIBLE_PYTHON_INTERPRETER", home.join("bin/python")).env("ANSIBLE_HOME", data);
    run_client(&mut ansible, cloud)
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn python_cs_client_completes_vm_lifecycle() {
    let python = installed("python");
    let data = tempfile::tempdir().unwrap();
    let image = data.path().join("image");
    fs::write(&image, "anything").unwrap();
    let life = root().join("corral/testing/cs/life.py");
    let said =
        run_client(Command::new(python).arg(life).arg(image), &Cloud::start_with_slow_tasks(data.path()));
    assert!(said.contains("passed"), "{said}");
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn libcloud_client_completes_vm_lifecycle() {
    let python = installed("python");
    let data = tempfile::tempdir().unwrap();
    let life = root().join("corral/testing/libcloud/life.py");
    let said = run_client(Command::new(python).arg(life), &Cloud::start_with_slow_tasks(data.path()));
    assert!(said.contains("passed"), "{said}");
}

#[test]
#[ignore = "needs CloudStack's clients"]
fn ansible_playbook_creates_and_removes_vms_idempotently() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start_with_slow_tasks(data.path());
    for (wanted, changes) in
        [("wanted=present", "changed=6 "), ("wanted=present", "changed=0 "), ("wanted=absent", "changed=6 ")]
    {
        let said = play(&cloud, data.path(), "playbook.yml", wanted);
        assert!(said.contains(changes) && said.contains("failed=0"), "{wanted}: {said}");
    }
    assert_eq!(cloud.api(&["listVirtualMachines"]), serde_json::json!({}));
}
