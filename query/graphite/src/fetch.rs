//! Fetches the points of series for Graphite's API. One query serves all the series that are needed over one time
//! range.
//!
//! A row of the `metrics` table sums up one window of time, and an [`idle`] series has no rows. The rows are turned
//! into points, and idle periods are filled in. For example, with 10 s windows and `idle_after` at 30 s, a series that
//! has a single row at 20 s gets these points:
//!
//! | series | 10 s | 20 s | 30 s | 40 s | 50 s |
//! |---|---|---|---|---|---|
//! | a counter's count | null | 30 | 0 | 0 | null |
//! | a gauge | null | 7 | 7 | 7 | 7 |
//! | a timer's mean | null | 2 | null | null | null |
//!
//! The step is the series' own window length, or coarser for long ranges ([`Span::coarse_step`]), as in carbon, which
//! keeps old data at a lower resolution.
//!
//! Rows from several hosts, and windows shorter than the step, merge into one point. Counts and sums add up, the lowest
//! minimum and the highest maximum are kept, and a mean covers all samples. A set has its largest size. A gauge takes
//! the latest value; in a tie, the host whose name sorts last wins. For a long range, each host's gauge values within a
//! step are averaged first.
//! The median and percentile statistics, such as `mean_90` and `upper_90`, cannot be merged exactly: see
//! `docs/reference/graphite.md`.
//!
//! Different series can get the same Graphite path, as `a..b` and `a.b` do, or series that differ in omitted tags.
//! Their rows merge in the same way, except that the values of different gauges or sets add up. The Graphite sink does
//! the same.
mod kept;

use super::names::key_of;
use super::rows::{MetricSource, list_of, quoted, text_of};
use super::series::greatest_divisor;
use super::tree::{Leaf, Wanted};
use arrow::array::{Array, AsArray, Float64Array, ListArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type, TimestampMicrosecondType};
use kept::{GoneHosts, Replay, Report, gone_hosts};
use metlog_model::carbon::Number;
use metlog_model::sent::idle::{self, Rhythm};
use metlog_model::table::timestamp_type;
use metlog_model::time::{Hour, SECOND};
use metlog_model::window::MetricKind;
use metlog_read::error::{Error, ErrorKind};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::time::Duration;

/// The maximum number of points across all series of one fetch.
pub(crate) const POINTS_MAX: i64 = 8_000_000;
/// The most metric names that a query lists individually. With more, it selects all names from the alphabetically first
/// to the last.
const NAMES_MAX: usize = 500;

const DAY_SECONDS: i64 = 86_400;

/// The SQL for whether a gauge ends in a bin, which a row without a value marks. The gauge's value has then moved to
/// another series, and a sum would count it twice.
const ENDS: &str = "count(*) - count(value)";
/// The SQL for the size of a set. It differs from a plain `count`, so that [`coarse`] can tell the two apart.
const SET_SIZE: &str = "(count)";

/// The SQL for the extremes of a histogram, whose older rows may have only a sketch. Rollups cannot give these, so
/// statsd's timers, which are known by their percentiles, use the plain columns.
const HISTOGRAM_MIN: &str = "coalesce(min, sketch_quantile(sketch, 0))";
const HISTOGRAM_MAX: &str = "coalesce(max, sketch_quantile(sketch, 1))";

/// The points of a [`Leaf`], which is one statistic of one series: the start time, the step in seconds, and the values.
pub(crate) type Points = (i64, i64, Vec<Option<f64>>);

/// For how many seconds after its last row a series still has points.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lives {
    /// The setting `statsd.idle_after`.
    pub idle_after_seconds: i64,
    /// The longest life of a [kept gauge](idle::is_kept).
    pub kept_gauge_seconds: i64,
}

impl Lives {
    pub(crate) fn new(idle_after_seconds: i64) -> Lives {
        Lives {
            idle_after_seconds,
            kept_gauge_seconds: idle::gauge_life(Duration::from_secs(idle_after_seconds as u64)).as_secs() as i64,
        }
    }
}

/// The requested time range. Times are in seconds since 1970 UTC, and lengths are in seconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    /// The start of the range, exclusive.
    pub from: i64,
    /// The end of the range, inclusive.
    pub until: i64,
    /// The time of the request. No point is later than this.
    pub now: i64,
    pub lives: Lives,
    /// If set, the step is chosen as for a range of this length, instead of `until - from`.
    pub step_range: Option<i64>,
}

