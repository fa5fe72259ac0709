//! Compact maps from integers to small values, which switch to bitmaps as they grow.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The maximum number of entries that a sparse map stores inline, without a heap allocation.
const INLINE: usize = 4;
/// The number of entries above which a sparse map switches from a sorted array to a bitmap, because inserting
/// into the array becomes expensive.
const SORTED_MAX: usize = 4096;
/// The number of entries below which a sparse map switches from a bitmap back to a sorted array. This is well
/// below [`SORTED_MAX`], the threshold for switching to a bitmap, to avoid repeated conversions.
const WORDS_MIN: usize = 1024;

/// A compact map from integer keys to values of `BITS` bits (1 or 4). A value of zero means that the key is
/// absent.
///
/// The watch table uses these maps in both directions: path to connections, and connection to paths. Most
/// have a few entries and some have very many, so there are three representations: inline, a sorted array
/// with four bytes per entry, and 64-bit words that each cover 64 or 16 consecutive numbers.
#[derive(Debug, Default)]
pub(super) struct SparseMap<const BITS: u32>(Repr);

/// The storage of a sparse map: inline, a sorted array or a bitmap. The first two pack each entry as
/// `key << BITS | value`, in ascending order. Values are never zero, so an entry of zero can mark unused
/// space.
#[derive(Debug)]
enum Repr {
    /// Up to four packed key-value entries, stored without a heap allocation. Unused elements are zero.
    Inline([u32; INLINE]),
    Sorted(Vec<u32>),
    Words(Box<Words>),
}

#[derive(Debug, Default)]
struct Words {
    /// The non-zero 64-bit words of the bitmap, keyed by word index. Word `n` stores the values for
    /// `64 / BITS` consecutive keys, starting at key `n * (64 / BITS)`.
    words: BTreeMap<u32, u64>,
    len: usize,
}

impl Default for Repr {
    fn default() -> Self {
        Self::Inline([0; INLINE])
    }
}

impl<const BITS: u32> SparseMap<BITS> {
    /// The exclusive upper bound on the map's keys.
    pub(super) const NUMBERS: u32 = 1 << (32 - BITS);

    const VALUE: u32 = (1 << BITS) - 1;
    const LANES: u32 = 64 / BITS;

    /// Returns whether the map is empty.
    pub(super) fn is_empty(&self) -> bool {
        match &self.0 {
            Repr::Inline(entries) => entries[0] == 0,
            Repr::Sorted(entries) => entries.is_empty(),
            Repr::Words(words) => words.len == 0,
        }
    }

    /// Returns the number of entries, in constant time.
    pub(super) fn len(&self) -> usize {
        match &self.0 {
            Repr::Words(words) => words.len,
            _ => self.array().len(),
        }
    }

    /// Returns the value of `number`, or zero if it is absent.
    pub(super) fn get(&self, number: u32) -> u8 {
        if let Repr::Words(words) = &self.0 {
            let (word, shift) = Self::word_and_shift(number);
            return words.words.get(&word).map_or(0, |bits| Self::lane(*bits, shift));
        }
        match self.search(number) {
            Ok(at) => Self::value(self.array()[at]),
            Err(_) => 0,
        }
    }

    /// Sets the value of `number` and returns the previous value. A value of zero removes the entry.
    pub(super) fn set(&mut self, number: u32, value: u8) -> u8 {
        debug_assert!(number < Self::NUMBERS && u32::from(value) <= Self::VALUE);
        if let Repr::Words(words) = &mut self.0 {
            let old = words.set::<BITS>(number, value);
            if words.len < WORDS_MIN {
                self.shrink();
            }
            return old;
        }
        let entry = number << BITS | u32::from(value);
        match self.search(number) {
            Ok(at) if value == 0 => self.take_at(at),
            Ok(at) => {
                let slot = &mut self.array_mut()[at];
                Self::value(core::mem::replace(slot, entry))
            }
            Err(_) if value == 0 => 0,
            Err(at) => {
                self.insert_at(at, entry);
                0
            }
        }
    }

    /// Replaces each entry's value with the result of `change`. A result of zero removes the entry.
    pub(super) fn rewrite(&mut self, mut change: impl FnMut(u32, u8) -> u8) {
        match &mut self.0 {
            Repr::Words(words) => {
                let mut len = 0;
                words.words.retain(|&word, bits| {
                    for (number, value) in Self::lanes(word, *bits) {
                        let (_, shift) = Self::word_and_shift(number);
                        let new = change(number, value);
                        *bits = *bits & !(u64::from(Self::VALUE) << shift) | u64::from(new) << shift;
                        len += usize::from(new != 0);
                    }
                    *bits != 0
                });
                words.len = len;
            }
            Repr::Sorted(entries) => entries.retain_mut(|entry| Self::rewrite_entry(entry, &mut change)),
            Repr::Inline(entries) => {
                let mut kept = 0;
                for at in 0..INLINE {
                    let mut entry = core::mem::take(&mut entries[at]);
                    if entry != 0 && Self::rewrite_entry(&mut entry, &mut change) {
                        entries[kept] = entry;
                        kept += 1;
                    }
                }
            }
        }
        self.shrink();
    }

