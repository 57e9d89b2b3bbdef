//! Feeds arbitrary bytes to `decode` as a file: a datagram, or a journal segment with intact, torn and corrupt records.
#![no_main]
use libfuzzer_sys::fuzz_target;

/// The first bytes of a journal segment of version 1.
const MAGIC: &[u8] = b"METLOGJ1";
const FIRST_RECORD_OFFSET: u64 = MAGIC.len() as u64;

fuzz_target!(|bytes: &[u8]| {
    // After the magic, any bytes are a segment. `decode` describes each record or damaged range, with its offset.
    let segment = [MAGIC, bytes].concat();
    let mut next_offset_min = FIRST_RECORD_OFFSET;
    let result = metlog_listener::decode(&segment, &mut |description| {
        let offset = description["at"].as_u64().expect("each description has an offset");
        assert!(offset >= next_offset_min || offset == FIRST_RECORD_OFFSET, "offsets must increase");
        next_offset_min = offset + 1;
    });
    assert!(result.is_ok(), "no segment is refused as a whole");
    // The bytes alone may be refused, but must not cause a panic.
    let _ = metlog_listener::decode(bytes, &mut |_| ());
});
