//! Finds the few hot rows that have some value, such as a trace ID or a tag, so that only they are copied to a worker.
//!
//! It may find too many: the query applies its filters again.
use crate::output::batch_bytes;
use crate::scan::text_set::TextSet;
use crate::scan::time_range::Times;
use crate::scan::wanted::{self, text};
use arrow::array::{Array, AsArray, BooleanArray, BooleanBufferBuilder, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{concat_batches, filter_record_batch};
use arrow::datatypes::{DataType, TimestampMicrosecondType};
use arrow::error::ArrowError;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use metlog_model::hot::HotRows;
use metlog_model::table::Table;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// With more matches than this, the rows are streamed as usual.
const ROWS_MAX: usize = 8 * 1024;
const BYTES_MAX: usize = 4 << 20;
/// These bound the request, and the work that it causes in the server.
const CLAUSES_MAX: usize = 8;
const CLAUSE_BYTES_MAX: usize = 48 << 10;

/// Values by column, of which a row must have one: as the column's value, or in one of its maps.
type Clause = BTreeMap<String, BTreeSet<String>>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Lookup {
    table: String,
    columns: Vec<usize>,
    /// The first and last µs.
    times: Option<(i64, i64)>,
    clauses: Vec<Clause>,
}

impl Lookup {
    /// For these columns of the rows that pass `filters`; `None` if those require no value.
    pub(crate) fn of(table: Table, columns: &[usize], filters: &[Expr]) -> Option<Lookup> {
        let of_maps = wanted::clauses(filters).into_iter().filter_map(|terms| {
            terms.into_iter().map(|term| Some((term.column, term.map_value?))).collect::<Option<Vec<_>>>()
        });
        let clause = |values: Vec<(String, String)>| {
            if values.iter().map(|(_, value)| value.len() + 1).sum::<usize>() > CLAUSE_BYTES_MAX {
                return None;
            }
            let mut clause = Clause::new();
            for (column, value) in values {
                table.schema().index_of(&column).ok()?;
                clause.entry(column).or_default().insert(value);
            }
            Some(clause)
        };
        // Values of maps come first: they tend to be rarer than those of columns.
        let clauses: Vec<Clause> =
            of_maps.chain(filters.iter().filter_map(equalities)).filter_map(clause).take(CLAUSES_MAX).collect();
        let times = Times::of(table.definition().time, filters).range();
        (!clauses.is_empty()).then(|| Lookup {
            table: table.name().to_owned(),
            columns: columns.to_vec(),
            times,
            clauses,
        })
    }

    /// The rows in memory that may match; `None` if there are too many.
    pub(crate) fn apply(&self, rows: &HotRows) -> Result<Option<RecordBatch>, ArrowError> {
        let table = Table::from_name(&self.table).ok_or_else(|| super::missing("table"))?;
        let sets = |clause: &Clause| Vec::from_iter(clause.values().cloned().map(TextSet::new));
        let sets: Vec<Vec<TextSet>> = self.clauses.iter().map(sets).collect();
        let mut found = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        for batch in &rows.batches[table] {
            let matches = self.matches(batch, table, &sets).ok_or_else(|| super::missing("column"))?;
            let new = matches.count_set_bits();
            count += new;
            if count > ROWS_MAX {
                return Ok(None);
            }
            if new > 0 {
                let batch = filter_record_batch(&batch.project(&self.columns)?, &BooleanArray::new(matches, None))?;
                bytes += batch_bytes(&batch);
                found.push(batch);
            }
            if bytes > BYTES_MAX {
                return Ok(None);
            }
        }
        concat_batches(&Arc::new(table.schema().project(&self.columns)?), &found).map(Some)
    }

    fn matches(&self, batch: &RecordBatch, table: Table, sets: &[Vec<TextSet>]) -> Option<BooleanBuffer> {
        let times = batch.column_by_name(table.definition().time)?.as_primitive_opt::<TimestampMicrosecondType>()?;
        let times = times.values();
        let (first, last) = self.times.unwrap_or((i64::MIN, i64::MAX));
        let mut matches = BooleanBuffer::collect_bool(times.len(), |row| (first..=last).contains(&times[row]));
        for (clause, sets) in self.clauses.iter().zip(sets) {
            if matches.count_set_bits() == 0 {
                break;
            }
            let mut any = BooleanBuffer::new_unset(times.len());
            for (column, values) in clause.keys().zip(sets) {
                any = &any | &rows_with(batch.column_by_name(column)?, values);
            }
            matches = &matches & &any;
        }
        Some(matches)
    }
}

/// The columns and values of a filter that only compares columns with texts, and needs one of them to be equal.
fn equalities(filter: &Expr) -> Option<Vec<(String, String)>> {
    let equal = |column: &Expr, value: &Expr| Some((column.try_as_col()?.name.clone(), text(value)?.to_owned()));
    match filter {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            Some(vec![equal(left, right).or_else(|| equal(right, left))?])
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            Some([equalities(left)?, equalities(right)?].concat())
        }
        Expr::InList(list) if !list.negated => list.list.iter().map(|value| equal(&list.expr, value)).collect(),
        _ => None,
    }
}

