//! Tests that messages are sorted and read back whole, and that the index finds every block with a match, also after
//! being copied.
use super::*;
use arrow::array::{AsArray, RecordBatch};
use arrow::compute::{concat_batches, sort_to_indices, take_record_batch};
use arrow::datatypes::{Float64Type, Int64Type};
use bytes::Bytes;
use metlog_model::rows::MessageRows;
use metlog_model::streams::expand;
use metlog_model::table::{RowBuilder, Table};
use metlog_model::wire::message::Message;
use metlog_search::embedded::{self, BLOCK_ROWS};
use metlog_search::keys::Keys;
use metlog_search::{Column, Section, TEXT};
use metlog_store::checksum::{Integrity, check_parquet};
use metlog_store::parquet::Config;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use std::ops::Range;

const ROWS: usize = 10_000;
const PODS: usize = 12;

fn id(row: usize) -> String {
    format!("{:016x}", (row as u64 + 1).wrapping_mul(0xd6e8_feb8_6659_fd93))
}

fn pod(row: usize) -> usize {
    row * 7 % 251 % PODS
}

fn seconds(row: usize) -> Option<f64> {
    (!row.is_multiple_of(5)).then(|| (row as f64 - 3_000.5) / 7.0)
}

fn line(row: usize) -> &'static str {
    ["closed", "opened", "waits for"][row % 3]
}

/// A message whose `pid` is its row number. The pods take turns, and every other pod has its labels before its own
/// fields.
fn message(row: usize) -> Message {
    let pod = pod(row);
    let mut own = vec![("id".into(), id(ROWS + row))];
    own.extend((!row.is_multiple_of(4)).then(|| ("n".into(), (row % 700).to_string())));
    own.extend(seconds(row).map(|seconds| ("seconds".into(), seconds.to_string())));
    let labels = ["pod", "pod_id", "image"].map(|key| (key.to_owned(), format!("{key}-{pod}"))).to_vec();
    Message {
        timestamp: row as i64 * 1_000,
        logger: ["web", "db"][pod % 3 % 2].into(),
        pid: row as _,
        payload: format!("connection {} {} request={}", row % 97, line(row), id(row)),
        fields: if pod.is_multiple_of(2) { [own, labels] } else { [labels, own] }.concat(),
        tokens: vec![format!("t{}", row / 1_000)],
        ..Message::default()
    }
}

fn batch(messages: impl Iterator<Item = Message>) -> RecordBatch {
    let mut rows = MessageRows::default();
    for message in messages {
        rows.push_message(&message, 1);
    }
    rows.finish().unwrap()
}

fn written(batches: &[RecordBatch], row_group_rows: usize) -> Bytes {
    let mut writer = Writer::indexing(Table::Messages, &Config { row_group_rows, ..Config::default() }).unwrap();
    writer.write(batches).unwrap();
    writer.finish(&[]).unwrap()
}

/// Two row groups, from batches whose times are interleaved.
fn object() -> Bytes {
    written(&[0, 1].map(|first| batch((first..ROWS).step_by(2).map(message))), 8_000)
}

fn read(object: &Bytes) -> RecordBatch {
    let batches: Vec<_> =
        ParquetRecordBatchReader::try_new(object.clone(), 4_096).unwrap().map(Result::unwrap).collect();
    concat_batches(&Table::Messages.schema(), &batches).unwrap()
}

/// The row numbers of the messages, in stored order.
fn numbers(object: &Bytes) -> Vec<usize> {
    read(object)["pid"].as_primitive::<Int64Type>().values().iter().map(|pid| *pid as usize).collect()
}

fn part(object: &[u8], range: Range<u64>) -> &[u8] {
    &object[range.start as usize..range.end as usize]
}

