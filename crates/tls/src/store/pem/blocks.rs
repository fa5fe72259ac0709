//! Splits a PEM file into its blocks.
//!
//! Markers are recognized anywhere in a line, because concatenation, environment variables and JSON drop or
//! replace line endings. For the same reason, any part of the file may be key material, so messages contain
//! line numbers and never text from the file.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zabra_types::text::{NotText, TextFile};

use crate::error::StoreFault;
use crate::store::StoreRole;

/// The type of a PEM block, according to the label in its `BEGIN` marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockKind {
    Certificate,
    RsaKey,
    EcKey,
    EncryptedKey,
    Key,
}

/// The data between a `BEGIN` and an `END` marker.
pub(super) struct Block {
    pub(super) kind: BlockKind,
    /// The value of the `DEK-Info:` header, which names the cipher and the IV of a key with OpenSSL's legacy encryption.
    pub(super) encryption: Option<String>,
    pub(super) content: Vec<u8>,
}

/// A `-----BEGIN LABEL-----` or `-----END LABEL-----` marker.
struct Marker {
    is_begin: bool,
    /// The label in upper case, without whitespace.
    label: String,
    line: usize,
    /// Whether the marker's line is commented out with `#` or `//`.
    is_commented: bool,
    /// Whether there is other text before this `BEGIN` or `END` marker on the same line.
    follows_text: bool,
    start: usize,
    end: usize,
}

impl Marker {
    fn kind(&self) -> Option<BlockKind> {
        match self.label.as_str() {
            "RSAPRIVATEKEY" => Some(BlockKind::RsaKey),
            "ECPRIVATEKEY" => Some(BlockKind::EcKey),
            "ENCRYPTEDPRIVATEKEY" => Some(BlockKind::EncryptedKey),
            label if label.contains("PRIVATEKEY") => Some(BlockKind::Key),
            label if label.ends_with("CERTIFICATE") => Some(BlockKind::Certificate),
            _ => None,
        }
    }
}

/// Returns the certificate and private key blocks of a PEM file. Blocks of other types are skipped with a
/// warning.
pub(super) fn blocks(bytes: &[u8], role: StoreRole) -> Result<Vec<Block>, StoreFault> {
    let file = TextFile::with_nuls(bytes);
    // Concatenated files can have a byte-order mark before each block.
    let text = file.text().replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n");
    // Any text may surround the blocks, even NULs, so an unreadable block would be skipped silently.
    if let Some((before, _)) = text.split_once("-\0-\0-") {
        return Err(StoreFault::damaged(NotText::Nul { line: before.split('\n').count() }.to_string()));
    }
    let mut found = Vec::new();
    let mut markers = markers(&text).into_iter().peekable();
    while let Some(marker) = markers.next() {
        let line = marker.line;
        let skip = |why: &str| tracing::warn!("line {line} of the PEM {} is ignored: {why}", role.setting());
        if !marker.is_begin {
            if marker.kind().is_some() {
                skip("its -----END marker has no matching -----BEGIN marker");
            }
            continue;
        }
        let end = markers.next_if(|next| !next.is_begin);
        let body = end.and_then(|end| text.get(marker.end..end.start));
        let Some(kind) = marker.kind() else {
            // `openssl ecparam -genkey` writes the parameters before the key. The key repeats them, so no
            // warning is needed.
            if body.is_some() && marker.label != "ECPARAMETERS" {
                skip("the block that begins on this line is neither a certificate nor a private key");
            }
            continue;
        };
        if marker.is_commented
            && body.is_none_or(|body| body.contains('#') || body.contains("\n//") || !body.contains('\n'))
        {
            skip("the block that begins on this line is commented out");
            continue;
        }
        match decode(kind, body, line) {
            Ok(block) => found.push(block),
            // The marker is only mentioned in a sentence, or its block is commented out with a prefix such as
            // `;` on every line.
            Err(_) if marker.follows_text => {
                skip("the PEM marker on this line follows other text and does not start a valid block")
            }
            Err(fault) => return Err(fault),
        }
    }
    Ok(found)
}

/// Decodes a block. `body` is the text up to the `END` marker, or `None` if that marker is missing.
fn decode(kind: BlockKind, body: Option<&str>, line: usize) -> Result<Block, StoreFault> {
    let name = if kind == BlockKind::Certificate { "certificate" } else { "private key" };
    let damaged = |fault: &str| StoreFault::damaged(format!("line {line}: the {name} {fault}"));
    let body = body.ok_or_else(|| damaged("has no -----END marker; check that the file is complete"))?;
    let body = body.replace("\\n", "\n").replace("\\r", "\n").replace("\\/", "/");
    let lines = body.trim_end().trim_end_matches('-').lines().filter(|line| !line.contains(':'));
    let data: String = lines.flat_map(str::split_whitespace).collect();
    let content = STANDARD
        .decode(data)
        .map_err(|_| damaged("is not valid base64; check that its line endings were not replaced"))?;
    let encryption =
        body.lines().find_map(|line| Some(line.trim().strip_prefix("DEK-Info:")?.trim().to_owned()));
    Ok(Block { kind, encryption, content })
}

fn markers(text: &str) -> Vec<Marker> {
    let mut markers = Vec::new();
    let mut offset = 0;
    for (index, line) in text.to_ascii_uppercase().split_inclusive('\n').enumerate() {
        let is_commented = ["#", "//"].iter().any(|mark| line.trim_start().starts_with(mark));
        for (at, _) in line.match_indices('-') {
            let rest = line[at + 1..].trim_start();
            let Some(label) = rest.strip_prefix("BEGIN").or_else(|| rest.strip_prefix("END")) else {
                continue;
            };
            let (label, after) = label.split_at(label.find(['-', '\\']).unwrap_or(label.len()));
            // A word such as "front-end" in a comment is not a marker.
            let is_first = line[..at].trim_end().is_empty();
            if !is_first && !line[..at].ends_with('-') {
                continue;
            }
            markers.push(Marker {
                is_begin: rest.starts_with("BEGIN"),
                label: label.split_whitespace().collect(),
                line: index + 1,
                is_commented,
                follows_text: !line[..at].trim_end_matches('-').trim().is_empty(),
                start: offset + at,
                end: offset + line.len() - after.trim_start_matches('-').len(),
            });
        }
        offset += line.len();
    }
    markers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commented_out_pem_blocks_and_markers_in_prose_are_skipped() {
        let block = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let quoted = ["; ", "> ", "// ", "# "]
            .map(|mark| block.lines().flat_map(|line| [mark, line, "\n"]).collect::<String>());
        for before in
            quoted.iter().map(String::as_str).chain(["Paste the -----BEGIN CERTIFICATE----- block below\n"])
        {
            let found = blocks(format!("{before}{block}").as_bytes(), StoreRole::Trust).unwrap();
            assert_eq!(found.len(), 1, "{before}");
        }
    }
}
