//! Proofs that a third party can check without access to the archive.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zabra_types::Zxid;

use crate::checkpoint::Checkpoint;
use crate::codec::{from_base64, to_base64};
use crate::entry::{Entry, LeafDecoder};
use crate::error::{Error, Result};
use crate::layout;
use crate::log::Log;
use crate::merkle::{self, Hash, Prover};
use crate::note::Verifier;
use crate::piece::Head;
use crate::reader::Archive;

/// A Merkle proof. Its text form is JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    /// The statement that the proof supports.
    pub subject: Subject,
    /// The checkpoint of the tree that the claim is about.
    pub checkpoint: Checkpoint,
    /// The hashes of the proof, in the order of RFC 6962.
    pub hashes: Vec<Hash>,
}

/// The claim that a [`Proof`] supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The tree includes a transaction.
    Inclusion {
        /// The transaction's position in the tree.
        index: u64,
        /// The unencrypted Merkle leaf: the transaction and the client that requested it.
        leaf: Bytes,
    },
    /// The tree extends the tree of an older checkpoint.
    Consistency {
        /// The older checkpoint.
        old: Checkpoint,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Json {
    Inclusion { checkpoint: String, index: u64, leaf: String, hashes: Vec<String> },
    Consistency { checkpoint: String, old_checkpoint: String, hashes: Vec<String> },
}

fn is_same_log(a: &Checkpoint, b: &Checkpoint) -> bool {
    let (a, b) = (a.statement(), b.statement());
    a.archive == b.archive && a.timeline == b.timeline
}

impl Proof {
    /// Returns the transaction of an inclusion proof.
    pub fn entry(&self) -> Option<Entry> {
        match &self.subject {
            Subject::Inclusion { leaf, .. } => LeafDecoder::default().decode(leaf),
            Subject::Consistency { .. } => None,
        }
    }

    /// Checks the proof, and that its checkpoints are signed by `trusted` keys. Returns the key that signed
    /// [`Proof::checkpoint`].
    ///
    /// # Errors
    /// Fails if a signature or the proof does not hold.
    pub fn check<'a>(&self, trusted: &'a [Verifier]) -> Result<&'a Verifier> {
        let signer = |checkpoint: &Checkpoint| {
            checkpoint.signer(trusted).ok_or_else(|| {
                let zxid = checkpoint.statement().zxid;
                Error::Proof(format!("the checkpoint at {zxid} is not signed by any of the trusted keys"))
            })
        };
        if let Subject::Consistency { old } = &self.subject {
            signer(old)?;
        }
        let key = signer(&self.checkpoint)?;
        self.check_hashes().map(|()| key)
    }

    pub(crate) fn check_hashes(&self) -> Result<()> {
        let tree = self.checkpoint.statement();
        let (holds, claim) = match &self.subject {
            Subject::Inclusion { index, leaf } => {
                let holds = merkle::check_inclusion(leaf, *index, tree.size, &tree.root, &self.hashes);
                (holds && self.entry().is_some(), "include this transaction")
            }
            Subject::Consistency { old } => {
                let older = (old.statement().size, &old.statement().root);
                let holds = merkle::check_consistency(older, (tree.size, &tree.root), &self.hashes);
                (holds && is_same_log(old, &self.checkpoint), "extend the older checkpoint")
            }
        };
        if holds {
            return Ok(());
        }
        Err(Error::Proof(format!(
            "the proof does not hold: the history up to {} does not {claim}",
            tree.zxid
        )))
    }
}

impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (checkpoint, hashes) =
            (self.checkpoint.to_string(), self.hashes.iter().map(|h| to_base64(h)).collect());
        let json = match &self.subject {
            Subject::Inclusion { index, leaf } => {
                Json::Inclusion { checkpoint, index: *index, leaf: to_base64(leaf), hashes }
            }
            Subject::Consistency { old } => {
                Json::Consistency { checkpoint, old_checkpoint: old.to_string(), hashes }
            }
        };
        f.write_str(&serde_json::to_string_pretty(&json).map_err(|_| fmt::Error)?)
    }
}

impl FromStr for Proof {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parse = || {
            let (subject, checkpoint, hashes) = match serde_json::from_str(text).ok()? {
                Json::Inclusion { checkpoint, index, leaf, hashes } => {
                    (Subject::Inclusion { index, leaf: from_base64(&leaf)?.into() }, checkpoint, hashes)
                }
                Json::Consistency { checkpoint, old_checkpoint, hashes } => {
                    (Subject::Consistency { old: old_checkpoint.parse().ok()? }, checkpoint, hashes)
                }
            };
            let hashes =
                hashes.iter().map(|hash| from_base64(hash)?.try_into().ok()).collect::<Option<_>>()?;
            Some(Self { subject, checkpoint: checkpoint.parse().ok()?, hashes })
        };
        parse().ok_or_else(|| {
            Error::Proof(
                "the text is not a valid proof; use the unchanged output of `zabra archive prove`".into(),
            )
        })
    }
}

