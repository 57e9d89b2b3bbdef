//! The index finds every block with a match, few others, and nothing in damaged bytes.
use super::keys::Keys;
use super::*;
use arrow::array::AsArray;
use arrow::datatypes::Float64Type;
use metlog_model::rows::MessageRows;
use metlog_model::table::Table;
use metlog_model::wire::message::Message;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const ROWS: usize = 5_000;

fn id(row: usize) -> String {
    format!("{:016x}", (row as u64 + 1).wrapping_mul(0xd6e8_feb8_6659_fd93))
}

fn seconds(row: usize) -> Option<f64> {
    (!row.is_multiple_of(5)).then(|| (row as f64 - 3_000.5) / 7.0)
}

/// Sections of two blocks.
fn index() -> (Vec<u8>, Directory) {
    let mut rows = MessageRows::default();
    for row in 0..ROWS {
        let mut fields = vec![("id".into(), id(row))];
        fields.extend((row % 3 > 0).then(|| ("n".into(), (row % 700).to_string())));
        fields.extend(seconds(row).map(|seconds| ("seconds".into(), seconds.to_string())));
        fields.push(("mixed".into(), if row == 2_500 { "none".into() } else { format!("{row}.0000001") }));
        rows.push_message(&Message { payload: format!("request {} done", id(row)), fields, ..Message::default() }, 0);
    }
    let rows = rows.finish().unwrap();
    let mut writer = Writer::new(&Table::Messages.schema());
    writer.section_rows_max = 2 * BLOCK_ROWS;
    (0..ROWS).step_by(625).for_each(|start| writer.add(&rows.slice(start, 625)).unwrap());
    let index = writer.finish().unwrap().to_vec();
    let directory = directory(&index).unwrap();
    (index, directory)
}

fn part(index: &[u8], range: Range<u64>) -> &[u8] {
    &index[range.start as usize..range.end as usize]
}

fn directory(index: &[u8]) -> Option<Directory> {
    let range = Directory::locate(index, index.len() as u64)?;
    Directory::decode(part(index, range.clone()), range.start)
}

fn text_keys(text: &str) -> Vec<u64> {
    let mut keys = Vec::new();
    Keys::of("payload").text(text, |key| keys.push(key));
    keys
}

#[test]
fn keys_never_change() {
    let fields = Keys::of("fields");
    assert_eq!((fields.item("a"), fields.entry("a#2", "b")), (10_854_948_042_546_246_109, 11_204_855_989_328_066_684));
    assert_eq!(text_keys("3B67191E8eac21e4"), [14_603_802_182_203_598_673]);
}

/// If this fails, the index needs a new `MAGIC` and a new name in manifests.
#[test]
fn patterns_never_change() {
    let words =
        [" ", " ", "=", ":", "/", ".", "(", ")", "\"", "-", "7", "face", "user", "Jun", "Mon", "KB", "ms", "a@b", "é"];
    let mut state = 1_u64;
    let mut all = String::new();
    for _ in 0..2_000 {
        let word = |_| {
            state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            words[(state >> 40) as usize % words.len()]
        };
        let mut pattern = String::new();
        pattern::write(&String::from_iter((0..12).map(word)), &mut pattern);
        all.push_str(&pattern);
    }
    assert_eq!(crc32c::crc32c(all.as_bytes()), 3_016_372_595);
}

/// If this fails, the index needs a new `MAGIC` and a new name in manifests.
#[test]
fn rules_for_exceptions_and_ids_never_change() {
    for key in
        ["exception.type", "Exception", "exc_info", "err.stack", "error#2", "stack[0]", "stackTrace", "stack_trace"]
    {
        assert!(fields::is_exception_key(key.as_bytes()), "{key}");
    }
    assert!(
        !["", "errors", "error_count", "status", "my.error"].iter().any(|it| fields::is_exception_key(it.as_bytes()))
    );
    assert!(["12345678", "req-7f3a_B", &"1".repeat(128)].into_iter().all(fields::is_id));
    assert!(!["1234567", "timeouts", "/api/p12", "10.0.0.17", &"1".repeat(129)].into_iter().any(fields::is_id));
}

#[test]
fn sections_name_the_keys_that_have_ids() {
    for section in index().1.sections {
        let map = section.map("fields").unwrap();
        assert_eq!((map.has_exceptions, &map.id_keys), (false, &Some(["id".to_owned()].into())));
        assert_eq!(section.column("fields", None), None);
    }
}