    /// Iterates over the entries as `(number, value)` in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, u8)> + '_ {
        self.iter_from(0)
    }

    /// Like [`Self::iter`], but skips the numbers below `start`.
    pub(super) fn iter_from(&self, start: u32) -> impl Iterator<Item = (u32, u8)> + '_ {
        let words = match &self.0 {
            Repr::Words(words) => Some(words.words.range(start / Self::LANES..)),
            _ => None,
        };
        let (Ok(first) | Err(first)) = self.search(start);
        let entries = self.array()[first..].iter().map(|&entry| (entry >> BITS, Self::value(entry)));
        let lanes = words.into_iter().flatten().flat_map(|(&word, &bits)| Self::lanes(word, bits));
        entries.chain(lanes.filter(move |&(number, _)| number >= start))
    }

    fn rewrite_entry(entry: &mut u32, change: &mut impl FnMut(u32, u8) -> u8) -> bool {
        let number = *entry >> BITS;
        let value = change(number, Self::value(*entry));
        *entry = number << BITS | u32::from(value);
        value != 0
    }

    const fn value(entry: u32) -> u8 {
        (entry & Self::VALUE) as u8
    }

    const fn word_and_shift(number: u32) -> (u32, u32) {
        (number / Self::LANES, number % Self::LANES * BITS)
    }

    const fn lane(bits: u64, shift: u32) -> u8 {
        (bits >> shift) as u8 & Self::VALUE as u8
    }

    /// Unpacks one 64-bit word of the bitmap into its `(key, value)` pairs, skipping zero values. `word` is
    /// the word's index and `bits` its content.
    fn lanes(word: u32, mut bits: u64) -> impl Iterator<Item = (u32, u8)> {
        core::iter::from_fn(move || {
            if bits == 0 {
                return None;
            }
            let lane = bits.trailing_zeros() / BITS;
            let value = Self::lane(bits, lane * BITS);
            bits &= !(u64::from(Self::VALUE) << (lane * BITS));
            Some((word * Self::LANES + lane, value))
        })
    }

    fn array(&self) -> &[u32] {
        match &self.0 {
            Repr::Inline(entries) => {
                let len = entries.iter().position(|&entry| entry == 0).unwrap_or(INLINE);
                &entries[..len]
            }
            Repr::Sorted(entries) => entries,
            Repr::Words(_) => &[],
        }
    }

    fn array_mut(&mut self) -> &mut [u32] {
        match &mut self.0 {
            Repr::Inline(entries) => entries,
            Repr::Sorted(entries) => entries,
            Repr::Words(_) => &mut [],
        }
    }

    fn search(&self, number: u32) -> Result<usize, usize> {
        let entries = self.array();
        // Keys are mostly inserted in ascending order, so check the last entry first.
        match entries.last() {
            Some(&last) if last >> BITS < number => Err(entries.len()),
            _ => entries.binary_search_by_key(&number, |&entry| entry >> BITS),
        }
    }

    fn take_at(&mut self, at: usize) -> u8 {
        match &mut self.0 {
            Repr::Inline(entries) => {
                let entry = entries[at];
                entries.copy_within(at + 1.., at);
                entries[INLINE - 1] = 0;
                Self::value(entry)
            }
            Repr::Sorted(entries) => {
                let entry = entries.remove(at);
                self.shrink();
                Self::value(entry)
            }
            Repr::Words(_) => 0,
        }
    }

    fn insert_at(&mut self, at: usize, entry: u32) {
        match &mut self.0 {
            Repr::Inline(entries) if entries[INLINE - 1] == 0 => {
                entries.copy_within(at..INLINE - 1, at + 1);
                entries[at] = entry;
            }
            Repr::Inline(entries) => {
                let mut sorted = Vec::with_capacity(2 * INLINE);
                sorted.extend_from_slice(&entries[..at]);
                sorted.push(entry);
                sorted.extend_from_slice(&entries[at..]);
                self.0 = Repr::Sorted(sorted);
            }
            Repr::Sorted(entries) if entries.len() < SORTED_MAX => {
                if entries.len() == entries.capacity() {
                    // Grow by a quarter instead of doubling, because most sets soon stop growing.
                    entries.reserve_exact(entries.len() / 4 + INLINE);
                }
                entries.insert(at, entry);
            }
            Repr::Sorted(entries) => {
                let mut words = Words::default();
                for &entry in entries.iter().chain([&entry]) {
                    words.set::<BITS>(entry >> BITS, Self::value(entry));
                }
                self.0 = Repr::Words(Box::new(words));
            }
            Repr::Words(_) => {}
        }
    }

    /// Switches from a bitmap to a sorted array, or from a sorted array to inline storage, if few enough
    /// entries remain.
    fn shrink(&mut self) {
        match &mut self.0 {
            Repr::Words(words) if words.len < WORDS_MIN => {
                let entries = self.iter().map(|(number, value)| number << BITS | u32::from(value));
                self.0 = Repr::Sorted(entries.collect());
                self.shrink();
            }
            Repr::Sorted(entries) if entries.len() <= INLINE / 2 => {
                let mut inline = [0; INLINE];
                inline[..entries.len()].copy_from_slice(entries);
                self.0 = Repr::Inline(inline);
            }
            Repr::Sorted(entries) if entries.len() < entries.capacity() / 4 => entries.shrink_to_fit(),
            _ => {}
        }
    }
}

