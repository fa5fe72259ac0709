//! The expected znodes. The model shares no code with the server, and takes only the zxid and time of each
//! write from the server's reply.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use zabra_testkit::Rng;
use zabra_types::Stat;

/// The root of the random znodes.
pub(crate) const APP: &str = "/app";
/// The parent of the ephemeral znodes.
pub(crate) const LOCKS: &str = "/locks";
/// Every write also sets this znode, on the condition of its version. A write can therefore be repeated safely.
pub(crate) const COUNTER: &str = "/counter";
/// The znode whose value the step `damage` changes.
pub(crate) const VICTIM: &str = "/victim";
/// The permission bits of `world:anyone` in a new znode.
pub(crate) const ALL_PERMISSIONS: i32 = 31;

/// The number of znodes above which writes stop creating more.
const ZNODES_MAX: usize = 30;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Znode {
    pub(crate) data: String,
    /// The permission bits of `world:anyone`.
    pub(crate) permissions: i32,
    pub(crate) stat: Stat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Persistent,
    Sequential,
    Ephemeral,
    Ttl,
}

#[derive(Clone, Debug)]
pub(crate) enum Write {
    Create { path: String, data: String, kind: Kind },
    Set { path: String, data: String },
    Delete { path: String },
}

/// The transaction in which a write took effect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Commit {
    pub(crate) zxid: i64,
    pub(crate) time: i64,
    pub(crate) session: i64,
}

/// All znodes except `/` and those below `/zookeeper`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tree(pub(crate) BTreeMap<String, Znode>);

/// Returns a value that occurs nowhere else, so that a search finds it in files.
pub(crate) fn unique_value(rng: &mut Rng) -> String {
    format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64())
}

fn is_in_app(path: &str) -> bool {
    path.starts_with(APP)
}

impl Tree {
    /// Returns the zxid of the last write.
    pub(crate) fn zxid(&self) -> i64 {
        self.0.get(COUNTER).map_or(0, |counter| counter.stat.mzxid)
    }

    /// Returns a random znode of the subtree [`APP`].
    pub(crate) fn pick(&self, rng: &mut Rng) -> String {
        let paths: Vec<_> = self.0.keys().filter(|path| is_in_app(path)).collect();
        (*rng.pick(&paths)).clone()
    }

    /// Returns a random write that must succeed.
    pub(crate) fn random_write(&self, rng: &mut Rng) -> Write {
        let (path, data) = (self.pick(rng), unique_value(rng));
        if self.0.len() < ZNODES_MAX && rng.one_in(2) {
            let kind = rng.weighted(&[
                (4, Kind::Persistent),
                (2, Kind::Sequential),
                (1, Kind::Ephemeral),
                (1, Kind::Ttl),
            ]);
            let parent = if kind == Kind::Ephemeral { LOCKS } else { &path };
            Write::Create { path: format!("{parent}/é{}", &data[..8]), data, kind }
        } else if path != APP && self.0[&path].stat.num_children == 0 && rng.one_in(2) {
            Write::Delete { path }
        } else {
            Write::Set { path, data }
        }
    }

    pub(crate) fn apply(&mut self, write: &Write, commit: Commit) {
        let Commit { zxid, time, session } = commit;
        match write {
            Write::Create { path, data, kind } => {
                let mut path = path.clone();
                if let Some(parent) = self.parent_mut(&path) {
                    if *kind == Kind::Sequential {
                        // `cversion` counts creations and deletions, and the suffix counts only creations.
                        path += &format!("{:010}", (parent.cversion + parent.num_children) / 2);
                    }
                    (parent.cversion, parent.num_children) = (parent.cversion + 1, parent.num_children + 1);
                    parent.pzxid = zxid;
                }
                let stat = Stat {
                    czxid: zxid,
                    mzxid: zxid,
                    pzxid: zxid,
                    ctime: time,
                    mtime: time,
                    ephemeral_owner: if *kind == Kind::Ephemeral { session } else { 0 },
                    data_length: data.len() as i32,
                    ..Stat::default()
                };
                self.0.insert(path, Znode { data: data.clone(), permissions: ALL_PERMISSIONS, stat });
            }
            Write::Set { path, data } => {
                let znode = self.0.get_mut(path).expect("only existing znodes are set");
                znode.data.clone_from(data);
                let (version, data_length) = (znode.stat.version + 1, data.len() as i32);
                znode.stat = Stat { mzxid: zxid, mtime: time, version, data_length, ..znode.stat };
            }
            Write::Delete { path } => self.delete(path, zxid),
        }
    }

    fn delete(&mut self, path: &str, zxid: i64) {
        self.0.remove(path);
        if let Some(parent) = self.parent_mut(path) {
            (parent.cversion, parent.num_children) = (parent.cversion + 1, parent.num_children - 1);
            parent.pzxid = zxid;
        }
    }

    fn parent_mut(&mut self, path: &str) -> Option<&mut Stat> {
        self.0.get_mut(path.rsplit_once('/')?.0).map(|parent| &mut parent.stat)
    }

    pub(crate) fn set_permissions(&mut self, path: &str, permissions: i32) {
        let znode = self.0.get_mut(path).expect("only existing znodes get an ACL");
        (znode.permissions, znode.stat.aversion) = (permissions, znode.stat.aversion + 1);
    }

    /// Returns the result of restoring this tree in full. Only the fields that the manual leaves open are taken
    /// from `found`: sequence counters may rise, and the zxid at which sessions end is not specified.
    pub(crate) fn restored(&self, found: &Self) -> Self {
        let mut tree = self.clone();
        let ended_at = found.0.get(LOCKS).map_or(0, |locks| locks.stat.pzxid);
        for (path, _) in self.0.iter().filter(|(_, znode)| znode.stat.ephemeral_owner != 0) {
            tree.delete(path, ended_at);
        }
        for (path, znode) in &mut tree.0 {
            let found = found.0.get(path).map_or(0, |found| found.stat.cversion);
            znode.stat.cversion = znode.stat.cversion.max(found);
        }
        tree
    }

    /// Returns the result of restoring [`APP`] from `source`, which restores data and ACLs but no Stat.
    pub(crate) fn with_subtree_of(&self, source: &Self, found: &Self) -> Self {
        let mut tree = self.clone();
        tree.0.retain(|path, _| !is_in_app(path));
        for (path, znode) in source.0.iter().filter(|(path, _)| is_in_app(path)) {
            let stat = found.0.get(path).map_or(znode.stat, |found| found.stat);
            tree.0.insert(path.clone(), Znode { stat, ..znode.clone() });
        }
        tree
    }

    /// Fails with the first differences if `found` is not this tree.
    pub(crate) fn expect(&self, found: &Self) -> Result<()> {
        let paths: BTreeSet<_> = self.0.keys().chain(found.0.keys()).collect();
        let differences = paths.into_iter().filter_map(|path| match (self.0.get(path), found.0.get(path)) {
            (Some(_), None) => Some(format!("{path} is missing")),
            (None, Some(_)) => Some(format!("{path} should not exist")),
            (Some(expected), Some(found)) if expected != found => {
                Some(format!("{path} is {found:x?}, expected {expected:x?}"))
            }
            _ => None,
        });
        let mut differences: Vec<_> = differences.collect();
        differences.sort_by_key(String::len);
        if differences.is_empty() {
            return Ok(());
        }
        let shown = differences[..differences.len().min(3)].join("; ");
        bail!("{} znodes differ from the model: {shown}", differences.len())
    }
}
