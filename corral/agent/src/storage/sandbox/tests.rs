//! Tests of the sandbox with the real `qemu-img`. The "host file" is a file of the test.

use std::io::{Seek as _, Write as _};
use std::process::Stdio;

use corral_model::{DiskId, TemplateId};
use serde_json::json;
use tokio::io::AsyncReadExt as _;

use super::*;
use crate::storage::backends::local::disks::Disks;

const SECRET: [u8; 512] = [b's'; 512];

/// A data directory with one disk that is based on a template, and a file that only Corral may read.
struct Host {
    directory: tempfile::TempDir,
    disk: PathBuf,
    secret: PathBuf,
}

impl Host {
    async fn new() -> Self {
        let directory = tempfile::Builder::new().prefix("a b,\\c").tempdir().unwrap();
        let (disks, id) = (
            Disks::open(directory.path(), crate::StorageTools::INSTALLED.disks).unwrap(),
            DiskId::from_bytes([1; 16]),
        );
        disks.create_blank_image().await.unwrap();
        disks.create(id, TemplateId::BLANK, 1).await.unwrap();
        let secret = directory.path().join("key");
        std::fs::write(&secret, SECRET).unwrap();
        Self { disk: disks.disk(id), secret, directory }
    }

    /// Overwrites the disk in place with an image whose header names the secret file.
    fn tamper(&self, is_data_file: bool) {
        let (crafted, secret) = (self.directory.path().join("crafted"), self.secret.to_str().unwrap());
        let option = match is_data_file {
            true => format!("data_file={},data_file_raw=on", secret.replace(',', ",,")),
            false => format!("backing_file={},backing_fmt=raw", secret.replace(',', ",,")),
        };
        let mut create = std::process::Command::new("qemu-img");
        create.args(["create", "-q", "-f", "qcow2", "-o", &option]).arg(&crafted).arg("512");
        assert!(create.status().unwrap().success());
        std::fs::write(&self.secret, SECRET).unwrap();
        let mut disk = std::fs::File::options().write(true).open(&self.disk).unwrap();
        disk.rewind().and_then(|()| disk.write_all(&std::fs::read(crafted).unwrap())).unwrap();
    }

