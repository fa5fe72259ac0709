//! Tests of `corral key rotate`. The scenarios `rotation` of `corral/testing/run` cover voters, tunnels and real disks.
//!
//! Test tags: slow

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use corral_store::{Sealer, Store};
use zabra_testkit::free_ports;

use crate::cloud::{Cloud, corral};
use crate::secrets::{Stored, znodes};
use crate::user::User;

/// Generates a key in `directory`, and returns its file.
fn generate(directory: &Path, name: &str) -> String {
    let file = directory.join(name);
    fs::write(&file, corral(directory).arg("key").output().unwrap().stdout).unwrap();
    file.to_str().unwrap().into()
}

fn read(file: impl AsRef<Path>) -> String {
    fs::read_to_string(file).unwrap().trim().into()
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-r").arg(from).arg(to).status().unwrap().success());
}

fn admin_keys(cloud: &Cloud) -> [String; 2] {
    let environment = cloud.environment();
    ["CLOUDSTACK_KEY", "CLOUDSTACK_SECRET"]
        .map(|name| environment.iter().find(|(known, _)| known == name).unwrap().1.clone())
}

#[test]
fn single_host_gets_a_new_key_and_still_opens_an_earlier_state() {
    let root = tempfile::tempdir().unwrap();
    let [data, backup, restored] = ["data", "backup", "restored"].map(|name| root.path().join(name));
    let cloud = Cloud::start(&data);
    let stored = Stored::create(&cloud);
    assert!(cloud.end("TERM"));
    copy(&data, &backup);

    let (cloud, new) = (Cloud::start(&data), generate(root.path(), "new.key"));
    cloud.line_ok("run hello --name bare");
    let old_keys = admin_keys(&cloud);
    let staged = cloud.run_ok(&["key", "rotate", &new]);
    assert!(staged.contains("keys/tls/api-ca.pem") && staged.contains("again with --yes"), "{staged}");
    assert_eq!(read(data.join("corral.key")), read(backup.join("corral.key")));
    let import = cloud.run_err(&["image", "add", "key", data.join("keys/next.key").to_str().unwrap()]);
    assert!(import.contains("being replaced"), "{import}");

    let report = cloud.run_ok(&["key", "rotate", &new, "--yes"]);
    for text in [
        "API keys of users: ada",
        "user data of VMs: web",
        "URLs of images: private",
        "SSH host keys of VMs: bare, web",
    ] {
        assert!(report.contains(text), "{report}");
    }
    assert_eq!(read(data.join("corral.key")), read(&new));
    assert!(cloud.line_ok("ls").contains("Running"));
    stored.assert_readable(&cloud);
    let ([key, secret], new_keys) = (old_keys, admin_keys(&cloud));
    assert_eq!(User::admin(&cloud).with_keys(key, secret).call("listZones", &[]).unwrap_err().0, 401);
    assert!(cloud.run_ok(&["key", "rotate", &new]).contains("The cloud uses the new key"));
    let again = cloud.run_err(&["key", "rotate", backup.join("corral.key").to_str().unwrap(), "--yes"]);
    assert!(again.contains("has had this key before"), "{again}");
    assert!(cloud.end("TERM"));

    fs::create_dir(&restored).unwrap();
    copy(&backup.join("records"), &restored);
    copy(&data.join("corral.key"), &restored);
    let refusal = corral(&restored).args(["up", "--pretend", "--port", "0"]).output().unwrap().stderr;
    assert!(String::from_utf8(refusal).unwrap().contains("keys/earlier"));
    fs::create_dir_all(restored.join("keys/earlier")).unwrap();
    copy(&backup.join("corral.key"), &restored.join("keys/earlier"));
    let cloud = Cloud::start_with(&restored, |up| up.args(["--pretend", "--only", "api"]));
    stored.assert_readable(&cloud);
    assert_ne!(admin_keys(&cloud), new_keys, "those keys may have been revoked since");
}

#[test]
fn unencrypted_cloud_and_unsuitable_keys_are_refused() {
    let root = tempfile::tempdir().unwrap();
    let (data, new) = (root.path().join("data"), generate(root.path(), "new.key"));
    let cloud = Cloud::start_with(&data, |up| up.args(["--pretend", "--no-encryption"]));
    let refusal = |file: &Path| cloud.run_err(&["key", "rotate", file.to_str().unwrap(), "--yes"]);
    assert!(refusal(Path::new(&new)).contains("not encrypted"));
    assert!(refusal(&data.join("corral.key")).contains("this is the current key"));
    assert!(refusal(&data.join("host.id")).contains("`corral key` has generated"));
    assert!(!data.join("keys").exists());
}

#[test]
fn external_ensemble_locks_out_the_old_key_and_keeps_no_secret_for_it() {
    let (root, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let server = runtime.block_on(zabra_embedded::Server::start()).unwrap();
    let (servers, new) = (server.connect_string(), generate(root.path(), "new.key"));
    let old = read(generate(root.path(), "old.key"));
    let start = |name: &str| {
        let (key, port) = (root.path().join(format!("{name}.key")), free_ports(7).unwrap().start);
        fs::write(&key, &old).unwrap();
        Cloud::start_with(&root.path().join(name), |up| {
            up.args(["--pretend", "--ensemble", &servers, "--address", &format!("127.0.0.1:{port}")]);
            up.args(["--session-timeout", "20", "--key"]).arg(key)
        })
    };
    let (first, sleeper) = (start("first"), start("sleeper"));
    let connect =
        |key: &str| runtime.block_on(Store::connect(&servers, "/corral", key, Duration::from_secs(20)));
    let removed = connect(&old).unwrap();

    let refusal = first.run_err(&["key", "rotate", &new, "--yes"]);
    assert!(refusal.contains("does not have the new key yet"), "{refusal}");
    assert!(!runtime.block_on(znodes(&removed)).contains(&read(&new)));
    first.run_ok(&["key", "rotate", &new, "--yes", "--without", &read(root.path().join("sleeper/host.id"))]);
    assert!(runtime.block_on(znodes(&removed)).is_empty());
    assert!(connect(&old).unwrap_err().is_denied());
    sleeper.run_ok(&["key", "rotate", &new]);
    assert_eq!(admin_keys(&sleeper), admin_keys(&first));

    let world = runtime.block_on(corral_store::StateCache::start(&connect(&read(&new)).unwrap())).unwrap();
    let secret = world.world().users.values().next().unwrap().keys.clone().unwrap().secret_key;
    assert!(Sealer::new(&old).open(corral_model::Purpose::SECRET_KEY, &secret).is_err());
}
