//! Filters the batches in the memory of a listener by a query's [`Pushdown`]: its conditions and the fields that it
//! wants.
//!
//! Compact batches are searched without expanding them first.
//!
//! Rows are selected with bit masks. A field that the rows of a stream share is tested once for each batch, not for
//! each row. A condition on a column that is missing, or of an unexpected type, keeps every row. Keeping too many is
//! safe, because the query applies its conditions again.
use super::pushdown::{Condition, Operand, Pushdown, TESTS_MAX};
use super::values::{CompiledTest, text_at};
use arrow::array::{Array, ArrayRef, AsArray, MapArray, RecordBatch, StringArray, StringBuilder, StructArray};
use arrow::buffer::{BooleanBuffer, Buffer, OffsetBuffer};
use arrow::datatypes::{
    DataType, Field, Float64Type, Int32Type, Int64Type, Schema, TimeUnit, TimestampMicrosecondType,
};
use arrow::error::ArrowError;
use metlog_catalog::search::fields::is_exception_key;
use metlog_model::streams::{FieldsColumn, TextColumn, expand};
use metlog_model::wire::short::equal;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// If less than one in this many rows is still selected, testing each row is quicker than searching the whole column.
const FEW_ROWS_NTH: usize = 8;
/// The column that [`Pushdown::keys`] is about.
const FIELDS: &str = "fields";
/// The name of the map inside each of a span's events and links.
const ATTRIBUTES: &str = "attributes";

/// A [`Pushdown`] with its patterns compiled.
#[derive(Debug)]
pub struct CompiledPushdown {
    root: Node,
    keys: Option<BTreeSet<String>>,
}

#[derive(Debug)]
enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Is(Operand, CompiledTest),
}

impl Node {
    fn new(condition: &Condition, tests_left: &mut usize) -> Node {
        match condition {
            Condition::All(parts) => Node::All(parts.iter().map(|part| Node::new(part, tests_left)).collect()),
            Condition::Any(parts) => Node::Any(parts.iter().map(|part| Node::new(part, tests_left)).collect()),
            Condition::Is(operand, test) => {
                // A test beyond `TESTS_MAX`, or one that does not compile, becomes an empty `All`, which keeps every
                // row.
                let compiled = tests_left.checked_sub(1).and_then(|left| {
                    *tests_left = left;
                    CompiledTest::new(test)
                });
                compiled.map_or(Node::All(Vec::new()), |compiled| Node::Is(operand.clone(), compiled))
            }
        }
    }

    /// Returns the mask of the `rows` that the condition keeps.
    fn select(&self, batch: &RecordBatch, rows: BooleanBuffer) -> BooleanBuffer {
        match self {
            _ if rows.count_set_bits() == 0 => rows,
            Node::All(parts) => parts.iter().fold(rows, |rows, part| part.select(batch, rows)),
            Node::Any(parts) => {
                // Test each part only on the rows that have failed all the earlier parts.
                let failing = parts.iter().fold(rows.clone(), |left, part| &left ^ &part.select(batch, left.clone()));
                &rows ^ &failing
            }
            Node::Is(operand, test) => {
                let column = |name: &str| batch.column_by_name(name).map(AsRef::as_ref);
                let selected = match operand {
                    Operand::Column(name) => column(name).and_then(|column| of_column(column, test, &rows)),
                    Operand::Entry(name, key) => column(name).and_then(|column| of_entry(column, key, test, &rows)),
                    Operand::AnyItem(name) => column(name).and_then(|column| of_items(column, test, &rows)),
                    Operand::Exception(name) => column(name).and_then(|column| of_exception(column, test, &rows)),
                };
                selected.unwrap_or(rows)
            }
        }
    }
}

impl CompiledPushdown {
    /// Compiles a pushdown. A pattern that does not compile keeps every row.
    pub fn new(pushdown: &Pushdown) -> CompiledPushdown {
        let mut tests_left = TESTS_MAX;
        let root = Node::All(pushdown.conditions.iter().map(|it| Node::new(it, &mut tests_left)).collect());
        CompiledPushdown { root, keys: pushdown.keys.clone() }
    }

    /// Returns the mask of the rows that may match. The batch must have all the table's columns, and may be compact.
    pub fn select(&self, batch: &RecordBatch) -> BooleanBuffer {
        self.root.select(batch, BooleanBuffer::new_set(batch.num_rows()))
    }

