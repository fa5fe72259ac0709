//! Framing: a four-byte length prefix followed by the payload.

use alloc::vec::Vec;

/// The default value of `jute.maxbuffer`.
pub const FRAME_LEN_MAX_DEFAULT: usize = 0xF_FFFF;

/// The size limits that a server applies to incoming frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameLimits {
    /// The maximum frame length in bytes (`jute.maxbuffer`).
    pub frame_len_max: usize,
    /// The maximum length in bytes of a single string or buffer field: `jute.maxbuffer` plus
    /// `zookeeper.jute.maxbuffer.extrasize`.
    pub field_len_max: usize,
}

impl FrameLimits {
    /// Computes the limits from `jute.maxbuffer` and `zookeeper.jute.maxbuffer.extrasize`.
    pub fn new(max_buffer: usize, extra_size: Option<usize>) -> Self {
        let extra = extra_size.unwrap_or(max_buffer).max(1024);
        let field_len_max = max_buffer.saturating_add(extra).min(i32::MAX as usize);
        Self { frame_len_max: max_buffer, field_len_max }
    }
}

impl Default for FrameLimits {
    fn default() -> Self {
        Self::new(FRAME_LEN_MAX_DEFAULT, None)
    }
}

/// The error for a frame whose length is negative or too large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid length: a frame of {len} bytes was announced, but only 0 to {max} are allowed (jute.maxbuffer)"
)]
pub struct FrameError {
    /// The length prefix that was received.
    pub len: i32,
    /// The maximum allowed length.
    pub max: usize,
}

/// A frame's payload and the bytes that follow the frame.
pub type SplitFrame<'a> = (&'a [u8], &'a [u8]);

/// Splits the first frame off `bytes`, returning its payload and the remaining bytes. Returns `None` if the
/// frame is incomplete.
#[inline]
pub fn split_frame(bytes: &[u8], max: usize) -> Result<Option<SplitFrame<'_>>, FrameError> {
    let Some((word, rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
    let len = i32::from_be_bytes(*word);
    match usize::try_from(len) {
        Ok(n) if n <= max => Ok(rest.split_at_checked(n)),
        _ => Err(FrameError { len, max }),
    }
}

/// Reserves the length prefix of a new frame and returns its offset, to be passed to [`end_frame`].
#[inline]
pub fn begin_frame(out: &mut Vec<u8>) -> usize {
    let at = out.len();
    out.extend_from_slice(&[0; 4]);
    at
}

/// Fills in the length prefix of the frame that starts at offset `at`.
#[inline]
pub fn end_frame(out: &mut [u8], at: usize) {
    let len = out.len() - at - 4;
    let word = i32::try_from(len).unwrap_or(i32::MAX);
    out[at..at + 4].copy_from_slice(&word.to_be_bytes());
}

/// Increases the length prefix of the frame at offset `at` by `more` bytes. Used when part of the frame's
/// payload is sent from a separate buffer instead of being copied into `out`.
pub fn lengthen_frame(out: &mut [u8], at: usize, more: usize) {
    if let Some(word) = out[at..].first_chunk_mut::<4>() {
        let len = i32::from_be_bytes(*word).saturating_add(i32::try_from(more).unwrap_or(i32::MAX));
        *word = len.to_be_bytes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn frames_are_split_according_to_their_length_prefix() {
        assert_eq!(split_frame(&[0, 0, 0], 10), Ok(None));
        assert_eq!(split_frame(&[0, 0, 0, 2, 7], 10), Ok(None));
        assert_eq!(split_frame(&[0, 0, 0, 2, 7, 8, 9], 10), Ok(Some((&[7, 8][..], &[9][..]))));
        assert_eq!(split_frame(&[0, 0, 0, 0], 10), Ok(Some((&[][..], &[][..]))));
        assert_eq!(split_frame(&[0, 0, 0, 11], 10), Err(FrameError { len: 11, max: 10 }));
        assert_eq!(split_frame(&[255, 255, 255, 255], 10), Err(FrameError { len: -1, max: 10 }));
    }

    #[test]
    fn lengthening_a_frame_increases_its_length_prefix_up_to_the_maximum() {
        let mut out = vec![9];
        let frame = begin_frame(&mut out);
        out.push(7);
        end_frame(&mut out, frame);
        lengthen_frame(&mut out, frame, 0x0100);
        assert_eq!(out, [9, 0, 0, 1, 1, 7]);
        lengthen_frame(&mut out, frame, usize::MAX);
        assert_eq!(out, [9, 0x7f, 0xff, 0xff, 0xff, 7]);
    }

    #[test]
    fn field_size_limit_is_the_sum_of_jute_maxbuffer_and_its_extra_size_setting() {
        assert_eq!(FrameLimits::default().field_len_max, 2_097_150);
        assert_eq!(FrameLimits::new(100, Some(5)).field_len_max, 1124);
        assert_eq!(FrameLimits::new(i32::MAX as usize, None).field_len_max, i32::MAX as usize);
    }
}
