//! A server's own files, extended into the past by its archive.

use std::ops::ControlFlow::{Break, Continue};

use zabra_storage::{LoadedSnapshot, SnapshotFilter};
use zabra_types::Zxid;

use super::archived::Archived;
use super::local::LocalFiles;
use super::source::{Base, ReplayError, Source, Visit};
use crate::Actor;

/// A [`Source`] that reads the local files where they reach, and the archive before them. The archive alone
/// would lack the newest transactions.
pub struct Joined {
    local: LocalFiles,
    archived: Option<Archived>,
    /// The archive's snapshots that are older than all local ones, followed by the local ones.
    bases: Vec<Base>,
    first_local: usize,
}

impl Joined {
    /// Joins a server's files and its archive, if it has one.
    pub fn new(local: LocalFiles, archived: Option<Archived>) -> Self {
        let is_older = |base: &&Base| local.bases().first().is_some_and(|oldest| base.zxid < oldest.zxid);
        let older = archived.iter().flat_map(Archived::bases).take_while(is_older);
        let bases: Vec<_> = older.chain(local.bases()).copied().collect();
        Self { first_local: bases.len() - local.bases().len(), local, archived, bases }
    }

    /// Returns the client that made a transaction, if the archive has recorded it.
    pub fn actor_of(&self, zxid: Zxid) -> Option<Actor> {
        let mut actor = None;
        let read = self.archived.as_ref()?.read(Zxid::from_raw(zxid.raw().checked_sub(1)?), &mut |entry| {
            actor = entry.actor.filter(|_| entry.zxid == zxid).cloned();
            Ok(Break(()))
        });
        read.ok().and(actor)
    }
}

impl Source for Joined {
    fn bases(&self) -> &[Base] {
        &self.bases
    }

    fn load_part(
        &self,
        index: usize,
        filter: &mut dyn SnapshotFilter,
    ) -> Result<LoadedSnapshot, ReplayError> {
        match index.checked_sub(self.first_local) {
            Some(index) => self.local.load_part(index, filter),
            None => self.archived.as_ref().ok_or(ReplayError::NoBase)?.load_part(index, filter),
        }
    }

    fn read(&self, after: Zxid, visit: &mut Visit<'_>) -> Result<(), ReplayError> {
        let oldest = self.local.bases().first().ok_or(ReplayError::NoBase)?.zxid;
        let Some(archived) = self.archived.as_ref().filter(|_| after < oldest) else {
            return self.local.read(after, visit);
        };
        let (mut last, mut flow, mut adjoins) = (after, Continue(()), false);
        archived.read(after, &mut |entry| {
            if entry.zxid <= oldest {
                last = entry.zxid;
                flow = visit(entry)?;
            }
            adjoins = entry.zxid >= oldest;
            Ok(if adjoins { Break(()) } else { flow })
        })?;
        match (flow, adjoins) {
            (Break(()), _) => Ok(()),
            (Continue(()), true) => self.local.read(oldest, visit),
            (Continue(()), false) => Err(ReplayError::Interrupted {
                last,
                reason: "the archive ends before the server's oldest snapshot".to_owned(),
            }),
        }
    }
}