/// Pairs of a range length and the minimum step for ranges longer than that, in seconds; longest first.
const COARSE_STEPS: [(i64, i64); 3] = [(100 * 86_400, 3_600), (14 * 86_400, 600), (2 * 86_400, 60)];

impl Span {
    /// Returns the minimum step in seconds, or `None` if the range is short enough for each series' own step.
    pub(crate) fn coarse_step(&self) -> Option<i64> {
        let length = self.step_range.unwrap_or(self.until - self.from);
        COARSE_STEPS.iter().find(|(longer_than, _)| length > *longer_than).map(|(_, step)| *step)
    }

    /// A series' step in seconds.
    fn step(&self, leaf: &Leaf) -> i64 {
        let own = leaf.series.step();
        // Round up to a multiple of the series' own step, so that every point covers the same number of windows.
        self.coarse_step().filter(|coarse| *coarse > own).map_or(own, |coarse| (coarse + own - 1) / own * own)
    }

    /// Returns the number of points of all `leaves`.
    fn points(&self, leaves: &[Leaf]) -> i64 {
        let steps = leaves.iter().map(|leaf| self.step(leaf));
        steps.filter_map(|step| self.bounds(step).map(|(first, end)| (end - first) / step)).sum()
    }

    /// Returns the time before which no report of a kept gauge matters to the range.
    fn earliest_report(&self) -> i64 {
        self.from - self.lives.kept_gauge_seconds - idle::RHYTHM_SPAN / SECOND
    }

    /// Returns all-null points for a leaf over the range, or `None` if the whole range is in the future.
    pub(crate) fn nulls(&self, leaf: &Leaf) -> Option<Points> {
        let step = self.step(leaf);
        let (first, end) = self.bounds(step)?;
        Some((first, step, vec![None; ((end - first) / step).max(0) as usize]))
    }

    /// Returns the first point's time and the exclusive end, both rounded to multiples of `step` in the same way as
    /// carbon does. Returns `None` if the whole range is in the future.
    pub(crate) fn bounds(&self, step: i64) -> Option<(i64, i64)> {
        if self.from > self.now {
            return None;
        }
        let floor = |at: i64| at - at.rem_euclid(step);
        let first = floor(self.from) + step;
        let end = floor(self.until.min(self.now)) + step;
        Some((first, if end == first { end + step } else { end }))
    }
}

/// Returns the SQL expressions for the columns that a statistic is computed from. [`combined`] relies on their order.
fn columns_of(leaf: &Leaf, span: Span) -> Vec<String> {
    let plain = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    // Rows may have different sample rates, so they are combined by the calls that they stand for.
    let scaled = |total: &str| format!("scaled({total}, count, samples)");
    match &leaf.wanted {
        Wanted::Number(number) => match number {
            Number::Count if leaf.series.kind == MetricKind::Set => plain(&[SET_SIZE]),
            Number::Count | Number::PerSecond => plain(&["count"]),
            Number::Last if leaf.series.is_kept && span.coarse_step().is_some() => plain(&["value", ENDS]),
            Number::Last => plain(&["value"]),
            Number::Std => vec!["std".to_owned(), scaled("sum_squares"), scaled("sum"), "count".to_owned()],
            Number::Upper if leaf.series.percentiles.is_empty() => plain(&[HISTOGRAM_MAX]),
            Number::Lower if leaf.series.percentiles.is_empty() => plain(&[HISTOGRAM_MIN]),
            Number::Upper => plain(&["max"]),
            Number::Lower => plain(&["min"]),
            Number::Sum => plain(&["sum"]),
            Number::SumSquares => plain(&["sum_squares"]),
            Number::Mean => plain(&["sum", "samples", &scaled("sum"), "count"]),
            Number::Median => plain(&["median", "count"]),
        },
        Wanted::Percentile(name) => {
            let of = |name: &str| format!("percentiles[{}]", quoted(name));
            match name.strip_prefix("mean_") {
                Some(percent) => {
                    vec![of(name), scaled(&of(&format!("sum_{percent}"))), scaled(&of(&format!("count_{percent}")))]
                }
                None => vec![of(name)],
            }
        }
    }
}

