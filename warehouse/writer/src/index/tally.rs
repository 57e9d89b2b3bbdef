//! Makes the [`Tally`] of a row group: its rows counted by minute and by some labels, so that a chart need not read the
//! rows.
//!
//! The rows are first grouped by minute. Each [`Dimension`], a column or a map's key such as `severity`, then splits
//! the groups in turn, and is left out of the tally if that would make too many groups. For example, 4,000 rows may
//! have up to 500 groups:
//!
//! ```text
//! minute        2 groups
//! severity      6 groups
//! hostname      900 groups, so this dimension is left out
//! ```
use super::Column;
use crate::maps::Maps;
use crate::rows::Rows;
use arrow::array::{Array, ArrayAccessor, AsArray};
use arrow::datatypes::{DataType, Float64Type, Int32Type, Int64Type, TimestampMicrosecondType};
use hashbrown::HashMap;
use metlog_model::time::MINUTE;
use metlog_search::dimensions::{Dimension, OF_TABLES};
use metlog_search::tally::{CONNECTION_NAMES, Detail, Tally, TallyColumn, Value, authority, duration_bucket};

/// The fewest rows that a group must have on average. With fewer, a tally would save little time, and take more than
/// two bytes for each row.
const GROUP_ROWS_MIN: usize = 8;

/// A row's value for a dimension, reduced to the [`Detail`] that the tally keeps. Of a URL, for example, only the host
/// and port are kept.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Cell<'a> {
    Null,
    /// The value is not recorded, and can be anything.
    Unknown,
    Text(&'a str),
    /// The empty text. A column of only those has no memory, and `memcmp` on its address is very slow with AVX-512.
    Empty,
    Integer(i64),
    /// The bits of a `double`.
    Float(u64),
}

/// The values of a dimension.
enum Cells<'a> {
    /// No row has the dimension's key.
    Absent,
    /// Gives the value of a row, by its number.
    ByRow(Box<dyn Fn(u32) -> Cell<'a> + 'a>),
}

/// The rows, grouped by their values for the dimensions so far.
#[derive(Clone)]
struct Groups {
    /// Each row's group.
    of_rows: Vec<u32>,
    /// Each group's first row.
    firsts: Vec<u32>,
}

impl Groups {
    /// Splits the groups by the value that `cell` gives each row. Returns `None` if that makes too many groups. A row
    /// with the same value as its group's first row stays in the group, which saves hashing.
    fn split<'a>(&self, cell: &dyn Fn(u32) -> Cell<'a>) -> Option<Groups> {
        let Groups { mut of_rows, mut firsts } = self.clone();
        let groups_max = of_rows.len() / GROUP_ROWS_MIN;
        let of_firsts = Vec::from_iter(firsts.iter().map(|row| cell(*row)));
        let mut added = HashMap::new();
        for (row, group) in (0..).zip(&mut of_rows) {
            let value = cell(row);
            if value != of_firsts[*group as usize] {
                *group = *added.entry((*group, value)).or_insert_with(|| {
                    firsts.push(row);
                    firsts.len() as u32 - 1
                });
                (firsts.len() <= groups_max).then_some(())?;
            }
        }
        Some(Groups { of_rows, firsts })
    }

    /// Renumbers the groups in the order of their first rows. Neighbouring groups are then alike, and compress well.
    fn sorted(mut self) -> Groups {
        self.firsts.sort_unstable();
        let mut numbers = vec![0; self.firsts.len()];
        for (number, first) in (0..).zip(&self.firsts) {
            numbers[self.of_rows[*first as usize] as usize] = number;
        }
        self.of_rows.iter_mut().for_each(|group| *group = numbers[*group as usize]);
        self
    }

    fn column(&self, dimension: &Dimension, cells: &Cells<'_>) -> TallyColumn {
        let mut values = vec![Value::Null];
        let mut codes = Vec::new();
        if let Cells::ByRow(cell) = cells {
            let mut known = HashMap::new();
            values.clear();
            codes.extend(self.firsts.iter().map(|row| {
                *known.entry(cell(*row)).or_insert_with_key(|cell| {
                    values.push(stand_in(*cell, dimension.detail));
                    values.len() as u32 - 1
                })
            }));
        }
        if values.len() == 1 {
            codes.clear();
        }
        let Dimension { column, key, detail, .. } = *dimension;
        TallyColumn { name: column.to_owned(), key: key.map(str::to_owned), detail, values, codes }
    }
}

/// Returns the value to store for a cell.
///
/// A query treats the stored value like a row's real value: for example, it extracts the host from what it takes for a
/// URL. That must give the same cell again, so the host `db:80` is stored as the URL `//db:80`.
fn stand_in(cell: Cell<'_>, detail: Detail) -> Value {
    match cell {
        Cell::Null => Value::Null,
        Cell::Unknown => Value::Unknown,
        Cell::Empty => stand_in(Cell::Text(""), detail),
        Cell::Text(text) if detail == Detail::Authority => Value::Text(format!("//{text}")),
        Cell::Text(text) => Value::Text(text.to_owned()),
        Cell::Integer(number) => Value::Text(number.to_string()),
        Cell::Float(bits) => Value::Text(f64::from_bits(bits).to_string()),
    }
}

/// Reduces a text to `detail`. `?` stands for all the texts that the detail does not tell apart.
fn text_cell(text: &str, detail: Detail) -> Cell<'_> {
    let reduced = match detail {
        Detail::Emptiness if !text.is_empty() => "?",
        Detail::Connection if !CONNECTION_NAMES.contains(&text) => "?",
        Detail::Authority => authority(text),
        _ => text,
    };
    if reduced.is_empty() { Cell::Empty } else { Cell::Text(reduced) }
}

