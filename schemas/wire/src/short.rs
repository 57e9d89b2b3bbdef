//! Fast, inlined functions that validate, compare, copy and search short strings, eight bytes (one *word*) at a time.
//!
//! Names, keys and tokens have a few bytes each, so the call into `from_utf8` or libc costs more than the work. A
//! string of 4 to 32 bytes is handled as two pieces that may overlap: `logins` is `logi` and `gins`.
//!
//! `equal` also avoids a slow case of `==`: for an empty slice, glibc's AVX-512 `memcmp` does a masked load from the
//! slice's dangling pointer, which is slow on some processors.
use std::mem::MaybeUninit;
use std::str::Utf8Error;

/// The same result as [`std::str::from_utf8`], faster for ASCII.
///
/// # Errors
/// If the bytes are not UTF-8.
#[inline(always)]
#[allow(unsafe_code, reason = "stable Rust has no safe conversion from ASCII; see `agrees_with_the_standard_library`")]
pub fn utf8(bytes: &[u8]) -> Result<&str, Utf8Error> {
    let high_bits = fold(bytes, bytes, |word, _| word) & u64::from_ne_bytes([0x80; 8]);
    if high_bits != 0 {
        return std::str::from_utf8(bytes);
    }
    // SAFETY: `fold` covers every byte, and no byte has its high bit set. So the bytes are ASCII, which is valid UTF-8.
    Ok(unsafe { std::str::from_utf8_unchecked(bytes) })
}

/// The same result as `a == b`. Both strings are read to the end, which suits short or probably equal ones.
#[inline(always)]
pub fn equal(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && fold(a, b, |a, b| a ^ b) == 0
}

/// The same result as `to.extend_from_slice(bytes)`.
#[inline(always)]
#[allow(
    unsafe_code,
    reason = "a `Vec` cannot safely be grown by overlapping writes; see `agrees_with_the_standard_library`"
)]
pub fn append(to: &mut Vec<u8>, bytes: &[u8]) {
    /// Copies a slice of between `N` and `2 * N` bytes, as its first `N` and its last `N` bytes, which may overlap.
    #[inline(always)]
    fn copy<const N: usize>(to: &mut [MaybeUninit<u8>], bytes: &[u8]) {
        // The pieces are read into arrays first. Otherwise the compiler would merge the copies of all sizes into one
        // call of `memcpy`.
        let piece = |at: usize| std::array::from_fn::<_, N, _>(|index| MaybeUninit::new(bytes[at..][..N][index]));
        let last = bytes.len() - N;
        let head = piece(0);
        let tail = piece(last);
        to[..N].copy_from_slice(&head);
        to[last..][..N].copy_from_slice(&tail);
    }
    let start = to.len();
    let len = bytes.len();
    match to.spare_capacity_mut().get_mut(..len) {
        Some(_) if len == 0 => return,
        // The first, the middle and the last byte cover a string of one to three bytes.
        Some(spare) if len < 4 => {
            spare[0] = MaybeUninit::new(bytes[0]);
            spare[len / 2] = MaybeUninit::new(bytes[len / 2]);
            spare[len - 1] = MaybeUninit::new(bytes[len - 1]);
        }
        Some(spare) if len < 8 => copy::<4>(spare, bytes),
        Some(spare) if len < 16 => copy::<8>(spare, bytes),
        Some(spare) if len <= 32 => copy::<16>(spare, bytes),
        _ => return to.extend_from_slice(bytes),
    }
    // SAFETY: there were `len` bytes of spare capacity, and each arm that gets here has written all of them.
    unsafe { to.set_len(start + len) };
}

/// The longest beginning of `text` that has at most `bytes_max` bytes, and ends at a character boundary.
#[inline]
pub fn truncated(text: &str, bytes_max: usize) -> &str {
    if text.len() <= bytes_max {
        return text;
    }
    let end = (0..=bytes_max).rfind(|at| text.is_char_boundary(*at));
    &text[..end.unwrap_or_default()]
}

/// Repeats the items from `start` on until they occur `times` times. Each step doubles the tail, so there are few
/// copies.
pub fn repeat_tail<T: Copy>(items: &mut Vec<T>, start: usize, times: usize) {
    let end = start + (items.len() - start) * times;
    items.truncate(end);
    while items.len() < end {
        let missing = end - items.len();
        items.extend_from_within(start..items.len().min(start + missing));
    }
}

/// The position of the first byte that `matches` selects. `matches` gets eight bytes as a little-endian word, and marks
/// a byte by setting that byte's high bit in the result. Build it from [`is_byte`] and [`is_below`]:
///
/// ```text
/// find(b"hits:1|c", |word| is_byte(word, b':') | is_byte(word, b'|'))   returns Some(4)
/// ```
#[inline(always)]
pub fn find(bytes: &[u8], matches: impl Fn(u64) -> u64) -> Option<usize> {
    for (index, word) in words(bytes).enumerate() {
        let marks = matches(u64::from_le_bytes(*word));
        if marks != 0 {
            // The lowest set bit is in the first marked byte.
            return Some(8 * index + marks.trailing_zeros() as usize / 8);
        }
    }
    // Each of the remaining bytes is checked as the lowest byte of a word of its own.
    let words_end = bytes.len() / 8 * 8;
    bytes[words_end..].iter().position(|byte| matches(u64::from(*byte)) & 0x80 != 0).map(|at| words_end + at)
}

