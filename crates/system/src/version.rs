//! The version string, in the format that ZooKeeper tools expect.

/// The ZooKeeper release whose protocol, file formats, commands and defaults this server implements. It comes first in
/// the version string, because tools compare it with the versions they know. Zabra also has the additions of 3.10, but
/// some clients and monitors read only one digit of each number, or sort "10" before "4".
const ZOOKEEPER_VERSION: &str = "3.9.7";
/// The release date. It is hard-coded, because a build timestamp would make builds non-reproducible.
const RELEASED: &str = "2027-01-08 00:00 UTC";

/// Returns the full version string in ZooKeeper's format: release, revision and date. The format matters
/// because monitoring tools split the string at the first `-` or at the comma.
pub fn full() -> String {
    format!("{ZOOKEEPER_VERSION}-zabra-{}, built on {RELEASED}", env!("CARGO_PKG_VERSION"))
}

/// Returns the version and release date as `zkServer.sh version` prints them.
pub fn release() -> String {
    format!("{ZOOKEEPER_VERSION}-zabra-{} {RELEASED}", env!("CARGO_PKG_VERSION"))
}
