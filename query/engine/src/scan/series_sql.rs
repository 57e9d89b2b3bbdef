//! Lets a table of SQL get its rows from a [`SeriesScan`]: turns conditions into those of the scan, and the scan's
//! batches back into the table's columns.
use crate::functions::short_circuit;
use crate::scan::predicate::{Op, Predicate, Subject, as_text};
use crate::scan::series::{SeriesScan, series_runs};
use crate::scan::tag_condition::TagCondition;
use crate::scan::text_condition::{TextCondition, Values};
use crate::scan::time_range;
use crate::scan::unpartitioned::file_schema;
use arrow::array::{
    ArrayRef, AsArray, BooleanArray, Int32Array, MapBuilder, MapFieldNames, RecordBatch, RecordBatchOptions,
    StringArray, StringBuilder,
};
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{Field, SchemaRef, TimestampMicrosecondType};
use datafusion::catalog::Session;
use datafusion::common::cast::as_boolean_array;
use datafusion::common::{DFSchema, internal_datafusion_err};
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, Operator};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::physical_plan::{ExecutionPlan, PhysicalExpr};
use futures::stream::BoxStream;
use metlog_catalog::rollup::KEYS;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use std::fmt;
use std::sync::Arc;

pub(crate) const TIME: &str = "timestamp";
/// The columns that say when a row was measured.
pub(crate) const TIME_COLUMNS: [&str; 5] = [TIME, "window_start", "window_seconds", "dt", "hour"];
/// The columns whose conditions a scan applies exactly.
const TESTED_COLUMNS: [&str; 3] = ["name", "kind", "hostname"];

/// Returns the columns that are the same in all rows of a series.
pub(crate) fn identity_columns(table: Table) -> &'static [&'static str] {
    if table == Table::Metrics { &KEYS } else { &["labels", "name", "job", "instance"] }
}

pub(crate) fn reads_only(expr: &Expr, columns: &[&str]) -> bool {
    expr.column_refs().iter().all(|column| columns.contains(&column.name.as_str()))
}

/// Returns the columns that a scan must read, so that [`with_columns`] can give those named.
pub(crate) fn stored_columns<'n>(table: Table, names: impl IntoIterator<Item = &'n str>) -> Vec<&'static str> {
    let names = Vec::from_iter(names);
    let is_in_key = |name: &str| table == Table::Metrics && KEYS.contains(&name);
    let all = table.definition().columns.iter().map(|column| column.field.name().as_str());
    all.filter(|name| names.contains(name) && *name != TIME && !is_in_key(name)).collect()
}

/// Returns the text that a predicate tests, and exactly the values that it accepts.
fn accepted(predicate: &Predicate) -> Option<(&Subject, Vec<Values>)> {
    let exactly = |constant| Some(Values::Exactly(as_text(constant)?.to_owned()));
    match predicate {
        Predicate::IsTrue(inner) => accepted(inner),
        Predicate::Or(sides) => {
            let (subject, left) = accepted(&sides[0])?;
            let (other, right) = accepted(&sides[1])?;
            (subject == other).then(|| (subject, [left, right].concat()))
        }
        Predicate::Test(subject, Op::Compare(Operator::Eq, constant)) => Some((subject, vec![exactly(constant)?])),
        Predicate::Test(subject, Op::In(list)) => Some((subject, list.iter().map(exactly).collect::<Option<_>>()?)),
        Predicate::Test(subject, Op::StartsWith(prefix)) => Some((subject, vec![Values::StartingWith(prefix.clone())])),
        _ => None,
    }
}

/// Returns the condition of a scan that keeps exactly the rows of `filter`, if there is one.
pub(crate) fn text_condition(filter: &Expr) -> Option<TextCondition> {
    let predicate = Predicate::from_expr(filter);
    let (Subject::Column(name), values) = accepted(&predicate)? else { return None };
    Some(TextCondition::new(TESTED_COLUMNS.into_iter().find(|column| column == name)?, values))
}

/// Returns a condition of a scan that keeps at least the series of `filter`, if that asks for values of a tag.
fn tag_condition(filter: &Expr) -> Option<TagCondition> {
    let predicate = Predicate::from_expr(filter);
    let (Subject::Entry { map, key }, values) = accepted(&predicate)? else { return None };
    let key = key.clone();
    let accepts = move |value: &str| values.iter().any(|values| values.contains(value));
    (map == "tags").then(|| TagCondition::new(move |other| other == key, accepts))
}

impl SeriesScan {
    /// Narrows the scan as far as it can apply `filters`. Ranges of times and each [`text_condition`] apply exactly.
    pub(crate) fn narrowed(mut self, filters: &[Expr]) -> SeriesScan {
        for filter in filters {
            if let Some((first, last)) = time_range::range(TIME, &Predicate::from_expr(filter)) {
                self.times = (self.times.0.max(first), self.times.1.min(last));
            }
            self.conditions.extend(text_condition(filter));
            self.tags.extend(tag_condition(filter));
        }
        self
    }
}

pub(crate) fn column<'r>(rows: &'r RecordBatch, name: &str) -> Result<&'r ArrayRef> {
    rows.column_by_name(name).ok_or_else(|| internal_datafusion_err!("a scan of series lacks the column `{name}`"))
}

