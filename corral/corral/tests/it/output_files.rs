//! The commands that write to a path of the user's, with links and pipes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};
use std::path::Path;

use tempfile::TempDir;

use crate::cloud::Cloud;

/// Starts a cloud with the volume `data`. Returns it with its data directory, and a directory for files.
fn start() -> (Cloud, TempDir, TempDir) {
    let (data, files) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let cloud = Cloud::start(data.path());
    fs::write(data.path().join("image"), "anything").unwrap();
    cloud.run_ok(&["volume", "upload", "data", &format!("file://{}/image", data.path().display())]);
    (cloud, data, files)
}

/// Creates a link in `dir`, and returns its path.
fn link(dir: &TempDir, name: &str, target: &str) -> String {
    symlink(target, dir.path().join(name)).unwrap();
    format!("{}/{name}", dir.path().display())
}

fn mode(file: impl AsRef<Path>) -> u32 {
    fs::metadata(file).unwrap().permissions().mode() & 0o777
}

#[test]
fn commands_write_through_links_and_to_standard_output() {
    let (cloud, _data, files) = start();
    let path = |name: &str| files.path().join(name);
    // A binary that replaces names must not be able to damage /dev/stdout.
    let stdout = link(&files, "stdout", "/proc/self/fd/1");

    let image = link(&files, "image", "image.qcow2");
    cloud.run_ok(&["volume", "download", "data", &image]);
    assert_eq!(mode(path("image.qcow2")), 0o600);
    assert!(cloud.run_err(&["volume", "download", "data", &image]).contains("already exists"));
    let piped = cloud.run(&["volume", "download", "data", &stdout]);
    assert!(piped.status.success() && piped.stdout == fs::read(&image).unwrap());

    let key = link(&files, "key", "private");
    let piped = cloud.run_ok(&["ssh-key", "generate", "piped", &stdout]);
    assert!(piped.ends_with("PRIVATE KEY-----\n") && !path("stdout.pub").exists(), "{piped}");
    // The name is taken, so the command removes the files that it has created, and only those.
    cloud.run_err(&["ssh-key", "generate", "piped", &key]);
    assert!(path("key").is_symlink() && !path("private").exists() && !path("key.pub").exists());
    cloud.run_ok(&["ssh-key", "generate", "linked", &key]);
    assert_eq!(mode(path("private")), 0o600);

    let secret = link(&files, "corral-secret", "secret");
    for name in ["secret", "corral-rules.yml"] {
        fs::write(path(name), "old").unwrap();
        fs::set_permissions(path(name), Permissions::from_mode(0o640)).unwrap();
    }
    // A container that has mounted only this file holds on to its inode in the same way.
    let mounted = fs::File::open(path("corral-rules.yml")).unwrap();
    cloud.run_ok(&["metrics", "setup", files.path().to_str().unwrap()]);
    assert!(std::io::read_to_string(mounted).unwrap().contains("alert:"));
    assert!(Path::new(&secret).is_symlink() && fs::read(path("secret")).unwrap() != b"old");
    assert_eq!([mode(path("secret")), mode(path("corral-rules.yml"))], [0o600, 0o640]);
}

#[test]
#[ignore = "needs root"]
fn commands_refuse_the_links_of_another_user() {
    let (cloud, _data, files) = start();
    let dir = link(&files, "dir", ".");
    lchown(&dir, Some(4321), None).unwrap();
    for command in ["volume download data", "ssh-key generate key", "metrics setup"] {
        assert!(
            cloud.line_err(&format!("{command} {dir}/new")).contains("belongs to another user"),
            "{command}"
        );
    }
    assert_eq!(fs::read_dir(&files).unwrap().count(), 1);
}
