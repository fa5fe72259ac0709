//! Tests of the image catalog, and of the options of `corral run`.
//!
//! Test tags: slow

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::KEY;
use crate::cloud::{Cloud, corral};

/// A simulated cloud whose mirror must never be contacted, and a home directory.
struct Rig {
    cloud: Cloud,
    mirror: TcpListener,
    folder: TempDir,
}

type Environment = Vec<(String, String)>;

impl Rig {
    fn start() -> Self {
        let (folder, mirror) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        mirror.set_nonblocking(true).unwrap();
        let cloud = Cloud::start(&folder.path().join("data"));
        cloud.line_ok(&format!("set image.mirror http://{}", mirror.local_addr().unwrap()));
        Self { cloud, mirror, folder }
    }

    /// Runs a command as the administrator, or as the user whose keys are in `user`.
    fn run(&self, user: &Environment, line: &str) -> Output {
        let mut command = corral(&self.folder.path().join("data"));
        command.env("HOME", self.folder.path()).env_remove("SUDO_UID");
        if !user.is_empty() {
            command.env_remove("CORRAL_DATA").envs(user.clone());
        }
        command.args(line.split(' ')).output().unwrap()
    }

    fn json_as(&self, user: &Environment, line: &str) -> Value {
        let output = self.run(user, &format!("{line} --json"));
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn json(&self, line: &str) -> Value {
        self.json_as(&Vec::new(), line)
    }

    fn refusal(&self, user: &Environment, line: &str) -> String {
        let output = self.run(user, line);
        assert!(!output.status.success(), "{line}");
        String::from_utf8(output.stderr).unwrap()
    }

    fn add_user(&self, name: &str) -> Environment {
        let (username, words) = (
            format!("username={name}"),
            "accounttype=0 password=correct-horse email=a@b firstname=a lastname=b",
        );
        let words: Vec<_> = ["createAccount", &username].into_iter().chain(words.split(' ')).collect();
        let id = format!("id={}", self.cloud.api(&words)["account"]["user"][0]["id"].as_str().unwrap());
        let keys = &self.cloud.api(&["registerUserKeys", &id])["userkeys"];
        let key = |variable: &str, field: &str| (variable.into(), keys[field].as_str().unwrap().into());
        let endpoint = self.cloud.environment().swap_remove(0);
        vec![endpoint, key("CLOUDSTACK_KEY", "apikey"), key("CLOUDSTACK_SECRET", "secretkey")]
    }

    fn image_names(&self) -> Vec<String> {
        let images = self.json("image ls --all");
        let mut names: Vec<_> =
            images.as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned()).collect();
        names.retain(|name| name != "hello");
        names.sort();
        names
    }
}

fn fields(row: &Value, names: &str) -> Value {
    names.split(' ').map(|name| row[name].clone()).collect()
}

#[test]
fn catalog_image_runs_with_a_generated_key_a_usable_disk_and_enough_memory() {
    let rig = Rig::start();
    assert_eq!(rig.json("run hello")["keypairs"], Value::Null);
    assert!(!rig.folder.path().join(".ssh").exists(), "other images need no key");

    let vm = rig.json("run ubuntu:noble --wait");
    let shown = fields(&vm, "templatename corralloginuser keypairs cpunumber memory serviceofferingname");
    assert_eq!(shown, json!(["ubuntu:24.04", "ubuntu", "id_ed25519", 1, 1024, "custom"]));
    assert!(vm["name"].as_str().unwrap().starts_with("ubuntu-"));
    let of_vm = format!("virtualmachineid={}", vm["id"].as_str().unwrap());
    assert_eq!(rig.cloud.api(&["listVolumes", &of_vm])["volume"][0]["size"], 10_u64 << 30);
    let mode = |name: &str| fs::metadata(rig.folder.path().join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(".ssh"), mode(".ssh/id_ed25519")), (0o700, 0o600));
    assert_eq!(rig.json("run hello")["keypairs"], Value::Null);
    assert_eq!(rig.json("run hello --wait")["keypairs"], "id_ed25519");

    rig.cloud.line_ok("image rm ubuntu:24.04 --force");
    let id = format!("id={}", vm["id"].as_str().unwrap());
    assert_eq!(
        rig.cloud.api(&["listVirtualMachines", &id])["virtualmachine"][0]["corralloginuser"],
        "ubuntu"
    );
    assert_ne!(rig.json("run ubuntu:24.04")["templateid"], vm["templateid"]);
    assert_eq!(
        rig.mirror.accept().unwrap_err().kind(),
        ErrorKind::WouldBlock,
        "a simulated cloud downloads nothing"
    );
}

#[test]
fn concurrent_runs_share_one_template_and_the_users_own_key() {
    let rig = Rig::start();
    fs::create_dir(rig.folder.path().join(".ssh")).unwrap();
    fs::write(rig.folder.path().join(".ssh/id_work.pub"), KEY).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert_eq!(rig.json("run alpine")["keypairs"], "id_work"));
        }
    });
    assert_eq!(rig.image_names(), ["alpine:3.24"]);
    assert_eq!(rig.json("ls")[0]["serviceofferingname"], "small");
}

