//! The JSON encoding of records, which preserves fields that a later version of Corral added.
//!
//! When a record is rewritten, an unknown field stays as long as the object that holds it stays under the same key. An
//! element of a list keeps its unknown fields as long as its known fields do not change. A version that adds a field which
//! must change together with existing ones therefore has to raise [`Cloud::layout`](crate::Cloud::layout).

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The data and version of a znode, or `None` if the znode does not exist.
pub type Znode<'a> = Option<(&'a [u8], i32)>;

/// A value that is stored as the JSON of one znode.
pub trait Record: Serialize + DeserializeOwned + PartialEq {}

impl<T: Serialize + DeserializeOwned + PartialEq> Record for T {}

/// Implements the conversions for `#[serde(try_from = "String", into = "String")]` with `FromStr` and `Display`.
macro_rules! stored_as_text {
    ($type:ty) => {
        impl TryFrom<alloc::string::String> for $type {
            type Error = alloc::string::String;

            fn try_from(text: alloc::string::String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }

        impl From<$type> for alloc::string::String {
            fn from(value: $type) -> Self {
                alloc::string::ToString::to_string(&value)
            }
        }
    };
}
pub(crate) use stored_as_text;

/// A decoded record and the version that its znode had when it was read. Writes pass this version to detect
/// concurrent changes.
#[derive(Clone, Debug)]
pub struct Versioned<T> {
    /// The decoded record.
    pub record: T,
    /// The data version of the znode.
    pub version: i32,
    stored_len: u32,
    /// The znode's original JSON, kept only if re-encoding `record` gives different bytes. It may contain
    /// fields added by a later Corral version, which must be preserved when the znode is updated.
    stored: Option<Arc<[u8]>>,
}

impl<T> Versioned<T> {
    /// Wraps a record that has no unknown fields.
    pub const fn new(record: T, version: i32) -> Self {
        Self { record, version, stored_len: 0, stored: None }
    }

    /// Returns the size of the znode's data in bytes, or 0 if the record was not decoded from a znode.
    pub const fn stored_len(&self) -> u64 {
        self.stored_len as u64
    }
}

/// Ignores the size, so that a wrapped record equals a decoded one.
impl<T: PartialEq> PartialEq for Versioned<T> {
    fn eq(&self, other: &Self) -> bool {
        self.record == other.record && self.version == other.version && self.stored == other.stored
    }
}

impl<T: Eq> Eq for Versioned<T> {}

impl<T: Record> Versioned<T> {
    /// Decodes a znode. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// The data is not a record of this type.
    pub fn decode(znode: Znode<'_>) -> Result<Option<Self>, serde_json::Error> {
        let Some((data, version)) = znode else { return Ok(None) };
        let record = decode(data)?;
        let stored = (encode(&record) != data).then(|| data.into());
        Ok(Some(Self { record, version, stored_len: data.len().try_into().unwrap_or(u32::MAX), stored }))
    }

    /// Encodes `new` as the replacement for this record, preserving any fields in the stored JSON that this
    /// version of Corral does not know.
    pub(crate) fn encode_update(&self, new: &T) -> Vec<u8> {
        let encoded = encode(new);
        let Some(stored) = self.stored.as_deref() else { return encoded };
        let decodes_to_new = |json: &[u8]| decode::<T>(json).is_ok_and(|decoded| decoded == *new);
        let known = decode::<T>(stored).map(|known| encode(&known));
        let merged =
            known.ok().and_then(|known| with_unknown_fields(stored, &known, &encoded, &decodes_to_new));
        merged.unwrap_or(encoded)
    }
}

impl<T> core::ops::Deref for Versioned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.record
    }
}

// The compiler shares a generic function between crates only if it is never inlined. Each record's serde code is
// therefore compiled once, in this crate, as long as all JSON goes through these two functions.
#[inline(never)]
fn decode<T: DeserializeOwned>(data: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_slice(data)
}

#[inline(never)]
pub(crate) fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    serde_json::to_vec(record).expect("a record should serialize to JSON")
}

/// Adds to the JSON `new` the fields of `stored` that `known` lacks, which is `stored` after decoding and encoding
/// it again. Returns `None` if the merged JSON would not decode to the new record.
fn with_unknown_fields(
    stored: &[u8],
    known: &[u8],
    new: &[u8],
    decodes_to_new: &dyn Fn(&[u8]) -> bool,
) -> Option<Vec<u8>> {
    let (stored, known): (Value, Value) = (decode(stored).ok()?, decode(known).ok()?);
    let (mut merged, mut orphans) = (decode(new).ok()?, Vec::new());
    merge(&stored, &known, &mut merged, "", &mut orphans);
    // An object can be missing from the new JSON because it was removed, or because it is an empty struct
    // that serde skips. Put its unknown fields back, and keep them only if the result still decodes to `new`.
    for Orphan { parent, key, fields } in orphans {
        merged.pointer_mut(&parent)?.as_object_mut()?.insert(key.clone(), fields);
        if !decodes_to_new(&encode(&merged)) {
            merged.pointer_mut(&parent)?.as_object_mut()?.remove(&key);
        }
    }
    Some(encode(&merged)).filter(|merged| decodes_to_new(merged))
}