    /// True if [`CompiledPushdown::finish`] keeps only some of the keys in this batch's `fields`.
    pub fn trims_fields(&self, batch: &RecordBatch) -> bool {
        self.keys.is_some() && batch.column_by_name(FIELDS).is_some()
    }

    /// Converts a batch, which may be compact or have only some columns, to the table's types, and drops the unwanted
    /// keys of `fields`.
    ///
    /// # Errors
    /// If Arrow refuses the columns, which would be a bug.
    pub fn finish(&self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let Some((keys, (at, field))) = self.keys.as_ref().zip(batch.schema_ref().column_with_name(FIELDS)) else {
            return expand(batch);
        };
        let Some(column) = with_keys(batch.column(at), keys) else { return expand(batch) };
        let mut columns = batch.columns().to_vec();
        let mut fields = batch.schema_ref().fields().to_vec();
        columns[at] = column?;
        fields[at] = Arc::new(Field::new(FIELDS, columns[at].data_type().clone(), field.is_nullable()));
        RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
    }
}

/// Returns the mask of the `rows` for which `passes` is true. Other rows are not tested.
#[inline]
fn keep(rows: &BooleanBuffer, mut passes: impl FnMut(usize) -> bool) -> BooleanBuffer {
    // Works on 64 rows at a time. Unless all are selected, only the set bits are visited, lowest first.
    let of_word = |(nth, word): (usize, u64)| {
        if word == u64::MAX {
            return (0..64).fold(0, |kept, bit| kept | u64::from(passes(64 * nth + bit)) << bit).to_le();
        }
        let mut left = word;
        let mut kept = 0;
        while left != 0 {
            let bit = left.trailing_zeros() as usize;
            kept |= u64::from(passes(64 * nth + bit)) << bit;
            left &= left - 1;
        }
        kept.to_le()
    };
    let words: Vec<u64> = rows.bit_chunks().iter_padded().enumerate().map(of_word).collect();
    BooleanBuffer::new(Buffer::from_vec(words), 0, rows.len())
}

/// Returns the mask of the `rows` that are also among `indexes`.
fn among(rows: &BooleanBuffer, indexes: impl Iterator<Item = usize>) -> BooleanBuffer {
    let mut words = vec![0_u64; rows.len().div_ceil(64)];
    indexes.for_each(|row| words[row / 64] |= (1_u64 << (row % 64)).to_le());
    rows & &BooleanBuffer::new(Buffer::from_vec(words), 0, rows.len())
}

fn are_few(rows: &BooleanBuffer) -> bool {
    rows.count_set_bits() < rows.len() / FEW_ROWS_NTH
}

fn of_column(column: &dyn Array, test: &CompiledTest, rows: &BooleanBuffer) -> Option<BooleanBuffer> {
    fn of_values<T: Copy>(values: &[T], rows: &BooleanBuffer, passes: impl Fn(T) -> bool) -> BooleanBuffer {
        keep(rows, |row| passes(values[row]))
    }
    let integer = |value| test.passes_integer(value);
    let passing = match column.data_type() {
        DataType::Utf8 => {
            let texts = column.as_string::<i32>();
            return Some(match test.find(texts, 0..texts.len()).filter(|_| !are_few(rows)) {
                Some(found) => among(rows, found),
                None => keep(rows, |row| test.passes_text(text_at(texts, row))),
            });
        }
        DataType::Dictionary(..) => {
            let texts = TextColumn::new(column)?;
            return Some(keep(rows, |row| test.passes_text(Some(texts.text(row)))));
        }
        DataType::Int32 => of_values(column.as_primitive::<Int32Type>().values(), rows, |it| integer(it.into())),
        DataType::Int64 => of_values(column.as_primitive::<Int64Type>().values(), rows, integer),
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            of_values(column.as_primitive::<TimestampMicrosecondType>().values(), rows, integer)
        }
        DataType::Float64 => {
            of_values(column.as_primitive::<Float64Type>().values(), rows, |it| test.passes_double(it))
        }
        _ => return None,
    };
    Some(match column.nulls() {
        None => passing,
        Some(valid) if test.passes_null() => rows & &!valid.inner(),
        Some(valid) => &passing & valid.inner(),
    })
}

