//! The manifest of an OVF package, which has a checksum for each file.

use std::collections::BTreeMap;

use ring::digest::{self, Algorithm};

/// The name of each algorithm in a manifest and in the API.
const ALGORITHMS: [(&str, &str, &Algorithm); 3] = [
    ("SHA1", "SHA-1", &digest::SHA1_FOR_LEGACY_USE_ONLY),
    ("SHA256", "SHA-256", &digest::SHA256),
    ("SHA512", "SHA-512", &digest::SHA512),
];

#[derive(Clone, Debug)]
pub(crate) struct Checksum {
    name: &'static str,
    algorithm: &'static Algorithm,
    hex: String,
}

impl Checksum {
    pub(crate) fn matches(&self, bytes: &[u8]) -> bool {
        let actual = digest::digest(self.algorithm, bytes);
        corral_model::hex(actual.as_ref()) == self.hex
    }

    pub(crate) fn for_api(&self) -> String {
        format!("{{{}}}{}", self.name, self.hex)
    }
}

/// Reads lines such as `SHA256(web.ovf)= HEX`, and returns the checksums by file name. An error is a phrase that follows
/// the manifest's name.
pub(crate) fn parse(text: &str) -> Result<BTreeMap<String, Checksum>, String> {
    let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
    lines
        .map(|(number, line)| {
            entry(line).ok_or_else(|| format!("has no SHA1, SHA256 or SHA512 checksum in line {number}"))
        })
        .collect()
}

fn entry(line: &str) -> Option<(String, Checksum)> {
    let (label, rest) = line.split_once('(')?;
    let (file, hex) = rest.rsplit_once(')')?;
    // OpenSSL 3 writes SHA2-256.
    let label = label.trim().to_ascii_uppercase().replace("SHA2-", "SHA").replace('-', "");
    let (_, name, algorithm) = ALGORITHMS.into_iter().find(|(known, ..)| *known == label)?;
    let hex = hex.trim().strip_prefix('=')?.trim().to_ascii_lowercase();
    let is_valid = hex.len() == algorithm.output_len() * 2 && hex.bytes().all(|it| it.is_ascii_hexdigit());
    is_valid.then(|| (file.rsplit('/').next().unwrap_or(file).to_owned(), Checksum { name, algorithm, hex }))
}