/// Unknown JSON fields (written by a later Corral version) whose enclosing object no longer exists in the
/// updated record, so they cannot be copied back to the same place.
struct Orphan {
    /// The JSON pointer to the object's parent.
    parent: String,
    key: String,
    fields: Value,
}

/// Recursively copies unknown JSON fields from `stored` into `new`. `known` is the result of decoding and
/// re-encoding `stored`, so any field that it lacks is unknown to this version. `pointer` is the JSON pointer
/// of the current position.
fn merge(stored: &Value, known: &Value, new: &mut Value, pointer: &str, orphans: &mut Vec<Orphan>) {
    if stored == known {
        return;
    }
    if known == new {
        return new.clone_from(stored);
    }
    match (stored, new) {
        (Value::Object(stored), Value::Object(new)) => {
            for (key, stored) in stored {
                match (known.get(key), new.get_mut(key)) {
                    (None, None) => drop(new.insert(key.clone(), stored.clone())),
                    (known, Some(new)) => {
                        let pointer = format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"));
                        merge(stored, known.unwrap_or(&Value::Null), new, &pointer, orphans);
                    }
                    (Some(known), None) => {
                        orphans.extend(unknown_fields(stored, known).map(|fields| Orphan {
                            parent: pointer.into(),
                            key: key.clone(),
                            fields,
                        }))
                    }
                }
            }
        }
        (Value::Array(stored), Value::Array(new)) => {
            for element in new {
                let mut pairs = known.as_array().into_iter().flatten().zip(stored);
                if let Some((_, stored)) = pairs.find(|(known, _)| **known == *element) {
                    element.clone_from(stored);
                }
            }
        }
        _ => {}
    }
}

/// Returns the fields of the object `stored` that are missing from `known`, if there are any.
fn unknown_fields(stored: &Value, known: &Value) -> Option<Value> {
    let unknown = stored.as_object()?.iter().filter(|(key, _)| known.get(key).is_none());
    let unknown: Map<_, _> = unknown.map(|(key, value)| (key.clone(), value.clone())).collect();
    (!unknown.is_empty()).then_some(Value::Object(unknown))
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Sample {
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        #[serde(skip_serializing_if = "Part::is_empty")]
        part: Part,
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        map: BTreeMap<String, Part>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        list: Vec<Part>,
    }

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Part {
        size: u32,
    }

    impl Part {
        fn is_empty(&self) -> bool {
            self.size == 0
        }
    }

    fn rewrite(stored: &Value, change: impl FnOnce(&mut Sample)) -> Value {
        let read = Versioned::<Sample>::decode(Some((&encode(stored), 0))).unwrap().unwrap();
        let mut new = read.record.clone();
        change(&mut new);
        serde_json::from_slice(&read.encode_update(&new)).unwrap()
    }

    #[test]
    fn rewriting_a_record_keeps_unknown_json_fields_at_every_nesting_level() {
        let with = |size: u32| json!({"new": [1], "part": {"size": size, "new": 2}, "map": {"a/b": {"size": size, "new": 3}}});
        let changed = rewrite(&with(1), |sample| {
            sample.part.size = 7;
            sample.map.insert("a/b".into(), Part { size: 7 });
        });
        assert_eq!(changed, with(7));
    }

    #[test]
    fn rewriting_a_record_does_not_restore_fields_and_map_entries_that_were_removed() {
        let stored =
            json!({"name": "web", "new": 1, "map": {"a": {"size": 1, "new": 2}, "b": {"size": 2, "new": 3}}});
        let changed = rewrite(&stored, |sample| {
            sample.name = None;
            sample.map.remove("a");
        });
        assert_eq!(changed, json!({"new": 1, "map": {"b": {"size": 2, "new": 3}}}));
    }

    #[test]
    fn unknown_json_fields_of_a_nested_struct_are_kept_when_its_known_fields_are_set_or_cleared() {
        let (empty, filled) = (json!({"part": {"new": 1}}), json!({"part": {"size": 5, "new": 1}}));
        assert_eq!(rewrite(&empty, |sample| sample.part.size = 5), filled);
        assert_eq!(rewrite(&filled, |sample| sample.part.size = 0), empty);
    }

    #[test]
    fn list_elements_keep_their_unknown_json_fields_when_the_list_is_reordered() {
        let stored = json!({"list": [{"size": 1, "new": "a"}, {"size": 2, "new": "b"}]});
        let changed = rewrite(&stored, |sample| sample.list = [Part { size: 2 }, Part { size: 3 }].into());
        assert_eq!(changed, json!({"list": [{"size": 2, "new": "b"}, {"size": 3}]}));
    }

    #[test]
    fn raw_json_is_not_retained_without_unknown_fields() {
        let data = encode(&Sample { name: Some("web".into()), ..Sample::default() });
        assert_eq!(Versioned::<Sample>::decode(Some((&data, 0))).unwrap().unwrap().stored, None);
    }
}
