//! Nodes, and changes of them.

use serde::{Deserialize, Serialize};

/// The Stat of a node, with ZooKeeper's names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Stat {
    /// The transaction that created it.
    pub czxid: String,
    /// The last that set its data.
    pub mzxid: String,
    /// The last that created or deleted a child.
    pub pzxid: String,
    /// When it was created.
    pub ctime: i64,
    /// When its data was set.
    pub mtime: i64,
    /// How often its data was set.
    pub version: i32,
    /// How often children were created or deleted.
    pub cversion: i32,
    /// How often its access control list was set.
    pub aversion: i32,
    /// Bytes of its data.
    pub data_length: i32,
    /// How many children it has.
    pub num_children: i32,
}

/// What kind of node it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "kind", rename_all = "kebab-case", rename_all_fields = "camelCase")]
pub enum NodeKind {
    /// It stays until somebody deletes it.
    Persistent,
    /// It goes with its session.
    Ephemeral {
        /// The session.
        session: String,
    },
    /// It goes some time after its last child.
    Container,
    /// It goes when it has no children and was not set for a while.
    Ttl {
        /// How long.
        ttl_ms: i64,
    },
}

/// Data: text under `data`, bytes that are no text under `dataBase64`; both are null for null.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Data {
    /// The data, when it is text.
    #[serde(default)]
    pub data: Option<String>,
    /// The data, when it is no text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_base64: Option<String>,
}

/// An entry of an access control list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AclEntry {
    /// How an identity is proved: `world`, `digest`, `ip`, `sasl`, `x509`.
    pub scheme: String,
    /// The identity, in the scheme's own form.
    pub id: String,
    /// What it may do: letters of `cdrwa`.
    pub perms: String,
}

/// What whoever asks may do to a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Permissions {
    /// Read its data and list its children.
    pub read: bool,
    /// Set its data.
    pub write: bool,
    /// Create children.
    pub create: bool,
    /// Delete children.
    pub delete: bool,
    /// Set its access control list.
    pub admin: bool,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Node {
    /// Its path.
    pub path: String,
    /// Its data; null also when whoever asks may not read it, see `may`.
    #[serde(flatten)]
    pub data: Data,
    /// What kind it is.
    #[serde(flatten)]
    pub kind: NodeKind,
    /// Its Stat.
    pub stat: Stat,
    /// Its access control list. Hashes of passwords are left out unless whoever asks may change the list.
    pub acl: Vec<AclEntry>,
    /// What whoever asks may do here.
    pub may: Permissions,
}

/// Some children of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Children {
    /// The node.
    pub path: String,
    /// How many children it has.
    pub total: u64,
    /// How many there are from the first of `children` on that fit what was asked for.
    pub left: u64,
    /// Some of them, sorted by name.
    pub children: Vec<Child>,
}

/// A child in a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Child {
    /// Its name.
    pub name: String,
    /// What there is to say of it; null when whoever asks may not read it.
    pub details: Option<ChildDetails>,
}

/// What a list says of a child.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ChildDetails {
    /// What kind of node it is.
    #[serde(flatten)]
    pub kind: NodeKind,
    /// How many children it has.
    pub num_children: i32,
    /// Bytes of its data.
    pub data_length: i32,
    /// When its data was set.
    pub mtime: i64,
}

/// What a part of a search has found. A search goes through the tree in order; each request goes on for some milliseconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Found {
    /// The nodes that fit.
    pub matches: Vec<Match>,
    /// Nodes that were looked at.
    pub searched: u64,
    /// Where to go on: the next request's `after`. Null at the end.
    pub after: Option<String>,
}

/// A node that fits a search.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Match {
    /// Its path.
    pub path: String,
    /// What there is around the text, when it was found in the data.
    pub excerpt: Option<String>,
}

/// A part of an export: nodes in order, parents first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Export {
    /// The nodes.
    pub nodes: Vec<SavedNode>,
    /// Nodes that whoever asks may not read; they are left out.
    pub unreadable: u64,
    /// Where to go on: the next request's `after`. Null at the end.
    pub after: Option<String>,
}

/// A node in a file of `zabra shell export`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct SavedNode {
    /// Its path.
    pub path: String,
    /// Its data.
    #[serde(flatten)]
    pub data: Data,
    /// Its access control list. Without one, a new node is open to everybody, and a replaced node keeps its list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acl: Option<Vec<AclEntry>>,
    /// Whether it is a container.
    #[serde(default, skip_serializing_if = "is_false")]
    pub container: bool,
    /// Its time to live, when it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<i64>,
    /// The session that it belongs to. An import leaves such nodes out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ephemeral_owner: Option<String>,
    /// How often its data was set; for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_version: Option<i32>,
    /// When it was created; for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ctime: Option<i64>,
    /// When its data was set; for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtime: Option<i64>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_false(value: &bool) -> bool {
    !value
}

/// Sets the data of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct SetData {
    /// The node.
    pub path: String,
    /// The new data.
    #[serde(flatten)]
    pub data: Data,
    /// The version that is replaced. Another one is refused, with `BadVersion`.
    pub version: i32,
}

/// Creates a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Create {
    /// Its path.
    pub path: String,
    /// Its data.
    #[serde(flatten)]
    pub data: Data,
    /// Whether the server completes the name by ten digits.
    #[serde(default)]
    pub sequential: bool,
    /// Whether it is a container.
    #[serde(default)]
    pub container: bool,
    /// Its time to live, if it is to have one.
    #[serde(default)]
    pub ttl_ms: Option<i64>,
    /// Its access control list; that of its parent when it is missing.
    #[serde(default)]
    pub acl: Option<Vec<AclEntry>>,
}

/// Sets the access control list of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct SetAcl {
    /// The node.
    pub path: String,
    /// The new list.
    pub acl: Vec<AclEntry>,
    /// The `aversion` that is replaced.
    pub version: i32,
}

/// A node that was written.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Written {
    /// Its path; that of a sequential node is known only now.
    pub path: String,
    /// Its Stat afterwards.
    pub stat: Stat,
}

/// Nodes that were deleted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Deleted {
    /// How many.
    pub nodes: u64,
}

/// Creates nodes as an export has them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Import {
    /// The nodes, parents before children.
    pub nodes: Vec<SavedNode>,
    /// Whether nodes that are there already get the data and the list of the file. They stay as they are otherwise.
    #[serde(default)]
    pub replace: bool,
    /// Only count the nodes and check the permissions. Missing parents are accepted, as an earlier request may create them.
    #[serde(default)]
    pub dry_run: bool,
}

/// What an import did.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Imported {
    /// Nodes that were created.
    pub created: u64,
    /// Nodes that were there and were set.
    pub replaced: u64,
    /// Nodes that were there and stayed as they were.
    pub kept: u64,
    /// Ephemeral nodes, which belong to sessions and are not imported.
    pub ephemeral: u64,
}