    fn options(&self) -> Value {
        json!({ "driver": "qcow2", "file": { "driver": "file", "filename": self.disk } })
    }
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io, and root or user namespaces"]
async fn header_that_changes_after_its_validation_neither_leaks_nor_writes_a_host_file() {
    for isolation in [detect().await.unwrap(), Isolation::UserNamespace] {
        for is_data_file in [false, true] {
            let (host, mut sandbox) = (Host::new().await, Sandbox::default());
            let copy = host.directory.path().join("copy");
            std::fs::write(&copy, "").unwrap();
            sandbox.file(&copy, Access::Write).unwrap();
            let name = sandbox.name(&host.options(), Access::Write).unwrap();
            let run = async |program, arguments: &[&str]| {
                sandbox.command_with(program, isolation).args(arguments).output().await.unwrap()
            };
            let convert = ["convert", "-O", "raw", &name, copy.to_str().unwrap()];
            let write = ["-c", "write -P 1 0 512", &name];
            for (program, arguments) in [(Program::Img, &convert[..]), (Program::Io, &write)] {
                let output = run(program, arguments).await;
                assert!(output.status.success(), "{isolation:?}: {output:?}");
            }

            host.tamper(is_data_file);
            assert!(Sandbox::default().name(&host.options(), Access::Read).is_err());
            run(Program::Img, &convert).await;
            assert!(!std::fs::read(&copy).unwrap().starts_with(&SECRET), "{isolation:?}");
            // The sandbox holds even without the explicit options.
            let probed = run(Program::Img, &["convert", host.disk.to_str().unwrap(), convert[4]]).await;
            assert!(String::from_utf8_lossy(&probed.stderr).contains("No such file"), "{probed:?}");
            run(Program::Io, &write).await;
            assert_eq!(std::fs::read(&host.secret).unwrap(), SECRET, "{isolation:?}");
        }
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-img and qemu-io"]
async fn program_is_unprivileged_and_ends_before_its_sandbox() {
    let (host, mut sandbox) = (Host::new().await, Sandbox::default());
    let name = sandbox.name(&host.options(), Access::Read).unwrap();
    let denied =
        sandbox.command(Program::Io).await.args(["-c", "write 0 512", &name]).output().await.unwrap();
    assert!(String::from_utf8_lossy(&denied.stderr).contains("Read-only file system"), "{denied:?}");

    let mut command = sandbox.command(Program::Io).await;
    let mut child = command.args(["-r", &name]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // The prompt appears once the image is open.
    child.stdout.as_mut().unwrap().read_u8().await.unwrap();
    let inner = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", child.id().unwrap())).unwrap();
    let inner = Path::new("/proc").join(inner.trim());
    let status = std::fs::read_to_string(inner.join("status")).unwrap();
    for expected in ["CapPrm:\t0000000000000002", "CapBnd:\t0000000000000002", "NoNewPrivs:\t1"] {
        assert!(status.contains(expected), "{status}");
    }
    assert!(!status.contains("Uid:\t0") && !status.contains("Gid:\t0"), "{status}");
    let network = |process: &Path| process.join("ns/net").read_link().unwrap();
    assert_ne!(network(&inner), network("/proc/self".as_ref()));
    let _input = child.stdin.take();
    process::kill(&mut child);
    child.wait().await.unwrap();
    assert!(!inner.exists());
}

#[test]
fn errors_of_qemu_img_and_of_its_sandbox_are_told_apart() {
    use std::os::unix::process::ExitStatusExt as _;

    let error =
        |code: i32, text: &str| check_exit(ExitStatus::from_raw(code << 8), text.as_bytes()).unwrap_err();
    let own = error(1, "qemu-img: Could not open 'json:{\"file\":{}}': Connection refused\nIs it running?\n");
    assert!(!is_own_failure(&own) && own.to_string().ends_with(": Connection refused"), "{own}");
    assert!(is_own_failure(&error(125, "mount: permission denied")));
    assert!(is_own_failure(&error(1, "unshare: unshare failed")));
}

#[test]
fn only_the_sandbox_starts_qemus_programs() {
    fn sources(directory: &Path) -> Vec<PathBuf> {
        let paths = directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
        let paths = paths.filter(|path| path.file_stem().is_some_and(|name| name != "tests"));
        paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
    }
    // The first has the definitions, and the second starts the daemon that serves a storage host's own files. The others
    // only look for the programs or their processes.
    let allowed = [
        ("agent/src/storage/sandbox.rs", 4),
        ("agent/src/storage/backends/storage_host/exports.rs", 1),
        ("agent/src/storage/backends/storage_host/exports/stray.rs", 1),
        ("agent/src/network/kernel/program.rs", 5),
        ("agent/src/storage/backends/ceph/client.rs", 1),
        ("daemon/src/doctor/probe.rs", 5),
        ("daemon/src/doctor/verdicts.rs", 2),
        ("daemon/src/host/hypervisor.rs", 1),
    ];
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    for file in ["agent/src", "daemon/src", "corral/src"].iter().flat_map(|it| sources(&root.join(it))) {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let code = text.replace("program: \"", "");
        let code = code.split("mod tests {").next().unwrap();
        let uses = |name| {
            code.matches(&format!("\"{name}\"")).count() + code.matches(&format!("exec {name}")).count()
        };
        let count: usize = ["qemu-img", "qemu-io", "qemu-nbd", "qemu-storage-daemon"].map(uses).iter().sum();
        let limit = allowed.iter().find(|(name, _)| file.ends_with(name)).map_or(0, |(_, limit)| *limit);
        assert!(
            count <= limit,
            "{} names a program of QEMU; start it with `Sandbox::command`",
            file.display()
        );
    }
}

#[test]
fn id_is_mapped_only_within_a_range() {
    let map = "0 1000 1\n10 100000 5\n100 0 18446744073709551615\n";
    let mapped: Vec<_> = [0, 1, 9, 10, 14, 15, 100].into_iter().filter(|&id| is_mapped(map, id)).collect();
    assert_eq!(mapped, [0, 10, 14, 100]);
    assert!(is_mapped("", 7));
}
