//! The image catalog: the built-in one, or the value of the setting `image.catalog`.

use std::collections::BTreeSet;

use corral_model::settings::{IMAGE_CATALOG, IMAGE_MIRROR};
use corral_model::{Scope, World};
use serde::Deserialize;
use serde_json::Value;

use super::checksum;
use crate::error::ApiError;

const BUILT_IN: &str = include_str!("image-catalog.json");

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Catalog {
    images: Vec<Entry>,
}

/// An image that users can add by its name.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Entry {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) aliases: Vec<String>,
    pub(crate) description: Option<String>,
    pub(crate) url: String,
    /// An entry has either this field or `checksum`.
    pub(crate) checksum_url: Option<String>,
    pub(crate) checksum: Option<String>,
    pub(crate) user: Option<String>,
    #[serde(default)]
    pub(crate) firmware: Firmware,
    #[serde(default = "usual_disk_gib")]
    pub(crate) disk_gib: u32,
    #[serde(default = "usual_memory_mib")]
    pub(crate) memory_mib: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Firmware {
    #[default]
    Bios,
    Uefi,
}

const fn usual_disk_gib() -> u32 {
    10
}

const fn usual_memory_mib() -> u32 {
    1024
}

impl Entry {
    fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.aliases)
    }

    /// Returns whether `name` is the entry's name or one of its aliases, in any letter case.
    pub(crate) fn is(&self, name: &str) -> bool {
        self.names().any(|known| known.eq_ignore_ascii_case(name))
    }

    /// Checks the entry, and normalizes its checksum.
    fn validate(&mut self) -> Result<(), String> {
        if let Some(name) = self.names().find(|name| !is_image_name(name)) {
            return Err(format!(
                "the name {name:?} must begin with a letter, and have at most 64 lower-case letters, digits and the characters .:_-"
            ));
        }
        if !std::iter::once(&self.url).chain(&self.checksum_url).all(|url| is_plain_url(url)) {
            return Err(
                "each URL must begin with http:// or https://, and contain no space or password".into()
            );
        }
        match (&self.checksum, &self.checksum_url) {
            (Some(given), None) => {
                let normal = checksum::normalize(given).map_err(|error| error.text)?;
                if !normal.starts_with("{SHA-256}") && !normal.starts_with("{SHA-512}") {
                    return Err("checksum must be sha256:HEX or sha512:HEX".into());
                }
                self.checksum = Some(normal);
            }
            (None, Some(_)) => {}
            _ => return Err("give either checksum_url or checksum".into()),
        }
        if self.description.as_ref().is_some_and(|text| text.len() > 255 || text.contains(char::is_control)) {
            return Err("description must be one line of at most 255 bytes".into());
        }
        if !(1..=16_000).contains(&self.disk_gib) || !(32..=1 << 24).contains(&self.memory_mib) {
            return Err("disk_gib must be from 1 to 16000, and memory_mib from 32 to 16777216".into());
        }
        self.user.as_deref().map_or(Ok(()), check_login_user)
    }
}

fn is_image_name(name: &str) -> bool {
    name.len() <= 64
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b':' | b'_' | b'-'))
}

