//! Checkpoints: signed statements about the size and root hash of a timeline's Merkle tree.

use std::fmt;
use std::str::FromStr;

use zabra_types::{Epoch, Zxid};

use crate::codec::{decimal, from_base64, parse_zxid, to_base64};
use crate::error::{Error, Result};
use crate::merkle::Hash;
use crate::note::{Note, Signer, Verifier};

const ORIGIN_PREFIX: &str = "zabra-archive/";

/// The signed contents of a checkpoint: the size and root hash of a timeline's Merkle tree, and the matching
/// position in the archived log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// The archive's id.
    pub archive: String,
    /// The timeline that the checkpoint describes, identified by its first epoch.
    pub timeline: Epoch,
    /// The number of transactions in the Merkle tree.
    pub size: u64,
    /// The tree's root hash.
    pub root: Hash,
    /// The zxid at which the timeline's log ended.
    pub zxid: Zxid,
    /// The sequence number of the log piece (batch of archived transactions) that contains this checkpoint.
    pub piece: u64,
    /// The header hash of the log piece (batch of archived transactions) that contains this checkpoint.
    /// Headers form a hash chain, so this hash also covers all earlier pieces.
    pub piece_hash: Hash,
}

impl Statement {
    fn text(&self) -> String {
        let Self { archive, timeline, size, zxid, piece, .. } = self;
        let (root, piece_hash) = (to_base64(&self.root), to_base64(&self.piece_hash));
        format!(
            "{ORIGIN_PREFIX}{archive}/{timeline}\n{size}\n{root}\nzxid {zxid}\npiece {piece} {piece_hash}\n"
        )
    }

    fn parse(text: &str) -> Option<Self> {
        let hash = |text: &str| Hash::try_from(from_base64(text)?).ok();
        let mut lines = text.lines();
        let (archive, timeline) = lines.next()?.strip_prefix(ORIGIN_PREFIX)?.split_once('/')?;
        let (size, root) = (decimal(lines.next()?)?, hash(lines.next()?)?);
        let zxid = parse_zxid(lines.next()?.strip_prefix("zxid ")?)?;
        let (piece, piece_hash) = lines.next()?.strip_prefix("piece ")?.split_once(' ')?;
        let statement = Self {
            archive: archive.to_owned(),
            timeline: Epoch::new(decimal(timeline)?.try_into().ok()?),
            size,
            root,
            zxid,
            piece: decimal(piece)?,
            piece_hash: hash(piece_hash)?,
        };
        let is_plain = archive.bytes().all(|byte| byte.is_ascii_hexdigit());
        (is_plain && size <= i64::MAX as u64 && statement.text() == text).then_some(statement)
    }
}

/// A signed [`Statement`]. Its text form is a signed note. Parsing does not check the signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    statement: Statement,
    note: String,
}

impl Checkpoint {
    pub(crate) fn sign(statement: Statement, signer: &Signer) -> Self {
        Self { note: signer.sign(&statement.text()), statement }
    }

    /// Returns the signed statement.
    pub fn statement(&self) -> &Statement {
        &self.statement
    }

    /// Returns the first of `keys` that has signed the checkpoint.
    pub fn signer<'a>(&self, keys: &'a [Verifier]) -> Option<&'a Verifier> {
        let note = Note::parse(&self.note)?;
        keys.iter().find(|key| note.is_signed_by(key))
    }

    /// Returns the signed checkpoint as a single line for logging, with each newline escaped as `\n`. The
    /// parser also accepts this form.
    pub fn to_line(&self) -> String {
        self.note.replace('\n', "\\n")
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.note)
    }
}

impl FromStr for Checkpoint {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        // Copying a checkpoint often loses or adds surrounding white space.
        let text = text.trim();
        let note = if text.contains('\n') { text.replace("\r\n", "\n") } else { text.replace("\\n", "\n") };
        let note = format!("{}\n", note.trim_end());
        match Note::parse(&note).and_then(|note| Statement::parse(note.text)) {
            Some(statement) => Ok(Self { statement, note }),
            None => Err(Error::Proof(
                "the text is not a valid checkpoint; use the unchanged output of `zabra archive checkpoint`"
                    .into(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_is_parsed_back_from_its_copied_text() {
        let statement = Statement {
            archive: "0a".repeat(16),
            timeline: Epoch::new(3),
            size: 9,
            root: [1; 32],
            zxid: Zxid::new(Epoch::new(3), 9),
            piece: 2,
            piece_hash: [2; 32],
        };
        let signer = Signer::generate("server-1").unwrap();
        let checkpoint = Checkpoint::sign(statement, &signer);
        let text = checkpoint.to_string();
        for copy in [text.trim().to_owned(), text.replace('\n', "\r\n"), checkpoint.to_line() + "\n"] {
            assert_eq!(copy.parse::<Checkpoint>().unwrap(), checkpoint);
        }
        assert!(checkpoint.signer(&[signer.verifier()]).is_some());
        assert!(text.replace("\n9\n", "\n09\n").parse::<Checkpoint>().is_err());
    }
}
