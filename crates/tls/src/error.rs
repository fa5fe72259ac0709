//! Errors in TLS settings and stores.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

/// An error in the TLS configuration.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A key store or trust store cannot be used.
    #[error("{setting}: {}: {fault}", .path.display())]
    Store {
        /// The name of the configuration key that holds the store file's path.
        setting: String,
        /// The path of the file.
        path: PathBuf,
        /// The problem with the file.
        fault: StoreFault,
    },
    /// A setting is missing, invalid or unsupported.
    #[error("{setting}: {text}")]
    Setting {
        /// The name of the setting.
        setting: String,
        /// A description of the problem and how to fix it.
        text: String,
    },
}

impl TlsError {
    pub(crate) fn store(setting: impl fmt::Display, path: &Path, fault: StoreFault) -> Self {
        Self::Store { setting: setting.to_string(), path: path.to_owned(), fault }
    }

    pub(crate) fn setting(setting: impl fmt::Display, text: impl Into<String>) -> Self {
        Self::Setting { setting: setting.to_string(), text: text.into() }
    }
}

/// A problem with a key store or trust store file.
#[derive(Debug, Error)]
pub enum StoreFault {
    /// The file cannot be read.
    #[error("cannot be read: {0}")]
    Read(#[from] io::Error),
    /// The store's file format cannot be determined from its configured type or its file extension.
    #[error("cannot determine the store type from the file extension; set {setting} to JKS, PKCS12 or PEM")]
    UnknownFormat {
        /// The configuration key that sets the store's file format, such as `ssl.keyStore.type`.
        setting: String,
    },
    /// The password does not decrypt the store or one of its keys.
    #[error("the password is wrong{}", .alias.as_ref().map_or_default(|alias| format!(" for the key {alias}")))]
    WrongPassword {
        /// The alias of the private key that could not be decrypted, or `None` if the error is not specific
        /// to one key entry.
        alias: Option<String>,
    },
    /// The store is encrypted, but no password is configured.
    #[error("the store is encrypted, but no password is set")]
    NoPassword,
    /// The file is corrupt or not in the expected format.
    #[error("the store is corrupt or not of the expected type: {0}")]
    Damaged(String),
    /// The store uses an unsupported format, algorithm or key type.
    #[error("{0}")]
    Unsupported(String),
    /// The key store has no private key.
    #[error("the store contains no private key{0}")]
    NoKey(&'static str),
    /// The store lacks a required certificate.
    #[error("the store contains no {0}")]
    NoCertificate(&'static str),
    /// A private key does not match its certificate.
    #[error("the private key '{alias}' does not match its certificate {subject}")]
    Mismatch {
        /// The alias of the key entry.
        alias: String,
        /// The subject of the certificate.
        subject: String,
    },
}

impl StoreFault {
    pub(crate) fn damaged(what: impl Into<String>) -> Self {
        Self::Damaged(what.into())
    }
}