impl Words {
    fn set<const BITS: u32>(&mut self, number: u32, value: u8) -> u8 {
        let (word, shift) = SparseMap::<BITS>::word_and_shift(number);
        let bits = self.words.entry(word).or_default();
        let old = SparseMap::<BITS>::lane(*bits, shift);
        *bits ^= u64::from(old ^ value) << shift;
        if *bits == 0 {
            self.words.remove(&word);
        }
        self.len = self.len + usize::from(value != 0) - usize::from(old != 0);
        old
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn sparse_map_struct_is_no_larger_than_a_vec() {
        assert_eq!(size_of::<SparseMap<4>>(), size_of::<Vec<u32>>());
    }

    #[derive(Clone, Debug)]
    enum MapOp {
        Set(u32, u8),
        /// A test step that inserts a range of consecutive keys, to make the map grow enough to switch to a
        /// sorted array or a bitmap.
        Fill(u32, u32, u8),
        /// A test step that clears the given bits in every value of the map.
        Mask(u8),
    }

    fn steps(value_max: u8) -> impl Strategy<Value = Vec<MapOp>> {
        let step = prop_oneof![
            8 => (0..40_u32, 0..=value_max).prop_map(|(number, value)| MapOp::Set(number * 97, value)),
            2 => (0..20_000_u32, 0..7000_u32, 0..=value_max).prop_map(|(from, len, value)| MapOp::Fill(from, len, value)),
            1 => (0..=value_max).prop_map(MapOp::Mask),
        ];
        proptest::collection::vec(step, 1..20)
    }

    fn check_against_btree_map<const BITS: u32>(steps: &[MapOp]) -> Result<(), TestCaseError> {
        let mut map = SparseMap::<BITS>::default();
        let mut model = BTreeMap::<u32, u8>::new();
        for step in steps {
            match *step {
                MapOp::Set(number, value) => set_both(&mut map, &mut model, number, value)?,
                MapOp::Fill(from, len, value) => {
                    for number in from..from + len {
                        set_both(&mut map, &mut model, number, value)?;
                    }
                }
                MapOp::Mask(mask) => {
                    map.rewrite(|_, value| value & !mask);
                    model.retain(|_, value| {
                        *value &= !mask;
                        *value != 0
                    });
                }
            }
            prop_assert_eq!(map.is_empty(), model.is_empty());
            prop_assert!(map.iter().eq(model.iter().map(|(&number, &value)| (number, value))));
        }
        Ok(())
    }

    fn set_both<const BITS: u32>(
        map: &mut SparseMap<BITS>,
        model: &mut BTreeMap<u32, u8>,
        number: u32,
        value: u8,
    ) -> Result<(), TestCaseError> {
        let expected = model.get(&number).copied().unwrap_or(0);
        prop_assert_eq!(map.get(number), expected);
        prop_assert_eq!(map.set(number, value), expected);
        if value == 0 {
            model.remove(&number)
        } else {
            model.insert(number, value)
        };
        Ok(())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn sparse_map_with_one_bit_values_behaves_like_a_btree_map(steps in steps(1)) {
            check_against_btree_map::<1>(&steps)?;
        }

        #[test]
        fn sparse_map_with_four_bit_values_behaves_like_a_btree_map(steps in steps(15)) {
            check_against_btree_map::<4>(&steps)?;
        }
    }
}
