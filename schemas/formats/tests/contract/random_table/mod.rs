//! Generates tables for property tests: [`definition`] gives a table that may use any supported type, [`rows`] fills
//! the table, and [`cell`] reads a value back for comparison. The Parquet sink's tests also include this file.
//!
//! A plain type is a primitive one. The leaves of a column are the plain types within its type, such as a map's keys
//! and values, and each leaf has its own encoding.
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Date32Array, Float64Array, Int32Array, Int64Array, ListArray,
    MapArray, RecordBatch, StringArray, StructArray, TimestampMicrosecondArray,
};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType, Date32Type, Field, Float64Type, Int32Type, Int64Type};
use arrow::datatypes::{Fields, TimestampMicrosecondType};
use metlog_model::table::{Column, ColumnEncoding, Definition, timestamp_type};
use metlog_model::time::HOUR;
use proptest::prelude::*;
use proptest::sample::Index;
use std::sync::Arc;

/// Primitive types that a table may have.
pub(super) fn plain_type() -> impl Strategy<Value = DataType> {
    prop::sample::select(vec![
        DataType::Boolean,
        DataType::Int32,
        DataType::Int64,
        DataType::Float64,
        DataType::Utf8,
        DataType::Binary,
        DataType::Date32,
        timestamp_type(),
    ])
}

/// `plain`, or nested lists, maps and structs of it.
pub(super) fn nested_type(plain: impl Strategy<Value = DataType> + 'static) -> impl Strategy<Value = DataType> {
    plain.prop_recursive(3, 8, 3, |inner| {
        let field = |name: &'static str| move |(data_type, is_nullable)| Field::new(name, data_type, is_nullable);
        let list = (inner.clone(), any::<bool>()).prop_map(field("element"));
        let map = (inner.clone(), any::<bool>()).prop_map(field("value")).prop_map(|value| {
            let entries = Fields::from(vec![Field::new("key", DataType::Utf8, false), value]);
            DataType::Map(Arc::new(Field::new("key_value", DataType::Struct(entries), false)), false)
        });
        let parts = prop::collection::vec((inner, any::<bool>()), 1..4).prop_map(|parts| {
            let part = |(nth, (data_type, is_nullable))| Field::new(format!("part {nth}"), data_type, is_nullable);
            DataType::Struct(parts.into_iter().enumerate().map(part).collect())
        });
        prop_oneof![list.prop_map(|item| DataType::List(Arc::new(item))), map, parts]
    })
}

/// A type's primitive leaves, depth first.
pub(super) fn leaf_types(data_type: &DataType) -> Vec<DataType> {
    match data_type {
        DataType::List(item) | DataType::Map(item, _) => leaf_types(item.data_type()),
        DataType::Struct(parts) => parts.iter().flat_map(|part| leaf_types(part.data_type())).collect(),
        plain => vec![plain.clone()],
    }
}

/// The possible encodings for a leaf type. Floats get no Bloom filter: 0.0 and -0.0 are equal, but their bytes differ.
pub(super) fn encodings_for(leaf: &DataType) -> &'static [ColumnEncoding] {
    match leaf {
        DataType::Boolean | DataType::Float64 => &[ColumnEncoding::Word, ColumnEncoding::Text, ColumnEncoding::Number],
        DataType::Utf8 | DataType::Binary => &[
            ColumnEncoding::Label,
            ColumnEncoding::Id,
            ColumnEncoding::Key,
            ColumnEncoding::Word,
            ColumnEncoding::Text,
            ColumnEncoding::Number,
        ],
        _ => &[
            ColumnEncoding::Time,
            ColumnEncoding::Label,
            ColumnEncoding::Id,
            ColumnEncoding::Key,
            ColumnEncoding::Word,
            ColumnEncoding::Text,
            ColumnEncoding::Number,
        ],
    }
}

/// Leaks a list, because a `Definition` holds only `'static` references.
fn leaked<T>(items: Vec<T>) -> &'static [T] {
    Box::leak(items.into_boxed_slice())
}

fn leaked_text(text: &str) -> &'static str {
    Box::leak(text.to_owned().into_boxed_str())
}

/// The choices for one column: its type, whether it is nullable, and indexes that pick its leaves' encodings.
type ColumnChoices = (DataType, bool, Vec<Index>);

fn column(name: &str, (data_type, is_nullable, picks): ColumnChoices) -> Column {
    let leaves = leaf_types(&data_type);
    let encodings =
        leaves.iter().zip(picks.iter().cycle()).map(|(leaf, pick)| *pick.get(encodings_for(leaf))).collect();
    let column = Column::new(name, data_type, leaked(encodings), "anything");
    if is_nullable { column.or_null() } else { column }
}

/// Inserts the timestamp columns among the other columns, at places that `position` picks, and names all columns.
fn interleave(mut times: Vec<ColumnChoices>, others: Vec<ColumnChoices>, position: Index) -> Vec<Column> {
    // A table is partitioned by a timestamp that is never null.
    let (_, is_nullable, _) = &mut times[0];
    *is_nullable = false;
    let mut all = others;
    for time in times.into_iter().rev() {
        all.insert(position.index(all.len() + 1), time);
    }
    all.into_iter().enumerate().map(|(nth, choices)| column(&format!("column_{nth}_"), choices)).collect()
}

