//! Varints: unsigned numbers of variable length, as the wire format, protobuf, Thrift, Parquet and Avro write them.
//! Each byte holds seven bits, the lowest first, and every byte but the last has its high bit set. 300 is `ac 02`.

/// The most bytes that a `u64` takes as a varint.
pub const BYTES_MAX: usize = 10;

/// Appends a number.
#[inline]
pub fn put(mut value: u64, to: &mut Vec<u8>) {
    while value >= 0x80 {
        to.push(value as u8 | 0x80);
        value >>= 7;
    }
    to.push(value as u8);
}

/// Takes a number off the front. If the number does not end within [`BYTES_MAX`] bytes, nothing is taken.
#[inline(always)]
pub fn take(bytes: &mut &[u8]) -> Option<u64> {
    // Most numbers are tags and lengths of one byte.
    if let [first @ ..0x80, rest @ ..] = *bytes {
        *bytes = rest;
        return Some(u64::from(*first));
    }
    let mut value = 0;
    for (at, byte) in bytes.iter().take(BYTES_MAX).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * at);
        if *byte < 0x80 {
            *bytes = &bytes[at + 1..];
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_every_length_are_read_back_only_when_whole() {
        for value in (0..64).flat_map(|bit| [1 << bit, (1 << bit) - 1]).chain([u64::MAX]) {
            let mut bytes = Vec::new();
            put(value, &mut bytes);
            assert_eq!(take(&mut &bytes[..bytes.len() - 1]), None);
            bytes.push(7);
            let mut rest = bytes.as_slice();
            assert_eq!(take(&mut rest), Some(value));
            assert_eq!(rest, [7]);
        }
    }

    #[test]
    fn the_lowest_bits_come_first_and_the_length_is_limited() {
        assert_eq!(take(&mut [0xac, 0x02].as_slice()), Some(300));
        let overlong = [[0x80; BYTES_MAX].as_slice(), &[0]].concat();
        assert_eq!(take(&mut overlong.as_slice()), None);
    }
}
