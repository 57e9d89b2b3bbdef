//! Tests that every flipped bit is noticed, and that readers that know nothing of checksums find the same content.
use super::*;
use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaDataReader};
use parquet::file::properties::WriterProperties;
use std::sync::Arc;

fn rows(count: i64) -> RecordBatch {
    let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..count));
    let texts: ArrayRef = Arc::new(StringArray::from_iter_values((0..count).map(|n| format!("row {n}"))));
    RecordBatch::try_from_iter([("n", numbers), ("text", texts)]).unwrap()
}

fn encode(rows: &RecordBatch, has_key_values: bool) -> Vec<u8> {
    let properties = WriterProperties::builder().set_bloom_filter_enabled(true).build();
    let options = ArrowWriterOptions::new().with_properties(properties).with_skip_arrow_metadata(!has_key_values);
    let mut writer = ArrowWriter::try_new_with_options(Vec::new(), rows.schema(), options).unwrap();
    writer.write(rows).unwrap();
    writer.into_inner().unwrap()
}

fn decode(object: Bytes) -> RecordBatch {
    let options = ArrowReaderOptions::new().with_page_index_policy(PageIndexPolicy::Required);
    let builder = ParquetRecordBatchReaderBuilder::try_new_with_options(object, options).unwrap();
    builder.with_batch_size(1 << 20).build().unwrap().next().unwrap().unwrap()
}

fn checked(tail: &[u8], size: u64) -> Checksums {
    match Checksums::of_tail(tail, size).unwrap() {
        Tail::Checked(checksums) => checksums,
        Tail::StartsAt(start) => panic!("the tail must start at {start}"),
    }
}

/// Calls `check` once for each of `bits`, with that bit flipped.
fn flip_each(bytes: &[u8], bits: impl Iterator<Item = usize>, check: impl Fn(&[u8], usize)) {
    let mut bytes = bytes.to_vec();
    for bit in bits {
        bytes[bit / 8] ^= 1 << (bit % 8);
        check(&bytes, bit);
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
}

#[test]
fn an_object_with_checksums_has_the_same_rows() {
    let plain = encode(&rows(3_000), true);
    let object = add_to_parquet(plain.clone(), &[]).unwrap();
    assert_eq!(check_parquet(&plain), Ok(Integrity::NoChecksum));
    assert_eq!(check_parquet(&object), Ok(Integrity::Verified));
    assert_eq!(decode(object.clone()), rows(3_000));
    assert_eq!(without_checksums(&object), plain);
    assert_eq!(add_to_parquet(object.clone(), &[]).unwrap(), object);
}

#[test]
fn every_flipped_bit_of_an_object_is_noticed() {
    let is_noticed = |object: &[u8], bit| assert!(check_parquet(object).is_err(), "bit {bit} of {}", object.len());
    for count in [0, 3] {
        let object = add_to_parquet(encode(&rows(count), true), &[("metlog.key", "value")]).unwrap();
        flip_each(&object, 0..8 * object.len(), is_noticed);
    }
    let large = add_to_parquet(encode(&rows(2_000), true), &[]).unwrap();
    let bits = 8 * large.len();
    assert!(large.len() > 3 * 8_192);
    flip_each(&large, (0..bits).step_by(101).chain(bits - 64..bits), is_noticed);
}

#[test]
fn a_truncated_object_is_noticed_with_or_without_checksums() {
    let plain = encode(&rows(3), true);
    for object in [&plain[..], &add_to_parquet(plain.clone(), &[]).unwrap()] {
        (0..object.len()).for_each(|size| assert!(check_parquet(&object[..size]).is_err(), "{size}"));
    }
}

#[test]
fn damage_gets_no_new_checksums() {
    let mut object = add_to_parquet(encode(&rows(1_000), true), &[]).unwrap().to_vec();
    object[9_000] ^= 1;
    assert_eq!(add_to_parquet(object, &[("a", "b")]), Err(Damage::Mismatch { start: 8_192, end: 16_384 }));
}

#[test]
fn a_range_is_checked_with_only_the_tail_and_its_own_blocks() {
    let object = add_to_parquet(encode(&rows(3_000), true), &[("long", &"x".repeat(30_000))]).unwrap();
    let size = object.len() as u64;
    let Ok(Tail::StartsAt(start)) = Checksums::of_tail(&object[tail_start(size, 100) as usize..], size) else {
        panic!("the footer is longer than this tail");
    };
    let checksums = checked(&object[start as usize..], size);
    assert!(start > 16_384);
    assert_eq!(checksums.cover(&(8_191..8_193)), 0..16_384);
    assert_eq!(checksums.cover(&(8_192..16_384)), 8_192..16_384);
    for first in (0..size - 700).step_by(1_999).chain([size - 700]) {
        let cover = checksums.cover(&(first..first + 700));
        let mut bytes = object[cover.start as usize..cover.end as usize].to_vec();
        assert!(cover.start <= first && first + 700 <= cover.end);
        assert_eq!(checksums.check(cover.start, &bytes), Ok(()));
        assert!(checksums.check(cover.start, &bytes[..bytes.len() - 1]).is_err());
        bytes[(first - cover.start) as usize] ^= 4;
        assert!(checksums.check(cover.start, &bytes).is_err());
    }
}

#[test]
fn key_values_are_added_and_replaced() {
    let keys: Vec<String> = (0..20).map(|n| format!("key {n}")).collect();
    let many: Vec<(&str, &str)> = keys.iter().map(|key| (key.as_str(), "old")).collect();
    for has_key_values in [false, true] {
        let plain = encode(&rows(10), has_key_values);
        let mut expected = key_values(&plain).unwrap();
        assert_eq!(expected.len(), usize::from(has_key_values));
        let long = "é".repeat(200);
        let object = add_to_parquet(add_to_parquet(plain.clone(), &many).unwrap(), &[("key 19", &long)]).unwrap();
        expected.extend(keys[..19].iter().map(|key| (key.clone(), "old".to_owned())));
        expected.push(("key 19".to_owned(), long));
        assert_eq!(key_values(&object).unwrap(), expected);
        assert_eq!(check_parquet(&object), Ok(Integrity::Verified));

        let before = ParquetMetaDataReader::new().parse_and_finish(&Bytes::from(plain)).unwrap();
        let after = ParquetMetaDataReader::new().parse_and_finish(&object).unwrap();
        let found = after.file_metadata().key_value_metadata().unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|it| (it.key.clone(), it.value.clone().unwrap()))), expected);
        assert_eq!(after.row_groups(), before.row_groups());
        assert_eq!(after.file_metadata().created_by(), before.file_metadata().created_by());
        assert_eq!(after.file_metadata().column_orders(), before.file_metadata().column_orders());
        assert_eq!(decode(object).columns(), rows(10).columns());
    }
}