/// A definition that is sorted by the plain columns that `keys` picks, and partitioned by its first non-null timestamp.
/// If `is_time_explicit`, `Definition::with_time` names that timestamp; otherwise the timestamp is the first sort key.
fn sorted_definition(columns: Vec<Column>, keys: &[Index], is_time_explicit: bool) -> Definition {
    let is_time = |column: &&Column| column.field.data_type() == &timestamp_type() && !column.field.is_nullable();
    let time = leaked_text(columns.iter().find(is_time).map(|column| column.field.name()).unwrap());
    let plain: Vec<&str> = columns
        .iter()
        .filter(|column| !column.field.data_type().is_nested())
        .map(|column| column.field.name().as_str())
        .collect();
    let mut order: Vec<&'static str> = Vec::new();
    for name in keys.iter().map(|key| *key.get(&plain)) {
        if !order.contains(&name) {
            order.push(leaked_text(name));
        }
    }
    if !is_time_explicit {
        order.retain(|name| *name != time);
        order.insert(0, time);
    }
    let definition = Definition::new("One row for anything.", leaked(order), columns);
    if is_time_explicit { definition.with_time(time) } else { definition }
}

/// Definitions with one or two timestamps among up to five other columns. Up to four plain columns are picked as sort
/// keys, and the partition's timestamp may precede them.
pub(super) fn definition() -> impl Strategy<Value = &'static Definition> {
    let picks = || prop::collection::vec(any::<Index>(), 1..8);
    let times = prop::collection::vec((Just(timestamp_type()), any::<bool>(), picks()), 1..3);
    let others = prop::collection::vec((nested_type(plain_type()), any::<bool>(), picks()), 0..6);
    let keys = prop::collection::vec(any::<Index>(), 1..5);
    (times, others, any::<Index>(), keys, any::<bool>(), any::<bool>()).prop_map(
        |(times, others, position, keys, is_time_explicit, rows_are_sums)| {
            let definition = sorted_definition(interleave(times, others, position), &keys, is_time_explicit);
            &*Box::leak(Box::new(if rows_are_sums { definition.of_sums() } else { definition }))
        },
    )
}

/// A generator of random numbers (SplitMix64). The field is the seed, and the same seed gives the same numbers.
#[derive(Debug, Clone)]
pub(super) struct Random(pub u64);

impl Random {
    /// Any number.
    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `end`.
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    /// Often a small, recurring number; occasionally an extreme one.
    fn number(&mut self) -> i64 {
        match self.below(8) {
            0 => [i64::MIN, i64::MAX, i64::MIN + 1, -1][self.below(4) as usize],
            1 | 2 => self.next() as i64,
            _ => self.below(5) as i64,
        }
    }

    /// Usually a small whole number; occasionally a special value, or arbitrary bits.
    fn float(&mut self) -> f64 {
        match self.below(6) {
            0 => [f64::NAN, -f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 0.0, -0.0][self.below(6) as usize],
            1 => f64::from_bits(self.next()),
            _ => self.below(5) as f64 - 2.0,
        }
    }

    /// Usually a short string. A long one exceeds the length to which Parquet truncates a page's minimum and maximum,
    /// and may differ from another only beyond that length.
    fn text(&mut self) -> String {
        let last = ["", "a", "ä", "\u{10ffff}", "\0"][self.below(5) as usize];
        let repeated = ["a", "ä", "\u{10ffff}", "\u{7f}"][self.below(4) as usize];
        let count = if self.below(4) == 0 { self.below(100) } else { self.below(3) };
        repeated.repeat(count as usize) + last
    }

    /// Like [`Random::text`]: one repeated byte, often the highest, and a last byte that varies.
    fn bytes(&mut self) -> Vec<u8> {
        let length = if self.below(4) == 0 { self.below(100) } else { self.below(3) };
        let byte = if self.below(2) == 0 { 0xff } else { self.next() as u8 };
        let mut bytes = vec![byte; length as usize];
        bytes.push(self.below(3) as u8);
        bytes
    }
}