/// Returns the SQL that aggregates a column over several windows of a series, like [`combined`], except that gauges are
/// averaged.
fn coarse(column: &str) -> String {
    let name = column.strip_prefix("percentiles['").and_then(|rest| rest.strip_suffix("']")).unwrap_or(column);
    match name {
        ENDS => ENDS.to_owned(),
        "value" => format!("avg({column})"),
        "min" | HISTOGRAM_MIN => format!("min({column})"),
        "max" | HISTOGRAM_MAX | SET_SIZE => format!("max({column})"),
        "median" => "sum(median * count) / sum(count)".to_owned(),
        _ if name.starts_with("upper_") => format!("max({column})"),
        _ if name.starts_with("lower_") => format!("min({column})"),
        _ => format!("sum({column})"),
    }
}

/// The rows that the query returned for one series.
#[derive(Debug, Clone, Default)]
struct Gathered {
    /// For each row: the time in µs, the window length in seconds, and an index into `hosts`.
    at: Vec<(i64, f64, usize)>,
    hosts: Vec<String>,
    /// The values of [`Plan::columns`], row by row. NaN stands for null.
    numbers: Vec<f64>,
    /// For a kept gauge, the rows of the queries for its last reports, which the rows above lack.
    last_reports: Vec<Gathered>,
}

impl Gathered {
    fn append(&mut self, other: &Gathered) {
        let first_host = self.hosts.len();
        self.at.extend(other.at.iter().map(|(time, seconds, host)| (*time, *seconds, first_host + host)));
        self.hosts.extend_from_slice(&other.hosts);
        self.numbers.extend_from_slice(&other.numbers);
    }

    /// Returns the rows as a gauge's reports. Each row has `width` numbers, and its value at `place`.
    fn reports(&self, width: usize, place: usize) -> impl Iterator<Item = Report<'_>> {
        self.at.iter().zip(self.numbers.chunks(width)).map(move |((time, _, host), numbers)| Report {
            time: *time,
            host: &self.hosts[*host],
            value: Some(numbers[place]).filter(|value| !value.is_nan()),
        })
    }

    /// Returns how far back the last few rows before `time` reach on any host, in seconds. Returns `None` if some host
    /// has too few such rows to show its rhythm.
    fn rhythms_start(&self, time: i64) -> Option<i64> {
        let mut rhythms: HashMap<&str, Rhythm> = HashMap::new();
        for (at, _, host) in &self.at {
            let rhythm = rhythms.entry(&self.hosts[*host]).or_default();
            if *at < time * SECOND {
                rhythm.add(*at);
            }
        }
        let starts = rhythms.values().map(|rhythm| rhythm.times().get(idle::RHYTHM_REPORTS - 1));
        starts.min().flatten().map(|start| start.div_euclid(SECOND))
    }
}

/// Fetches the points of `leaves`, which must be sorted by path. Paths without any value are omitted.
///
/// `names_hosts` is true if paths contain the hostname, so that each host has its own series.
///
/// # Errors
/// Query errors, and [`ErrorKind::Limit`] if there are too many points.
pub(crate) async fn fetch(
    rows: &dyn MetricSource,
    leaves: &[Leaf],
    span: Span,
    names_hosts: bool,
) -> Result<HashMap<String, Points>, Error> {
    let leaves = &*without_ended_gauges(rows, leaves, span, names_hosts).await?;
    let Some(mut plan) = Plan::new(leaves, span)? else { return Ok(HashMap::new()) };
    let mut gathered = plan.read(rows, leaves, names_hosts).await?;

    let gaps = plan.gaps(leaves, &gathered);
    if !gaps.is_empty() {
        plan.gone_hosts = gone_hosts(rows).await?;
    }
    for (further, gauges) in plan.for_last_reports(&gaps, &gathered) {
        for (key, found) in further.read(rows, &gauges, names_hosts).await? {
            if let Some(rows) = gathered.get_mut(key) {
                rows.last_reports.push(found);
            }
        }
    }

    let mut points = HashMap::new();
    for of_path in leaves.chunk_by(|a, b| a.path == b.path) {
        if let Some(found) = plan.points_of_path(of_path, &gathered) {
            points.insert(of_path[0].path.clone(), found);
        }
    }
    Ok(points)
}

