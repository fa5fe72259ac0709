//! SHA-256 of many short messages at once.
//!
//! Hashing the Merkle tree is the largest cost of archiving. One SHA-256 computation is sequential, but the
//! nodes on one level of the tree are independent. With AVX-512, this module hashes 16 of them together, one
//! in each lane of a vector. Verification does not use this module, so it checks the results independently.

#[cfg(target_arch = "x86_64")]
mod lanes;

use super::{Hash, sha256};

/// The number of messages that are hashed together.
const LANES: usize = 16;
const BLOCK_LEN: usize = 64;
/// Longer messages are hashed one by one, because few of them have the same number of blocks.
const BLOCKS_MAX: usize = 32;
/// The bytes that are added to a message: the prefix, the end marker and the 64-bit length.
const OVERHEAD_LEN: usize = 1 + 1 + 8;

/// The initial hash value, from section 5.3.3 of FIPS 180-4.
const INITIAL_STATE: [u32; 8] =
    [0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19];

type Block = [u8; BLOCK_LEN];
/// A function that hashes [`LANES`] padded messages of equal length, which are stored one after another.
type Kernel = fn(&[Block]) -> [Hash; LANES];

/// Returns the hash of `prefix` followed by the message, for each of `messages`.
pub(crate) fn sha256_each(prefix: u8, messages: &[&[u8]]) -> Vec<Hash> {
    // Without the CPU's SHA instructions, ring's assembly is several times faster than `sha2`.
    #[cfg(target_arch = "x86_64")]
    if !is_x86_feature_detected!("sha") {
        return messages.iter().map(|message| sha256(&[&[prefix], message])).collect();
    }
    sha256_each_with(hash_group, prefix, messages)
}

fn sha256_each_with(kernel: Kernel, prefix: u8, messages: &[&[u8]]) -> Vec<Hash> {
    let hash_one = |index: usize| sha256(&[&[prefix], messages[index]]);
    let mut hashes = vec![Hash::default(); messages.len()];
    // The lanes advance in step, so the messages are grouped by their number of blocks.
    let mut groups = [const { Vec::new() }; BLOCKS_MAX + 1];
    let mut padded = Vec::new();
    for (index, message) in messages.iter().enumerate() {
        let blocks = (message.len() + OVERHEAD_LEN).div_ceil(BLOCK_LEN);
        let Some(group) = groups.get_mut(blocks) else {
            hashes[index] = hash_one(index);
            continue;
        };
        group.push(index);
        if group.len() == LANES {
            padded.resize(LANES * blocks, [0; BLOCK_LEN]);
            for (out, &index) in padded.chunks_exact_mut(blocks).zip(group.iter()) {
                pad(prefix, messages[index], out.as_flattened_mut());
            }
            group.drain(..).zip(kernel(&padded)).for_each(|(index, hash)| hashes[index] = hash);
        }
    }
    groups.into_iter().flatten().for_each(|index| hashes[index] = hash_one(index));
    hashes
}

/// Fills `out` with the prefix, the message and the padding of section 5.1.1 of FIPS 180-4.
fn pad(prefix: u8, message: &[u8], out: &mut [u8]) {
    let (len, end) = (1 + message.len(), out.len());
    // All zeros of the padding are in the last block, or in the 8 bytes before it.
    match out.last_chunk_mut::<{ BLOCK_LEN + 8 }>() {
        Some(tail) => tail.fill(0),
        None => out.fill(0),
    }
    out[0] = prefix;
    out[1..len].copy_from_slice(message);
    out[len] = 0x80;
    out[end - 8..].copy_from_slice(&(8 * len as u64).to_be_bytes());
}

fn hash_group(padded: &[Block]) -> [Hash; LANES] {
    #[cfg(target_arch = "x86_64")]
    if let Some(hashes) = lanes::hash_group(padded) {
        return hashes;
    }
    hash_group_in_turn(padded)
}

/// Hashes one message after another, with the CPU's SHA instructions if it has them.
fn hash_group_in_turn(padded: &[Block]) -> [Hash; LANES] {
    let blocks = padded.len() / LANES;
    std::array::from_fn(|lane| {
        let mut state = INITIAL_STATE;
        sha2::block_api::compress256(&mut state, &padded[lane * blocks..][..blocks]);
        let mut hash = Hash::default();
        hash.copy_from_slice(state.map(u32::to_be_bytes).as_flattened());
        hash
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_every_length_get_the_same_hashes_together_as_one_by_one() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut bytes = vec![0; 1 << 16];
        rng.fill(&mut bytes);
        let lengths = 0..(BLOCKS_MAX + 2) * BLOCK_LEN;
        let mut messages: Vec<_> = lengths.map(|len| &bytes[rng.usize(..1 << 15)..][..len]).collect();
        rng.shuffle(&mut messages);
        for (prefix, kernel) in [(0, hash_group as Kernel), (1, hash_group_in_turn)] {
            for count in [0, 1, 500, messages.len()] {
                let messages = &messages[..count];
                let expected: Vec<_> = messages.iter().map(|message| sha256(&[&[prefix], message])).collect();
                assert!(sha256_each_with(kernel, prefix, messages) == expected, "{count} messages");
            }
        }
    }
}
