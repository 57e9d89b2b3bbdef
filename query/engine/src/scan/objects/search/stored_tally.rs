//! Answers an aggregate for a row group from the [`Tally`] in the search index, without reading any rows.
//!
//! A tally has a count for each group of rows with equal keys, such as the service and the minute.
//!
//! The tally must have every key that the query depends on. Also, no time bucket or end of the query's time range may
//! split one of the tally's groups. For example, a group with rows from 10:00:05 to 10:00:50 can be used for a chart by
//! minute, but not for a range that begins at 10:00:30. If the tally is not enough, the rows are read, with the same
//! result.
use super::condition::{Columns, Expression, Input, TOKENS};
use super::keys::{Key, Keys};
use super::named::{Outcomes, first_values};
use super::rows::{Reader, RowRange};
use super::tally::{Group, Tallied, Totals};
use super::{Condition, depends_only_on_row};
use crate::scan::objects::metrics::Rows;
use arrow::array::StringArray;
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Schema};
use datafusion::error::Result;
use metlog_catalog::search::tally::{Detail, Tally, TallyColumn, Value};
use metlog_catalog::search::{Column, Section};
use metlog_read::fields::keys_by_name;
use metlog_read::filter::Comparison;

/// What a stored tally must provide to answer a scan.
pub(super) struct Wanted {
    totals: Totals,
    keys: Keys,
    /// The subset of `keys` that the conditions depend on. The tally must know these values for every group.
    of_conditions: Keys,
}

impl Wanted {
    /// Works out the scan's requirements. Returns `None` if no stored tally can answer the scan.
    pub(super) fn new(
        totals: Totals,
        columns: &[Expression],
        conditions: &[Condition],
        table: &Schema,
    ) -> Option<Wanted> {
        let conditions = || conditions.iter().map(|condition| &condition.expr);
        conditions().all(depends_only_on_row).then_some(())?;
        let keys = totals.keys(columns, conditions(), table)?;
        let may_be_stored = keys.values.iter().all(|key| {
            matches!(
                key.input,
                Input::Field { .. } | Input::Named { .. } | Input::NamedValue { .. } | Input::Label { .. }
            ) && key.input.column() != TOKENS
        });
        may_be_stored.then_some(Wanted { totals, keys, of_conditions: Keys::from_exprs(conditions(), table)? })
    }
}

/// Returns the tally's column for `key`, if the column is detailed enough.
fn find<'t>(tally: &'t Tally, key: &Key) -> Option<&'t TallyColumn> {
    let map_key = if let Input::Field { key, .. } = &key.input { Some(key) } else { None };
    let mut columns = tally.columns.iter().filter(|it| it.name == key.input.column() && it.key.as_ref() == map_key);
    // A tally may store a column twice, the second time in more detail. A query may likewise need one column in two
    // levels of detail, but only one version can be loaded. So always take the last version, which is the most
    // detailed.
    let column = columns.next_back()?;
    [Detail::Whole, key.detail].contains(&column.detail).then_some(column)
}

/// Converts a column of a tally with `groups` groups to the type that expressions expect. Values that the tally did not
/// record (`Value::Unknown`) become nulls.
fn decode(column: &TallyColumn, groups: usize, table: &Schema) -> Option<Column> {
    let texts = column.values.iter().map(|value| if let Value::Text(text) = value { Some(text) } else { None });
    let data_type = match column.key {
        Some(_) => &DataType::Utf8,
        None => table.field_with_name(&column.name).ok()?.data_type(),
    };
    let strictly = CastOptions { safe: false, ..CastOptions::default() };
    let values = cast_with_options(&StringArray::from_iter(texts), data_type, &strictly).ok()?;
    let codes = match values.null_count() == values.len() {
        true => Vec::new(),
        false => (0..groups).map(|group| column.code(group)).collect(),
    };
    Some(Column { values, codes })
}

/// Returns a field of the map `column`, if the tally has its whole value for every group.
fn whole_field(tally: &Tally, column: &str, key: &str, table: &Schema) -> Option<Column> {
    let input = Input::Field { column: column.to_owned(), key: key.to_owned() };
    let field = find(tally, &Key { input, detail: Detail::Whole })?;
    decode(field, tally.counts.len(), table).filter(|_| !field.values.contains(&Value::Unknown))
}

