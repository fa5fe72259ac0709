//! Access control lists on the wire and on disk.

use crate::{DecodeError, FieldLimit, Put, Reader};
use alloc::borrow::Cow;
use alloc::vec::Vec;
use zabra_types::{Acl, Perms};

/// An unvalidated ACL entry as sent by a client. Its strings may be null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclEntry<'a> {
    /// The granted permissions.
    pub perms: Perms,
    /// The authentication scheme.
    pub scheme: Option<Cow<'a, str>>,
    /// The identity.
    pub id: Option<Cow<'a, str>>,
}

/// Reads the ACL of a request. Returns `None` for a null vector.
pub fn read_acl_vector<'a>(reader: &mut Reader<'a>) -> Result<Option<Vec<AclEntry<'a>>>, DecodeError> {
    if reader.rest().starts_with(OPEN) && reader.limit().0 >= "anyone".len() {
        reader.take("acl", OPEN.len())?;
        return Ok(Some(Vec::from([AclEntry::OPEN])));
    }
    let Some(count) = reader.count("acl")? else { return Ok(None) };
    let mut entries = Vec::with_capacity(count.min(reader.rest().len() / 12));
    for _ in 0..count {
        entries.push(AclEntry {
            perms: Perms::from_raw(reader.i32("acl perms")?),
            scheme: reader.text("acl scheme")?,
            id: reader.text("acl id")?,
        });
    }
    Ok(Some(entries))
}

/// A validated ACL in encoded form, as stored in transactions and interned by the tree.
///
/// Invariant: the bytes are either a count followed by that many complete entries, or the null vector, which
/// stands for the open ACL. The bytes stay as their writer encoded them, so their strings need not be valid UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AclList<'a>(&'a [u8]);

/// A field size limit that accepts any length, for re-reading stored ACLs. Those ACLs were already checked
/// against the configured limit when they were received, and that limit is not available here.
const ANY_LEN: FieldLimit = FieldLimit(i32::MAX as usize);

/// `world:anyone` with all permissions, encoded.
const OPEN: &[u8] = b"\0\0\0\x01\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone";

impl<'a> AclList<'a> {
    /// The open ACL, which grants all permissions to `world:anyone`.
    pub const OPEN: AclList<'static> = AclList(OPEN);

    /// Reads and validates an ACL, advancing the reader past it.
    pub fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let start = reader.rest();
        if start.starts_with(OPEN) {
            return reader.take("acl", OPEN.len()).map(Self);
        }
        if let Some(count) = reader.count("acl")? {
            for _ in 0..count {
                reader.i32("acl perms")?;
                reader.buffer("acl scheme")?;
                reader.buffer("acl id")?;
            }
        }
        Ok(Self(&start[..start.len() - reader.rest().len()]))
    }

    /// Encodes ACL entries in ZooKeeper's wire format. Pass the bytes to [`AclList::from_encoded`] to get an
    /// `AclList`.
    pub fn encode_entries(entries: &[Acl]) -> Vec<u8> {
        let mut out = Vec::with_capacity(4 + entries.len() * 32);
        out.put_count(entries.len());
        for entry in entries {
            out.put_i32(entry.perms.raw());
            out.put_text(&entry.scheme);
            out.put_text(&entry.id);
        }
        out
    }

    /// Validates and wraps bytes produced by [`AclList::encode_entries`].
    pub fn from_encoded(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::with_limit(bytes, ANY_LEN);
        let list = Self::decode(&mut reader)?;
        reader.finish("acl")?;
        Ok(list)
    }

    /// Wraps bytes from [`AclList::as_bytes`] without validating them, so that the cost of accessing a znode
    /// does not depend on the length of its ACL. If the bytes are invalid, iteration stops at the first entry
    /// that cannot be decoded.
    pub const fn from_encoded_unchecked(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Returns the encoded bytes.
    pub const fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Returns whether this is the open ACL or the null list, which ZooKeeper stores as the open ACL.
    #[inline]
    pub fn is_open(self) -> bool {
        self.0 == OPEN || self.0 == [0xff; 4]
    }

    /// Iterates over the entries as `(permissions, scheme, id)`. An id is copied only if it is not valid UTF-8.
    pub fn iter(self) -> impl Iterator<Item = (Perms, &'a str, Cow<'a, str>)> {
        let mut reader = Reader::with_limit(self.0, ANY_LEN);
        let count = reader.count("acl").ok().flatten().unwrap_or(0);
        (0..count).map_while(move |_| {
            let perms = Perms::from_raw(reader.i32("acl perms").ok()?);
            // No provider has such a scheme, but the entry must remain: an empty ACL would allow everything.
            let scheme =
                str::from_utf8(reader.buffer("acl scheme").ok()?.unwrap_or_default()).unwrap_or("\u{fffd}");
            Some((perms, scheme, reader.server_text("acl id").ok()?))
        })
    }

    /// Returns the entries as owned values.
    pub fn to_acls(self) -> Vec<Acl> {
        self.iter().map(|(perms, scheme, id)| Acl::new(perms, scheme, &id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(scheme: Option<&[u8]>, id: Option<&[u8]>) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_count(1);
        bytes.put_i32(Perms::READ.raw());
        bytes.put_buffer(scheme);
        bytes.put_buffer(id);
        bytes
    }

    proptest! {
        #[test]
        fn id_encoded_by_utf_16_code_unit_is_read_back(id in "(.|[\u{10000}-\u{10ffff}]){0,8}") {
            let mut text = Vec::new();
            for unit in id.encode_utf16() {
                match char::from_u32(unit.into()) {
                    Some(character) => text.extend(character.encode_utf8(&mut [0; 4]).bytes()),
                    None => text.extend([0xed, 0x80 | (unit >> 6) as u8 & 0x3f, 0x80 | unit as u8 & 0x3f]),
                }
            }
            let bytes = encoded(Some(b"digest"), Some(&text));
            prop_assert_eq!(AclList::from_encoded(&bytes).unwrap().to_acls(), [Acl::new(Perms::READ, "digest", &id)]);
        }

        #[test]
        fn entry_with_any_strings_keeps_its_bytes_and_is_never_dropped(scheme: Option<Vec<u8>>, id: Option<Vec<u8>>) {
            let bytes = encoded(scheme.as_deref(), id.as_deref());
            let list = AclList::from_encoded(&bytes).unwrap();
            prop_assert_eq!((list.as_bytes(), list.iter().count()), (&bytes[..], 1));
        }
    }

    #[test]
    fn acl_lists_round_trip_and_truncated_ones_are_rejected() {
        let acls = [Acl::new(Perms::READ, "digest", "u:x"), Acl::world(Perms::ALL)];
        let bytes = AclList::encode_entries(&acls);
        let list = AclList::from_encoded(&bytes).unwrap();
        assert_eq!(list.to_acls(), acls);
        assert!(!list.is_open());
        assert!(AclList::OPEN.is_open());
        assert_eq!(AclList::encode_entries(&[Acl::world(Perms::ALL)]), AclList::OPEN.as_bytes());
        for len in 0..bytes.len() {
            assert!(AclList::from_encoded(&bytes[..len]).is_err(), "{len}");
        }
    }

    #[test]
    fn null_acl_list_is_treated_as_the_open_acl() {
        let list = AclList::from_encoded(&[0xff; 4]).unwrap();
        assert!(list.is_open());
        assert_eq!(list.iter().count(), 0);
    }
}
