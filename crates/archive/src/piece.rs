//! Log pieces, the batches in which transactions are archived. Each has an unencrypted header, a checkpoint
//! that signs the header, and a body with the transactions.

use bytes::Bytes;
use zabra_types::{Epoch, WallTime, Zxid};

use crate::batch::Batch;
use crate::checkpoint::{Checkpoint, Statement};
use crate::codec::{Cursor, put_sized};
use crate::encryption::{Identities, Recipient, pack, unpack};
use crate::entry::{Entry, LeafDecoder};
use crate::error::{Error, Result};
use crate::merkle::{Edge, Hash, sha256};
use crate::note::{Signer, Verifier};

const MAGIC: &[u8] = b"ZAP1";
const ENCRYPTED: u32 = 1;

/// The maximum combined size in bytes of the header and checkpoint at the start of a log piece.
pub(crate) const HEAD_LEN_MAX: u64 = 8192;

/// The start of a span, which is a sequence of log pieces with no missing transactions. The first piece of a
/// span is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SpanStart {
    pub(crate) piece: u64,
    pub(crate) after: Zxid,
    pub(crate) time: WallTime,
}

/// The unencrypted header of a log piece. It has everything that another server needs to append the next
/// piece.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) archive: String,
    pub(crate) timeline: Epoch,
    pub(crate) number: u64,
    /// The hash of the previous log piece's header. For the first piece, the hash of `timeline.json`.
    pub(crate) previous: Hash,
    pub(crate) span: SpanStart,
    /// The last zxid before this log piece. The piece contains the transactions that follow it, from `first`
    /// to `last`.
    pub(crate) after: Zxid,
    pub(crate) first: Zxid,
    pub(crate) last: Zxid,
    pub(crate) first_time: WallTime,
    pub(crate) last_time: WallTime,
    pub(crate) count: u32,
    /// The hash of the header of transaction `last`, or `None` if the server that wrote this piece did not
    /// have that transaction.
    pub(crate) fingerprint: Option<Hash>,
    /// The total uncompressed length of the bodies of all log pieces in the timeline, up to and including
    /// this piece.
    pub(crate) log_len: u64,
    pub(crate) encrypted: bool,
    pub(crate) body_hash: Hash,
    /// The Merkle tree after this piece.
    pub(crate) edge: Edge,
    pub(crate) signer: Verifier,
}

impl Header {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_sized(&mut out, self.archive.as_bytes());
        out.extend(self.timeline.get().to_be_bytes());
        out.extend(self.number.to_be_bytes());
        out.extend(self.previous);
        out.extend(self.span.piece.to_be_bytes());
        let span = [self.span.after.raw(), self.span.time.millis()];
        let zxids = [self.after, self.first, self.last].map(Zxid::raw);
        let times = [self.first_time, self.last_time].map(WallTime::millis);
        out.extend(span.into_iter().chain(zxids).chain(times).flat_map(i64::to_be_bytes));
        out.extend(self.count.to_be_bytes());
        out.extend(self.fingerprint.unwrap_or_default());
        out.extend(self.log_len.to_be_bytes());
        out.extend(if self.encrypted { ENCRYPTED } else { 0 }.to_be_bytes());
        out.extend(self.body_hash);
        out.extend(self.edge.size().to_be_bytes());
        out.extend(self.edge.hashes().iter().flatten());
        put_sized(&mut out, self.signer.to_string().as_bytes());
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut cursor = Cursor(bytes);
        let header = Self {
            archive: cursor.text()?.to_owned(),
            timeline: Epoch::new(cursor.u32()?),
            number: cursor.u64().filter(|&number| number < i64::MAX as u64)?,
            previous: cursor.array()?,
            span: SpanStart { piece: cursor.u64()?, after: cursor.zxid()?, time: cursor.time()? },
            after: cursor.zxid()?,
            first: cursor.zxid()?,
            last: cursor.zxid()?,
            first_time: cursor.time()?,
            last_time: cursor.time()?,
            count: cursor.u32()?,
            fingerprint: Some(cursor.array()?).filter(|hash: &Hash| *hash != Hash::default()),
            log_len: cursor.u64()?,
            encrypted: cursor.u32().filter(|flags| flags & !ENCRYPTED == 0)? == ENCRYPTED,
            body_hash: cursor.array()?,
            edge: {
                let size = cursor.u64()?;
                Edge::new(size, (0..size.count_ones()).map(|_| cursor.array()).collect::<Option<_>>()?)?
            },
            signer: cursor.text()?.parse().ok()?,
        };
        let Self { span, after, first, last, .. } = header;
        let is_ordered = if header.starts_span() {
            header.count == 0 && [after, first, last] == [span.after; 3]
        } else {
            header.count > 0
                && span.piece < header.number
                && span.after <= after
                && after < first
                && first <= last
        };
        (cursor.0.is_empty() && is_ordered && u64::from(header.count) <= header.edge.size()).then_some(header)
    }

    pub(crate) fn starts_span(&self) -> bool {
        self.span.piece == self.number
    }

    fn statement(&self, encoded: &[u8]) -> Statement {
        Statement {
            archive: self.archive.clone(),
            timeline: self.timeline,
            size: self.edge.size(),
            root: self.edge.root(),
            zxid: self.last,
            piece: self.number,
            piece_hash: sha256(&[encoded]),
        }
    }
}

