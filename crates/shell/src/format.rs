//! Formats times, `Stat`s, bytes and ACLs as zkCli does.

use std::fmt::Write as _;

use base64::Engine as _;
use serde_json::{Value, json};
pub(crate) use zabra_cli::export::{acl_json, base64, put_data};
use zabra_cli::java_time::date;
use zabra_types::{Acl, Perms, Stat};

/// Formats a `Stat` as zkCli does, with each of its eleven fields on its own line.
pub(crate) fn stat(stat: &Stat) -> String {
    format!(
        "cZxid = {:#x}\nctime = {}\nmZxid = {:#x}\nmtime = {}\npZxid = {:#x}\ncversion = {}\ndataVersion = {}\n\
         aclVersion = {}\nephemeralOwner = {:#x}\ndataLength = {}\nnumChildren = {}",
        stat.czxid,
        date(stat.ctime),
        stat.mzxid,
        date(stat.mtime),
        stat.pzxid,
        stat.cversion,
        stat.version,
        stat.aversion,
        stat.ephemeral_owner,
        stat.data_length,
        stat.num_children,
    )
}

/// Formats a count with a noun, pluralized with `s` unless the count is 1.
pub(crate) fn counted(number: usize, thing: &str) -> String {
    if number == 1 { format!("1 {thing}") } else { format!("{number} {thing}s") }
}

/// Formats a `Stat` as JSON, with zxids and session ids in hex and times in milliseconds.
pub(crate) fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": format!("{:#x}", stat.czxid),
        "mzxid": format!("{:#x}", stat.mzxid),
        "pzxid": format!("{:#x}", stat.pzxid),
        "ctime": stat.ctime,
        "mtime": stat.mtime,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeralOwner": format!("{:#x}", stat.ephemeral_owner),
        "dataLength": stat.data_length,
        "numChildren": stat.num_children,
    })
}

/// Decodes base64 with or without padding, as Java does.
pub(crate) fn from_base64(text: &str) -> Result<Vec<u8>, base64::DecodeError> {
    let padding = base64::engine::DecodePaddingMode::Indifferent;
    let settings = base64::engine::GeneralPurposeConfig::new().with_decode_padding_mode(padding);
    base64::engine::GeneralPurpose::new(&base64::alphabet::STANDARD, settings).decode(text)
}

/// Parses `scheme:id:perms,…`. Like zkCli's `AclParser`, skips invalid parts and reports them through `warn`.
pub(crate) fn parse_acl(text: &str, mut warn: impl FnMut(String)) -> Vec<Acl> {
    let mut entries = Vec::new();
    for part in java_split(text, ',') {
        match (part.find(':'), part.rfind(':')) {
            (Some(first), Some(last)) if first != last => {
                let perms = parse_perms(&part[last + 1..], &mut warn);
                entries.push(Acl::new(perms, &part[..first], &part[first + 1..last]));
            }
            _ => warn(format!("{part} does not have the form scheme:id:perm")),
        }
    }
    entries
}

fn parse_perms(letters: &str, warn: &mut impl FnMut(String)) -> Perms {
    let mut perms = Perms::default();
    for letter in letters.chars() {
        perms = perms
            | match letter {
                'r' => Perms::READ,
                'w' => Perms::WRITE,
                'c' => Perms::CREATE,
                'd' => Perms::DELETE,
                'a' => Perms::ADMIN,
                other => {
                    warn(format!("Unknown perm type: {other}"));
                    continue;
                }
            };
    }
    perms
}

/// Splits like Java's `String.split`: trailing empty parts are dropped, unless the whole text is empty.
pub(crate) fn java_split(text: &str, separator: char) -> Vec<&str> {
    let mut parts: Vec<_> = text.split(separator).collect();
    while parts.len() > 1 && parts.last().is_some_and(|last| last.is_empty()) {
        parts.pop();
    }
    if !text.is_empty() && parts == [""] { Vec::new() } else { parts }
}

/// Formats a hex dump like Netty's `ByteBufUtil.prettyHexDump`.
pub(crate) fn hex_dump(data: &[u8]) -> String {
    if data.is_empty() {
        return String::new();
    }
    const RULE: &str = "+--------+-------------------------------------------------+----------------+";
    let mut text = format!(
        "         +-------------------------------------------------+\n         \
         |  0  1  2  3  4  5  6  7  8  9  a  b  c  d  e  f |\n{RULE}"
    );
    for (row, bytes) in data.chunks(16).enumerate() {
        let hex = bytes.iter().fold(String::new(), |mut hex, byte| {
            let _ = write!(hex, " {byte:02x}");
            hex
        });
        let shown: String =
            bytes.iter().map(|byte| if matches!(byte, 0x20..0x7f) { *byte as char } else { '.' }).collect();
        let _ = write!(text, "\n|{:08x}|{hex:<48} |{shown:<16}|", row * 16);
    }
    text.push('\n');
    text.push_str(RULE);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_dump_has_the_same_format_as_in_netty() {
        let long: Vec<u8> = (0x3e..0x50).chain([0x7f]).collect();
        assert_eq!(
            hex_dump(&long),
            "\x20        +-------------------------------------------------+
         |  0  1  2  3  4  5  6  7  8  9  a  b  c  d  e  f |
+--------+-------------------------------------------------+----------------+
|00000000| 3e 3f 40 41 42 43 44 45 46 47 48 49 4a 4b 4c 4d |>?@ABCDEFGHIJKLM|
|00000010| 4e 4f 7f                                        |NO.             |
+--------+-------------------------------------------------+----------------+"
        );
        assert_eq!(hex_dump(&[]), "");
    }

    #[test]
    fn acl_parser_skips_and_reports_invalid_entries() {
        for (text, entries, told) in [
            ("world:anyone:cdrwa", &["world:anyone:cdrwa"][..], &[][..]),
            ("digest:a:b:rw,ip:::1:r", &["digest:a:b:rw", "ip:::1:r"], &[]),
            ("foo", &[], &["foo does not have the form scheme:id:perm"]),
            ("foo:bar", &[], &["foo:bar does not have the form scheme:id:perm"]),
            (
                "world:anyone:rq,foo,",
                &["world:anyone:r"],
                &["Unknown perm type: q", "foo does not have the form scheme:id:perm"],
            ),
            ("", &[], &[" does not have the form scheme:id:perm"]),
            (",", &[], &[]),
        ] {
            let mut said = Vec::new();
            let acl: Vec<_> = parse_acl(text, |line| said.push(line)).iter().map(Acl::to_string).collect();
            assert_eq!(
                (acl.iter().map(String::as_str).collect(), said),
                (entries.to_vec(), told.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>()),
                "{text}"
            );
        }
    }

    #[test]
    fn json_output_shows_text_data_unchanged_and_encodes_binary_data_as_base64() {
        for (data, expected) in [
            (None, json!({ "data": null })),
            (Some(&b"abc"[..]), json!({ "data": "abc" })),
            (Some(&[0xff][..]), json!({ "dataBase64": "/w==" })),
        ] {
            let mut object = json!({});
            put_data(&mut object, data);
            assert_eq!(object, expected);
        }
    }
}
