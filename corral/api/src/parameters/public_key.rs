//! SSH public keys, in the forms that OpenSSH and CloudStack accept.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};

use crate::parameters::lenient_base64;

/// Substrings that identify key files in formats other than OpenSSH's public key format, each with advice on
/// converting the file. The first match is used.
const OTHER_FORMATS: [(&str, &str); 7] = [
    ("PuTTY-User-Key-File", "it is a PuTTY private key; `puttygen -L FILE` prints the public key"),
    (
        "PRIVATE KEY",
        "it is a private key; use the .pub file beside it, or the output of `ssh-keygen -y -f FILE`",
    ),
    ("BEGIN SSH2 PUBLIC KEY", "it is in RFC 4716 format; convert the key with `ssh-keygen -i -f FILE`"),
    ("BEGIN RSA PUBLIC KEY", "it is in PKCS#1 format; convert it with `ssh-keygen -i -m PEM -f FILE`"),
    ("BEGIN PUBLIC KEY", "it is in PEM format; convert it with `ssh-keygen -i -m PKCS8 -f FILE`"),
    ("BEGIN CERTIFICATE", "it is an X.509 certificate; convert it with `ssh-keygen -i -m PKCS8 -f FILE`"),
    (
        "-cert-v01@openssh.com",
        "it is an SSH certificate; use the public key for which the certificate was issued",
    ),
];

/// One entry of an `authorized_keys` file. It is displayed as one line without control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    /// The `authorized_keys` options, such as `from="10.0.0.0/8"`. They are kept because dropping them would
    /// grant more access than the user intended.
    options: String,
    algorithm: String,
    blob: Vec<u8>,
    comment: String,
}

/// The reason that a text is not an OpenSSH public key, with advice on how to fix it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyError(&'static str);

impl fmt::Display for KeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "not an OpenSSH public key: {}", self.0)
    }
}

impl std::error::Error for KeyError {}

impl FromStr for PublicKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let text = text.trim_start_matches('\u{feff}').trim();
        // CloudStack also takes the whole file in base64.
        let decoded = (!text.contains(' ')).then(|| lenient_base64::decode(text)).flatten();
        let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
        let text = decoded.as_deref().unwrap_or(text);
        let lines = text.split(['\r', '\n']).map(str::trim);
        let lines: Vec<_> = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        match lines.first().and_then(|line| Self::from_line(line)) {
            Some(key) if lines.len() == 1 => Ok(key),
            Some(_) => Err(KeyError("it has more than one line; register each key separately")),
            None => Err(KeyError(OTHER_FORMATS.iter().find(|(mark, _)| text.contains(mark)).map_or(
                "expected one complete line such as `ssh-ed25519 AAAA... comment`, as in a .pub file",
                |(_, remedy)| remedy,
            ))),
        }
    }
}

impl PublicKey {
    /// Returns the key's MD5 fingerprint as colon-separated hex bytes. CloudStack clients use it to identify
    /// the key.
    pub fn fingerprint(&self) -> String {
        colon_separated_md5(&self.blob)
    }

    fn from_line(line: &str) -> Option<Self> {
        Self::from_fields("", line).or_else(|| {
            let (options, rest) = split_options(line);
            Self::from_fields(options, rest).filter(|_| !options.contains(is_unprintable))
        })
    }

    fn from_fields(options: &str, text: &str) -> Option<Self> {
        let (name, rest) = split_word(text);
        let (encoded, comment) = split_word(rest);
        let blob = lenient_base64::decode(encoded)?;
        // A certificate reports the algorithm of its key, but `authorized_keys` cannot hold one.
        let key = ssh_key::PublicKey::from_bytes(&blob)
            .ok()
            .filter(|key| key.key_data().certificate().is_none())?;
        let algorithm = key.algorithm().as_str().to_owned();
        // OpenSSH accepts the RSA signature algorithm names as aliases for the key type `ssh-rsa`.
        let name = if matches!(name, "rsa-sha2-256" | "rsa-sha2-512") { "ssh-rsa" } else { name };
        let comment = comment.replace(is_unprintable, " ").trim().to_owned();
        let is_valid = name == algorithm && !name.contains(is_unprintable);
        is_valid.then(|| Self { options: options.to_owned(), algorithm, blob, comment })
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { options, algorithm, blob, comment } = self;
        f.write_str(format!("{options} {algorithm} {} {comment}", STANDARD.encode(blob)).trim())
    }
}

/// Returns the MD5 fingerprint of an OpenSSH public key. Text that is not a valid key gets the fingerprint of
/// empty data.
pub fn fingerprint(public_key: &str) -> String {
    colon_separated_md5(&public_key.parse::<PublicKey>().map_or_default(|key| key.blob))
}

fn colon_separated_md5(bytes: &[u8]) -> String {
    Md5::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

/// Returns whether a character is unsafe in an SSH key line, because some programs treat it as a line break
/// or YAML does not allow it.
pub(crate) fn is_unprintable(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}' | '\u{2029}' | '\u{fffe}' | '\u{ffff}')
}

fn split_word(text: &str) -> (&str, &str) {
    let text = text.trim_start_matches([' ', '\t']);
    text.split_once([' ', '\t']).unwrap_or((text, ""))
}

/// Splits an `authorized_keys` line into its options and the rest, at the first whitespace outside double
/// quotes.
fn split_options(line: &str) -> (&str, &str) {
    let (mut is_quoted, mut previous) = (false, ' ');
    for (index, character) in line.char_indices() {
        match character {
            '"' if previous != '\\' => is_quoted = !is_quoted,
            ' ' | '\t' if !is_quoted => return line.split_at(index),
            _ => {}
        }
        previous = character;
    }
    (line, "")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGk1n2RgRpNNwwZTnlEVMQy2fNWDSPBQMRoSpJqrTvKY";
    /// The MD5 fingerprint of `KEY`, as printed by `ssh-keygen -l -E md5`.
    const FINGERPRINT: &str = "b1:80:eb:8f:d5:f5:c8:e8:7e:a3:d9:ac:4a:23:40:63";

    #[test]
    fn authorized_keys_options_are_kept_and_do_not_change_fingerprint() {
        let line = format!(r#"no-pty,command="echo \"a b\"" {KEY} me"#);
        assert_eq!(line.parse::<PublicKey>().unwrap().to_string(), line);
        assert_eq!(fingerprint(&line), FINGERPRINT);
    }

    proptest! {
        #[test]
        fn accepted_ssh_public_key_is_a_single_line_of_printable_text(
            before in r#"[a-z"\\ \t#\x1b=]{0,6}"#,
            after in r"[a-z \t\n\r#\x1b\x7f\x{85}\x{2028}\x{ffff}é]{0,6}",
        ) {
            if let Ok(key) = format!("{before} {KEY} {after}").parse::<PublicKey>() {
                let line = key.to_string();
                prop_assert!(!line.contains(is_unprintable), "{:?}", line);
                prop_assert_eq!(key.fingerprint(), FINGERPRINT);
                prop_assert_eq!(line.parse::<PublicKey>(), Ok(key));
            }
        }

        #[test]
        fn truncated_ssh_public_key_is_rejected(len in 0..KEY.len()) {
            prop_assert!(KEY[..len].parse::<PublicKey>().is_err());
        }
    }
}
