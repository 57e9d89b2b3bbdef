//! Provides `metric_series` and `sample_series`: the list of series that PromQL has, as tables with the columns of
//! `metrics` and `samples`.
//!
//! A series is looked up once for each of its runs, and only its first row goes on to the query. So a menu that parses
//! the tags of 10,000 series does so 10,000 times, however many samples these have.
//!
//! A query gets more rows if it reads a column that can tell them apart:
//!
//! | column | a row for each series and |
//! |---|---|
//! | `timestamp`, `dt`, `hour` | hour |
//! | `window_seconds` | window that is longer than those before |
//! | `percentiles` | set of keys |
//! | any other that varies, such as `value` | row |
//!
//! A row can be repeated, so a query must still ask for distinct values.
use crate::scan::forward::forward_scan;
use crate::scan::series::{Detail, SeriesScan, series_runs};
use crate::scan::series_sql::{
    RowFilter, TIME, TIME_COLUMNS, column, identity_columns, reads_only, stored_columns, streaming_plan,
    text_condition, times, with_columns,
};
use crate::scan::snapshot::Sources;
use crate::scan::unpartitioned::file_schema;
use arrow::array::{AsArray, MapArray, RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::{Int32Type, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::cast::{as_dictionary_array, as_float64_array, as_map_array, as_string_array};
use datafusion::common::internal_datafusion_err;
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use hashbrown::HashMap;
use metlog_model::table::Table;
use metlog_model::time::HOUR;
use std::ops::Range;
use std::sync::Arc;

const WINDOW: &str = "window_seconds";
const PERCENTILES: &str = "percentiles";
const HOUR_COLUMNS: [&str; 3] = [TIME, "dt", "hour"];
/// When the remembered series take more memory than this, all are forgotten. Some are then listed again.
const REMEMBERED_BYTES_MAX: usize = 16 << 20;
/// The memory of a remembered series besides its key.
const ENTRY_BYTES: usize = 48;
/// Ends each text in a key. UTF-8 never contains this byte.
const END: u8 = 0xff;

/// One of the two tables, as one query sees it. The scan applies the user's permissions.
#[derive(Debug)]
pub(crate) struct Listed {
    table: Table,
    sources: Arc<Sources>,
}

impl Listed {
    pub(crate) fn new(table: Table, sources: Arc<Sources>) -> Listed {
        Listed { table, sources }
    }
}

fn is_exact(filter: &Expr) -> bool {
    reads_only(filter, &TIME_COLUMNS) || text_condition(filter).is_some()
}

impl TableProvider for Listed {
    fn schema(&self) -> SchemaRef {
        Arc::clone(file_schema(self.table).table_schema())
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let of = |filter: &&Expr| match is_exact(filter) {
            true => TableProviderFilterPushDown::Exact,
            false => TableProviderFilterPushDown::Inexact,
        };
        Ok(filters.iter().map(of).collect())
    }

    forward_scan!(Listed::plan_scan);
}

impl Listed {
    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let table = self.table;
        let schema = projection.map_or(Ok(self.schema()), |columns| self.schema().project(columns).map(Arc::new))?;
        let filters = unnormalize_cols(filters.iter().cloned());
        let (exact, others): (Vec<&Expr>, Vec<&Expr>) = filters.iter().partition(|filter| is_exact(filter));

        let identity = identity_columns(table);
        let read = Vec::from_iter(schema.fields().iter().map(|field| field.name().as_str()));
        let is_listed = |name: &&str| [identity, &HOUR_COLUMNS, &[WINDOW, PERCENTILES]].concat().contains(name);
        let needs_all_rows = !read.iter().all(is_listed) || !others.iter().all(|filter| reads_only(filter, identity));

        // A scan of `samples` returns one text as a dictionary, whose keys show the runs.
        let mut texts = Vec::from_iter(identity.iter().copied().filter(|name| read.contains(name)));
        texts.extend(texts.is_empty().then_some("name"));
        let of_times = exact.iter().flat_map(|filter| filter.column_refs()).map(|column| column.name.as_str());
        let of_times = of_times.filter(|name| TIME_COLUMNS.contains(name));
        let columns = stored_columns(table, read.iter().chain(&texts).copied().chain(of_times));
        let mut scan = SeriesScan::of_metrics(&columns, (i64::MIN, i64::MAX));
        if table != Table::Metrics {
            scan = SeriesScan { table, columns, dictionary: Some(texts[0]), ..scan };
        }
        scan.detail = if needs_all_rows { Detail::Rows } else { Detail::Listing };

        let session = state.as_any().downcast_ref::<SessionState>();
        let listing = Arc::new(Listing {
            state: session.ok_or_else(|| internal_datafusion_err!("an unknown kind of session"))?.clone(),
            sources: Arc::clone(&self.sources),
            scan: scan.narrowed(&filters),
            filter: RowFilter::new(state, table, exact)?,
            texts,
            needs_all_rows,
            is_hourly: read.iter().any(|name| HOUR_COLUMNS.contains(name)),
            schema: Arc::clone(&schema),
        });
        streaming_plan(schema, Box::new(move |context| Arc::clone(&listing).start(context)))
    }
}

/// One scan of a [`Listed`] table.
struct Listing {
    state: SessionState,
    sources: Arc<Sources>,
    scan: SeriesScan,
    filter: RowFilter,
    /// The columns that tell the series of `samples` apart for this query. The first is a dictionary.
    texts: Vec<&'static str>,
    needs_all_rows: bool,
    is_hourly: bool,
    /// The columns that the query reads.
    schema: SchemaRef,
}

/// The longest window so far of each key.
#[derive(Default)]
struct Remembered {
    windows: HashMap<Box<[u8]>, f64>,
    bytes: usize,
}

impl Remembered {
    /// Returns true if the key is new, or this window is its longest so far.
    fn add(&mut self, key: &[u8], seconds: f64) -> bool {
        if let Some(longest) = self.windows.get_mut(key) {
            return seconds > std::mem::replace(longest, longest.max(seconds));
        }

        if self.bytes > REMEMBERED_BYTES_MAX {
            *self = Remembered::default();
        }
        self.bytes += key.len() + ENTRY_BYTES;
        self.windows.insert(key.into(), seconds);
        true
    }
}

/// Returns the keys of one row's map, joined.
fn joined_keys(maps: &MapArray, row: usize) -> &[u8] {
    let keys = maps.keys().as_string::<i32>();
    let offset = |row: usize| keys.value_offsets()[maps.value_offsets()[row] as usize] as usize;
    &keys.value_data()[offset(row)..offset(row + 1)]
}

impl Listing {
    fn start(self: Arc<Self>, context: Arc<TaskContext>) -> BoxStream<'static, Result<RecordBatch>> {
        let started = async move {
            let rows = self.scan.rows(&self.state, &self.sources, self.sources.permissions(), &context).await;
            let mut remembered = Remembered::default();
            rows.map(|rows| rows.map(move |rows| self.list(rows?, &mut remembered)))
        };
        stream::once(started).try_flatten().try_filter(|rows| std::future::ready(rows.num_rows() > 0)).boxed()
    }

    fn list(&self, rows: RecordBatch, remembered: &mut Remembered) -> Result<RecordBatch> {
        let mut rows = self.filter.apply(rows)?;
        if !self.needs_all_rows {
            rows = take_record_batch(&rows, &self.new_rows(&rows, remembered)?)?;
        }
        with_columns(self.scan.table, &rows, &self.schema)
    }

    /// Returns the places of the rows that tell the query something new.
    fn new_rows(&self, rows: &RecordBatch, remembered: &mut Remembered) -> Result<UInt32Array> {
        let if_read = |name: &str| rows.column_by_name(name).filter(|_| self.schema.index_of(name).is_ok());
        let times = self.is_hourly.then(|| times(rows)).transpose()?;
        let windows = if_read(WINDOW).map(|column| as_float64_array(column)).transpose()?;
        let percentiles = if_read(PERCENTILES).map(|column| as_map_array(column)).transpose()?;
        let rows_max = if times.is_some() || windows.is_some() || percentiles.is_some() { usize::MAX } else { 1 };

        let mut places = Vec::new();
        let mut key = Vec::new();
        self.for_each_run(rows, &mut |series, run| {
            let mut previous = None;
            for row in run.take(rows_max) {
                let hour = times.map_or(0, |times| times[row].div_euclid(HOUR));
                let seconds = windows.map_or(0.0, |windows| windows.value(row));
                let names = percentiles.map_or(&[][..], |maps| joined_keys(maps, row));
                if previous.replace((hour, seconds, names)) == Some((hour, seconds, names)) {
                    continue;
                }

                key.clear();
                [&hour.to_le_bytes()[..], names, &[END], series].iter().for_each(|part| key.extend_from_slice(part));
                places.extend(remembered.add(&key, seconds).then_some(row as u32));
            }
        })?;
        Ok(places.into())
    }

    /// Visits the adjacent rows of each series, with bytes that identify the series.
    fn for_each_run(&self, rows: &RecordBatch, visit: &mut dyn FnMut(&[u8], Range<usize>)) -> Result<()> {
        if self.scan.table == Table::Metrics {
            series_runs(rows)?.for_each(|(key, run)| visit(key.bytes(), run));
            return Ok(());
        }

        let dictionary = as_dictionary_array::<Int32Type>(column(rows, self.texts[0])?)?;
        let entries = as_string_array(dictionary.values())?;
        let others = self.texts[1..].iter().map(|name| as_string_array(column(rows, name)?));
        let others = others.collect::<Result<Vec<_>>>()?;
        let is_same = |one: usize, two: usize| others.iter().all(|texts| texts.value(one) == texts.value(two));
        let mut start = 0;
        let mut key = Vec::new();
        for run in dictionary.keys().values().chunk_by(|one, two| one == two) {
            let end = start + run.len();
            while start < end {
                let next = (start + 1..end).find(|row| !is_same(start, *row)).unwrap_or(end);
                key.clear();
                for text in others.iter().map(|texts| texts.value(start)).chain([entries.value(run[0] as usize)]) {
                    key.extend_from_slice(text.as_bytes());
                    key.push(END);
                }
                visit(&key, start..next);
                start = next;
            }
        }
        Ok(())
    }
}
