//! Atomic changes to several znodes.

use alloc::string::String;
use alloc::vec::Vec;

use serde::Serialize;

use crate::record::{Record, Versioned, encode};

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Creates a znode.
    Create {
        /// The znode's path.
        path: String,
        /// The initial data.
        data: Vec<u8>,
    },
    /// Sets a znode's data if its version matches.
    Set {
        /// The znode's path.
        path: String,
        /// The new data.
        data: Vec<u8>,
        /// The expected version, or -1 for any.
        version: i32,
    },
    /// Deletes a znode if its version matches.
    Delete {
        /// The znode's path.
        path: String,
        /// The expected version, or -1 for any.
        version: i32,
    },
    /// Fails the transaction unless the znode's version matches.
    Check {
        /// The znode's path.
        path: String,
        /// The expected version, or -1 for any.
        version: i32,
    },
}

impl Write {
    /// Returns the path of the znode that this operation applies to.
    pub fn path(&self) -> &str {
        let (Self::Create { path, .. }
        | Self::Set { path, .. }
        | Self::Delete { path, .. }
        | Self::Check { path, .. }) = self;
        path
    }
}

/// A list of znode operations that are applied atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// The operations, in order.
    pub writes: Vec<Write>,
}

impl Transaction {
    /// Creates the znode of a record.
    #[must_use]
    pub fn create<T: Serialize>(mut self, path: String, record: &T) -> Self {
        self.writes.push(Write::Create { path, data: encode(record) });
        self
    }

    /// Updates a record if its znode still has the version in `read`. Preserves fields added by later
    /// versions of Corral.
    #[must_use]
    pub fn set<T: Record>(mut self, path: String, read: &Versioned<T>, record: &T) -> Self {
        self.writes.push(Write::Set { path, data: read.encode_update(record), version: read.version });
        self
    }

    /// Like [`set`](Self::set), but drops fields that this version does not know. Agents use this when they
    /// publish their own capabilities, so that a downgraded agent does not keep advertising features of the
    /// newer version.
    #[must_use]
    pub fn replace<T: Serialize>(mut self, path: String, read: &Versioned<T>, record: &T) -> Self {
        self.writes.push(Write::Set { path, data: encode(record), version: read.version });
        self
    }

    /// Overwrites a record regardless of its version.
    #[must_use]
    pub fn overwrite<T: Serialize>(mut self, path: String, record: &T) -> Self {
        self.writes.push(Write::Set { path, data: encode(record), version: -1 });
        self
    }

    /// Updates a record like [`set`](Self::set), or creates it if `read` is `None`.
    #[must_use]
    pub fn put<T: Record>(self, path: String, read: Option<&Versioned<T>>, record: &T) -> Self {
        match read {
            Some(read) => self.set(path, read, record),
            None => self.create(path, record),
        }
    }

    /// Requires that a record has not changed since it was read, or is still absent if `read` is `None`.
    #[must_use]
    pub fn check_same<T>(self, path: String, read: Option<&Versioned<T>>) -> Self {
        match read {
            Some(read) => self.check(path, read),
            None => self.check_absent(path),
        }
    }

    /// Deletes a znode regardless of its version.
    #[must_use]
    pub fn delete(mut self, path: String) -> Self {
        self.writes.push(Write::Delete { path, version: -1 });
        self
    }

    /// Deletes a record if its znode still has the version in `read`.
    #[must_use]
    pub fn delete_unchanged<T>(mut self, path: String, read: &Versioned<T>) -> Self {
        self.writes.push(Write::Delete { path, version: read.version });
        self
    }

    /// Makes the transaction fail if the znode exists. The check works by creating and then deleting the
    /// znode, so its parent must exist.
    #[must_use]
    pub fn check_absent(mut self, path: String) -> Self {
        self.writes.push(Write::Create { path: path.clone(), data: Vec::new() });
        self.delete(path)
    }

    /// Requires that a znode exists, whatever its version.
    #[must_use]
    pub fn check_exists(mut self, path: String) -> Self {
        self.writes.push(Write::Check { path, version: -1 });
        self
    }

    /// Requires that a record has not changed since it was read.
    #[must_use]
    pub fn check<T>(mut self, path: String, read: &Versioned<T>) -> Self {
        self.writes.push(Write::Check { path, version: read.version });
        self
    }
}
