//! SHA-256 in the 16 lanes of AVX-512 vectors. The names follow section 6.2.2 of FIPS 180-4.
//!
//! The helpers must be inlined, because only the code inside `vectorize` is compiled for AVX-512.

use fearless_simd::prelude::*;
use fearless_simd::{Avx512, Level, u8x64, u32x16};

use super::{Block, INITIAL_STATE, LANES};
use crate::merkle::Hash;

/// The round constants, from section 4.2.2 of FIPS 180-4.
const K: [u32; 64] = [
    0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4, 0xab1c5ed5,
    0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe, 0x9bdc06a7, 0xc19bf174,
    0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc, 0x76f988da,
    0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967,
    0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85,
    0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070,
    0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
    0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7, 0xc67178f2,
];

/// One 32-bit word of each message.
type Words = u32x16<Avx512>;

/// Hashes [`LANES`] padded messages of equal length. Returns `None` if the CPU lacks AVX-512.
pub(super) fn hash_group(padded: &[Block]) -> Option<[Hash; LANES]> {
    let simd = Level::new().as_avx512()?;
    Some(simd.vectorize(
        #[inline(always)]
        || hash(simd, padded),
    ))
}

#[inline(always)]
fn hash(simd: Avx512, padded: &[Block]) -> [Hash; LANES] {
    let blocks = padded.len() / LANES;
    let mut rows = [Words::splat(simd, 0); LANES];
    let mut state = [Words::splat(simd, 0); 8];
    for (words, initial) in state.iter_mut().zip(INITIAL_STATE) {
        *words = Words::splat(simd, initial);
    }
    for block in 0..blocks {
        for (lane, row) in rows.iter_mut().enumerate() {
            *row = Words::from_bytes(u8x64::from_slice(simd, &padded[lane * blocks + block])).swap_bytes();
        }
        compress(&mut state, transpose(rows));
    }
    let mut hashes = [Hash::default(); LANES];
    for (pair, row) in hashes.chunks_exact_mut(2).zip(shuffle(shuffle(shuffle(state)))) {
        row.swap_bytes().to_bytes().store_slice(pair.as_flattened_mut());
    }
    hashes
}

/// Turns one row for each message into one row for each word of a block.
#[inline(always)]
fn transpose(rows: [Words; LANES]) -> [Words; LANES] {
    shuffle(shuffle(shuffle(shuffle(rows))))
}

/// Interleaves the first half of the rows with the second half. Repeating this log2(`N`) times orders the
/// words by column instead of by row.
#[inline(always)]
fn shuffle<const N: usize>(rows: [Words; N]) -> [Words; N] {
    let mut out = rows;
    for row in 0..N / 2 {
        (out[2 * row], out[2 * row + 1]) = rows[row].interleave(rows[row + N / 2]);
    }
    out
}

/// Adds one block of each message to `state`.
#[inline(always)]
fn compress(state: &mut [Words; 8], mut w: [Words; 16]) {
    let mut working = *state;
    for (pass, k) in K.as_chunks::<16>().0.iter().enumerate() {
        // With constant indexes, the compiler keeps all of `w` in registers.
        macro_rules! for_each_word {
            ($step:ident $args:tt) => { for_each_word!($step $args 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15) };
            ($step:ident $args:tt $($t:literal)+) => { $($step($t, $args);)+ };
        }
        if pass > 0 {
            for_each_word!(extend_schedule(&mut w));
        }
        for_each_word!(round(&mut working, &w, k));
    }
    for (words, added) in state.iter_mut().zip(working) {
        *words += added;
    }
}

/// Replaces word `t` of the message schedule with the word that is needed 16 rounds later.
#[inline(always)]
fn extend_schedule(t: usize, w: &mut [Words; 16]) {
    let (x, y) = (w[(t + 1) % 16], w[(t + 14) % 16]);
    let sigma0 = rotate(x, 7) ^ rotate(x, 18) ^ (x >> 3);
    let sigma1 = rotate(y, 17) ^ rotate(y, 19) ^ (y >> 10);
    w[t] = w[t] + sigma0 + w[(t + 9) % 16] + sigma1;
}

#[inline(always)]
fn round(t: usize, (working, w, k): (&mut [Words; 8], &[Words; 16], &[u32; 16])) {
    let [a, b, c, d, e, f, g, h] = *working;
    let choice = g ^ (e & (f ^ g));
    let majority = (a & b) | (c & (a | b));
    let t1 = h + w[t] + k[t] + choice + (rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25));
    let t2 = (rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22)) + majority;
    *working = [t1 + t2, a, b, c, d + t1, e, f, g];
}

#[inline(always)]
fn rotate(words: Words, bits: u32) -> Words {
    (words >> bits) | (words << (32 - bits))
}
