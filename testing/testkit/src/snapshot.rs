//! Writes a data directory with arbitrary znodes, in a format that Zabra and every ZooKeeper since 3.4 read.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use zabra_proto::Put;
use zabra_types::{Acl, StatPersisted};

/// The zxid of the snapshot: the last one of epoch 1 that a znode may use.
const ZXID: i64 = 0x1_7fff_ffff;
const ADLER_MODULUS: u64 = 65_521;

/// The session in each snapshot, which can own ephemeral znodes. Its timeout is an hour.
pub const SNAPSHOT_SESSION: i64 = 0x0100_0000_0000_0001;

/// A znode for [`write_snapshot`].
#[derive(Clone, Debug)]
pub struct SnapshotNode {
    /// The path.
    pub path: String,
    /// The data, or `None` for null.
    pub data: Option<Vec<u8>>,
    /// An index into the snapshot's ACLs, or `None` for the open ACL.
    pub acl: Option<usize>,
    /// The Stat.
    pub stat: StatPersisted,
}

impl SnapshotNode {
    /// Creates a persistent znode with the open ACL. Its parent must come first in the snapshot.
    pub fn new(path: impl Into<String>, data: impl Into<Vec<u8>>) -> Self {
        let (zxid, time) = (0x1_0000_0001, 1_700_000_000_000);
        let stat = StatPersisted {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time,
            mtime: time,
            ..StatPersisted::default()
        };
        Self { path: path.into(), data: Some(data.into()), acl: None, stat }
    }
}

/// Writes a snapshot with the system znodes and `nodes` into `data_dir`, together with the epoch files of a member.
/// All such snapshots have the same zxid, so the members of an ensemble keep theirs even if the znodes differ.
///
/// # Errors
/// Fails if a file cannot be written.
pub fn write_snapshot(
    data_dir: &Path,
    acls: &[Vec<Acl>],
    nodes: impl IntoIterator<Item = SnapshotNode>,
) -> io::Result<()> {
    let dir = data_dir.join("version-2");
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("currentEpoch"), "1")?;
    fs::write(dir.join("acceptedEpoch"), "1")?;
    let mut file = BufWriter::new(File::create(dir.join(format!("snapshot.{ZXID:x}")))?);
    let (mut low, mut high) = (1, 0);
    let mut write = |bytes: &mut Vec<u8>| {
        for piece in bytes.chunks(1 << 16) {
            for byte in piece {
                low += u64::from(*byte);
                high += low;
            }
            (low, high) = (low % ADLER_MODULUS, high % ADLER_MODULUS);
        }
        file.write_all(bytes).map(|()| bytes.clear())
    };

    let mut out = b"ZKSN".to_vec();
    out.put_i32(2); // The format version.
    out.put_i64(-1); // The database id.
    out.put_count(1); // The sessions.
    out.put_i64(SNAPSHOT_SESSION);
    out.put_i32(3_600_000);
    out.put_count(acls.len());
    for (id, acl) in (1..).zip(acls) {
        out.put_i64(id);
        out.put_count(acl.len());
        for entry in acl {
            out.put_i32(entry.perms.raw());
            put_bytes(&mut out, entry.scheme.as_bytes());
            put_bytes(&mut out, entry.id.as_bytes());
        }
    }
    let system = ["", "/zookeeper", "/zookeeper/quota"]
        .map(|path| SnapshotNode { stat: StatPersisted::default(), ..SnapshotNode::new(path, []) });
    for SnapshotNode { path, data, acl, stat } in system.into_iter().chain(nodes) {
        put_bytes(&mut out, path.as_bytes());
        match data {
            Some(data) => put_bytes(&mut out, &data),
            None => out.put_i32(-1),
        }
        out.put_i64(acl.map_or(-1, |index| index as i64 + 1));
        [stat.czxid, stat.mzxid, stat.ctime, stat.mtime].into_iter().for_each(|field| out.put_i64(field));
        [stat.version, stat.cversion, stat.aversion].into_iter().for_each(|field| out.put_i32(field));
        [stat.ephemeral_owner, stat.pzxid].into_iter().for_each(|field| out.put_i64(field));
        write(&mut out)?;
    }
    put_bytes(&mut out, b"/");
    write(&mut out)?;
    out.put_i64(((high << 16) | low).cast_signed());
    put_bytes(&mut out, b"/");
    file.write_all(&out)?;
    file.flush()
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_count(bytes.len());
    out.extend_from_slice(bytes);
}