pub(crate) fn times(rows: &RecordBatch) -> Result<&[i64]> {
    let times = column(rows, TIME)?.as_primitive_opt::<TimestampMicrosecondType>();
    Ok(times.ok_or_else(|| internal_datafusion_err!("a scan of series has times of another type"))?.values())
}

/// Converts a batch of a scan of `table` to `schema`, which has any of the table's columns and partition columns.
pub(crate) fn with_columns(table: Table, rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    let keys = || Ok::<_, crate::Error>(series_runs(rows)?.flat_map(|(key, run)| run.map(move |_| key)));
    let hours = || times(rows).map(|times| times.iter().map(|time| Hour::of(*time)));
    let values = |field: &Field| -> Result<ArrayRef> {
        Ok(match (field.name().as_str(), table == Table::Metrics) {
            ("dt", _) => Arc::new(StringArray::from_iter_values(hours()?.map(Hour::date))),
            ("hour", _) => Arc::new(Int32Array::from_iter_values(hours()?.map(|hour| hour.of_day() as i32))),
            ("name", true) => Arc::new(StringArray::from_iter(keys()?.map(|key| Some(key.name())))),
            ("kind", true) => Arc::new(StringArray::from_iter(keys()?.map(|key| Some(key.kind())))),
            ("hostname", true) => Arc::new(StringArray::from_iter(keys()?.map(|key| Some(key.hostname())))),
            ("tags", true) => {
                let parts = MapFieldNames { entry: "key_value".into(), key: "key".into(), value: "value".into() };
                let mut maps = MapBuilder::new(Some(parts), StringBuilder::new(), StringBuilder::new());
                for series in keys()? {
                    for (key, value) in series.entries() {
                        maps.keys().append_value(key);
                        maps.values().append_option(value);
                    }
                    maps.append(true)?;
                }
                Arc::new(maps.finish())
            }
            (name, _) => Arc::clone(column(rows, name)?),
        })
    };

    let columns = schema.fields().iter().map(|field| Ok(cast(&values(field)?, field.data_type())?));
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns.collect::<Result<_>>()?, &options)?)
}

/// An expression over the columns of a table, which is evaluated on the batches of a scan.
#[derive(Debug)]
pub(crate) struct RowExpression {
    table: Table,
    /// The columns that it reads.
    schema: SchemaRef,
    physical: Arc<dyn PhysicalExpr>,
}

impl RowExpression {
    pub(crate) fn new(state: &dyn Session, table: Table, expr: &Expr) -> Result<RowExpression> {
        let whole = file_schema(table);
        let places = expr.column_refs().into_iter().map(|column| whole.table_schema().index_of(&column.name));
        let schema = Arc::new(whole.table_schema().project(&places.collect::<Result<Vec<_>, _>>()?)?);
        let physical = state.create_physical_expr(expr.clone(), &DFSchema::try_from(Arc::clone(&schema))?)?;
        Ok(RowExpression { table, physical: short_circuit::protect(&physical, &schema, false)?, schema })
    }

    pub(crate) fn evaluate(&self, rows: &RecordBatch) -> Result<ArrayRef> {
        self.physical.evaluate(&with_columns(self.table, rows, &self.schema)?)?.into_array(rows.num_rows())
    }
}

/// The conditions that a scan leaves to its caller.
#[derive(Debug)]
pub(crate) struct RowFilter(Option<RowExpression>);

impl RowFilter {
    /// Leaves out the `filters` that a [narrowed](SeriesScan::narrowed) scan applies exactly.
    pub(crate) fn new<'f>(
        state: &dyn Session,
        table: Table,
        filters: impl IntoIterator<Item = &'f Expr>,
    ) -> Result<RowFilter> {
        let is_left = |filter: &&Expr| !time_range::is_exact(TIME, filter) && text_condition(filter).is_none();
        let all = conjunction(filters.into_iter().filter(is_left).cloned());
        all.map(|all| RowExpression::new(state, table, &all.is_true())).transpose().map(RowFilter)
    }

    /// Returns whether each row passes.
    pub(crate) fn test(&self, rows: &RecordBatch) -> Result<BooleanArray> {
        let Some(condition) = &self.0 else { return Ok(BooleanArray::from(vec![true; rows.num_rows()])) };
        Ok(as_boolean_array(&condition.evaluate(rows)?)?.clone())
    }

    pub(crate) fn apply(&self, rows: RecordBatch) -> Result<RecordBatch> {
        if self.0.is_none() { Ok(rows) } else { Ok(filter_record_batch(&rows, &self.test(&rows)?)?) }
    }
}

/// Starts the rows of a [`streaming_plan`].
pub(crate) type Start = Box<dyn Fn(Arc<TaskContext>) -> BoxStream<'static, Result<RecordBatch>> + Send + Sync>;

/// Returns a plan with one partition, whose rows come from `start`.
pub(crate) fn streaming_plan(schema: SchemaRef, start: Start) -> Result<Arc<dyn ExecutionPlan>> {
    let partition = Arc::new(Partition { schema: Arc::clone(&schema), start });
    Ok(Arc::new(StreamingTableExec::try_new(schema, vec![partition], None, None, false, None)?))
}

struct Partition {
    schema: SchemaRef,
    start: Start,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Series")
    }
}

impl PartitionStream for Partition {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), (self.start)(context)))
    }
}