#[test]
fn lookup_finds_the_block_of_a_key_and_few_others() {
    let (index, directory) = index();
    assert_eq!(directory.sections.iter().map(|it| it.rows.len()).collect::<Vec<_>>(), [2_048, 2_048, 904]);
    let mut lookups = 0;
    let mut blocks = 0;
    for row in (0..ROWS).step_by(31).chain([1_023, 1_024, 2_047, 2_048, ROWS - 1]) {
        for key in [text_keys(&id(row))[0], Keys::of("fields").entry("id", &id(row))] {
            let found = directory.sections.iter().flat_map(|section| {
                let blocks = section.blocks_with(key, part(&index, section.bucket(key).unwrap())).unwrap();
                blocks.into_iter().map(|block| section.rows.start / BLOCK_ROWS + block)
            });
            let found: Vec<usize> = found.collect();
            assert!(found.contains(&(row / BLOCK_ROWS)), "{row}");
            lookups += 1;
            blocks += found.len();
        }
    }
    assert!(blocks < lookups * 3 / 2, "{blocks} blocks for {lookups} lookups");
}

#[test]
fn frequent_keys_and_shapes_get_columns_but_ids_do_not() {
    let (index, directory) = index();
    for section in &directory.sections {
        let texts = |name, key| -> Vec<Option<String>> {
            let range = section.column(name, key).unwrap();
            let column = section.decode_column(part(&index, range.clone()), range.start).unwrap();
            let values: Vec<_> = column.values.as_string::<i32>().iter().collect();
            column.codes.iter().map(|code| values[*code as usize].map(str::to_owned)).collect()
        };
        let numbers = section.rows.clone().map(|row| (row % 3 > 0).then(|| (row % 700).to_string()));
        assert_eq!(texts("fields", Some("n")), numbers.collect::<Vec<_>>());
        assert_eq!(texts("payload", None), vec![Some("request 0 done".to_owned()); section.rows.len()]);
        let patterns = vec![Some("request <*> done".to_owned()); section.rows.len()];
        assert_eq!(texts("payload", Some(pattern::KEY)), patterns);
        assert_eq!(section.column("fields", Some("id")), None);
    }
}

#[test]
fn long_numbers_get_a_column_of_numbers_and_all_numbers_get_bounds() {
    let (index, directory) = index();
    for section in &directory.sections {
        let range = section.numbers("fields", "seconds").unwrap();
        let column = section.decode_numbers(part(&index, range.clone()), range.start).unwrap();
        let expected: Vec<_> = section.rows.clone().map(seconds).collect();
        assert_eq!(column.values.as_primitive::<Float64Type>().iter().collect::<Vec<_>>(), expected);
        let ends = [expected.iter().flatten().next(), expected.iter().flatten().last()];
        assert_eq!(section.bounds("fields", "seconds"), Some(ends.map(|end| *end.unwrap())));
        assert_eq!((section.bounds("fields", "n"), section.numbers("fields", "n")), (Some([0.0, 699.0]), None));
        assert_eq!(section.numbers("fields", "id"), None);
        let is_mixed = section.rows.contains(&2_500);
        assert_eq!(section.numbers("fields", "mixed").is_none(), is_mixed);
        assert_eq!(section.bounds("fields", "mixed").is_none(), is_mixed);
    }
}

#[test]
fn damaged_parts_are_rejected() {
    let (mut index, intact) = index();
    let section = &intact.sections[1];
    let key = 7;
    let bucket = section.bucket(key).unwrap();
    let column = section.column("payload", None).unwrap();
    for at in [bucket.start, column.start + 5, index.len() as u64 - 20] {
        index[at as usize] ^= 1;
    }
    assert!(section.blocks_with(key, part(&index, bucket)).is_none());
    assert!(section.decode_column(part(&index, column.clone()), column.start).is_none());
    assert!(directory(&index).is_none());
}

#[test]
fn a_flipped_bit_anywhere_is_noticed() {
    let (mut index, _) = index();
    assert!(is_intact(&index));
    let size = index.len();
    for at in (0..size).step_by(size / 200).chain(size - 12..size) {
        index[at] ^= 1 << (at % 8);
        assert!(!is_intact(&index), "byte {at} of {size}");
        index[at] ^= 1 << (at % 8);
    }
}

#[test]
fn substrings_keep_their_keys_and_preserved_literals_their_matches() {
    let mut random = SmallRng::seed_from_u64(1);
    let letters: Vec<char> = "aaFe019 -gxk\u{212a}é".chars().collect();
    let mut shape = String::new();
    let mut preserved = 0;
    for _ in 0..1_000 {
        let text: Vec<char> = (0..30).map(|_| letters[random.random_range(..letters.len())]).collect();
        let whole = String::from_iter(&text);
        let start = random.random_range(..12_usize);
        let keys = text_keys(&whole);
        let long = String::from_iter(&text[start..start + 18]).to_ascii_uppercase().replace('\u{212a}', "k");
        assert!(text_keys(&long).iter().all(|key| keys.contains(key)), "{long} in {whole}");
        shape::write(&whole, &mut shape);
        for literal in (1..4).flat_map(|length| text.windows(length)).map(|it| String::from_iter(it).to_lowercase()) {
            let count = |text: &str| text.to_lowercase().matches(&literal).count();
            if shape::preserves(&literal) {
                assert_eq!(count(&shape), count(&whole), "{literal} in {whole}");
                preserved += 1;
            }
        }
    }
    assert!(preserved > 10_000, "{preserved}");
}
