//! A set of texts with a fast negative lookup. Nearly all other texts are ruled out by their length or by a hash of
//! their last bytes, which is where IDs tend to differ.
use std::collections::BTreeSet;

const SLOT_BITS: u32 = 14;

/// A set of texts that is optimised for lookups that miss.
#[derive(Debug)]
pub struct TextSet {
    all: BTreeSet<String>,
    /// The union of the [`length_bit`]s of all members.
    lengths: u64,
    /// True at the [`slot`] of each member.
    slots: Vec<bool>,
}

fn length_bit(text: &str) -> u64 {
    1 << (text.len() % 64)
}

fn slot(text: &str) -> usize {
    let short = || text.bytes().fold(0, |bytes, byte| bytes << 8 | u64::from(byte));
    let last = text.as_bytes().last_chunk().map_or_else(short, |bytes| u64::from_le_bytes(*bytes));
    (last.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOT_BITS)) as usize
}

impl TextSet {
    /// Builds the set, which takes 16 KiB besides the texts.
    pub fn new(all: BTreeSet<String>) -> TextSet {
        let mut slots = vec![false; 1 << SLOT_BITS];
        all.iter().for_each(|text| slots[slot(text)] = true);
        TextSet { lengths: all.iter().fold(0, |bits, text| bits | length_bit(text)), all, slots }
    }

    /// True if the text is in the set.
    #[inline]
    pub fn contains(&self, text: &str) -> bool {
        self.lengths & length_bit(text) != 0 && self.slots[slot(text)] && self.all.contains(text)
    }
}