/// The whole words of a slice, without the up to seven bytes that remain.
#[inline(always)]
fn words(bytes: &[u8]) -> impl Iterator<Item = &[u8; 8]> {
    bytes.chunks_exact(8).map(|word| word.first_chunk().unwrap_or(&[0; 8]))
}

/// Sets the high bit of the first byte of `word` that equals `byte`. Later bytes may be marked falsely, so only the
/// first mark is reliable.
#[inline(always)]
pub fn is_byte(word: u64, byte: u8) -> u64 {
    is_below(word ^ u64::from_ne_bytes([byte; 8]), 1)
}

/// Sets the high bit of the first byte of `word` that is less than `limit`, which must be at most 128. Later bytes may
/// be marked falsely, so only the first mark is reliable.
#[inline(always)]
pub fn is_below(word: u64, limit: u8) -> u64 {
    // Subtracting `limit` from a smaller byte wraps and sets its high bit. `!word` excludes bytes of 128 and more.
    word.wrapping_sub(u64::from_ne_bytes([limit; 8])) & !word & u64::from_ne_bytes([0x80; 8])
}

/// Splits two slices of equal length into words, calls `combine` on each pair of corresponding words, and returns the
/// bitwise OR of the results. The words cover every byte, and may overlap.
#[inline(always)]
fn fold(a: &[u8], b: &[u8], combine: impl Fn(u64, u64) -> u64) -> u64 {
    let combine_8 = |a: &[u8; 8], b: &[u8; 8]| combine(u64::from_ne_bytes(*a), u64::from_ne_bytes(*b));
    let combine_4 = |a: &[u8; 4], b: &[u8; 4]| combine(u32::from_ne_bytes(*a).into(), u32::from_ne_bytes(*b).into());
    let combine_16 = |a: &[u8; 16], b: &[u8; 16]| ends(a, b, combine_8).unwrap_or_default();
    let pieces = match a.len() {
        0 => Some(0),
        // The first, the middle and the last byte cover a string of one to three bytes.
        len @ 1..4 => {
            Some([0, len / 2, len - 1].into_iter().fold(0, |bits, at| bits | combine(a[at].into(), b[at].into())))
        }
        4..8 => ends(a, b, combine_4),
        8..=16 => ends(a, b, combine_8),
        17..=32 => ends(a, b, combine_16),
        _ => Some(fold_long(a, b, combine_8)),
    };
    // `None` cannot occur, because each arm has enough bytes for its pieces.
    pieces.unwrap_or(u64::MAX)
}

/// Calls `combine` on the first `N` bytes of both slices and on their last `N` bytes, and returns the bitwise OR;
/// `None` if the slices are shorter than `N`.
#[inline(always)]
fn ends<const N: usize>(a: &[u8], b: &[u8], combine: impl Fn(&[u8; N], &[u8; N]) -> u64) -> Option<u64> {
    Some(combine(a.first_chunk()?, b.first_chunk()?) | combine(a.last_chunk()?, b.last_chunk()?))
}

/// [`fold`] for more than 32 bytes. Not inlined, because the vectorised loop is long, and slow to start.
#[inline(never)]
fn fold_long(a: &[u8], b: &[u8], combine: impl Fn(&[u8; 8], &[u8; 8]) -> u64) -> u64 {
    let last = ends(a, b, &combine).unwrap_or(u64::MAX);
    words(a).zip(words(b)).fold(last, |bits, (a, b)| bits | combine(a, b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agrees_with_the_standard_library() {
        for length in 0..=41 {
            let plain = vec![b'a'; length];
            assert!(equal(&plain, &plain) && !equal(&plain, &vec![b'a'; length + 1]));
            for (at, byte) in (0..length).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
                let mut changed = plain.clone();
                changed[at] = byte;
                assert_eq!(utf8(&changed), std::str::from_utf8(&changed));
                assert_eq!(equal(&changed, &plain), changed == plain);
                let found = find(&changed, |word| is_byte(word, b'|') | is_below(word, b' '));
                assert_eq!(found, changed.iter().position(|byte| matches!(byte, b'|' | ..b' ')));
                let mut copy = vec![b'x'; 1 + usize::from(byte)];
                copy.truncate(1);
                append(&mut copy, &changed);
                assert_eq!(copy, [b"x", changed.as_slice()].concat());
            }
        }
        assert_eq!(utf8("größer".as_bytes()), Ok("größer"));
    }

    #[test]
    fn truncates_between_characters() {
        let found: Vec<_> = (0..=8).map(|bytes_max| truncated("👍aé", bytes_max)).collect();
        assert_eq!(found, ["", "", "", "", "👍", "👍a", "👍a", "👍aé", "👍aé"]);
    }
}
