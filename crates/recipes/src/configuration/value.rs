//! Encoding and decoding of configuration values.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// An error from decoding or encoding a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadValue(pub String);

/// A type that can be stored as the data of a node.
///
/// [`Bytes`] accepts any data, [`String`] accepts UTF-8, and [`Json`] accepts JSON that serde can
/// deserialize.
pub trait Value: Sized + Send + Sync + 'static {
    /// Decodes a node's data. An implementation may also validate the value. A rejected value is reported to
    /// watchers and does not take effect.
    ///
    /// # Errors
    ///
    /// Fails if the data is not a valid value.
    fn read(data: &Bytes) -> Result<Self, BadValue>;

    /// Encodes the value as node data.
    ///
    /// # Errors
    ///
    /// Fails if the value cannot be encoded.
    fn write(&self) -> Result<Bytes, BadValue>;
}

/// A value that is stored as JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Json<T>(pub T);

impl Value for Bytes {
    fn read(data: &Bytes) -> Result<Self, BadValue> {
        Ok(data.clone())
    }

    fn write(&self) -> Result<Bytes, BadValue> {
        Ok(self.clone())
    }
}

impl Value for String {
    fn read(data: &Bytes) -> Result<Self, BadValue> {
        std::str::from_utf8(data).map(str::to_owned).map_err(|error| BadValue(error.to_string()))
    }

    fn write(&self) -> Result<Bytes, BadValue> {
        Ok(Bytes::copy_from_slice(self.as_bytes()))
    }
}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> Value for Json<T> {
    fn read(data: &Bytes) -> Result<Self, BadValue> {
        serde_json::from_slice(data).map(Self).map_err(|error| BadValue(error.to_string()))
    }

    fn write(&self) -> Result<Bytes, BadValue> {
        serde_json::to_vec_pretty(&self.0).map(Bytes::from).map_err(|error| BadValue(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn configuration_values_are_unchanged_after_encoding_and_decoding() {
        let text = "häuser".to_owned();
        assert_eq!(String::read(&text.write().unwrap()), Ok(text));
        let map = Json(BTreeMap::from([("threads".to_owned(), 4)]));
        assert_eq!(Json::read(&map.write().unwrap()), Ok(map));
        let bytes = Bytes::from_static(&[0xff, 0]);
        assert_eq!(Bytes::read(&bytes.write().unwrap()), Ok(bytes.clone()));
        assert!(String::read(&bytes).is_err());
        assert!(Json::<u8>::read(&bytes).is_err());
    }
}
