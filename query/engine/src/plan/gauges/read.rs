//! Reads the gauges of a chart, and gives each series to its line.
//!
//! The range is read at once if its reports fit into a share of the query's memory, and otherwise in slices of time.
use crate::functions::charts::gauges::{Arguments, Chart, Kept, Report};
use crate::memory::pool::bytes_max;
use crate::scan::lookback::{LastReports, Lookback};
use crate::scan::series::{SeriesScan, series_runs};
use crate::scan::series_sql::{RowExpression, RowFilter, column, times};
use crate::scan::snapshot::Sources;
use arrow::array::{Array, RecordBatch, UInt32Array};
use arrow::compute::{cast, filter_record_batch, take_record_batch};
use arrow::datatypes::SchemaRef;
use arrow::row::{RowConverter, SortField};
use datafusion::common::cast::{as_float64_array, as_timestamp_microsecond_array};
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::session_state::SessionState;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use hashbrown::HashMap;
use metlog_catalog::series::SeriesKey;
use metlog_model::sent::idle;
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The lengths of slices in µs. Each divides the longer ones, or the hour of an object.
const SLICES: [i64; 9] = [DAY, 6 * HOUR, 2 * HOUR, HOUR, 20 * MINUTE, 5 * MINUTE, MINUTE, 10 * SECOND, SECOND];
/// A slice's reports may take the query's memory divided by this.
const WAITING_FRACTION: usize = 3;
/// The next slice is longer if this many times the last one's reports would have fitted.
const GROWTH_MARGIN: usize = 8;
/// The memory of a series or a line that is looked up, besides its key.
const ENTRY_BYTES: usize = 56;

/// One call of `gauge_points`, with its query.
pub(super) struct Reader {
    pub(super) state: SessionState,
    pub(super) sources: Arc<Sources>,
    /// The groups, and then the points.
    pub(super) schema: SchemaRef,
    pub(super) arguments: Arguments,
    pub(super) idle_after: Duration,
    pub(super) in_range: SeriesScan,
    pub(super) in_range_filter: RowFilter,
    /// The scan of the days before the range.
    pub(super) earlier: SeriesScan,
    pub(super) earlier_filter: RowFilter,
    /// True if a condition tells the rows of a series apart by more than time. No list of series can answer it.
    pub(super) tests_values: bool,
    pub(super) series_filter: RowFilter,
    pub(super) groups: Vec<RowExpression>,
}

/// What has been read so far.
struct Gathered {
    chart: Chart,
    /// The number of each series that has been seen, by its key.
    numbers: HashMap<Box<[u8]>, usize>,
    /// For each such number, the series in the chart, unless the query leaves it out.
    selected: Vec<Option<usize>>,
    /// The number of each line, by the values of its groups as `converter` writes them.
    lines: HashMap<Box<[u8]>, usize>,
    converter: RowConverter,
    gone_hosts: BTreeMap<String, i64>,
    keys_bytes: usize,
    memory: MemoryReservation,
}

impl Gathered {
    fn reserve(&self, more_bytes: usize) -> Result<()> {
        self.memory.try_resize(self.chart.memory_bytes() + self.keys_bytes + more_bytes)
    }
}