fn sections(object: &Bytes) -> Vec<Section> {
    let footer = footer(object).unwrap();
    let mut end = 0;
    let mut sections = Vec::new();
    for (group, place) in footer.row_groups().iter().zip(embedded::places(&footer)) {
        let rows = end..end + group.num_rows() as usize;
        end = rows.end;
        sections.extend(
            place
                .into_iter()
                .flat_map(|it| it.decode(part(object, it.directory.clone()), rows.clone()).unwrap().sections),
        );
    }
    sections
}

fn texts(object: &[u8], section: &Section, name: &str, key: Option<&str>) -> Vec<Option<String>> {
    let decode = |range: Range<u64>| section.decode_column(part(object, range.clone()), range.start).unwrap();
    let range = section.column(name, key).unwrap();
    let Column { values, codes } = match key.and_then(|key| section.streams(name, key)) {
        Some(streams) => section.decode_by_stream(part(object, range.clone()), range.start, decode(streams)).unwrap(),
        None => decode(range),
    };
    let values: Vec<_> = values.as_string::<i32>().iter().collect();
    codes.iter().map(|code| values[*code as usize].map(str::to_owned)).collect()
}

fn assert_keys_find_their_blocks(object: &Bytes) {
    let numbers = numbers(object);
    let mut lookups = 0;
    let mut blocks = 0;
    for section in sections(object) {
        for (at, row) in numbers[section.rows.clone()].iter().copied().enumerate() {
            if at % 61 != 0 && (at + 1) % BLOCK_ROWS > 1 {
                continue;
            }
            let find = |key| section.blocks_with(key, part(object, section.bucket(key).unwrap())).unwrap();
            let mut rare = vec![Keys::of("fields").entry("id", &id(ROWS + row))];
            Keys::of(TEXT).ids(&id(row), &mut Vec::new(), |key| rare.push(key));
            let frequent = [
                Keys::of("fields").entry("pod", &format!("pod-{}", pod(row))),
                Keys::of("tokens").item(&format!("t{}", row / 1_000)),
            ];
            assert!(rare.iter().chain(&frequent).all(|key| find(*key).contains(&(at / BLOCK_ROWS))), "{row}");
            lookups += rare.len();
            blocks += rare.into_iter().map(|key| find(key).len()).sum::<usize>();
        }
    }
    assert!(lookups > 300 && blocks < lookups * 11 / 10, "{blocks} blocks for {lookups} lookups");
}

#[test]
fn messages_are_cut_by_time_and_sorted_by_logger_shape_stream_and_time() {
    let object = object();
    assert_eq!(check_parquet(&object), Ok(Integrity::Verified));
    let stored = read(&object);
    let by_number = sort_to_indices(&stored["pid"], None, None).unwrap();
    assert!(take_record_batch(&stored, &by_number).unwrap() == batch((0..ROWS).map(message)));
    for (nth, rows) in numbers(&object).chunks(ROWS / 2).enumerate() {
        assert!(rows.iter().all(|row| row / (ROWS / 2) == nth));
        assert!(rows.is_sorted_by_key(|row| (message(*row).logger, line(*row))));
        let streams: Vec<_> = rows.chunk_by(|a, b| (line(*a), pod(*a)) == (line(*b), pod(*b))).collect();
        assert!(streams.len() == 3 * PODS && streams.iter().all(|rows| rows.is_sorted()), "{}", streams.len());
    }
    let footer = footer(&object).unwrap();
    assert!(footer.row_groups().iter().all(|group| group.sorting_columns().is_none()));
    for (leaf, chunk) in footer.row_group(0).columns().iter().enumerate() {
        if ["payload", "fields"].contains(&chunk.column_path().parts()[0].as_str()) {
            let pages = footer.offset_index().unwrap()[0][leaf].page_locations();
            assert_eq!(Vec::from_iter(pages.iter().map(|page| page.first_row_index)), [0, 2_048, 4_096]);
        }
    }
}

#[test]
fn equal_rows_give_equal_bytes() {
    assert!(object() == object());
}

