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

#[test]
fn administrators_template_is_private_by_default_unless_the_command_line_added_it() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let os = &admin.ok("listOsTypes", &[])["ostype"][0];
    for (name, value) in [("zoneid", "-1"), ("zoneids", "-1"), ("ostypeid", text(&os["id"]))] {
        admin.register(data.path(), name, &[(name, value)]);
    }
    admin.register(data.path(), "shared", &[("zoneid", "-1"), ("ispublic", "true")]);
    cloud.add_image("added");
    let listed = admin.create_account("ada").ok("listTemplates", &[("templatefilter", "executable")]);
    let names = listed["template"].as_array().unwrap().iter().map(|row| text(&row["name"]));
    let mut names: Vec<_> = names.filter(|name| *name != "hello").collect();
    names.sort_unstable();
    assert_eq!(names, ["added", "shared"]);
}
