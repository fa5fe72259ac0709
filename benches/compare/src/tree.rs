//! A generated snapshot, from which servers with a large tree start sooner than they could be filled.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use tempfile::TempDir;
use zabra_testkit::{Ensemble, Program, SnapshotNode, write_snapshot};

const DATA_LEN: usize = 100;
/// ZooKeeper's heap per znode in bytes, with room for garbage.
const HEAP_PER_ZNODE: usize = 600;

#[derive(Debug)]
pub(crate) struct Tree(TempDir);

impl Tree {
    /// Writes a snapshot with `width` znodes per parent. The servers' data must be on the file system of `data_root`.
    pub(crate) fn generate(znodes: usize, width: usize, data_root: &Path) -> io::Result<Self> {
        let node = |number: usize| {
            let path = match (number / width, number % width) {
                (parent, 0) => format!("/parent-{parent}"),
                (parent, child) => format!("/parent-{parent}/child-{child:010}"),
            };
            SnapshotNode::new(path, format!("{number:0DATA_LEN$}"))
        };
        let home = tempfile::Builder::new().prefix("tree-").tempdir_in(data_root)?;
        write_snapshot(home.path(), &[], (0..znodes).map(node))?;
        Ok(Self(home))
    }

    /// Puts the snapshot into the data directory of each member.
    pub(crate) fn copy_to(&self, ensemble: &mut Ensemble) -> io::Result<()> {
        for member in ensemble.members_mut() {
            let dir = member.server().data_dir().join("version-2");
            fs::create_dir(&dir)?;
            // ZooKeeper overwrites the snapshot that it has loaded.
            let can_share = matches!(member.server_mut().spec_mut().program, Program::Native(_));
            for file in fs::read_dir(self.0.path().join("version-2"))? {
                let file = file?;
                let copy = dir.join(file.file_name());
                if can_share && file.file_name().to_string_lossy().starts_with("snapshot") {
                    fs::hard_link(file.path(), &copy)?;
                } else {
                    fs::copy(file.path(), &copy)?;
                }
                // A later writeback would delay the servers' fsyncs.
                File::open(copy)?.sync_all()?;
            }
        }
        Ok(())
    }
}

/// Returns the heap that ZooKeeper needs for the znodes alone.
pub(crate) const fn heap_mib(znodes: usize) -> u32 {
    ((znodes * HEAP_PER_ZNODE) >> 20) as u32
}