impl Reader {
    pub(super) fn start(self: Arc<Self>, context: Arc<TaskContext>) -> BoxStream<'static, Result<RecordBatch>> {
        let read = async move {
            let gathered = self.read(&context).await;
            gathered.map(|gathered| stream::iter(self.batches(gathered, context.session_config().batch_size())))
        };
        stream::once(read).try_flatten().boxed()
    }

    async fn read(&self, context: &Arc<TaskContext>) -> Result<Gathered> {
        let (mut start, last) = self.in_range.times;
        let groups = self.schema.fields().iter().take(self.groups.len());
        let mut gathered = Gathered {
            chart: Chart::new(self.arguments.clone(), last, self.idle_after)?,
            numbers: HashMap::new(),
            selected: Vec::new(),
            lines: HashMap::new(),
            converter: RowConverter::new(groups.map(|field| SortField::new(field.data_type().clone())).collect())?,
            gone_hosts: self.sources.peers().await?.map(|it| it.coverage.gone_hosts.clone()).unwrap_or_default(),
            keys_bytes: 0,
            memory: MemoryConsumer::new("gauges").register(context.memory_pool()),
        };

        let waiting_bytes_max = bytes_max(context) / WAITING_FRACTION;
        // `None` stands for the rest of the range.
        let mut length = None::<i64>;
        loop {
            let end = length.map_or(last, |length| last.min(start - start.rem_euclid(length) + length - 1));
            let shorter = SLICES.into_iter().find(|shorter| *shorter <= end.saturating_sub(start));
            let bytes_max = shorter.map_or(usize::MAX, |_| waiting_bytes_max);
            if !self.read_slice(&mut gathered, (start, end), bytes_max, context).await? {
                gathered.chart.discard_from(start);
                length = shorter;
                continue;
            }

            if start == self.in_range.times.0 {
                self.read_earlier(&mut gathered, end < last, context).await?;
            }
            if gathered.chart.waiting_bytes() < waiting_bytes_max / GROWTH_MARGIN {
                length = length.and_then(|length| SLICES.into_iter().rfind(|longer| *longer > length));
            }
            gathered.chart.advance((end < last).then(|| end + 1));
            gathered.reserve(0)?;
            if end == last {
                return Ok(gathered);
            }
            start = end + 1;
        }
    }

    async fn rows(
        &self,
        scan: &SeriesScan,
        context: &Arc<TaskContext>,
    ) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        scan.rows(&self.state, &self.sources, self.sources.permissions(), context).await
    }

    /// Adds the reports of the inclusive range `slice`. Returns false, and stops, if they exceed `bytes_max`.
    async fn read_slice(
        &self,
        gathered: &mut Gathered,
        slice: (i64, i64),
        bytes_max: usize,
        context: &Arc<TaskContext>,
    ) -> Result<bool> {
        let mut batches = self.rows(&SeriesScan { times: slice, ..self.in_range.clone() }, context).await?;
        while let Some(rows) = batches.try_next().await? {
            let rows = self.in_range_filter.apply(rows)?;
            let times = times(&rows)?;
            let starts = as_timestamp_microsecond_array(column(&rows, "window_start")?)?;
            let values = as_float64_array(column(&rows, "value")?)?;
            for (series, run) in self.runs(gathered, &rows)? {
                // A row has the end of its window, which belongs to the next bucket. A kept value counts from the start.
                let is_kept = gathered.chart.is_kept(series);
                let report = |row: usize| {
                    let start = if is_kept && starts.is_valid(row) { starts.value(row) } else { i64::MAX };
                    let value = values.is_valid(row).then(|| values.value(row));
                    Report { time: times[row], moment: start.min(times[row] - 1), value }
                };
                gathered.chart.add_reports(series, run.map(report));
            }

            if gathered.chart.waiting_bytes() > bytes_max {
                return Ok(false);
            }
            gathered.reserve(0)?;
        }
        Ok(true)
    }

    /// Gives the kept gauges their last reports before the range. Only the first slice has been read.
    async fn read_earlier(
        &self,
        gathered: &mut Gathered,
        has_more_slices: bool,
        context: &Arc<TaskContext>,
    ) -> Result<()> {
        let mut lookback = Lookback::new(self.earlier.clone(), self.arguments.from, self.idle_after);
        let mut scans = if self.tests_values { vec![self.earlier.clone()] } else { lookback.first_scans() };
        let mut found: Vec<LastReports> = Vec::new();
        while !scans.is_empty() {
            for scan in std::mem::take(&mut scans) {
                let mut batches = self.rows(&scan, context).await?;
                while let Some(rows) = batches.try_next().await? {
                    self.add_earlier(gathered, &self.earlier_filter.apply(rows)?, &mut found)?;
                    gathered.reserve(size_of_val(&found[..]))?;
                }
            }

            if !self.tests_values {
                let resumes = |series: usize| has_more_slices || gathered.chart.has_waiting(series);
                scans = lookback.next_scans(found.iter().enumerate().map(|(series, it)| (it, resumes(series))));
            }
        }

        for (series, LastReports { rhythm, value }) in found.into_iter().enumerate() {
            gathered.chart.begin(series, rhythm, value);
        }
        Ok(())
    }

    fn add_earlier(&self, gathered: &mut Gathered, rows: &RecordBatch, found: &mut Vec<LastReports>) -> Result<()> {
        let times = times(rows)?;
        let values = as_float64_array(column(rows, "value")?)?;
        for (series, run) in self.runs(gathered, rows)?.into_iter().filter(|it| gathered.chart.is_kept(it.0)) {
            found.resize(found.len().max(series + 1), LastReports::default());
            run.for_each(|row| found[series].add(times[row], values.is_valid(row).then(|| values.value(row))));
        }
        Ok(())
    }

    /// Returns the runs of the selected series in a batch, each with its series in the chart.
    fn runs(&self, gathered: &mut Gathered, rows: &RecordBatch) -> Result<Vec<(usize, Range<usize>)>> {
        let mut runs = Vec::new();
        let mut new_keys = Vec::new();
        let mut first_rows = Vec::new();
        for (key, run) in series_runs(rows)? {
            let number = gathered.numbers.get(key.bytes()).copied().unwrap_or_else(|| {
                gathered.keys_bytes += key.bytes().len() + ENTRY_BYTES;
                gathered.numbers.insert(key.bytes().into(), gathered.numbers.len());
                new_keys.push(key);
                first_rows.push(run.start as u32);
                gathered.numbers.len() - 1
            });
            runs.push((number, run));
        }

        if !new_keys.is_empty() {
            self.add_series(gathered, &new_keys, &take_record_batch(rows, &UInt32Array::from(first_rows))?)?;
        }
        Ok(runs.into_iter().filter_map(|(number, run)| Some((gathered.selected[number]?, run))).collect())
    }

    /// Decides which of the new series the query selects, and for which lines. `rows` has one row of each.
    fn add_series(&self, gathered: &mut Gathered, keys: &[SeriesKey<'_>], rows: &RecordBatch) -> Result<()> {
        let is_selected = self.series_filter.test(rows)?;
        let rows = filter_record_batch(rows, &is_selected)?;
        let groups = self.groups.iter().map(|group| group.evaluate(&rows)).collect::<Result<Vec<_>>>()?;
        let groups = gathered.converter.convert_columns(&groups)?;

        let mut groups = groups.iter();
        for (key, is_selected) in keys.iter().zip(is_selected.values()) {
            let series = is_selected.then(|| groups.next()).flatten().map(|group| {
                let line = gathered.lines.get(group.data()).copied().unwrap_or_else(|| {
                    gathered.keys_bytes += group.data().len() + ENTRY_BYTES;
                    gathered.lines.insert(group.data().into(), gathered.lines.len());
                    gathered.lines.len() - 1
                });
                let is_kept = idle::is_kept(key.kind(), key.hostname(), key.tags());
                let gone_at = gathered.gone_hosts.get(key.hostname()).copied();
                gathered.chart.add_series(line, is_kept.then(|| Kept::new(gone_at)))
            });
            gathered.selected.push(series);
        }
        Ok(())
    }

    /// Returns a row for each line, in batches of about this many points.
    fn batches(&self, gathered: Gathered, points: usize) -> impl Iterator<Item = Result<RecordBatch>> + use<> {
        let Gathered { chart, lines, converter, memory, .. } = gathered;
        let lines = Vec::from_iter(lines);
        let lines_max = (points / chart.points_max()).max(1);
        let schema = Arc::clone(&self.schema);

        (0..lines.len()).step_by(lines_max).map(move |first| {
            // The reservation lasts as long as the chart.
            let _ = &memory;
            let lines = &lines[first..lines.len().min(first + lines_max)];
            let parser = converter.parser();
            let mut columns = converter.convert_rows(lines.iter().map(|(groups, _)| parser.parse(groups)))?;
            columns.push(chart.points(lines.iter().map(|(_, line)| *line))?);
            let columns = columns.iter().zip(schema.fields()).map(|(column, field)| cast(column, field.data_type()));
            Ok(RecordBatch::try_new(Arc::clone(&schema), columns.collect::<Result<_, _>>()?)?)
        })
    }
}
