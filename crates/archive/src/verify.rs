//! Verification of a whole archive: signatures, hash chains, Merkle trees, bases and tree digests.

mod latest;
mod replay;

use std::collections::BTreeSet;

use zabra_types::{Epoch, Zxid};

use crate::base::{Base, Bases, Chunks};
use crate::checkpoint::Checkpoint;
use crate::error::{Error, Result};
use crate::layout::{self, Claim};
use crate::log::Log;
use crate::note::Verifier;
use crate::piece::{Head, Piece};
use crate::reader::Archive;
pub use latest::Method;
use replay::Replay;

/// Trusted information from outside the archive, which [`Archive::verify`] uses to detect tampering.
#[derive(Clone, Debug, Default)]
pub struct VerifyOptions {
    /// The trusted public keys of the servers. If the list is empty, any signing key is accepted, so
    /// verification detects corruption but not forgery.
    pub trusted: Vec<Verifier>,
    /// Earlier checkpoints that the archive must still contain. They expose a truncated or rewritten log.
    pub since: Vec<Checkpoint>,
}

/// A defect of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The affected timeline.
    pub timeline: Epoch,
    /// The first zxid that cannot be trusted, if the defect is in the log. A log piece is accepted or
    /// rejected as a whole. If the piece's header is lost, this is the zxid after the last good one.
    pub first_bad_zxid: Option<Zxid>,
    /// A description of the defect.
    pub problem: String,
}

/// The part of a timeline that passed verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The timeline.
    pub timeline: Epoch,
    /// The verified log starts after the first zxid and ends at the second.
    pub range: Option<(Zxid, Zxid)>,
    /// The number of transactions.
    pub transactions: u64,
    /// The number of transactions whose digest was compared with a restored tree.
    pub digests: u64,
    /// The number of bases.
    pub bases: u64,
    /// The gaps that servers recorded: the last zxid before each, and the last zxid in it.
    pub gaps: Vec<(Zxid, Zxid)>,
}

/// The result of [`Archive::verify`].
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The verified part of each timeline, oldest first.
    pub timelines: Vec<Verified>,
    /// The defects. The log of a timeline is not checked beyond its first bad piece.
    pub findings: Vec<Finding>,
    /// The keys that signed the verified data.
    pub signers: BTreeSet<Verifier>,
    /// Whether encrypted data was checked only against its signed hashes, because no private key was given.
    pub skipped_encrypted: bool,
    /// The number of verified log pieces and bases whose data is encrypted.
    pub encrypted: u64,
    /// The number of verified log pieces and bases whose data is not encrypted.
    pub unencrypted: u64,
    /// The newest zxid that can be restored from a base snapshot and the verified log.
    pub restorable: Option<Zxid>,
}

impl Archive {
    /// Checks everything in the archive. `progress` is called with the zxid reached after each piece.
    ///
    /// # Errors
    /// Fails if the store is unreachable or the private keys are wrong. Defects are part of the report.
    pub fn verify(&self, options: &VerifyOptions, mut progress: impl FnMut(Zxid)) -> Result<Report> {
        let mut report = Report::default();
        let mut epochs: BTreeSet<_> = layout::timelines(&self.store)?.into_iter().collect();
        for checkpoint in &options.since {
            let statement = checkpoint.statement();
            let problem = if statement.archive != self.id() {
                "belongs to another archive"
            } else if !options.trusted.is_empty() && checkpoint.signer(&options.trusted).is_none() {
                "is not signed by any of the trusted keys"
            } else {
                epochs.insert(statement.timeline);
                continue;
            };
            let problem = format!("the checkpoint at {} {problem}", statement.zxid);
            report.findings.push(Finding { timeline: statement.timeline, first_bad_zxid: None, problem });
        }
        for timeline in epochs {
            let verified = Verified { timeline, ..Verified::default() };
            let mut check = Check {
                archive: self,
                options,
                report: &mut report,
                verified,
                last: None,
                suspect: None,
                diverged: Zxid::NONE,
            };
            let result = check.run(&mut progress);
            let first_bad = check.suspect.or_else(|| check.after_last());
            check.note(result, first_bad)?;
            let verified = check.verified;
            report.timelines.push(verified);
        }
        Ok(report)
    }
}