#[test]
fn rows_that_hold_their_shared_fields_once_are_stored_like_any_others() {
    for count in [100, 3_000] {
        let mut rows = MessageRows::default();
        for number in 0..count {
            let pod = format!("pod-{}", pod(number));
            let stream =
                rows.stream([("pod", pod.as_str()), ("zone", "a"), ("image", &pod), ("app", &pod)].into_iter());
            let mut row = rows.begin();
            row.field("id", &id(number));
            if number % 50 > 0 {
                row.share(stream);
            }
            row.commit(number as i64);
        }
        let compact = rows.finish_compact().unwrap();
        assert_ne!(compact.schema(), Table::Messages.schema());
        let [shared, plain] = [compact.clone(), expand(&compact).unwrap()].map(|rows| written(&[rows], 8_000));
        assert!(read(&shared) == read(&plain) && read(&shared).num_rows() == count);
    }
}

#[test]
fn lookup_finds_the_block_of_a_key_and_few_others() {
    assert_keys_find_their_blocks(&object());
}

#[test]
fn labels_get_a_column_by_stream_other_few_values_one_by_row_and_ids_none() {
    let object = object();
    let numbers = numbers(&object);
    assert_eq!(sections(&object).len(), 2);
    for section in sections(&object) {
        let expected = |of: &dyn Fn(usize) -> Option<String>| {
            Vec::from_iter(numbers[section.rows.clone()].iter().map(|row| of(*row)))
        };
        let found = |name, key| texts(&object, &section, name, key);
        assert_eq!(found("fields", Some("image")), expected(&|row| Some(format!("image-{}", pod(row)))));
        assert_eq!(found("fields", Some("n")), expected(&|row| (row % 4 > 0).then(|| (row % 700).to_string())));
        assert_eq!(found(TEXT, None), expected(&|row| Some(format!("connection 0 {} request=0", line(row)))));
        assert_eq!(["image", "n"].map(|key| section.streams("fields", key).is_some()), [true, false]);
        assert_eq!((section.column("fields", Some("id")), section.numbers("fields", "id")), (None, None));
        let map = section.map("fields").unwrap();
        assert!(
            !map.has_exceptions && map.id_keys.as_ref().is_some_and(|keys| keys.contains("id") && !keys.contains("n"))
        );
    }
}

#[test]
fn users_get_a_column_however_many_or_rare_they_are() {
    let value = |key: &str, row: usize| match key {
        "user" => Some(id(row)),
        "user_id" => Some((row * 7).to_string()),
        "user.id" => row.is_multiple_of(1_000).then(|| id(row)),
        _ => Some(id(row).repeat(20)),
    };
    let of_row = |row: usize| {
        let users = ["user", "user_id", "user.id", "enduser.id"].map(|key| Some((key.to_owned(), value(key, row)?)));
        let more_frequent = (0..70).map(|key| (format!("k{key}"), "v".to_owned()));
        Message { fields: more_frequent.chain(users.into_iter().flatten()).collect(), ..message(row) }
    };
    let object = written(&[batch((0..5_000).map(of_row))], 8_000);
    let section = sections(&object).remove(0);
    for key in ["user", "user_id", "user.id"] {
        let expected = Vec::from_iter(numbers(&object).into_iter().map(|row| value(key, row)));
        assert!(texts(&object, &section, "fields", Some(key)) == expected, "{key}");
    }
    assert_eq!(section.bounds("fields", "user_id"), Some([0.0, 34_993.0]));
    assert_eq!(section.column("fields", Some("enduser.id")), None, "its values are too long");
}

#[test]
fn users_get_no_column_if_most_rows_belong_to_streams() {
    for (rows_of_pods, has_column) in [(1_000, true), (4_000, false)] {
        let of_row = |row: usize| {
            let labels = ["pod", "image", "node"].map(|key| (key.to_owned(), format!("{key}-{}", row % 10)));
            let labels = labels.into_iter().filter(|_| row < rows_of_pods);
            Message { fields: [("user".to_owned(), id(row))].into_iter().chain(labels).collect(), ..message(row) }
        };
        let section = sections(&written(&[batch((0..5_000).map(of_row))], 8_000)).remove(0);
        assert_eq!(section.column("fields", Some("user")).is_some(), has_column, "{rows_of_pods}");
    }
}