/// The start of a log piece: a header and a checkpoint. The checkpoint is signed with the key specified in
/// the header.
#[derive(Clone, Debug)]
pub(crate) struct Head {
    pub(crate) header: Header,
    pub(crate) checkpoint: Checkpoint,
}

impl Head {
    /// Parses the start of a piece. Returns the head and the bytes after it.
    pub(crate) fn parse(bytes: &[u8]) -> Result<(Self, &[u8]), &'static str> {
        let mut cursor =
            Cursor(bytes.strip_prefix(MAGIC).ok_or("it does not start like a piece of the log")?);
        let (encoded, note) =
            cursor.sized().zip(cursor.text()).ok_or("the log piece's header is incomplete")?;
        let header = Header::decode(encoded).ok_or("the log piece's header is invalid")?;
        let checkpoint = note.parse().ok().filter(|parsed: &Checkpoint| parsed.to_string() == note);
        let checkpoint = checkpoint.ok_or("the log piece's checkpoint is invalid")?;
        if *checkpoint.statement() != header.statement(encoded) {
            return Err("its header does not match its checkpoint");
        }
        if checkpoint.signer(std::slice::from_ref(&header.signer)).is_none() {
            return Err("the signature of the log piece's checkpoint is invalid");
        }
        Ok((Self { header, checkpoint }, cursor.0))
    }

    pub(crate) fn hash(&self) -> Hash {
        self.checkpoint.statement().piece_hash
    }

    /// Returns whether this piece directly follows `previous`.
    pub(crate) fn follows(&self, previous: &Self) -> bool {
        let (new, old) = (&self.header, &previous.header);
        let continues = if new.starts_span() {
            new.after >= old.last
        } else {
            new.after == old.last && new.span == old.span
        };
        continues
            && new.previous == previous.hash()
            && new.number == old.number + 1
            && new.edge.size() == old.edge.size() + u64::from(new.count)
    }
}

/// A log piece (a batch of archived transactions) in its stored form.
#[derive(Clone, Debug)]
pub(crate) struct Piece {
    pub(crate) head: Head,
    /// The name of the object that holds the piece, for messages.
    pub(crate) object: String,
    body: Bytes,
}

impl Piece {
    /// Removes one piece from the start of `bytes`. The body is not checked.
    pub(crate) fn take(bytes: &mut Bytes, object: &str) -> Result<Self> {
        let (head, rest) = Head::parse(bytes).map_err(|problem| Error::damaged(object, problem))?;
        let mut cursor = Cursor(rest);
        let body = cursor.sized().ok_or_else(|| Error::damaged(object, "it is truncated"))?;
        let body = bytes.slice_ref(body);
        *bytes = bytes.slice_ref(cursor.0);
        Ok(Self { head, object: object.to_owned(), body })
    }

    /// Checks the body against the header. This needs no private key.
    pub(crate) fn check_body(&self) -> Result<()> {
        if sha256(&[&self.body]) == self.head.header.body_hash {
            return Ok(());
        }
        Err(Error::damaged(&self.object, "the log piece's transactions do not match their signed hash"))
    }

    /// Verifies and unpacks the body of this log piece. Calls `each` with every transaction and that
    /// transaction's Merkle leaf.
    pub(crate) fn read(&self, keys: &Identities, mut each: impl FnMut(Entry, &[u8])) -> Result<()> {
        let header = &self.head.header;
        self.check_body()?;
        if header.count == 0 {
            return Ok(());
        }
        let plain = Bytes::from(unpack(&self.body, header.encrypted, keys, &self.object)?);
        let invalid =
            || Error::damaged(&self.object, "the log piece's transactions do not match the piece's header");
        let (mut cursor, mut decoder, mut last) = (Cursor(&plain), LeafDecoder::default(), header.after);
        for index in 0..header.count {
            let leaf = cursor.sized().ok_or_else(invalid)?;
            let is_in_order =
                |entry: &Entry| if index == 0 { entry.zxid == header.first } else { entry.zxid > last };
            let entry = decoder.decode(&plain.slice_ref(leaf)).filter(is_in_order).ok_or_else(invalid)?;
            last = entry.zxid;
            each(entry, leaf);
        }
        if cursor.0.is_empty() && last == header.last { Ok(()) } else { Err(invalid()) }
    }
}