impl Archive {
    /// Proves that the archive includes the transaction `zxid`. The proof refers to `checkpoint`, or by
    /// default to the newest checkpoint of the transaction's timeline. Reads the log from that transaction to
    /// the checkpoint.
    ///
    /// # Errors
    /// Fails if the archive lacks the transaction, cannot be read, or contradicts the checkpoint.
    pub fn prove_inclusion(&self, zxid: Zxid, checkpoint: Option<&Checkpoint>) -> Result<Proof> {
        let absent = || {
            Error::Unavailable(format!(
                "the archive has no transaction {zxid}, or that transaction has expired"
            ))
        };
        let timeline = layout::timelines(&self.store)?.into_iter().rfind(|&epoch| epoch <= zxid.epoch());
        let log = Log::list(&self.place(timeline.ok_or_else(absent)?))?;
        let checkpoint = target(&log, checkpoint)?;

        let mut previous = None;
        for piece in log.pieces(log.seek(|header| header.last < zxid)?) {
            let piece = piece?;
            if piece.head.header.last < zxid {
                previous = Some(piece.head);
                continue;
            }
            let previous = previous.ok_or_else(absent)?;
            let (mut index, mut found) = (previous.header.edge.size(), None);
            piece.read(&self.identities, |entry, leaf| {
                found = found
                    .take()
                    .or_else(|| (entry.zxid == zxid).then(|| (index, Bytes::copy_from_slice(leaf))));
                index += 1;
            })?;
            let (index, leaf) = found.ok_or_else(absent)?;
            let size = checkpoint.statement().size;
            if index >= size {
                return Err(Error::Unavailable(format!(
                    "the checkpoint is older than transaction {zxid} and cannot include it; use a newer checkpoint"
                )));
            }
            let path = merkle::inclusion_path(index, size);
            return self.prove(&log, &previous, path, Subject::Inclusion { index, leaf }, checkpoint);
        }
        Err(absent())
    }

    /// Proves that `checkpoint`, or else the newest checkpoint of the same timeline, extends `old`.
    ///
    /// # Errors
    /// Fails if `old` has expired, or if the archive cannot be read or contradicts a checkpoint.
    pub fn prove_consistency(&self, old: &Checkpoint, checkpoint: Option<&Checkpoint>) -> Result<Proof> {
        let statement = old.statement();
        let log = Log::list(&self.place(statement.timeline))?;
        let old = target(&log, Some(old))?;
        if statement.piece < log.start {
            return Err(Error::Unavailable(format!(
                "the checkpoint at {} has expired from the archive",
                statement.zxid
            )));
        }
        let checkpoint = target(&log, checkpoint)?;
        let (start, new) = (log.head(statement.piece)?, checkpoint.statement());
        if new.size < statement.size {
            return Err(Error::Unavailable(format!(
                "the checkpoint at {} is older than the checkpoint that it should extend; pass the two checkpoints in the opposite order",
                new.zxid
            )));
        }
        let path = merkle::consistency_path(statement.size, new.size);
        self.prove(&log, &start, path, Subject::Consistency { old }, checkpoint)
    }

    /// Computes the hashes of `path` from the pieces after `start`.
    fn prove(
        &self,
        log: &Log,
        start: &Head,
        path: Vec<Range<u64>>,
        subject: Subject,
        checkpoint: Checkpoint,
    ) -> Result<Proof> {
        let mut prover = Prover::new(start.header.edge.clone(), path);
        let count = checkpoint.statement().piece.saturating_sub(start.header.number);
        for piece in log.pieces(start.header.number + 1).take(count.try_into().unwrap_or(usize::MAX)) {
            piece?.read(&self.identities, |_, leaf| prover.push(leaf))?;
        }
        let proof = Proof { subject, checkpoint, hashes: prover.finish().unwrap_or_default() };
        proof.check_hashes().map(|()| proof)
    }
}

/// Returns the checkpoint that a Merkle proof should refer to. This is `given`, which must belong to this
/// log, or by default the newest checkpoint.
fn target(log: &Log, given: Option<&Checkpoint>) -> Result<Checkpoint> {
    let timeline = log.place.timeline;
    let newest = log.last_head()?.map(|head| head.checkpoint);
    let newest =
        newest.ok_or_else(|| Error::Unavailable(format!("the archive has no log of timeline {timeline}")))?;
    match given {
        None => Ok(newest),
        Some(given) if !is_same_log(given, &newest) => {
            Err(Error::Proof("the checkpoint belongs to another archive or timeline".into()))
        }
        Some(given) if given.statement().piece > newest.statement().piece => Err(Error::Proof(format!(
            "the archive ends at {}, before the checkpoint at {}",
            newest.statement().zxid,
            given.statement().zxid
        ))),
        Some(given) => Ok(given.clone()),
    }
}
