//! Tests of the formats in which users supply keys, user data and text.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::KEY;
use crate::cloud::Cloud;
use crate::user::{User, text};

/// The fingerprint of [`KEY`], as `ssh-keygen -l -E md5` prints it.
const FINGERPRINT: &str = "b1:80:eb:8f:d5:f5:c8:e8:7e:a3:d9:ac:4a:23:40:63";
/// An ECDSA public key generated for these tests. The private key was discarded.
const ECDSA_KEY: &str = "ecdsa-sha2-nistp256 AAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABBBJjvZ8AUyCVC2qKF+SJzemwdQK5gX0oHdJZYp/8KizIw7q1xGr8DkSo/MGgHcZSHuVhnmqxPquUqU1BrE8TLR5E= test";

/// Tries to register an SSH public key, then deletes it. Returns the key's fingerprint, or the error message
/// if it was rejected.
fn try_key(user: &User, key: &str) -> Result<String, String> {
    let pair =
        user.call("registerSSHKeyPair", &[("name", "key"), ("publickey", key)]).map_err(|(_, text)| text)?;
    user.ok("deleteSSHKeyPair", &[("name", "key")]);
    Ok(text(&pair["keypair"]["fingerprint"]).to_owned())
}

#[test]
fn ssh_public_key_is_accepted_in_openssh_and_cloudstack_formats() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    assert_eq!(try_key(&admin, ECDSA_KEY).as_deref(), Ok("61:5d:68:f0:0e:30:64:a7:c2:d6:cc:c7:17:ac:53:8b"));
    for form in [
        KEY.replace(' ', "\t"),
        KEY.replace(' ', "   "),
        format!("\u{feff}# laptop\r\n\r\n{}", KEY.replace('\n', "\r\n")),
        format!("restrict,command=\"echo a b\" {KEY}"),
        STANDARD.encode(KEY),
    ] {
        assert_eq!(try_key(&admin, &form).as_deref(), Ok(FINGERPRINT), "{form:?}");
    }
}

#[test]
fn registering_two_public_keys_as_one_ssh_key_pair_is_rejected() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    assert!(try_key(&admin, &format!("{KEY}{KEY}")).unwrap_err().contains("more than one line"));
    admin.ok("createSSHKeyPair", &[("name", "two\nlines")]);
}

fn ssh_keygen(arguments: &[&str], file: &Path) -> String {
    let output = Command::new("ssh-keygen").args(arguments).arg("-f").arg(file).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs ssh-keygen"]
fn keys_generated_by_ssh_keygen_are_either_accepted_or_rejected_with_advice_on_converting_them() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    for (kind, bits) in
        [("ecdsa", "256"), ("ecdsa", "384"), ("ecdsa", "521"), ("ed25519", "256"), ("rsa", "2048")]
    {
        let private = data.path().join(format!("{kind}{bits}"));
        ssh_keygen(&["-q", "-N", "", "-t", kind, "-b", bits], &private);
        let public = private.with_extension("pub");
        let fingerprint = try_key(&admin, &fs::read_to_string(&public).unwrap()).unwrap();
        assert!(ssh_keygen(&["-l", "-E", "md5"], &public).contains(&format!("MD5:{fingerprint} ")));

        let formats = if kind == "ed25519" { &["RFC4716"][..] } else { &["RFC4716", "PKCS8", "PEM"] };
        let exports = formats.iter().map(|format| ssh_keygen(&["-e", "-m", format], &public));
        for other in exports.chain([fs::read_to_string(&private).unwrap()]) {
            let reason = try_key(&admin, &other).unwrap_err();
            let advice = reason.split_once("`ssh-keygen ").and_then(|(_, rest)| rest.split_once(" -f FILE`"));
            let arguments: Vec<_> = advice.unwrap_or_else(|| panic!("{reason}")).0.split(' ').collect();
            // Reuse the original private key file, because ssh-keygen requires its restrictive permissions.
            let file = if other.contains("PRIVATE") { private.clone() } else { data.path().join("other") };
            fs::write(&file, &other).unwrap();
            assert_eq!(
                try_key(&admin, &ssh_keygen(&arguments, &file)).as_ref(),
                Ok(&fingerprint),
                "{reason}"
            );
        }
    }
}

#[test]
fn key_files_with_same_name_get_distinct_key_pair_names() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let other = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIHkTZKmOa03xYtjPrMTGT8izf0bWdrjgxpxZWXxMEZF+ test";
    let [first, second] = [("first", KEY), ("second", other)].map(|(directory, key)| {
        let file = data.path().join(directory).join("id.pub");
        fs::create_dir(file.parent().unwrap()).unwrap();
        fs::write(&file, key).unwrap();
        file.to_str().unwrap().to_owned()
    });
    for _ in 0..2 {
        cloud.run_ok(&["run", "hello", "--size", "tiny", "--key", &first, "--key", &second]);
    }
    assert_eq!(admin.ok("listVirtualMachines", &[])["virtualmachine"][1]["keypairs"], "id,id-2");
}

#[test]
fn user_data_is_normalized_to_strict_base64() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let vm = admin.deploy(&[("userdata", "+/+/aGk"), ("startvm", "false")]);
    let id = text(&vm["id"]);
    let stored = || {
        admin.ok("getVirtualMachineUserData", &[("virtualmachineid", id)])["virtualmachineuserdata"]["userdata"].clone()
    };
    assert_eq!(stored(), "+/+/aGk=");
    for form in ["-_-_aGk=", "%2B%2F%2B%2FaGk%3D", "+/+/\r\naGk=\n", "+/+/aGl=", "+/+/aGk==="] {
        admin.ok("updateVirtualMachine", &[("id", id), ("userdata", "")]);
        admin.ok("updateVirtualMachine", &[("id", id), ("userdata", form)]);
        assert_eq!(stored(), "+/+/aGk=", "{form:?}");
    }
    for damaged in ["#cloud-config", "aGk=aGk=", "aGkhx"] {
        let (code, _) = admin.call("updateVirtualMachine", &[("id", id), ("userdata", damaged)]).unwrap_err();
        assert_eq!(code, 431, "{damaged}");
    }
}

#[test]
fn parameter_length_limit_counts_characters_not_bytes() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (longest, too_long) = ("語".repeat(255), "語".repeat(256));
    let vm = admin.deploy(&[("displayname", &longest), ("startvm", "false")]);
    assert_eq!(vm["displayname"], longest);
    admin.ok("createAffinityGroup", &[("name", &longest), ("type", "host affinity")]);
    let tag = |value: &str| {
        let resource = [("resourceids", text(&vm["id"])), ("resourcetype", "UserVm")];
        admin.call("createTags", &[resource, [("tags[0].key", &longest), ("tags[0].value", value)]].concat())
    };
    assert!(tag(&too_long).unwrap_err().1.contains("255 characters"));
    tag(&longest).unwrap();
    assert!(admin.call("createDomain", &[("name", &too_long)]).unwrap_err().1.contains("256 characters"));
}