#[test]
fn existing_image_wins_over_the_catalog_and_an_unknown_name_gets_suggestions() {
    let rig = Rig::start();
    let file = rig.folder.path().join("disk");
    fs::write(&file, "anything").unwrap();
    for name in ["debian", "debian:12"] {
        rig.cloud.line_ok(&format!("image add {name} {} --user me", file.display()));
    }
    for (name, template) in [("debian", "debian"), ("debian:bookworm", "debian:12")] {
        let vm = rig.json(&format!("run {name}"));
        assert_eq!(fields(&vm, "templatename corralloginuser keypairs"), json!([template, "me", null]));
    }
    for (line, said) in [
        ("run debain:13", "did you mean debian or debian:12 or debian:13?"),
        ("image add rocky:7", "did you mean rocky:9 or rocky:10?"),
        ("image add debian:12", "is not from the catalog"),
        ("image add x /dev/null --user=-oProxyCommand", "login user"),
    ] {
        let error = rig.cloud.line_err(line);
        assert!(error.contains(said), "{line}: {error}");
    }
}

#[test]
fn operator_replaces_the_catalog_and_a_refresh_keeps_the_earlier_build() {
    let rig = Rig::start();
    let entry = |number| json!({ "name": format!("os:{number}"), "url": "https://host/os", "checksum_url": "https://host/SUMS", "firmware": "uefi" });
    let catalog = format!("{:#}\n", json!({ "images": (0..50).map(entry).collect::<Vec<_>>() }));
    rig.cloud.run_ok(&["set", "image.catalog", &catalog]);
    assert!(rig.cloud.line_err("set image.catalog {}").contains("missing field `images`"));
    assert!(rig.cloud.line_ok("set image.catalog --history").len() < 1000);
    let listed = rig.json("image catalog");
    assert_eq!(listed.as_array().unwrap().len(), 50);
    assert_eq!(listed[0]["url"], format!("http://{}/host/os", rig.mirror.local_addr().unwrap()));

    let before = rig.json("run os:1");
    assert_eq!(before["boottype"], "Uefi");
    assert_eq!(rig.cloud.line_ok("image add os:1"), "os:1  1024 MiB\n");
    assert_eq!(rig.image_names(), ["os:1"]);
    rig.cloud.line_ok("image add os:1 --refresh");
    assert_ne!(rig.json("run os:1")["templateid"], before["templateid"]);
    let earlier = format!("os:1@{}", &before["templateid"].as_str().unwrap()[..8]);
    assert_eq!(rig.json(&format!("run {earlier}"))["templateid"], before["templateid"]);
    rig.cloud.line_ok("set image.catalog --reset");
    assert!(rig.cloud.line_ok("image catalog").contains("ubuntu:24.04"));
}

#[test]
fn ordinary_account_uses_the_shared_image_or_adds_a_private_one_within_its_quota() {
    let rig = Rig::start();
    let (ada, bob) = (rig.add_user("ada"), rig.add_user("bob"));
    rig.cloud.line_ok("set max.account.templates 1");
    let shared = rig.json("run debian")["templateid"].clone();
    assert_eq!(rig.json_as(&ada, "run debian")["templateid"], shared);

    let private = rig.json_as(&ada, "run alpine")["templateid"].clone();
    assert!(rig.refusal(&ada, "run fedora").contains("quota"));
    // An account can give its template any name, so others must not use it even if it is public.
    let publish = format!("api updateTemplatePermissions id={} ispublic=true", private.as_str().unwrap());
    rig.cloud.line_ok(&publish);
    assert_ne!(rig.json_as(&bob, "run alpine")["templateid"], private);
}

#[test]
fn custom_size_obeys_the_quota_and_the_setting() {
    let rig = Rig::start();
    let ada = rig.add_user("ada");
    let vms = rig.json_as(&ada, "run hello --name web --count 2 --cpus 3 --memory 300M");
    assert_eq!(fields(&vms[1], "name cpunumber memory haenable"), json!(["web-2", 3, 300, true]));
    rig.cloud.line_ok("set max.account.cpus 7");
    assert!(rig.refusal(&ada, "run hello --cpus 2").contains("quota"));
    assert!(rig.refusal(&ada, "run hello --memory 1M").contains("from 32 to"));

    let id = vms[0]["id"].as_str().unwrap();
    assert!(rig.run(&ada, "stop web-1").status.success());
    let change = |offering: &Value, details: &str| {
        let offering = offering.as_str().unwrap();
        format!(
            "api changeServiceForVirtualMachine id={id} serviceofferingid={offering} details[0].{details}"
        )
    };
    let (custom, named) = (&vms[0]["serviceofferingid"], &rig.json("size ls")[0]["id"]);
    assert!(rig.refusal(&ada, &change(custom, "cpuNumber=5")).contains("quota"));
    assert!(rig.refusal(&ada, &change(named, "memory=64")).contains("needs the service offering custom"));
    let changed: Value = serde_json::from_slice(&rig.run(&ada, &change(custom, "memory=64")).stdout).unwrap();
    assert_eq!(fields(&changed["virtualmachine"], "cpunumber memory"), json!([3, 64]));
    assert!(!rig.cloud.line_ok("size ls").contains("custom"));
    assert_eq!(
        rig.cloud.api(&["listServiceOfferings", "name=custom"])["serviceoffering"][0]["iscustomized"],
        true
    );

    rig.cloud.line_ok("set allow.custom.vm.sizes false");
    assert!(rig.refusal(&ada, "run hello --cpus 1").contains("allow.custom.vm.sizes"));
    assert!(rig.refusal(&ada, &change(custom, "memory=128")).contains("allow.custom.vm.sizes"));
    assert_eq!(rig.json("run debian")["serviceofferingname"], "medium");
}
