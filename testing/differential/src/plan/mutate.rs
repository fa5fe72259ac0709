//! Mutations that corrupt a well-formed request body.

use zabra_testkit::Rng;

/// A change applied to a request's body before it is sent.
#[derive(Clone, Debug)]
pub(crate) enum Mutation {
    /// No change.
    None,
    /// Truncate the body to a fraction of its length, given in thousandths.
    Cut(usize),
    /// Append these bytes.
    Trailing(Vec<u8>),
    /// Overwrite four bytes of the body. The fields are the offset, in thousandths of the body's length, and
    /// the 32-bit number to write.
    Number(usize, i32),
    /// Append zeros until the frame has this length.
    Pad(usize),
}

/// Edge-case lengths and counts that tend to expose decoder bugs.
const EDGE_CASE_NUMBERS: &[i32] =
    &[-1, -2, 0, 1, 5, 7, 127, 255, 65_536, 1_048_575, 2_097_150, 2_097_151, i32::MAX, i32::MIN];

impl Mutation {
    /// Picks a random mutation: truncating the body, appending bytes or overwriting four bytes.
    pub(crate) fn choose(rng: &mut Rng) -> Self {
        match rng.below(3) {
            0 => Self::Cut(rng.below(1000)),
            1 => {
                let len = 1 + rng.below(9);
                Self::Trailing(rng.bytes(len))
            }
            _ => Self::Number(rng.below(1000), *rng.pick(EDGE_CASE_NUMBERS)),
        }
    }

    /// Applies the mutation to `body`.
    pub(crate) fn apply(&self, body: &mut Vec<u8>) {
        match self {
            Self::None => {}
            Self::Cut(thousandths) => body.truncate(body.len() * thousandths / 1000),
            Self::Trailing(bytes) => body.extend_from_slice(bytes),
            Self::Number(thousandths, number) => {
                if let Some(last) = body.len().checked_sub(4) {
                    let at = last * thousandths / 999;
                    body[at..at + 4].copy_from_slice(&number.to_be_bytes());
                }
            }
            Self::Pad(frame_len) => body.resize(frame_len.saturating_sub(8).max(body.len()), 0),
        }
    }
}