/// If `leaves` have too many points, leaves out the kept gauges that had ended before the range. A week of replaced
/// pods has far more series than any day of it.
async fn without_ended_gauges<'l>(
    rows: &dyn MetricSource,
    leaves: &'l [Leaf],
    span: Span,
    names_hosts: bool,
) -> Result<Cow<'l, [Leaf]>, Error> {
    if span.points(leaves) <= POINTS_MAX || !leaves.iter().any(|leaf| leaf.series.is_kept) {
        return Ok(Cow::Borrowed(leaves));
    }

    let gauges = Vec::from_iter(leaves.iter().filter(|leaf| leaf.series.is_kept).cloned());
    let plan = Plan::of_last_reports(&gauges, span, DAY_SECONDS, (span.earliest_report(), span.until));
    let found = plan.read(rows, &gauges, names_hosts).await?;
    let gone_hosts = gone_hosts(rows).await?;
    let from = span.from * SECOND;
    let may_have_points = |rows: &Gathered| {
        rows.at.iter().any(|(at, ..)| *at > from)
            || Replay::new(rows.reports(1, 0).collect(), span.lives, &gone_hosts).value_at(from).is_some()
    };
    Ok(leaves.iter().filter(|leaf| found.get(leaf.series.key.as_str()).is_none_or(may_have_points)).cloned().collect())
}

/// The metric names, columns and time range that the query of one fetch reads.
struct Plan {
    columns: Vec<String>,
    names: BTreeSet<String>,
    span: Span,
    /// For a long range, the width in seconds of the bins into which the query combines rows. The width divides every
    /// series' step.
    bin: Option<i64>,
    /// The time range of relevant rows, in seconds: exclusive start, inclusive end.
    times: (i64, i64),
    /// True if a bin has a gauge's last reports instead of its mean. Only the latest of them has its own value.
    wants_last: bool,
    gone_hosts: GoneHosts,
}

impl Plan {
    fn new(leaves: &[Leaf], span: Span) -> Result<Option<Plan>, Error> {
        let bounds = leaves.iter().filter_map(|leaf| Some((span.bounds(span.step(leaf))?, span.step(leaf))));
        let bounds: Vec<((i64, i64), i64)> = bounds.collect();
        let points = span.points(leaves);
        if points > POINTS_MAX {
            let message = format!(
                "{} series have {points} points in this time range, more than {POINTS_MAX}: select fewer series or a shorter range",
                leaves.len()
            );
            return Err(Error::new(ErrorKind::Limit, message));
        }
        let first = bounds.iter().map(|((first, _), _)| *first).min();
        let end = bounds.iter().map(|((_, end), _)| *end).max();
        let (Some(first), Some(end)) = (first, end) else { return Ok(None) };
        let mut columns: Vec<String> = leaves.iter().flat_map(|leaf| columns_of(leaf, span)).collect();
        columns.sort_unstable();
        columns.dedup();
        let names = leaves.iter().map(|leaf| leaf.series.name.clone()).collect();
        let bin = span.coarse_step().and(bounds.iter().map(|(_, step)| *step).reduce(greatest_divisor));
        // Read from `idle_after` before the first point, because an earlier row can still fill that point.
        let times = (first - 1 - span.lives.idle_after_seconds, end);
        Ok(Some(Plan { columns, names, span, bin, times, wants_last: false, gone_hosts: GoneHosts::new() }))
    }

    /// Plans the query for the last reports of `gauges` in each `bin` of the `times`.
    fn of_last_reports(gauges: &[Leaf], span: Span, bin: i64, times: (i64, i64)) -> Plan {
        let names = gauges.iter().map(|leaf| leaf.series.name.clone()).collect();
        let columns = vec!["value".to_owned()];
        Plan { columns, names, span, bin: Some(bin), times, wants_last: true, gone_hosts: GoneHosts::new() }
    }

