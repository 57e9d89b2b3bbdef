//! Finds the rows of a stored Parquet object that match conditions on texts, maps and labels, before any row is
//! decoded.
//!
//! A *label* is a column with few distinct values, such as `logger`. A *field* is a map entry, such as `fields['app']`.
//! A *dictionary* lists the distinct values of a label or field, so that a condition is tested once per value instead
//! of once per row. A row's *code* is its index into a dictionary. An *input* is a value that a condition or the output
//! needs from each row, such as a field, and is loaded as a dictionary with codes. The *selection* is the set of rows
//! that may still match.
//!
//! Take `select payload from messages where fields['app'] = 'shop'`. The search has three steps:
//!
//! 1. The object's search [`index`] rules out the blocks of rows that lack `app=shop`. Without an index, the pages that
//!    lack the value `shop` are skipped. If the query has a time range, messages outside it are then dropped by
//!    [`times`].
//! 2. Where possible, each [`condition`] is tested on a dictionary, here that of `fields['app']`. The dictionary comes
//!    from the index or from the object's [`pages`].
//! 3. The remaining rows are decoded, here only their `payload`. DataFusion decodes the rows if conditions are left to
//!    apply; otherwise the rows are decoded [directly](decode).
//!
//! Step 3 has shortcuts. Nothing is decoded if the dictionaries have all that the [`output`] needs. A part of the
//! output that depends on one field can be [`derived`] from that field's dictionary. And for an aggregate, the scan may
//! return a [`tally`]: one row, with a count, for each combination of values.
//!
//! If the index has a [stored tally](stored_tally) that is detailed enough for the aggregate, all steps are skipped.
//!
//! **Invariant.** Steps 1 and 2 are optional. Step 3 applies any condition that is left, with the same result.
mod condition;
mod decode;
mod derived;
mod index;
mod inputs;
pub(crate) mod keys;
mod lookup;
mod named;
mod output;
pub(super) mod pages;
mod rows;
mod selection;
mod stored_tally;
pub(crate) mod tally;
mod times;
mod traces;
mod words;

pub(crate) use traces::rows_of_traces;

use super::ObjectScan;
use super::metrics::{
    BYTES_SCANNED, GROUPS_PRUNED, GROUPS_SEARCHED, INDEXES, ROWS_PRUNED_INDEX, ROWS_PRUNED_VALUES, Rows,
    STORED_TALLIES, ScanMetrics, TALLIED_GROUPS, Tracked,
};
use super::piece::{Partition, Piece};
use arrow::array::AsArray;
use arrow::datatypes::{Int64Type, Schema, SchemaRef};
use condition::{Expression, Input, Leaf, Test, relocate};
use datafusion::error::Result;
use datafusion::physical_expr::split_conjunction;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr_common::physical_expr::{is_volatile, snapshot_generation};
use datafusion::physical_plan::metrics::{Count, ExecutionPlanMetricsSet, MetricBuilder};
use derived::Derived;
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::table::Table;
use rows::Reader;
use std::sync::Arc;
use tally::Totals;

/// Returns false for volatile expressions such as `random()`, and for dynamic filters.
pub(super) fn depends_only_on_row(expr: &Expression) -> bool {
    !is_volatile(expr) && snapshot_generation(expr) == 0
}

/// Returns the fields that `expressions` read from maps. A map that is also needed whole is left out, since that map
/// must be decoded anyway.
fn fields_of(expressions: &[Expression], schema: &Schema) -> Result<Vec<Input>> {
    let mut fields = Vec::new();
    let mut whole = Vec::new();
    for expr in expressions {
        relocate(expr, schema, |leaf| {
            match leaf {
                Ok(field) => fields.extend((!fields.contains(&field)).then_some(field)),
                Err(column) => whole.push(column.name().to_owned()),
            }
            Some(0)
        })?;
    }
    fields.retain(|field| whole.iter().all(|column| column != field.column()));
    Ok(fields)
}

/// Returns true if `expressions` need only some fields of a map, so that a scan may avoid decoding the map.
pub(crate) fn takes_fields(expressions: &[Expression], schema: &Schema) -> Result<bool> {
    Ok(!fields_of(expressions, schema)?.is_empty())
}

/// One of the conditions that a scan's filter joins with `AND`.
struct Condition {
    expr: Expression,
    /// The condition in a form that can be tested on dictionaries, if it has such a form.
    test: Option<Test>,
    /// Whether DataFusion has pushed the condition into the Parquet reader, which can then filter while decoding.
    is_pushed_to_parquet: bool,
    /// Whether this is the dynamic filter of a sort by a field. The filter tightens while the scan runs, so each range
    /// of rows is tested against the current version.
    is_sort_by_field: bool,
    /// Whether the condition reads the column [`ObjectSearch::time`].
    uses_time: bool,
    /// Whether the condition can be dropped once rows have been chosen by [`times`]. That holds for a plain time range.
    /// It also holds for the dynamic filter of a sort by time, because the sort itself discards any row that is too
    /// old.
    is_settled_by_time: bool,
}

