//! Reads groups of fields that a response has either all or none of.

use serde::{Deserialize, Deserializer};

/// Deserializes a flattened group, and returns `None` if the response has none of its fields. serde alone would return
/// a group of defaults. A group therefore needs a field that is never empty, such as an ID.
pub(crate) fn group<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default + PartialEq,
{
    T::deserialize(deserializer).map(|group| Some(group).filter(|group| *group != T::default()))
}