    /// Runs the query, and returns the rows of each of the series of `leaves`, by the series' key.
    async fn read<'l>(
        &self,
        rows: &dyn MetricSource,
        leaves: &'l [Leaf],
        names_hosts: bool,
    ) -> Result<HashMap<&'l str, Gathered>, Error> {
        let found = rows.rows(self.sql()).await?.complete_unless_allowed()?;
        let mut gathered = leaves.iter().map(|leaf| (leaf.series.key.as_str(), Gathered::default())).collect();
        for batch in &found {
            self.gather(batch, names_hosts, &mut gathered)
                .ok_or_else(|| Error::new(ErrorKind::Internal, "the metrics query returned unexpected columns"))?;
        }
        Ok(gathered)
    }

    /// Returns the kept gauges that lack rows for some points, each with the times of these gaps in seconds.
    fn gaps<'l>(&self, leaves: &'l [Leaf], gathered: &HashMap<&str, Gathered>) -> Vec<(&'l Leaf, Vec<Range<i64>>)> {
        let gaps_of = |leaf: &'l Leaf| {
            let step = self.span.step(leaf);
            let (first, end) = self.span.bounds(step)?;
            let rows = gathered.get(leaf.series.key.as_str())?;
            let slots = BTreeSet::from_iter(rows.at.iter().map(|(at, ..)| slot_of(*at, step)));

            // A gap at the start reaches back to the last row before the range, or else without limit.
            let starts = [self.span.earliest_report()].into_iter().chain(slots.iter().map(|slot| slot + step));
            let gaps = starts.zip(slots.iter().copied().chain([end])).map(|(start, next)| start..next.min(end));
            let gaps = Vec::from_iter(gaps.filter(|gap| !gap.is_empty() && gap.end > first));
            (!gaps.is_empty()).then_some((leaf, gaps))
        };
        leaves.iter().filter(|leaf| leaf.series.is_kept).filter_map(gaps_of).collect()
    }

    /// Returns the queries for the reports that decide what fills the `gaps`, but that are not among the `gathered`
    /// rows, each with its gauges. Such a report either precedes those rows, or is hidden in a bin's mean.
    fn for_last_reports(
        &self,
        gaps: &[(&Leaf, Vec<Range<i64>>)],
        gathered: &HashMap<&str, Gathered>,
    ) -> Vec<(Plan, Vec<Leaf>)> {
        let Lives { idle_after_seconds, kept_gauge_seconds } = self.span.lives;
        let mut with_earlier = Vec::new();
        let mut with_hidden = Vec::new();
        let mut hidden = (i64::MAX, i64::MIN);
        for (leaf, gaps) in gaps {
            let Some(rows) = gathered.get(leaf.series.key.as_str()) else { continue };
            let step = self.span.step(leaf);

            // Any rhythm bridges a gap that is shorter than `idle_after`.
            let first_long = gaps.iter().find(|gap| gap.end - gap.start + step > idle_after_seconds);
            if kept_gauge_seconds > idle_after_seconds
                && first_long.is_some_and(|gap| rows.rhythms_start(gap.start).is_none())
            {
                with_earlier.push((*leaf).clone());
            }

            let mut after_rows = gaps.iter().map(|gap| gap.start).filter(|start| *start > self.span.earliest_report());
            if let Some(first) = after_rows.next()
                && self.bin.is_some()
                && kept_gauge_seconds > step
            {
                let start = rows.rhythms_start(first).map_or(self.times.0, |start| start - 1);
                hidden = (hidden.0.min(start), hidden.1.max(after_rows.next_back().unwrap_or(first)));
                with_hidden.push((*leaf).clone());
            }
        }

        let earlier = (self.span.earliest_report(), self.times.0);
        let mut plans = Vec::new();
        for (gauges, bin, times) in [(with_earlier, Some(DAY_SECONDS), earlier), (with_hidden, self.bin, hidden)] {
            if let Some(bin) = bin.filter(|_| !gauges.is_empty() && times.0 < times.1) {
                plans.push((Plan::of_last_reports(&gauges, self.span, bin, times), gauges));
            }
        }
        plans
    }

    fn sql(&self) -> String {
        let names = match (self.names.first(), self.names.last()) {
            (Some(first), Some(last)) if self.names.len() > NAMES_MAX => {
                format!("name >= {} and name <= {}", quoted(first), quoted(last))
            }
            _ => {
                let names: Vec<String> = self.names.iter().map(|name| quoted(name)).collect();
                format!("name in ({})", names.join(", "))
            }
        };
        let (after, until) = self.times;
        let date = |at: i64| Hour::of(at * SECOND).date();
        let conditions = format!(
            "dt >= '{}' and dt <= '{}' and timestamp > to_timestamp_micros({}) \
             and timestamp <= to_timestamp_micros({}) and {names}",
            date(after),
            date(until),
            after * SECOND,
            until * SECOND
        );
        let list = |make: &dyn Fn(usize, &String) -> String| {
            self.columns.iter().enumerate().map(|(nth, column)| make(nth, column)).collect::<String>()
        };
        // Aggregate the points into lists, so that the result has each name once per series rather than once per point.
        let lists = list(&|nth, _| format!(", array_agg(c{nth}) as c{nth}"));
        let inner = match self.bin {
            None => format!(
                "select timestamp as t, window_seconds, name, kind, map_keys(tags) as k, map_values(tags) as v, hostname{} \
                 from metrics where {conditions}",
                list(&|nth, column| format!(", {column} as c{nth}"))
            ),
            Some(step) if self.wants_last => format!(
                "select unnest(times) as t, window_seconds, name, kind, k, v, hostname, c0 from (\
                 select last_reports(timestamp) as times, max(window_seconds) as window_seconds, name, kind, map_keys(tags) as k, \
                 map_values(tags) as v, hostname, last_value(value order by timestamp) as c0 from metrics \
                 where {conditions} and kind = 'gauge' \
                 group by date_bin(interval '{step} seconds', timestamp), 3, 4, 5, 6, 7)"
            ),
            Some(step) => format!(
                "select date_bin(interval '{step} seconds', timestamp) as t, max(window_seconds) as window_seconds, name, kind, \
                 map_keys(tags) as k, map_values(tags) as v, hostname{} from metrics where {conditions} group by 1, 3, 4, 5, 6, 7",
                list(&|nth, column| format!(", {} as c{nth}", coarse(column)))
            ),
        };
        format!(
            "select name, kind, k, v, hostname, window_seconds, array_agg(t) as t{lists} from ({inner}) as points \
             group by name, kind, k, v, hostname, window_seconds"
        )
    }

    /// Adds a batch's rows to the series in `all`. Returns `None` if the batch has unexpected columns.
    fn gather(&self, batch: &RecordBatch, names_hosts: bool, all: &mut HashMap<&str, Gathered>) -> Option<()> {
        let column = |name: &str| batch.column_by_name(name);
        let name = text_of(batch, "name")?;
        let kind = text_of(batch, "kind")?;
        let host = text_of(batch, "hostname")?;
        let keys = list_of(batch, "k")?;
        let values = list_of(batch, "v")?;
        let seconds = column("window_seconds")?.as_primitive_opt::<Float64Type>()?;
        let times = column("t")?.as_list_opt::<i32>()?;
        let numbers: Option<Vec<&ListArray>> =
            (0..self.columns.len()).map(|nth| column(&format!("c{nth}"))?.as_list_opt::<i32>()).collect();
        let numbers = numbers?;
        for row in 0..batch.num_rows() {
            let tag_names = keys.texts(row);
            let tag_values = values.texts(row);
            let pairs = tag_names.iter().map(String::as_str).zip(tag_values.iter().map(String::as_str));
            let of_host = if names_hosts { host.value(row) } else { "" };
            let key = key_of(name.value(row), kind.value(row), of_host, pairs);
            let Some(gathered) = all.get_mut(key.as_str()) else { continue };
            gathered.hosts.push(host.value(row).to_owned());
            let place = gathered.hosts.len() - 1;
            let times = times.value(row);
            // Times returned by a function may have a finer unit than the table's.
            let times = cast(&times, &timestamp_type()).ok()?;
            let times = times.as_primitive_opt::<TimestampMicrosecondType>()?;
            let of_row: Option<Vec<Float64Array>> = numbers
                .iter()
                .map(|list| cast(&list.value(row), &DataType::Float64).ok()?.as_primitive_opt::<Float64Type>().cloned())
                .collect();
            let of_row = of_row?;
            if of_row.iter().any(|numbers| numbers.len() != times.len()) {
                return None;
            }
            for nth in 0..times.len() {
                gathered.at.push((times.value(nth), seconds.value(row), place));
                let value = |numbers: &Float64Array| if numbers.is_null(nth) { f64::NAN } else { numbers.value(nth) };
                gathered.numbers.extend(of_row.iter().map(value));
            }
        }
        Some(())
    }

    /// Merges the leaves that share a path into one list of points. Usually there is just one leaf.
    fn points_of_path(&self, leaves: &[Leaf], gathered: &HashMap<&str, Gathered>) -> Option<Points> {
        let coarsest = leaves.iter().max_by_key(|leaf| self.span.step(leaf))?;
        // Put the rows of all leaves with the same statistic into one pool. Each gauge and set gets a pool of its own,
        // because their rows do not add up. The points of the pools are then added up.
        let mut pools: BTreeMap<_, (&Leaf, Cow<'_, Gathered>)> = BTreeMap::new();
        for leaf in leaves {
            let rows = gathered.get(leaf.series.key.as_str())?;
            let own = matches!(leaf.series.kind, MetricKind::Gauge | MetricKind::Set).then_some(&leaf.series.key);
            let pool = pools.entry((&leaf.wanted, own));
            pool.and_modify(|(_, pool)| pool.to_mut().append(rows)).or_insert((leaf, Cow::Borrowed(rows)));
        }
        let each = pools.values().filter_map(|(leaf, rows)| self.points(leaf, rows, self.span.nulls(coarsest)?));
        each.reduce(|(first, step, mut sums), (_, _, values)| {
            for (sum, value) in sums.iter_mut().zip(values) {
                *sum = sum.iter().copied().chain(value).reduce(|a, b| a + b);
            }
            (first, step, sums)
        })
    }

    /// Computes a leaf's points from its rows. `nulls` gives the start and the step, and is filled with the values.
    /// Returns `None` if no point gets a value.
    fn points(&self, leaf: &Leaf, gathered: &Gathered, nulls: Points) -> Option<Points> {
        let (first, step, mut values) = nulls;
        let places: Vec<usize> = columns_of(leaf, self.span)
            .iter()
            .filter_map(|column| self.columns.iter().position(|other| other == column))
            .collect();
        let width = self.columns.len();
        // Group the rows by the time of the point that they belong to.
        let mut slots: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
        for (row, (at, ..)) in gathered.at.iter().enumerate() {
            slots.entry(slot_of(*at, step)).or_default().push(row);
        }
        let number = |row: usize, nth: usize| {
            places.get(nth).and_then(|place| gathered.numbers.get(row * width + place)).copied().filter(|n| !n.is_nan())
        };
        let value = |rows: &[usize]| {
            let mut rows = rows.to_vec();
            let key = |row: usize| (gathered.at[row].0, gathered.hosts.get(gathered.at[row].2));
            rows.sort_by(|a, b| key(*a).cmp(&key(*b)));
            let is_one = rows.len() == 1 && self.span.coarse_step().is_none();
            let seconds = rows.iter().map(|row| gathered.at[*row].1).fold(0.0, f64::max);
            // A rate is divided by the window length. A metric that was sent with its own timestamp may have a window
            // length of zero, and is then divided by the step.
            combined(
                leaf,
                &rows,
                if is_one && seconds > 0.0 { seconds } else { seconds.max(step as f64) },
                is_one,
                &number,
            )
        };
        let seen: Vec<(i64, Option<f64>)> = slots.iter().map(|(at, rows)| (*at, value(rows))).collect();
        if leaf.series.is_kept {
            self.fill_kept(gathered, *places.first()?, step, first, &mut values);
        } else {
            self.fill_idle(leaf, &BTreeMap::from_iter(seen.iter().copied()), step, first, &mut values);
        }
        for (at, value) in &seen {
            put(&mut values, *at, first, step, *value);
        }
        values.iter().any(Option::is_some).then_some((first, step, values))
    }

    /// Gives each point of a kept gauge the value that lasts from earlier reports. `place` is the column of the value.
    fn fill_kept(&self, gathered: &Gathered, place: usize, step: i64, first: i64, values: &mut [Option<f64>]) {
        let mut reports = Vec::from_iter(gathered.last_reports.iter().flat_map(|rows| rows.reports(1, 0)));
        // A bin is no report.
        if self.bin.is_none() {
            reports.extend(gathered.reports(self.columns.len(), place));
        }

        let mut replay = Replay::new(reports, self.span.lives, &self.gone_hosts);
        for (time, value) in (first..=self.span.now).step_by(step as usize).zip(values) {
            *value = replay.value_at(time * SECOND);
        }
    }

    /// Fills the idle points of any other series. `lasts` has the last value in each point that has rows, by the point's time.
    fn fill_idle(
        &self,
        leaf: &Leaf,
        lasts: &BTreeMap<i64, Option<f64>>,
        step: i64,
        first: i64,
        values: &mut [Option<f64>],
    ) {
        let Wanted::Number(number) = leaf.wanted else { return };
        let end = (first + step * values.len() as i64).min(self.span.now + 1);
        let nexts = lasts.keys().copied().skip(1).chain([end]);
        for ((at, last), next) in lasts.iter().zip(nexts) {
            let until = next.min(end).min(idle::end(*at, self.span.lives.idle_after_seconds));
            for time in (first.max(at + step)..until).step_by(step as usize) {
                put(values, time, first, step, idle::statistic(number, *last));
            }
        }
    }
}