/// The verification of one timeline.
struct Check<'a> {
    archive: &'a Archive,
    options: &'a VerifyOptions,
    report: &'a mut Report,
    verified: Verified,
    /// The last good piece.
    last: Option<Head>,
    /// The zxid to report as the first bad one if the current check fails, or `None` if it is not known
    /// exactly.
    suspect: Option<Zxid>,
    /// The zxid that follows the most recent mismatch in the replayed tree. Base snapshots from before this
    /// zxid cannot be used to restore later states.
    diverged: Zxid,
}

impl Check<'_> {
    fn after_last(&self) -> Option<Zxid> {
        self.last.as_ref().map(|head| Zxid::from_raw(head.header.last.raw().saturating_add(1)))
    }

    /// If `result` is an error caused by a defect in the archive, adds it to the report's findings. Other
    /// errors are propagated. Returns `true` if `result` was `Ok`.
    fn note(&mut self, result: Result<()>, first_bad_zxid: Option<Zxid>) -> Result<bool> {
        match result {
            Err(error @ (Error::Damaged { .. } | Error::Proof(_))) => {
                let (timeline, problem) = (self.verified.timeline, error.to_string());
                self.report.findings.push(Finding { timeline, first_bad_zxid, problem });
                Ok(false)
            }
            other => other.map(|()| true),
        }
    }

    fn trust(&mut self, signer: &Verifier, object: &str) -> Result<()> {
        if !self.options.trusted.is_empty() && !self.options.trusted.contains(signer) {
            return Err(Error::Proof(format!("{object} is signed by a key that is not trusted: {signer}")));
        }
        self.report.signers.insert(signer.clone());
        Ok(())
    }

    fn count(&mut self, encrypted: bool) {
        *if encrypted { &mut self.report.encrypted } else { &mut self.report.unencrypted } += 1;
    }

    fn is_readable(&mut self, encrypted: bool) -> bool {
        let is_readable = !encrypted || !self.archive.identities.is_empty();
        self.report.skipped_encrypted |= !is_readable;
        is_readable
    }

    fn run(&mut self, progress: &mut dyn FnMut(Zxid)) -> Result<()> {
        let (archive, options) = (self.archive, self.options);
        let place = archive.place(self.verified.timeline);
        let claim = Claim::read(&place.store, place.timeline)?;
        let is_claim_missing = claim.as_ref().is_some_and(|claim| claim.is_missing);
        if is_claim_missing {
            self.note(
                Err(Error::damaged(place.store.name(&place.key("timeline.json")), "it is missing")),
                None,
            )?;
        }
        let bases = self.check_bases()?;
        let log = Log::list(&place)?;
        if let Some(signer) = log.expiry_signer()? {
            self.trust(&signer, &place.store.name(&place.key("expired")))?;
        }
        let since = options.since.iter().map(Checkpoint::statement);
        let since: Vec<_> =
            since.filter(|old| old.archive == place.archive && old.timeline == place.timeline).collect();
        for old in since.iter().filter(|old| old.piece < log.start) {
            let text =
                format!("the checkpoint at {} has expired from the archive; use a newer one", old.zxid);
            self.note(Err(Error::Proof(text)), None)?;
        }

        let mut replay = Replay::new(archive, bases.iter().filter(|base| self.is_readable(base.encrypted)));
        for piece in log.pieces(log.start) {
            let piece = piece?;
            let header = &piece.head.header;
            // The key comes first, because only a trusted header can say which zxids it holds.
            self.trust(&header.signer, &piece.object)?;
            if header.number == 0
                && !is_claim_missing
                && claim.as_ref().is_none_or(|claim| claim.hash != header.previous)
            {
                let name = place.store.name(&place.key("timeline.json"));
                self.note(Err(Error::damaged(name, "its content does not match its signed hash")), None)?;
            }
            self.suspect = (header.count > 0).then_some(header.first);
            self.check_piece(&piece, &mut replay)?;
            if let Some(old) = since
                .iter()
                .find(|old| old.piece == header.number && **old != piece.head.checkpoint.statement())
            {
                // The first changed piece is unknown, so nothing before this point can be trusted either.
                let start = self.verified.range.map_or(header.after, |(after, _)| after);
                self.suspect = Some(Zxid::from_raw(start.raw().saturating_add(1)));
                let text = format!("the history was rewritten at or before the checkpoint at {}", old.zxid);
                return Err(Error::Proof(text));
            }
            self.accept(piece.head, &bases);
            progress(self.verified.range.map_or(Zxid::ZERO, |(_, last)| last));
        }

        let end = self.last.as_ref().map_or(log.start, |head| head.header.number + 1);
        match since.iter().filter(|old| old.piece >= end).max_by_key(|old| old.piece) {
            Some(old) => Err(Error::Proof(format!(
                "the log was truncated: it ends before the checkpoint at {}",
                old.zxid
            ))),
            None => Ok(()),
        }
    }

    /// Returns the bases whose manifests are trusted and whose chunks are intact.
    fn check_bases(&mut self) -> Result<Vec<Base>> {
        let place = self.archive.place(self.verified.timeline);
        let Bases { bases, damaged, .. } = Bases::list(&place)?;
        damaged.into_iter().try_for_each(|error| self.note(Err(error), None).map(drop))?;
        let mut intact = Vec::new();
        for base in bases {
            let trusted = self.trust(&base.signer, &place.store.name(&base.manifest_key()));
            let result =
                trusted.and_then(|()| Chunks::new(&place, &base).try_for_each(|chunk| chunk.map(drop)));
            let has_expired = result.is_err() && place.store.get(&base.manifest_key())?.is_none();
            if !has_expired && self.note(result, None)? {
                self.verified.bases += 1;
                self.count(base.encrypted);
                intact.push(base);
            }
        }
        Ok(intact)
    }

    fn check_piece(&mut self, piece: &Piece, replay: &mut Replay<'_>) -> Result<()> {
        let header = &piece.head.header;
        if self.last.is_none() || header.starts_span() {
            self.note(replay.restart(header.after), None)?;
        }
        if header.count == 0 {
            return piece.check_body();
        }
        if !self.is_readable(header.encrypted) {
            self.note(replay.restart(header.last), None)?;
            return piece.check_body();
        }
        // The oldest retained piece has no edge before it. Its signed body hash still covers it.
        let mut edge = self.last.as_ref().map(|head| head.header.edge.clone());
        let mut entries = Vec::new();
        piece.read(&self.archive.identities, |entry, leaf| {
            edge.iter_mut().for_each(|edge| edge.push(leaf));
            entries.push(entry);
        })?;
        if edge.is_some_and(|edge| edge != header.edge) {
            return Err(Error::damaged(
                &piece.object,
                "its transactions do not match its Merkle tree root hash",
            ));
        }
        for entry in &entries {
            let result = replay.apply(entry).map(|is_checked| self.verified.digests += u64::from(is_checked));
            // The log itself is authentic, so the check goes on, and the next base gives a new tree.
            if !self.note(result, Some(entry.zxid))? {
                self.diverged = Zxid::from_raw(entry.zxid.raw().saturating_add(1));
                replay.discard(self.diverged);
            }
        }
        Ok(())
    }

    fn accept(&mut self, head: Head, bases: &[Base]) {
        let header = &head.header;
        let start = self.verified.range.map_or(header.after, |(after, _)| after);
        if let Some(previous) = self.last.as_ref().filter(|_| header.starts_span()) {
            self.verified.gaps.push((previous.header.last, header.after));
        }
        self.verified.range = Some((start, header.last));
        if header.count > 0 {
            self.count(header.encrypted);
        }
        self.verified.transactions += u64::from(header.count);
        let span_start = header.span.after.max(start).max(self.diverged);
        if bases.iter().any(|base| span_start <= base.zxid && base.last_zxid <= header.last) {
            self.report.restorable = Some(header.last);
        }
        (self.last, self.suspect) = (Some(head), None);
    }
}