impl Condition {
    fn leaves(&self) -> impl Iterator<Item = &Leaf> {
        self.test.iter().flat_map(Test::leaves)
    }

    /// Ranks the condition by its most costly input, from 0 for labels to 3 for all fields. Returns `None` if the
    /// condition cannot be tested on dictionaries.
    fn cost(&self) -> Option<u8> {
        let cost = |leaf: &Leaf| match leaf.input {
            Input::Label { .. } | Input::Derived { .. } => 0,
            Input::Field { .. }
            | Input::Named { .. }
            | Input::NamedValue { .. }
            | Input::Number { .. }
            | Input::Pattern { .. }
            | Input::Exceptions { .. } => 1,
            Input::Text { .. } | Input::HasValue { .. } => 2,
            Input::HasMatch { .. } => 3,
        };
        self.leaves().map(cost).max()
    }
}

/// The conditions and output of a scan, analysed once for all the pieces that one partition (parallel task) of the scan
/// searches.
pub(super) struct ObjectSearch {
    conditions: Vec<Condition>,
    projection: Vec<Expression>,
    /// The fields that the projection needs.
    fields: Vec<Input>,
    /// The parts of the projection that can be computed once per value of a dictionary.
    derived: Vec<Derived>,
    /// Set if the scan may return tallies. Says which output columns take the count and the other totals of a group.
    totals: Option<Totals>,
    /// Set if a tally that is stored in the index may replace reading a row group. Says what such a tally must have.
    stored_tally: Option<stored_tally::Wanted>,
    /// Whether to read search indexes. False if reading them would cost requests and save nothing.
    uses_index: bool,
    /// The time column, if the table's rows are chosen by time before other conditions are tested.
    time: Option<&'static str>,
    /// The schema that the expressions refer to. `schema` is the schema of the output.
    table: SchemaRef,
    schema: SchemaRef,
    counters: Counters,
}

/// Counts of the work done, summed over all pieces that a search reads.
struct Counters {
    output_rows: Count,
    bytes_scanned: Count,
    groups_pruned: Count,
    groups_searched: Count,
    indexes: Count,
    rows_pruned_index: Count,
    rows_pruned_values: Count,
    stored_tallies: Count,
    tallied_groups: Count,
    _tracked: Tracked,
}

impl Counters {
    fn new(scan: &Arc<ScanMetrics>) -> Counters {
        let metrics = ExecutionPlanMetricsSet::new();
        let counter = |name: &'static str| MetricBuilder::new(&metrics).counter(name, 0);
        Counters {
            output_rows: MetricBuilder::new(&metrics).output_rows(0),
            bytes_scanned: counter(BYTES_SCANNED),
            groups_pruned: counter(GROUPS_PRUNED),
            groups_searched: counter(GROUPS_SEARCHED),
            indexes: counter(INDEXES),
            rows_pruned_index: counter(ROWS_PRUNED_INDEX),
            rows_pruned_values: counter(ROWS_PRUNED_VALUES),
            stored_tallies: counter(STORED_TALLIES),
            tallied_groups: counter(TALLIED_GROUPS),
            _tracked: scan.track(metrics),
        }
    }
}