/// Returns each group's value for a short name, or `None` unless the tally has all such fields of the map `column`.
fn value_by_name(tally: &Tally, section: &Section, column: &str, name: &str, table: &Schema) -> Option<Column> {
    let keys = keys_by_name(name, section.map(column)?.keys.as_ref()?);
    let fields: Vec<Column> = keys.iter().map(|key| whole_field(tally, column, key, table)).collect::<Option<_>>()?;
    first_values(&fields)
}

/// Tests each group's fields of a short name. Returns `None` unless the tally has all such fields of the map `column`.
fn by_name(tally: &Tally, section: &Section, column: &str, comparison: &Comparison, table: &Schema) -> Option<Column> {
    let mut outcomes = Outcomes::new(comparison, tally.counts.len())?;
    for key in section.map(column)?.keys.as_ref()? {
        if outcomes.test.covers(key) {
            outcomes.add(key, &whole_field(tally, column, key, table)?)?;
        }
    }
    Some(outcomes.finish())
}

/// A stored tally, converted to the columns on which the scan's expressions are evaluated.
struct Decoded {
    columns: Columns,
    /// The groups for which the tally has every needed value.
    known: Vec<Group>,
    /// The groups for which the tally lacks a value that the projection needs. The conditions can still be evaluated
    /// for these groups.
    unknown: Vec<Group>,
}

impl Decoded {
    /// Decodes `tally`, or returns `None` if the tally is too coarse for the scan.
    fn from_tally(tally: &Tally, section: &Section, wanted: &Wanted, table: &Schema) -> Option<Decoded> {
        let count = tally.counts.len();
        let mut columns = Columns::new();
        let mut incomplete = Vec::new();
        for key in &wanted.keys.values {
            if let Input::Named { column, comparison } = &key.input {
                columns.insert(key.input.clone(), by_name(tally, section, column, comparison, table)?);
                continue;
            }
            if let Input::NamedValue { column, name } = &key.input {
                columns.insert(key.input.clone(), value_by_name(tally, section, column, name, table)?);
                continue;
            }
            let column = find(tally, key)?;
            if column.values.contains(&Value::Unknown) {
                (!wanted.of_conditions.values.contains(key)).then_some(())?;
                incomplete.push(column);
            }
            columns.insert(key.input.clone(), decode(column, count, table)?);
        }
        let group = |row: usize| {
            let earliest = tally.earliest[row];
            let latest = tally.latest[row];
            let duration = tally.durations[row].map(|sum| sum as f64);
            let group = Group { row, count: tally.counts[row].into(), earliest, latest, duration };
            wanted.keys.period_of(earliest).contains(&latest).then_some(group)
        };
        let groups: Vec<Group> = (0..count).map(group).collect::<Option<_>>()?;
        let is_known =
            |group: &Group| incomplete.iter().all(|it| it.values[it.code(group.row) as usize] != Value::Unknown);
        let (known, unknown) = groups.into_iter().partition(is_known);
        Some(Decoded { columns, known, unknown })
    }
}

impl Reader {
    /// Returns the output for a range of rows, with one row per group of the stored tally. Returns `None` if the rows
    /// must be read instead.
    pub(super) async fn stored_tally(&self, row_range: &RowRange) -> Result<Option<Rows>> {
        let Some(wanted) = &self.search.stored_tally else { return Ok(None) };
        let Some((index, section)) = self.index.as_ref().zip(row_range.section()) else { return Ok(None) };
        let decoded = index
            .tally(section)
            .await
            .and_then(|tally| Decoded::from_tally(&tally, section, wanted, &self.search.table));
        let Some(Decoded { columns, known, unknown }) = decoded else { return Ok(None) };
        let conditions = Vec::from_iter(self.search.conditions.iter().map(|condition| &condition.expr));
        let tallied = Tallied::new(&self.search, wanted.totals, &conditions, columns, 0)?;
        // Unknown values do not matter in groups that the conditions exclude. For example, a query for outgoing calls
        // excludes server spans, so it needs no values for the groups of such spans.
        if !unknown.is_empty() && !tallied.batch(&unknown).is_ok_and(|passed| passed.num_rows() == 0) {
            return Ok(None);
        }
        self.search.counters.stored_tallies.add(1);
        Ok(Some(self.rows_of(known, tallied)))
    }
}