/// The rows that have one of the values, at any depth. All rows, if the array is of a type that is not searched.
fn rows_with(array: &dyn Array, values: &TextSet) -> BooleanBuffer {
    let of_items = |offsets: &[i32], items: &dyn Array| {
        let first = offsets[0] as usize;
        let end = offsets[array.len()] as usize;
        let mut rows = BooleanBufferBuilder::new(array.len());
        let mut row = 0;
        rows.append_n(array.len(), false);
        for item in rows_with(&items.slice(first, end - first), values).set_indices() {
            row += offsets[row + 1..].iter().take_while(|end| **end as usize <= first + item).count();
            rows.set_bit(row, true);
        }
        rows.finish()
    };
    match array.data_type() {
        DataType::Utf8 => {
            let texts = array.as_string::<i32>();
            BooleanBuffer::collect_bool(texts.len(), |row| values.contains(texts.value(row)))
        }
        DataType::Map(..) => of_items(array.as_map().value_offsets(), array.as_map().values()),
        DataType::List(_) => of_items(array.as_list::<i32>().value_offsets(), array.as_list::<i32>().values()),
        DataType::Struct(_) => {
            let maps = array.as_struct().columns().iter().filter(|part| part.data_type().is_nested());
            maps.fold(BooleanBuffer::new_unset(array.len()), |rows, map| &rows | &rows_with(map, values))
        }
        _ => BooleanBuffer::new_set(array.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::tests::{rows::batch, span};
    use crate::trace::{Attribute, Event, Span, TraceId};
    use datafusion::prelude::{col, lit};
    use metlog_model::table::TableMap;

    /// Spans 1 to `count` of traces 0 to 9. Some have an attribute `user`, and some an event with one.
    fn spans(count: u64) -> HotRows {
        let user = |id: u64, every| {
            Vec::from_iter(id.is_multiple_of(every).then(|| Attribute::text("user", format!("u{id}"))))
        };
        let of = |id: u64| Span {
            trace_id: TraceId(u128::from(id % 10) + 1),
            attributes: user(id, 2),
            events: vec![Event { attributes: user(id, 3), ..Event::default() }; id as usize % 4],
            ..span(id, 0, id * 1_000, id * 1_000 + 1)
        };
        let all = batch(&Vec::from_iter((1..=count).map(of)));
        let mut batches = TableMap::default();
        batches[Table::Spans] = vec![all.slice(0, 7), all.slice(7, all.num_rows() - 7)];
        HotRows { listener: "a".into(), first_segment: 0, batches, cold: Vec::new() }
    }

    /// The µs at which the spans start, which are their numbers.
    fn found(lookup: &Lookup, rows: &HotRows) -> Option<Vec<i64>> {
        Some(lookup.apply(rows).unwrap()?.column(0).as_primitive::<TimestampMicrosecondType>().values().to_vec())
    }

    fn of(filters: &[Expr]) -> Option<Lookup> {
        Lookup::of(Table::Spans, &[Table::Spans.schema().index_of("timestamp").unwrap()], filters)
    }

    #[test]
    fn finds_the_spans_of_traces_unless_there_are_too_many() {
        let is = |trace| col("trace_id").eq(lit(TraceId(trace).to_string()));
        assert_eq!(found(&of(&[is(4).or(is(10))]).unwrap(), &spans(20)), Some(vec![3, 9, 13, 19]));
        assert_eq!(found(&of(&[is(4), is(10)]).unwrap(), &spans(20)), Some(Vec::new()));
        assert_eq!(
            found(&of(&[(1..=10).map(is).reduce(Expr::or).unwrap()]).unwrap(), &spans(ROWS_MAX as u64 + 1)),
            None
        );
        for filter in [is(4).or(col("name").not_eq(lit("x"))), !is(4), col("dt").eq(lit("2026-01-02"))] {
            assert!(of(&[filter]).is_none());
        }
    }

    #[test]
    fn finds_values_in_maps_and_in_those_of_events() {
        let users: BTreeSet<String> = [2, 3, 5, 9, 12, 14, 15].map(|id| format!("u{id}")).into();
        for (columns, times, expected) in [
            (&["attributes"][..], None, vec![2, 12, 14]),
            (&["events"], None, vec![3, 9, 15]),
            (&["attributes", "events", "links"], Some((3, 14)), vec![3, 9, 12, 14]),
        ] {
            let clauses = vec![columns.iter().map(|column| ((*column).to_owned(), users.clone())).collect()];
            let lookup = Lookup { times, clauses, ..of(&[col("name").eq(lit("x"))]).unwrap() };
            assert_eq!(found(&lookup, &spans(20)), Some(expected), "{columns:?}");
        }
    }
}