impl ObjectSearch {
    /// Prepares a search for `scan`. Returns `None` if DataFusion's reader would do as well without one.
    pub(super) fn for_scan(scan: &ObjectScan) -> Result<Option<ObjectSearch>> {
        let source = &scan.config.file_source;
        let table = Arc::clone(source.table_schema().table_schema());
        let stored = scan.objects().first().map(|object| object.path.table);
        let filter = source.filter();
        // Only the labels of messages are tested on dictionaries. Other tables are sorted by their labels, so the bounds
        // in the Parquet footer let DataFusion skip more rows than such a test would.
        let labels = if stored == Some(Table::Messages) { &metlog_read::label_columns::ALL[..] } else { &[] };
        let time = stored.filter(|table| *table == Table::Messages).map(|table| table.definition().time);
        let parquet_filters = filter.iter().flat_map(split_conjunction).map(|expr| (expr, true));
        let condition = |(expr, is_pushed_to_parquet): (&Expression, bool)| {
            let test = depends_only_on_row(expr).then(|| Test::from_expr(expr, &table, labels)).flatten();
            let uses_time = collect_columns(expr).iter().any(|column| Some(column.name()) == time);
            let is_settled_by_time = time.filter(|_| uses_time).is_some_and(|time| match snapshot_generation(expr) {
                0 => times::Interval::from_condition(expr, time).is_exact,
                _ => scan.reading.newest_rows > 0,
            });
            Condition {
                expr: Arc::clone(expr),
                test,
                is_sort_by_field: scan.is_sort_by_field(expr),
                is_pushed_to_parquet,
                uses_time,
                is_settled_by_time,
            }
        };
        let mut conditions: Vec<_> =
            parquet_filters.chain(scan.conditions.iter().map(|expr| (expr, false))).map(condition).collect();
        conditions.sort_by_key(|condition| condition.cost().unwrap_or(u8::MAX));
        let projection: Vec<_> = source.projection().into_iter().flat_map(|columns| columns.expr_iter()).collect();
        let fields = fields_of(&projection, &table)?;
        // `order by timestamp desc limit n` decodes only a few of the selected rows. Computing the projection for those
        // rows is cheaper than computing it for a whole dictionary.
        let is_for_newest = scan.reading.newest_rows > 0;
        let derived = if is_for_newest { Vec::new() } else { Derived::find_all(&projection, &table)? };
        // `is_searched`: an index may help, because the scan tests more than labels, sorts by a field, or outputs
        // fields.
        let is_helped =
            |condition: &Condition| condition.is_sort_by_field || condition.cost().is_some_and(|cost| cost > 0);
        let is_searched = conditions.iter().any(is_helped) || !scan.reading.required.is_empty() || !fields.is_empty();
        // The rows of the `metrics` table are sorted by name, so the footer's bounds on `name` rule out more than the
        // index does. A scan that filters on `name` therefore does not search the index.
        let is_by_name = stored == Some(Table::Metrics)
            && filter.iter().flat_map(collect_columns).any(|column| column.name() == "name");
        let totals = scan.reading.totals;
        let stored_tally =
            totals.and_then(|totals| stored_tally::Wanted::new(totals, &projection, &conditions, &table));
        let uses_index = (is_searched && !is_by_name) || stored_tally.is_some();
        // Even without an index, a search can tally rows, test labels, choose by time, or apply the conditions that
        // DataFusion's reader does not accept.
        let is_needed = is_searched
            || totals.is_some()
            || conditions.iter().any(|it| it.test.is_some() || it.uses_time || !it.is_pushed_to_parquet);
        let schema = scan.config.projected_schema()?;
        Ok((is_needed && scan.reading.rows.is_empty()).then(|| ObjectSearch {
            conditions,
            projection,
            fields,
            derived,
            totals,
            stored_tally,
            uses_index,
            time,
            table,
            schema,
            counters: Counters::new(&scan.metrics),
        }))
    }

    /// Returns true if `input` is needed by the projection, or by a condition from index `first_condition` on.
    fn needs(&self, input: &Input, first_condition: usize) -> bool {
        let mut leaves = self.conditions[first_condition..].iter().flat_map(Condition::leaves);
        self.fields.contains(input)
            || self.derived.iter().any(|part| part.input == *input)
            || leaves.any(|leaf| leaf.input == *input || leaf.of_number.as_ref().is_some_and(|it| it.input == *input))
    }

    /// Returns true if the search keeps fields in memory for a whole range of rows, even while it waits for the store.
    pub(super) fn holds_columns(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Searches a piece, and streams the matching rows.
    pub(super) fn read(self: &Arc<Self>, partition: &Arc<Partition>, piece: Piece) -> Rows {
        let output_rows = self.counters.output_rows.clone();
        let totals = self.totals;
        let latest = partition.scan.reading.latest_times.get(&piece.object.path);
        let reader = Arc::new(Reader::new(Arc::clone(self), Arc::clone(partition), piece));
        if latest.is_some_and(|latest| reader.interval().starts_after(*latest)) {
            return stream::empty().boxed();
        }
        let row_ranges = stream::once(Arc::clone(&reader).row_ranges());
        let row_ranges = row_ranges.map_ok(|all| stream::iter(all.into_iter().map(Result::Ok))).try_flatten();
        let batches = row_ranges.and_then(move |row_range| Arc::clone(&reader).read(row_range)).try_flatten();
        let batches = batches.try_filter(move |batch| {
            let counts = totals.map(|totals| batch.column(totals.count).as_primitive::<Int64Type>().values());
            output_rows.add(counts.map_or(batch.num_rows(), |counts| counts.iter().sum::<i64>() as usize));
            std::future::ready(batch.num_rows() > 0)
        });
        batches.boxed()
    }
}