/// Every account can read the catalog, so its URLs must not contain credentials.
fn is_plain_url(url: &str) -> bool {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let authority = rest.and_then(|rest| rest.split(['/', '?', '#']).next()).unwrap_or_default();
    !authority.is_empty() && !authority.contains('@') && url.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Checks the name of a guest's user. Clients pass it to `ssh`, so it must not look like an option.
pub(crate) fn check_login_user(user: &str) -> Result<(), String> {
    let is_valid = user.len() <= 32
        && user.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && user.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if is_valid {
        return Ok(());
    }
    Err(format!(
        "the login user {user:?} must begin with a letter, and have at most 32 letters, digits and the characters ._-"
    ))
}

fn parse(text: &str) -> Result<Vec<Entry>, String> {
    let Catalog { mut images } = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let mut taken = BTreeSet::new();
    for entry in &mut images {
        entry.validate().map_err(|problem| format!("in the image {:?}, {problem}", entry.name))?;
        if let Some(name) = entry.names().find(|&name| !taken.insert(name.clone())) {
            return Err(format!("the name {name} occurs twice"));
        }
    }
    Ok(images)
}

fn invalid(problem: impl std::fmt::Display) -> ApiError {
    ApiError::parameter(format_args!("the value of image.catalog is not a valid catalog: {problem}"))
}

/// Checks a new value of `image.catalog`, and returns it as one line of JSON.
pub(crate) fn normalize(text: &str) -> Result<String, ApiError> {
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.is_empty() {
        return Ok(String::new());
    }
    if !text.starts_with('{') {
        return Err(invalid("expected JSON. To load a file, run `corral set image.catalog --stdin < FILE`"));
    }
    parse(text).map_err(invalid)?;
    Ok(serde_json::from_str::<Value>(text).map_err(invalid)?.to_string())
}

/// Returns the cloud's catalog, with the URLs from which hosts download.
pub(crate) fn entries(world: &World) -> Result<Vec<Entry>, ApiError> {
    let (custom, mirror) =
        (world.setting(&IMAGE_CATALOG, Scope::Cloud), world.setting(&IMAGE_MIRROR, Scope::Cloud));
    let mut entries = parse(if custom.is_empty() { BUILT_IN } else { &custom }).map_err(invalid)?;
    if !mirror.is_empty() {
        for entry in &mut entries {
            for url in std::iter::once(&mut entry.url).chain(&mut entry.checksum_url) {
                let host_and_path = url.split_once("://").map_or("", |(_, rest)| rest);
                *url = format!("{}/{host_and_path}", mirror.trim_end_matches('/'));
            }
        }
    }
    Ok(entries)
}

/// Reads `bytes` as a catalog. Panics if the stored form of an accepted catalog is refused, or if one of its images
/// could be imported without a checksum.
pub fn fuzz_image_catalog(bytes: &[u8]) {
    let stored = normalize(&String::from_utf8_lossy(bytes)).unwrap_or_default();
    if !stored.is_empty() {
        let entries = parse(&stored).expect("the stored form of a catalog should be valid");
        assert!(entries.iter().all(|entry| entry.checksum.is_some() != entry.checksum_url.is_some()));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn built_in_catalog_uses_https_names_each_user_and_fits_into_the_setting() {
        let entries = entries(&World::default()).unwrap();
        for name in ["alpine", "debian", "debian:bookworm", "fedora", "rocky:9", "Ubuntu", "ubuntu:24.04"] {
            assert!(entries.iter().any(|entry| entry.is(name)), "{name}");
        }
        for entry in entries {
            assert!(entry.url.starts_with("https://") && entry.user.is_some(), "{entry:?}");
            assert!(entry.checksum_url.unwrap().starts_with("https://"));
        }
        let edited_on_windows = format!("\u{feff}{}", BUILT_IN.replace('\n', "\r\n"));
        IMAGE_CATALOG.definition.normalize(&normalize(&edited_on_windows).unwrap()).unwrap();
    }

    #[test]
    fn mirror_is_put_before_the_host_of_each_url() {
        let mut world = World::default();
        world.override_setting(&IMAGE_MIRROR, Scope::Cloud, "http://mirror:81/pub/");
        let entry = entries(&world).unwrap().into_iter().find(|entry| entry.is("debian:12")).unwrap();
        let directory = "http://mirror:81/pub/cloud.debian.org/images/cloud/bookworm/latest";
        assert_eq!(entry.url, format!("{directory}/debian-12-generic-amd64.qcow2"));
        assert_eq!(entry.checksum_url, Some(format!("{directory}/SHA512SUMS")));
    }

    #[test]
    fn invalid_entry_is_refused_with_the_reason() {
        for (change, reason) in [
            (json!({ "checksum_url": null }), "either checksum_url or checksum"),
            (json!({ "checksum_url": null, "checksum": "ab".repeat(16) }), "sha256:HEX"),
            (json!({ "url": "file:///etc/shadow" }), "must begin with http://"),
            (json!({ "checksum_url": "https://me:word@host/SUMS" }), "password"),
            (json!({ "user": "-oProxyCommand" }), "login user"),
            (json!({ "aliases": ["a"] }), "occurs twice"),
            (json!({ "name": "a@new" }), "lower-case"),
            (json!({ "firmware": "efi" }), "`bios` or `uefi`"),
            (json!({ "disk_gib": 0 }), "disk_gib"),
            (json!({ "cheksum": "" }), "unknown field `cheksum`"),
        ] {
            let mut entry =
                json!({ "name": "a", "url": "https://host/a", "checksum_url": "https://host/SUMS" });
            entry.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
            let error = normalize(&json!({ "images": [entry] }).to_string()).unwrap_err().text;
            assert!(error.contains(reason), "{change}: {error}");
        }
        assert!(normalize("catalog.json").unwrap_err().text.contains("--stdin"));
    }

    proptest! {
        #[test]
        fn damaged_catalog_is_refused_or_stays_valid(at in 0..BUILT_IN.len(), cut in 0..40_usize, text in ".{0,4}") {
            let rest = BUILT_IN.get(at + cut..).unwrap_or_default();
            fuzz_image_catalog([&BUILT_IN[..at], &text, rest].concat().as_bytes());
        }
    }
}