/// Maps from texts to texts, none of which is null.
#[derive(Clone, Copy)]
struct Maps<'a> {
    offsets: &'a [i32],
    keys: &'a StringArray,
    values: &'a StringArray,
}

impl<'a> Maps<'a> {
    fn new(maps: &'a MapArray) -> Option<Maps<'a>> {
        let keys = maps.keys().as_string_opt()?;
        let values = maps.values().as_string_opt()?;
        (maps.null_count() == 0).then(|| Maps { offsets: maps.value_offsets(), keys, values })
    }

    #[inline]
    fn entries(self, row: usize) -> Range<usize> {
        self.offsets[row] as usize..self.offsets[row + 1] as usize
    }

    #[inline]
    fn find(self, row: usize, key: &str) -> Option<usize> {
        self.entries(row).find(|at| equal(self.keys.value(*at).as_bytes(), key.as_bytes()))
    }
}

/// A column of maps: each row's own fields, and a result of type `T` that was computed once for each shared stream.
struct Fields<'a, T> {
    own: Maps<'a>,
    /// The result for each stream. Empty, like `of_rows`, unless the batch is compact.
    of_streams: Vec<T>,
    /// For each row, the index of its stream.
    of_rows: &'a [u32],
}

impl<'a, T> Fields<'a, T> {
    /// Calls `judge` for each stream, with the maps of all streams and the stream's index.
    fn new(column: &'a dyn Array, judge: impl Fn(Maps<'a>, usize) -> T) -> Option<Fields<'a, T>> {
        let FieldsColumn { own, shared } = FieldsColumn::of(column)?;
        let own = Maps::new(own)?;
        let Some(shared) = shared else { return Some(Fields { own, of_streams: Vec::new(), of_rows: &[] }) };
        let streams = Maps::new(shared.streams)?;
        let of_streams = (0..shared.streams.len()).map(|stream| judge(streams, stream)).collect();
        Some(Fields { own, of_streams, of_rows: shared.of_rows })
    }

    #[inline]
    fn of_stream(&self, row: usize) -> Option<&T> {
        self.of_rows.get(row).map(|stream| &self.of_streams[*stream as usize])
    }
}

/// Returns the mask of the `rows` whose value for `key` passes. The key is looked up in the row's stream, and then in
/// the row's own fields. Like the other `of_` functions, returns `None` for a column of an unexpected type.
fn of_entry(column: &dyn Array, key: &str, test: &CompiledTest, rows: &BooleanBuffer) -> Option<BooleanBuffer> {
    let outcome = |maps: Maps<'_>, row| maps.find(row, key).map(|at| test.passes_text(text_at(maps.values, at)));
    let fields = Fields::new(column, outcome)?;
    Some(keep(rows, |row| {
        let of_stream = fields.of_stream(row).copied().flatten();
        of_stream.or_else(|| outcome(fields.own, row)).unwrap_or_else(|| test.passes_null())
    }))
}

/// Keeps every row that has a field about a logged exception. Such rows are few, so their text is not tested.
///
/// The other rows have an empty exception text, and are dropped. That is right only if the empty text fails the test.
/// If it passes, the function returns `None`, and the caller keeps every row.
fn of_exception(column: &dyn Array, test: &CompiledTest, rows: &BooleanBuffer) -> Option<BooleanBuffer> {
    let has_one = |maps: Maps<'_>, row| maps.entries(row).any(|at| is_exception_key(maps.keys.value(at).as_bytes()));
    let fields = Fields::new(column, has_one).filter(|_| !test.passes_text(Some("")))?;
    Some(keep(rows, |row| fields.of_stream(row) == Some(&true) || has_one(fields.own, row)))
}

