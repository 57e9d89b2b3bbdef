//! The hash function behind the plan. Each agent computes the plan on its own, so the hash must be the same on every
//! machine and in every version.
use fnv::FnvHasher;
use std::hash::Hasher;

/// Separates parts, so that ("ab", "c") and ("a", "bc") differ.
const SEPARATOR: u8 = 0xff;

/// Hashes these parts in order, with FNV-1a followed by the SplitMix64 finaliser. The finaliser is needed because the
/// plan picks the highest of several hashes, and FNV's high bits barely depend on the last bytes.
pub(super) fn of(parts: &[&str]) -> u64 {
    let mut hasher = FnvHasher::default();
    for part in parts {
        hasher.write(part.as_bytes());
        hasher.write(&[SEPARATOR]);
    }
    mixed(hasher.finish())
}

/// Combines a hash with a number.
pub(super) fn with(hash: u64, number: u64) -> u64 {
    mixed(hash ^ mixed(number.wrapping_add(0x9e37_79b9_7f4a_7c15)))
}

/// The SplitMix64 finaliser, after which each input bit affects all output bits.
fn mixed(mut hash: u64) -> u64 {
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_those_of_every_version() {
        assert_eq!(of(&["a", "b"]), of(&["a", "b"]));
        assert_ne!(of(&["ab", ""]), of(&["a", "b"]));
        assert_ne!(of(&["a", "b"]), of(&["b", "a"]));
        // Changing these would make agents of different versions disagree about who probes whom.
        assert_eq!((of(&["node-1", "node-2"]), with(1, 2)), (GOLDEN.0, GOLDEN.1));
    }

    const GOLDEN: (u64, u64) = (17_577_785_236_006_598_742, 17_474_652_204_475_260_503);
}
