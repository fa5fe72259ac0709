//! The response fields that are stored with a resource.

use corral_model::Notes;
use serde::de::DeserializeOwned;

/// Returns the stored value of the response field `field`, if the resource has one.
pub(crate) fn recorded<T: DeserializeOwned>(notes: &Notes, field: &str) -> Option<T> {
    T::deserialize(notes.settings.get(field)?).ok()
}