/// If this fails, stored objects no longer pass. 0xe3069283 is the published CRC32C of these nine digits.
#[test]
fn the_formats_never_change() {
    let bits = "11100011000001101001001010000011".replace('1', "\t").replace('0', " ");
    assert_eq!(add_to_json("123456789"), format!("123456789\n{bits}\n"));

    let footer = b"\x15\x02\x19\x0c\x16\x00\x19\x0c\x00\x09\0\0\0PAR1";
    let table = b"\x83\x92\x06\xe3\x09\0\0\0\0\0\0\0";
    let mark = b"metlog:crc32c:1\0";
    let checksum = crc32c::crc32c(&[&table[..], mark, footer].concat()).to_le_bytes();
    let object = add_to_parquet([&b"123456789"[..], footer].concat(), &[]).unwrap();
    assert_eq!(object, [&b"123456789"[..], table, &checksum, mark, footer].concat());
}

#[test]
fn every_flipped_bit_of_a_document_is_noticed() {
    for document in [r#"{"cover":{"a":[1,30]},"text":"a b"}"#, "[17,4]", "{}"] {
        let stored = add_to_json(document);
        let parsed: serde_json::Value = serde_json::from_slice(&stored).unwrap();
        assert_eq!(parsed.to_string(), document);
        assert_eq!(check_json(&stored), Ok(Integrity::Verified));
        assert_eq!(add_to_json(stored.clone()), stored);
        flip_each(&stored, 0..8 * stored.len(), |stored, bit| assert!(check_json(stored).is_err(), "bit {bit}"));
    }
}

#[test]
fn every_flipped_bit_of_an_avro_file_is_noticed() {
    let plain = b"Obj\x01\x02\x1ametlog.source\x04{}\x000123456789abcdef";
    let stored = add_to_avro(plain).unwrap();
    assert_eq!(check_avro(plain), Ok(Integrity::NoChecksum));
    assert_eq!(check_avro(&stored), Ok(Integrity::Verified));
    flip_each(&stored, 0..8 * stored.len(), |stored, bit| assert!(check_avro(stored).is_err(), "bit {bit}"));
}

#[test]
fn a_document_without_a_checksum_must_be_json() {
    assert_eq!(check_json(br#"{"a": 1}"#), Ok(Integrity::NoChecksum));
    assert_eq!(check_json(b"{\n  \"a\": 1\n}\r\n"), Ok(Integrity::NoChecksum));
    assert_eq!(check_json(br#"{"a": 1"#), Err(Damage::NotJson));
    assert_eq!(check_json(b""), Err(Damage::NotJson));
}