#[test]
fn many_numbers_get_a_column_of_numbers_and_all_numbers_get_bounds() {
    let object = object();
    let numbers = numbers(&object);
    for section in sections(&object) {
        let range = section.numbers("fields", "seconds").unwrap();
        let column = section.decode_numbers(part(&object, range.clone()), range.start).unwrap();
        let expected: Vec<_> = numbers[section.rows.clone()].iter().map(|row| seconds(*row)).collect();
        assert_eq!(column.values.as_primitive::<Float64Type>().iter().collect::<Vec<_>>(), expected);
        let ends = [section.rows.start + 1, section.rows.end - 1];
        assert_eq!(section.bounds("fields", "seconds"), Some(ends.map(|row| seconds(row).unwrap())));
        assert_eq!((section.bounds("fields", "n"), section.bounds("fields", "pod")), (Some([1.0, 699.0]), None));
    }
}

#[test]
fn texts_without_common_shapes_stay_in_the_order_of_their_stream_and_time() {
    let letters = |row: usize| String::from_iter(id(row).bytes().map(|byte| char::from(b'g' + byte % 19)));
    let object = written(&[batch((0..3_000).map(|row| Message { payload: letters(row), ..message(row) }))], 8_000);
    assert_eq!(sections(&object)[0].column(TEXT, None), None);
    let numbers = numbers(&object);
    assert_eq!(numbers.chunk_by(|a, b| pod(*a) == pod(*b) && a < b).count(), PODS);
}

#[test]
fn copied_row_groups_keep_their_rows_and_their_index() {
    let small = written(&[batch((0..100).map(message))], 8_000);
    let large = object();
    assert!(sections(&small).is_empty());
    let mut writer = Writer::indexing(Table::Messages, &Config::default()).unwrap();
    for (object, group) in [(&large, 1), (&small, 0), (&large, 0)] {
        writer.copy(object, &footer(object).unwrap(), group).unwrap();
    }
    let joined = writer.finish(&[(embedded::KEY, "[null, null, null]")]).unwrap();
    let of_large = numbers(&large);
    assert_eq!(numbers(&joined), [&of_large[ROWS / 2..], &numbers(&small), &of_large[..ROWS / 2]].concat());
    assert_eq!(Vec::from_iter(sections(&joined).into_iter().map(|it| it.rows)), [0..5_000, 5_100..10_100]);
    assert_keys_find_their_blocks(&joined);
    let described = |object: &Bytes, group: usize| {
        let footer = footer(object).unwrap();
        let chunks = footer.row_group(group).columns().iter();
        let chunks =
            chunks.map(|it| (it.statistics().cloned(), it.page_encoding_stats().cloned(), it.bloom_filter_length()));
        (chunks.collect::<Vec<_>>(), footer.column_index().unwrap()[group].clone())
    };
    assert_eq!(described(&joined, 0), described(&large, 1));
}

#[test]
fn a_flipped_bit_anywhere_in_a_section_is_noticed() {
    let object = object();
    let place = embedded::places(&footer(&object).unwrap()).remove(0).unwrap();
    let mut section = part(&object, place.section.clone()).to_vec();
    assert!(embedded::is_intact(&section, ROWS / 2) && !embedded::is_intact(&section, ROWS / 2 + 1));
    let size = section.len();
    for at in (0..size).step_by(size / 200).chain(size - 12..size) {
        section[at] ^= 1 << (at % 8);
        assert!(!embedded::is_intact(&section, ROWS / 2), "byte {at} of {size}");
        section[at] ^= 1 << (at % 8);
    }
    let mut damaged = object.to_vec();
    damaged[place.section.start as usize + 5] ^= 1;
    assert!(check_parquet(&damaged).is_err());
}
