//! Hexadecimal ids, as stored in the columns.

/// Appends bytes as lower-case hexadecimal. Intake calls this for three ids of every span.
#[inline(always)]
pub(super) fn write_hex(bytes: &[u8], to: &mut Vec<u8>) {
    let start = to.len();
    to.resize(start + 2 * bytes.len(), 0);
    let (digit_pairs, _) = to[start..].as_chunks_mut::<2>();
    for (digits, byte) in digit_pairs.iter_mut().zip(bytes) {
        // The compiler vectorises this arithmetic, but not the table lookup that the `hex` crate uses.
        *digits = [byte >> 4, byte & 15].map(|digit| digit + if digit < 10 { b'0' } else { b'a' - 10 });
    }
}

/// Bytes as lower-case hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Decodes hexadecimal digits in either case; `None` for other characters or an odd length.
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_come_back() {
        assert_eq!(hex(&[0, 0x1f, 0xff]), "001fff");
        assert_eq!(unhex("001FfF"), Some(vec![0, 0x1f, 0xff]));
        assert_eq!((unhex(""), unhex("0"), unhex("0g"), unhex("é")), (Some(vec![]), None, None, None));
    }
}