/// Values for a field, with occasional nulls if it is nullable.
fn values(field: &Field, count: usize, random: &mut Random) -> ArrayRef {
    let nulls = if field.is_nullable() {
        let is_valid: Vec<bool> = (0..count).map(|_| random.below(4) > 0).collect();
        Some(NullBuffer::from(is_valid))
    } else {
        None
    };
    let lengths = |random: &mut Random| OffsetBuffer::from_lengths((0..count).map(|_| random.below(4) as usize));
    let indexes = 0..count;
    match field.data_type() {
        DataType::Boolean => {
            let values: Vec<bool> = indexes.map(|_| random.below(2) == 0).collect();
            Arc::new(BooleanArray::new(values.into(), nulls))
        }
        DataType::Int32 => {
            Arc::new(Int32Array::new(indexes.map(|_| random.number() as i32).collect::<Vec<_>>().into(), nulls))
        }
        DataType::Date32 => {
            Arc::new(Date32Array::new(indexes.map(|_| random.number() as i32).collect::<Vec<_>>().into(), nulls))
        }
        DataType::Int64 => {
            Arc::new(Int64Array::new(indexes.map(|_| random.number()).collect::<Vec<_>>().into(), nulls))
        }
        DataType::Float64 => {
            Arc::new(Float64Array::new(indexes.map(|_| random.float()).collect::<Vec<_>>().into(), nulls))
        }
        DataType::Timestamp(..) => {
            let times =
                TimestampMicrosecondArray::new(indexes.map(|_| random.number()).collect::<Vec<_>>().into(), nulls);
            Arc::new(times.with_data_type(timestamp_type()))
        }
        DataType::Utf8 => {
            let is_null = |row| nulls.as_ref().is_some_and(|nulls| nulls.is_null(row));
            Arc::new(StringArray::from_iter(indexes.map(|row| if is_null(row) { None } else { Some(random.text()) })))
        }
        DataType::Binary => {
            let is_null = |row| nulls.as_ref().is_some_and(|nulls| nulls.is_null(row));
            Arc::new(BinaryArray::from_iter(indexes.map(|row| if is_null(row) { None } else { Some(random.bytes()) })))
        }
        DataType::List(item) => {
            let offsets = lengths(random);
            let items = values(item, *offsets.last().unwrap() as usize, random);
            Arc::new(ListArray::new(item.clone(), offsets, items, nulls))
        }
        DataType::Map(entries, is_sorted) => {
            let offsets = lengths(random);
            let rows = values(entries, *offsets.last().unwrap() as usize, random).as_struct().clone();
            Arc::new(MapArray::new(entries.clone(), offsets, rows, nulls, *is_sorted))
        }
        DataType::Struct(parts) => {
            let columns = parts.iter().map(|part| values(part, count, random)).collect();
            Arc::new(StructArray::new(parts.clone(), columns, nulls))
        }
        other => panic!("no values of {other}"),
    }
}

/// Timestamps in the first `hours` hours of 1970. Each hour has only four possible times, including its first and its
/// last, so that ties are common.
fn partition_times(count: usize, hours: u64, random: &mut Random) -> ArrayRef {
    let mut time = || random.below(hours) as i64 * HOUR + [0, 1, HOUR / 2, HOUR - 1][random.below(4) as usize];
    let times = TimestampMicrosecondArray::from_iter_values((0..count).map(|_| time()));
    Arc::new(times.with_data_type(timestamp_type()))
}

/// `count` rows for a table, spread over up to `hours` partitions. All columns but the partition's time are arbitrary.
pub(super) fn rows(definition: &Definition, count: usize, hours: u64, random: &mut Random) -> RecordBatch {
    let mut columns = Vec::new();
    for field in definition.schema().fields().iter() {
        if field.name() == definition.time {
            columns.push(partition_times(count, hours, random));
        } else {
            columns.push(values(field, count, random));
        }
    }
    RecordBatch::try_new(definition.schema().clone(), columns).unwrap()
}

/// A value, ordered as in files: numbers by value, strings by bytes, nulls last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cell {
    /// A number, timestamp, date or boolean.
    Number(i64),
    /// Text or bytes.
    Bytes(Vec<u8>),
    /// A nested value.
    Parts(Vec<Cell>),
    /// Null.
    Null,
}

/// The value of a column in a row.
pub(super) fn cell(column: &ArrayRef, row: usize) -> Cell {
    let parts = |items: ArrayRef| Cell::Parts((0..items.len()).map(|item| cell(&items, item)).collect());
    if column.is_null(row) {
        return Cell::Null;
    }
    match column.data_type() {
        DataType::Boolean => Cell::Number(column.as_boolean().value(row).into()),
        DataType::Int32 => Cell::Number(column.as_primitive::<Int32Type>().value(row).into()),
        DataType::Date32 => Cell::Number(column.as_primitive::<Date32Type>().value(row).into()),
        DataType::Int64 => Cell::Number(column.as_primitive::<Int64Type>().value(row)),
        DataType::Timestamp(..) => Cell::Number(column.as_primitive::<TimestampMicrosecondType>().value(row)),
        DataType::Float64 => {
            // Flipping all but the sign bit of a negative float gives integers in the order of `f64::total_cmp`.
            let bits = column.as_primitive::<Float64Type>().value(row).to_bits() as i64;
            Cell::Number(bits ^ (((bits >> 63) as u64) >> 1) as i64)
        }
        DataType::Utf8 => Cell::Bytes(column.as_string::<i32>().value(row).as_bytes().to_vec()),
        DataType::Binary => Cell::Bytes(column.as_binary::<i32>().value(row).to_vec()),
        DataType::List(_) => parts(column.as_list::<i32>().value(row)),
        DataType::Map(..) => parts(Arc::new(column.as_map().value(row))),
        DataType::Struct(_) => Cell::Parts(column.as_struct().columns().iter().map(|part| cell(part, row)).collect()),
        other => panic!("no cells of {other}"),
    }
}