/// Returns the mask of the `rows` in which any item passes. The items are the elements of a list, the values of a map,
/// or the attribute values in a list of events or links.
fn of_items(column: &dyn Array, test: &CompiledTest, rows: &BooleanBuffer) -> Option<BooleanBuffer> {
    let of_children = |offsets: &[i32], items: &dyn Array| {
        let items_of = |row: usize| offsets[row] as usize..offsets[row + 1] as usize;
        let all = offsets[0] as usize..offsets[rows.len()] as usize;
        // Items that are not texts, such as events, have items of their own. Test those, and map the results to rows.
        let Some(texts) = items.as_string_opt::<i32>() else {
            let found = of_items(&items.slice(all.start, all.len()), test, &BooleanBuffer::new_set(all.len()))?;
            return Some(among(rows, rows_of(offsets, found.set_indices().map(|item| all.start + item))));
        };
        Some(match test.find(texts, all).filter(|_| !are_few(rows)) {
            Some(found) => among(rows, rows_of(offsets, found)),
            None => keep(rows, |row| items_of(row).any(|at| test.passes_text(text_at(texts, at)))),
        })
    };
    match column.data_type() {
        DataType::Map(..) => of_children(column.as_map().value_offsets(), column.as_map().values()),
        DataType::List(_) => of_children(column.as_list::<i32>().value_offsets(), column.as_list::<i32>().values()),
        DataType::Struct(_) => match FieldsColumn::of(column) {
            Some(FieldsColumn { own, shared: Some(shared) }) => {
                let streams = of_items(shared.streams, test, &BooleanBuffer::new_set(shared.streams.len()))?;
                Some(&of_items(own, test, rows)? | &keep(rows, |row| streams.value(shared.of_rows[row] as usize)))
            }
            _ => of_items(column.as_struct().column_by_name(ATTRIBUTES)?, test, rows),
        },
        _ => None,
    }
}

/// Maps the ascending indexes of list items to the rows that contain the items.
fn rows_of(offsets: &[i32], items: impl Iterator<Item = usize>) -> impl Iterator<Item = usize> {
    items.scan(0, |row, item| {
        *row += offsets[*row + 1..].iter().take_while(|end| **end as usize <= item).count();
        Some(*row)
    })
}

/// Copies a column of maps with only the `wanted` keys. Returns `None` if the column has another type.
fn with_keys(column: &dyn Array, wanted: &BTreeSet<String>) -> Option<Result<ArrayRef, ArrowError>> {
    fn pairs<'a>(
        maps: Maps<'a>,
        row: usize,
        wanted: &BTreeSet<String>,
    ) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
        let entries = maps.entries(row).filter(move |at| wanted.contains(maps.keys.value(*at)));
        entries.map(move |at| (maps.keys.value(at), text_at(maps.values, at)))
    }
    let fields = Fields::new(column, |maps, stream| Vec::from_iter(pairs(maps, stream, wanted)))?;
    let mut keys = StringBuilder::new();
    let mut values = StringBuilder::new();
    let offsets = OffsetBuffer::from_lengths((0..column.len()).map(|row| {
        let mut count = 0;
        for (key, value) in pairs(fields.own, row, wanted).chain(fields.of_stream(row).into_iter().flatten().copied()) {
            keys.append_value(key);
            values.append_option(value);
            count += 1;
        }
        count
    }));
    let (entry, _, entries, _, is_sorted) = FieldsColumn::of(column)?.own.clone().into_parts();
    let parts: Vec<ArrayRef> = vec![Arc::new(keys.finish()), Arc::new(values.finish())];
    let entries = StructArray::try_new(entries.fields().clone(), parts, None);
    Some(
        entries
            .and_then(|entries| Ok(Arc::new(MapArray::try_new(entry, offsets, entries, None, is_sorted)?) as ArrayRef)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hot::pushdown::{Test, TextTest};
    use metlog_model::table::{RowBuilder, Table, samples};

    #[test]
    fn samples_that_share_their_texts_are_selected_by_them() {
        let mut rows = samples::Rows::default();
        let series = ["up", "load"].map(|name| rows.add_series(name.as_bytes(), [name, "", "", "{}"]));
        for time in 0..5 {
            rows.push_sample(series[time as usize % 2], time, None);
        }
        let batch = rows.finish_compact().unwrap().slice(1, 4);
        assert_ne!(batch.schema(), Table::Samples.schema());
        let is_up = Condition::Is(Operand::Column("name".into()), Test::Text(TextTest::OneOf(["up".into()].into())));
        let compiled = CompiledPushdown::new(&Pushdown { conditions: vec![is_up], keys: None });
        assert_eq!(Vec::from_iter(compiled.select(&batch).set_indices()), [1, 3]);
        let finished = compiled.finish(&batch).unwrap();
        assert_eq!(finished.schema(), Table::Samples.schema());
        assert_eq!(finished["name"].as_string::<i32>(), &StringArray::from(vec!["load", "up", "load", "up"]));
    }
}