/// Returns the time in seconds of the point to which a row at `micros` belongs.
fn slot_of(micros: i64, step: i64) -> i64 {
    let second = micros.div_euclid(SECOND);
    second - second.rem_euclid(step)
}

fn put(values: &mut [Option<f64>], at: i64, first: i64, step: i64, value: Option<f64>) {
    if at >= first
        && let Some(place) = values.get_mut(((at - first) / step) as usize)
    {
        *place = value;
    }
}

/// Combines the time-ordered rows of one point into a value. `number(row, n)` reads the statistic's nth column, in the
/// order of [`columns_of`]. `seconds` is the divisor for a rate. `is_one` means that the point is a single stored row,
/// whose statistics can be used as they are.
fn combined(
    leaf: &Leaf,
    rows: &[usize],
    seconds: f64,
    is_one: bool,
    number: &impl Fn(usize, usize) -> Option<f64>,
) -> Option<f64> {
    let all = |nth: usize| rows.iter().filter_map(move |row| number(*row, nth));
    let sum = |nth: usize| all(nth).reduce(|a, b| a + b);
    match &leaf.wanted {
        // The same members may be in each window and on each host, so only the largest size is certain.
        Wanted::Number(Number::Count) if leaf.series.kind == MetricKind::Set => all(0).reduce(f64::max),
        Wanted::Number(Number::Count | Number::Sum | Number::SumSquares) => sum(0),
        Wanted::Number(Number::PerSecond) => Some(sum(0)? / seconds),
        Wanted::Number(Number::Last) => {
            let lasting = rows.iter().filter(|row| number(**row, 1).is_none_or(|ends| ends == 0.0));
            lasting.rev().find_map(|row| number(*row, 0))
        }
        Wanted::Number(Number::Upper) => all(0).reduce(f64::max),
        Wanted::Number(Number::Lower) => all(0).reduce(f64::min),
        Wanted::Number(Number::Mean) if is_one => Some(sum(0)? / sum(1).filter(|samples| *samples > 0.0)?),
        Wanted::Number(Number::Mean) => Some(sum(2)? / sum(3).filter(|count| *count > 0.0)?),
        Wanted::Number(Number::Std | Number::Median) if is_one => sum(0),
        Wanted::Number(Number::Std) => {
            let count = sum(3).filter(|count| *count > 0.0)?;
            let mean = sum(2)? / count;
            Some((sum(1)? / count - mean * mean).max(0.0).sqrt())
        }
        Wanted::Number(Number::Median) => {
            let weighted = rows.iter().filter_map(|row| Some(number(*row, 0)? * number(*row, 1)?));
            Some(weighted.reduce(|a, b| a + b)? / sum(1).filter(|count| *count > 0.0)?)
        }
        Wanted::Percentile(name) if name.starts_with("upper_") => all(0).reduce(f64::max),
        Wanted::Percentile(name) if name.starts_with("lower_") => all(0).reduce(f64::min),
        Wanted::Percentile(name) if name.starts_with("mean_") && !is_one => {
            Some(sum(1)? / sum(2).filter(|count| *count > 0.0)?)
        }
        Wanted::Percentile(_) => sum(0),
    }
}