/// The columns of a row group. Rows are looked up by their number in [`Rows`], so the maps must not have been put into
/// the order of writing yet.
#[derive(Clone, Copy)]
struct Source<'a> {
    columns: &'a [Column<'a>],
    rows: &'a Rows,
}

impl<'a> Source<'a> {
    fn column(self, name: &str) -> Option<&'a Column<'a>> {
        self.columns.iter().find(|column| column.field.name() == name)
    }

    /// Returns a function from a row's number to its value in a column; `None` unless `downcast` accepts all the
    /// column's arrays.
    fn values<A: ArrayAccessor + 'a>(
        self,
        name: &str,
        downcast: fn(&'a dyn Array) -> Option<A>,
    ) -> Option<impl Fn(u32) -> Option<A::Item> + use<'a, A>> {
        let arrays: Vec<A> = self.column(name)?.arrays.iter().map(|array| downcast(*array)).collect::<Option<_>>()?;
        Some(move |number| {
            let (batch, row) = self.rows.place(number);
            arrays[batch].is_valid(row).then(|| arrays[batch].value(row))
        })
    }

    /// Returns the values of a dimension; `None` if the column is missing or has an unsupported type.
    fn cells(self, dimension: &Dimension) -> Option<Cells<'a>> {
        let Dimension { column: name, key, detail, .. } = *dimension;
        let column = self.column(name)?;
        if let Some(key) = key {
            return self.entries(column.maps.as_ref()?, key, dimension);
        }
        Some(Cells::ByRow(match column.field.data_type() {
            DataType::Utf8 => {
                let text = self.values(name, |array| array.as_string_opt::<i32>())?;
                Box::new(move |row| text(row).map_or(Cell::Null, |text| text_cell(text, detail)))
            }
            DataType::Int32 => {
                let number = self.values(name, |array| array.as_primitive_opt::<Int32Type>())?;
                Box::new(move |row| number(row).map_or(Cell::Null, |number| Cell::Integer(number.into())))
            }
            DataType::Int64 if detail == Detail::Bucket => {
                let nanos = self.values(name, |array| array.as_primitive_opt::<Int64Type>())?;
                Box::new(move |row| nanos(row).map_or(Cell::Null, |nanos| Cell::Integer(duration_bucket(nanos))))
            }
            DataType::Float64 => {
                let number = self.values(name, |array| array.as_primitive_opt::<Float64Type>())?;
                Box::new(move |row| number(row).map_or(Cell::Null, |number| Cell::Float(number.to_bits())))
            }
            _ => return None,
        }))
    }

    fn entries(self, maps: &'a Maps<'a>, key: &str, dimension: &Dimension) -> Option<Cells<'a>> {
        let Some(key) = maps.keys.iter().position(|it| it.name == key) else { return Some(Cells::Absent) };
        let detail = dimension.detail;
        // A row's first value counts, as in `map['key']`.
        let cell = move |row| {
            let mut fields = maps.rows.get(row).iter().map(|field| &maps.fields[*field as usize]);
            fields.find(|field| field.key as usize == key).map_or(Cell::Null, |field| text_cell(field.value, detail))
        };
        if !dimension.is_of_callee {
            return Some(Cells::ByRow(Box::new(cell)));
        }
        // This key describes what a span calls. Server spans use the same key for their callers, which would make too
        // many groups, so their value is not recorded.
        let kind = self.values("kind", |array| array.as_string_opt::<i32>())?;
        Some(Cells::ByRow(Box::new(move |row| if kind(row) == Some("server") { Cell::Unknown } else { cell(row) })))
    }
}

/// Counts the rows of a row group. Returns `None` for a table without a tally, or if the rows span too many minutes.
pub(super) fn count(columns: &[Column<'_>], rows: &Rows) -> Option<Tally> {
    let source = Source { columns, rows };
    let dimensions = OF_TABLES.into_iter().find(|all| all.iter().all(|it| source.column(it.column).is_some()))?;
    let time = source.values("timestamp", |array| array.as_primitive_opt::<TimestampMicrosecondType>())?;
    let times: Vec<i64> = (0..rows.len() as u32).map(time).collect::<Option<_>>()?;
    let all = Groups { of_rows: vec![0; rows.len()], firsts: vec![0] };
    let mut groups = all.split(&|row| Cell::Integer(times[row as usize].div_euclid(MINUTE)))?;
    // The dimensions that did not make too many groups, with their values.
    let mut kept = Vec::new();
    for dimension in dimensions {
        let Some(cells) = source.cells(dimension) else { continue };
        if let Cells::ByRow(cell) = &cells {
            let Some(finer) = groups.split(cell) else { continue };
            groups = finer;
        }
        kept.push((dimension, cells));
    }
    let groups = groups.sorted();
    let count = groups.firsts.len();
    let mut tally = Tally {
        columns: kept.iter().map(|(dimension, cells)| groups.column(dimension, cells)).collect(),
        counts: vec![0; count],
        earliest: vec![i64::MAX; count],
        latest: vec![i64::MIN; count],
        durations: vec![None; count],
    };
    let with_buckets = kept.iter().find(|(dimension, _)| dimension.detail == Detail::Bucket);
    let duration = with_buckets
        .and_then(|(dimension, _)| source.values(dimension.column, |array| array.as_primitive_opt::<Int64Type>()));
    for ((row, group), time) in (0..).zip(&groups.of_rows).zip(times) {
        let group = *group as usize;
        tally.counts[group] += 1;
        tally.earliest[group] = tally.earliest[group].min(time);
        tally.latest[group] = tally.latest[group].max(time);
        if let Some(nanos) = duration.as_ref().and_then(|duration| duration(row)) {
            *tally.durations[group].get_or_insert(0) += i128::from(nanos);
        }
    }
    Some(tally)
}
