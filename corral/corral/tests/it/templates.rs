//! Registering templates, through the API and with `corral image`.

use crate::cloud::Cloud;
use crate::user::{User, text};

#[test]
fn template_checksum_is_normalized_and_invalid_ones_are_rejected() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let url = format!("url=file://{}/missing", data.path().display());
    let register = ["api", "registerTemplate", "name=a", &url, "format=RAW", "hypervisor=KVM"];
    for (prefix, algorithm, bytes) in [
        ("", "MD5", 16),
        ("{MD5}", "MD5", 16),
        ("{SHA-1}", "SHA-1", 20),
        ("{SHA-224}", "SHA-224", 28),
        (" {sha256}", "SHA-256", 32),
        ("{SHA-384}", "SHA-384", 48),
        ("{SHA-512}", "SHA-512", 64),
    ] {
        let checksum = format!("checksum={prefix}{}", "0F".repeat(bytes));
        let answer = cloud.api(&[&register[1..], &[checksum.as_str()]].concat());
        assert_eq!(answer["template"][0]["checksum"], format!("{{{algorithm}}}{}", "0f".repeat(bytes)));
    }
    for (checksum, reason) in [
        ("0f".repeat(32), "as in {SHA-256}HEX"),
        ("{SHA-256}0f".into(), "64 hexadecimal digits"),
        ("xy".repeat(16), "32 hexadecimal digits"),
        ("{CRC32}0f0f0f0f".into(), "unknown algorithm CRC32"),
    ] {
        let error = cloud.run_err(&[&register[..], &[format!("checksum={checksum}").as_str()]].concat());
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn image_add_accepts_a_plain_sha256_hex_digest() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let file = data.path().join("disk");
    std::fs::write(&file, "abc").unwrap();
    let digest = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    cloud.run_ok(&["image", "add", "a", file.to_str().unwrap(), "--checksum", digest]);
    let listed = cloud.api(&["listTemplates", "templatefilter=self", "name=a"]);
    assert_eq!(listed["template"][0]["checksum"], format!("{{SHA-256}}{digest}"));
}

#[test]
fn image_add_detects_format_from_content_not_file_name() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for (name, content, format) in
        [("a.qcow2", &b"a raw disk"[..], "RAW"), ("b.raw", b"QFI\xfb", "QCOW2"), ("c", b"a raw disk", "RAW")]
    {
        let file = data.path().join(name);
        std::fs::write(&file, content).unwrap();
        cloud.run_ok(&["image", "add", name, file.to_str().unwrap()]);
        let listed = cloud.api(&["listTemplates", "templatefilter=self", &format!("name={name}")]);
        assert_eq!(listed["template"][0]["format"], format, "{name}");
    }
}

// Test tags: slow
#[test]
fn administrators_image_is_private_until_it_is_published() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let ada = admin.create_account("ada");
    admin.register(data.path(), "registered", &[]);
    admin.register_iso(data.path(), "name=registered");
    for (noun, list) in
        [("image", "listTemplates templatefilter=executable"), ("iso", "listIsos isofilter=executable")]
    {
        let visible =
            || ["registered", "payroll", "base"].map(|name| ada.count(&format!("{list} name={name}")));
        let file = data.path().join("disk");
        cloud.line_ok(&format!("{noun} add payroll {}", file.display()));
        assert_eq!(visible(), [0, 0, 0], "{noun}");
        cloud.line_ok(&format!("{noun} add base {} --public", file.display()));
        assert_eq!(visible(), [0, 0, 1], "{noun}");
        assert_eq!(cloud.line_ok(&format!("{noun} publish registered")), "registered  public\n");
        assert_eq!(cloud.line_ok(&format!("{noun} unpublish base")), "base  private\n");
        assert_eq!(visible(), [1, 0, 0], "{noun}");
        let listed = cloud.line_ok(&format!("{noun} ls --all"));
        assert!(
            listed.lines().any(|line| line.starts_with("payroll") && line.ends_with("private")),
            "{listed}"
        );
    }
    assert!(!ada.run(&["run", "payroll"]).status.success());
    assert!(ada.run(&["run", "registered"]).status.success());
}

// Test tags: slow
#[test]
fn public_image_of_an_ordinary_account_cannot_take_the_place_of_another_image() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let [ada, eve] = ["ada", "eve"].map(|name| admin.create_account(name));
    let root = admin.ok("listDomains", &[]);
    let register = |account, name| {
        let owner =
            [("account", account), ("domainid", text(&root["domain"][0]["id"])), ("ispublic", "false")];
        text(&admin.register(data.path(), name, &owner)["id"]).to_owned()
    };
    cloud.line_ok("set allow.public.user.templates true --account eve");
    let eves = ["hello", "app"].map(|name| register("eve", name));
    for id in &eves {
        eve.send(&format!("updateTemplatePermissions id={id} ispublic=true"));
        eve.send(&format!("updateTemplate id={id} sortkey=-1"));
    }
    register("ada", "app");
    // Images that were public before an upgrade meet the same default.
    cloud.line_ok("set allow.public.user.templates false --account eve");

    let owners = |user: &User, filters: &str| {
        let listed = user.send(&format!("listTemplates templatefilter={filters}"));
        let rows = listed["template"].as_array().unwrap().iter();
        rows.map(|row| text(&row["account"]).to_owned()).collect::<Vec<_>>()
    };
    for user in [&admin, &ada] {
        assert_eq!(owners(user, "executable name=hello"), ["admin"]);
        assert_eq!(owners(user, &format!("executable id={}", eves[0])), ["eve"]);
    }
    assert_eq!(owners(&admin, "all name=hello"), ["admin", "eve"]);
    assert_eq!(owners(&ada, "executable name=app"), ["ada", "eve"]);
    assert_eq!(owners(&eve, "executable name=hello"), ["eve", "admin"]);
}

// Test tags: slow
#[test]
fn administrator_publishes_another_accounts_image_and_its_vms_can_be_reinstalled_after_that_ends() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let [ada, bob] = ["ada", "bob"].map(|name| admin.create_account(name));
    let volume =
        ada.send(&format!("listVolumes virtualmachineid={}", text(&ada.deploy(&[("name", "source")])["id"])));
    assert!(ada.run(&["stop", "source"]).status.success());
    let image = ada.send(&format!("createTemplate name=base volumeid={}", text(&volume["volume"][0]["id"])));
    let image = text(&image["template"]["id"]);

    cloud.assert_refused(&[
        ("image publish base", "pass --account ada"),
        ("image publish base --account bob", "no image is named base"),
    ]);
    cloud.line_ok("image publish base --account ada");
    let [own, other] = ["own", "other"].map(|name| text(&bob.deploy(&[("name", name)])["id"]).to_owned());
    let own = format!("restoreVirtualMachine virtualmachineid={own}");
    bob.send(&format!("{own} templateid={image}"));
    cloud.line_ok("image unpublish base --account ada");
    bob.send(&own);
    bob.send(&format!("{own} templateid={image}"));
    let refusal = bob.call("restoreVirtualMachine", &[("virtualmachineid", &other), ("templateid", image)]);
    assert_eq!(refusal.unwrap_err().0, 531);
}
