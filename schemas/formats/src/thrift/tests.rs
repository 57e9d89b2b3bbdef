//! Tests of the readers of Thrift's binary and compact protocols: valid input, overstated lengths, deep nesting and
//! arbitrary bytes.
use super::write::{Writer, code};
use super::*;
use proptest::prelude::*;

/// Skips over a struct with any fields, and returns the number of bytes read.
fn walk<'a, P: Protocol<'a>>(bytes: &'a [u8]) -> Result<usize> {
    let mut reader = P::new(bytes);
    reader.skip(FieldType::Struct)?;
    Ok(bytes.len() - reader.rest().len())
}

/// Values of [`Call::kind`].
const CALL: u8 = 1;
const ONE_WAY: u8 = 4;

#[test]
fn reads_compact_strict_and_old_call_headers() {
    // The compact header of a one-way `emitBatch`, per the specification.
    let mut compact = Compact::new(b"\x82\x81\x00\x09emitBatch\x1c\x00\x00");
    assert_eq!(compact.call(), Ok(Call { name: b"emitBatch", kind: ONE_WAY, sequence: 0 }));
    let mut last_field_id = 0;
    assert_eq!(compact.field(&mut last_field_id), Ok(Some((1, FieldType::Struct))));
    let sequence = 7;
    for is_strict in [true, false] {
        let mut written = Writer::default();
        written.call(b"Log", CALL, sequence, is_strict).field(code::I64, 3).i64(-2).stop();
        let mut binary = Binary::new(&written.bytes);
        assert_eq!(binary.call(), Ok(Call { name: b"Log", kind: CALL, sequence }));
        let mut last_field_id = 0;
        assert_eq!(binary.field(&mut last_field_id), Ok(Some((3, FieldType::I64))));
        assert_eq!(binary.i64(), Ok(-2));
        assert_eq!(binary.field(&mut last_field_id), Ok(None));
    }
}

#[test]
fn reads_compact_integers_and_field_ids() {
    // 16 01      field 1 (the previous id plus 1), an i64: -1
    // 06 28 02   an i64 with its id written out: field 20, the value 1
    // 11         field 21, true
    // 00         the end of the struct
    let mut reader = Compact::new(&[0x16, 0x01, 0x06, 0x28, 0x02, 0x11, 0x00]);
    let mut last_field_id = 0;
    assert_eq!(reader.field(&mut last_field_id), Ok(Some((1, FieldType::I64))));
    assert_eq!(reader.i64(), Ok(-1));
    assert_eq!(reader.field(&mut last_field_id), Ok(Some((20, FieldType::I64))));
    assert_eq!(reader.i64(), Ok(1));
    assert_eq!(reader.field(&mut last_field_id), Ok(Some((21, FieldType::Bool))));
    assert_eq!(reader.bool(), Ok(true));
    assert_eq!(reader.field(&mut last_field_id), Ok(None));
    assert_eq!(Compact::new(&[0xff; 11]).i64(), Err(Error::Malformed), "a varint without end");
    let mut longest_varint = vec![0xff; 9];
    longest_varint.push(0x01);
    assert_eq!(Compact::new(&longest_varint).i64(), Ok(i64::MIN));
}

#[test]
fn a_length_beyond_the_input_is_an_error() {
    // Each input begins with the header of field 1: a type code and a two-byte id.
    let claims_of_binary: [&[u8]; 4] = [
        // A string of 2^31 - 1 bytes, and one of -1 bytes.
        &[code::BYTES, 0, 1, 0x7f, 0xff, 0xff, 0xff, b'x'],
        &[code::BYTES, 0, 1, 0xff, 0xff, 0xff, 0xff],
        // A list and a map of 2^31 - 1 elements.
        &[code::LIST, 0, 1, code::STRUCT, 0x7f, 0xff, 0xff, 0xff, 0],
        &[code::MAP, 0, 1, code::BYTES, code::BYTES, 0x7f, 0xff, 0xff, 0xff, 0],
    ];
    for claim in claims_of_binary {
        assert!(walk::<Binary<'_>>(claim).is_err(), "{claim:?}");
    }
    // A string, a list and a map, each with the length 2^31 - 1.
    let claims_of_compact: [&[u8]; 3] = [
        &[0x18, 0xff, 0xff, 0xff, 0xff, 0x07, b'x'],
        &[0x19, 0xfc, 0xff, 0xff, 0xff, 0xff, 0x07, 0],
        &[0x1b, 0xff, 0xff, 0xff, 0xff, 0x07, 0x88, 0],
    ];
    for claim in claims_of_compact {
        assert!(walk::<Compact<'_>>(claim).is_err(), "{claim:?}");
    }
}

#[test]
fn nesting_is_bounded() {
    // Each input is the header of a field that holds a struct, 100,000 times.
    let binary = [code::STRUCT, 0, 1].repeat(100_000);
    let compact = vec![0x1c; 100_000];
    assert_eq!(walk::<Binary<'_>>(&binary), Err(Error::TooDeep));
    assert_eq!(walk::<Compact<'_>>(&compact), Err(Error::TooDeep));
}

proptest! {
    /// Arbitrary bytes either fail or end within the input, without a panic.
    #[test]
    fn arbitrary_bytes_cause_no_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        for walked in [walk::<Binary<'_>>(&bytes), walk::<Compact<'_>>(&bytes)] {
            prop_assert!(walked.is_err() || walked.is_ok_and(|read| read <= bytes.len()));
        }
        let _ = (Binary::new(&bytes).call(), Compact::new(&bytes).call());
    }
}
