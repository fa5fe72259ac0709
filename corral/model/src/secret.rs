//! Secrets in records, such as passwords and keys.

use alloc::format;
use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

/// The start of every sealed secret. No secret that is stored in plain text can start with it, because those are
/// hexadecimal digits, base64 or URLs.
const SEALED_PREFIX: &str = "sealed:1:";

/// A secret as it is stored: either sealed (encrypted and authenticated) or in plain text.
///
/// The `Sealer` of `corral-store` seals and opens secrets. Planners copy them between records unopened. Sealing the same
/// text twice gives different values. This type does not implement `Display`, and its `Debug` output hides the value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// The start of every sealed secret.
    pub const PREFIX: &str = SEALED_PREFIX;

    /// Wraps a stored value, which is either sealed or plain text.
    pub const fn from_stored(stored: String) -> Self {
        Self(stored)
    }

    /// Wraps an encoded ciphertext.
    pub fn from_ciphertext(ciphertext: &str) -> Self {
        Self(format!("{SEALED_PREFIX}{ciphertext}"))
    }

    /// Returns the stored value. It is the secret itself unless the secret [is sealed](Self::is_sealed).
    pub fn as_stored(&self) -> &str {
        &self.0
    }

    /// Returns the encoded ciphertext, or `None` if the secret is in plain text.
    pub fn ciphertext(&self) -> Option<&str> {
        self.0.strip_prefix(SEALED_PREFIX)
    }

    /// Returns whether the secret is sealed.
    pub fn is_sealed(&self) -> bool {
        Self::is_sealed_text(&self.0)
    }

    pub(crate) fn is_sealed_text(stored: &str) -> bool {
        stored.starts_with(SEALED_PREFIX)
    }

    /// Returns whether the stored value is empty.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The use of a [`Secret`]. A sealed secret opens only for the purpose for which it was sealed, so a Ceph key that is copied
/// into a VM's user data cannot be read through the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Purpose(&'static str);

impl Purpose {
    /// Declares a purpose. The name is part of the stored format, and appears in error messages.
    pub const fn new(name: &'static str) -> Self {
        Self(name)
    }

    /// Returns the purpose's name.
    pub const fn name(self) -> &'static str {
        self.0
    }
}