/// The signing and encryption keys that a server uses to write log pieces and base snapshots.
#[derive(Clone, Copy)]
pub(crate) struct Keys<'a> {
    pub(crate) signer: &'a Signer,
    pub(crate) recipients: &'a [Recipient],
}

/// The point in a timeline after which a new span (a gap-free sequence of log pieces) starts.
pub(crate) enum Predecessor<'a> {
    /// The timeline has no piece yet.
    Claim {
        archive: &'a str,
        timeline: Epoch,
        hash: Hash,
    },
    Piece(&'a Head),
}

/// Builds the empty log piece that starts a new span (a gap-free sequence of pieces) after the zxid `after`.
pub(crate) fn start_span(
    predecessor: &Predecessor<'_>,
    after: Zxid,
    fingerprint: Option<Hash>,
    time: WallTime,
    keys: Keys<'_>,
) -> (Head, Bytes) {
    let (archive, timeline, previous, old) = match *predecessor {
        Predecessor::Claim { archive, timeline, hash } => (archive, timeline, hash, None),
        Predecessor::Piece(head) => {
            (head.header.archive.as_str(), head.header.timeline, head.hash(), Some(&head.header))
        }
    };
    let number = old.map_or(0, |old| old.number + 1);
    let header = Header {
        archive: archive.to_owned(),
        timeline,
        number,
        previous,
        span: SpanStart { piece: number, after, time },
        after,
        first: after,
        last: after,
        first_time: time,
        last_time: time,
        count: 0,
        fingerprint,
        log_len: old.map_or(0, |old| old.log_len),
        encrypted: !keys.recipients.is_empty(),
        body_hash: sha256(&[]),
        edge: old.map_or_default(|old| old.edge.clone()),
        signer: keys.signer.verifier(),
    };
    finish(header, &[], keys.signer)
}

/// Builds the piece after `previous`. `batch` must not be empty.
pub(crate) fn append(previous: &Head, batch: &Batch, keys: Keys<'_>) -> Result<(Head, Bytes)> {
    let old = &previous.header;
    let (Some((first, first_time)), Some((last, last_time)), true) =
        (batch.first(), batch.last(), batch.follows(old.last))
    else {
        let problem = format!("the transactions after {} are truncated or out of order", old.last);
        return Err(Error::Source(std::io::Error::other(problem)));
    };
    let mut edge = old.edge.clone();
    batch.extend(&mut edge);
    let body = pack(batch.body(), keys.recipients)?;
    let header = Header {
        archive: old.archive.clone(),
        timeline: old.timeline,
        number: old.number + 1,
        previous: previous.hash(),
        span: old.span,
        after: old.last,
        first,
        last,
        first_time,
        last_time,
        count: batch.count() as u32,
        fingerprint: Some(batch.fingerprint()),
        log_len: old.log_len.saturating_add(batch.body().len() as u64),
        encrypted: !keys.recipients.is_empty(),
        body_hash: sha256(&[&body]),
        edge,
        signer: keys.signer.verifier(),
    };
    Ok(finish(header, &body, keys.signer))
}

fn finish(header: Header, body: &[u8], signer: &Signer) -> (Head, Bytes) {
    let encoded = header.encode();
    let checkpoint = Checkpoint::sign(header.statement(&encoded), signer);
    let mut out = MAGIC.to_vec();
    put_sized(&mut out, &encoded);
    put_sized(&mut out, checkpoint.to_string().as_bytes());
    put_sized(&mut out, body);
    (Head { header, checkpoint }, out.into())
}

/// Parses `bytes` as the inner parts of a log piece, for fuzzing. It skips the signature and hash checks,
/// which would reject random input first.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn parse_unsigned(bytes: &[u8]) {
    if let Some(header) = Header::decode(bytes) {
        assert_eq!(header.encode(), bytes, "a header should have only one encoding");
    }
    let _ = unpack(bytes, false, &Identities::default(), "input");
    let _ = LeafDecoder::default().decode(&Bytes::copy_from_slice(bytes));
}
