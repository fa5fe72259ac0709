//! Builds one raw Snappy block from parts, so that the whole input never has to be in memory.
//!
//! A block is its uncompressed length as a varint, followed by elements. An element refers to earlier data only
//! by its distance, so the elements of several blocks can be concatenated.

use snap::raw::{Encoder, max_compress_len};

/// The bit that is set in every byte of a varint except the last.
const CONTINUES: u8 = 0x80;

#[derive(Default)]
pub(crate) struct Compressor {
    elements: Vec<u8>,
    input_len: usize,
    scratch: Vec<u8>,
}

impl Compressor {
    /// Starts a new block, and keeps the buffers.
    pub(crate) fn clear(&mut self) {
        self.elements.clear();
        self.input_len = 0;
    }

    /// Compresses the next part of the input, which must be shorter than 3 GiB.
    pub(crate) fn push(&mut self, part: &[u8]) {
        self.scratch.resize(self.scratch.len().max(max_compress_len(part.len())), 0);
        let len = Encoder::new().compress(part, &mut self.scratch).expect("the part should fit in a block");
        let varint_len = 1 + self.scratch.iter().take_while(|&byte| byte & CONTINUES != 0).count();
        self.elements.extend_from_slice(&self.scratch[varint_len..len]);
        self.input_len += part.len();
    }

    pub(crate) fn input_len(&self) -> usize {
        self.input_len
    }

    /// Returns the block that decompresses to all parts.
    pub(crate) fn block(&self) -> Vec<u8> {
        let (mut varint, mut rest) = (Vec::new(), self.input_len);
        while rest >= usize::from(CONTINUES) {
            varint.push(rest as u8 | CONTINUES);
            rest >>= 7;
        }
        varint.push(rest as u8);
        [&varint[..], &self.elements].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_built_from_parts_decompresses_to_their_concatenation() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut compressor = Compressor::default();
        for lengths in [&[][..], &[127], &[128], &[0, 1, 16_383], &[200_000, 5, 65_536, 0]] {
            compressor.clear();
            let mut input = Vec::new();
            for &len in lengths {
                let part: Vec<_> = (0..len).map(|_| rng.u8(..3)).collect();
                compressor.push(&part);
                input.extend(part);
            }
            let output = snap::raw::Decoder::new().decompress_vec(&compressor.block()).unwrap();
            assert!(output == input, "{lengths:?}");
        }
    }
}
