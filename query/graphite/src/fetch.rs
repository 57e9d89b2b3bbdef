//! Fetches the points of series for Graphite's API. One scan serves all the series that are needed over one time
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
mod columns;
mod gathered;
mod kept;
mod last_reports;
mod selection;

use super::rows::OfEngine;
use super::series::greatest_divisor;
use super::tree::{Leaf, Wanted};
use columns::{columns_of, combined};
use gathered::{Gathered, Layout, Row};
use kept::{GoneHosts, Replay, Report};
use last_reports::Reports;
use metlog_model::sent::idle::{self, Rhythm};
use metlog_model::time::SECOND;
use metlog_model::window::MetricKind;
use metlog_read::error::{Error, ErrorKind};
use selection::Selection;
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::Duration;

/// The maximum number of points across all series of one fetch.
pub(crate) const POINTS_MAX: i64 = 8_000_000;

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

/// Fetches the points of `leaves`, which must be sorted by path. Paths without any value are omitted.
///
/// `names_hosts` is true if paths contain the hostname, so that each host has its own series.
///
/// # Errors
/// Those of the scans, and [`ErrorKind::Limit`] if there are too many points.
pub(crate) async fn fetch(
    engine: &OfEngine,
    leaves: &[Leaf],
    span: Span,
    names_hosts: bool,
) -> Result<HashMap<String, Points>, Error> {
    let leaves = &*without_ended_gauges(engine, leaves, span, names_hosts).await?;
    let Some(mut fetch) = Fetch::new(leaves, span, names_hosts)? else { return Ok(HashMap::new()) };
    fetch.read(engine, leaves).await?;

    let of_path = |leaves: &[Leaf]| Some((leaves[0].path.clone(), fetch.points_of_path(leaves)?));
    Ok(leaves.chunk_by(|a, b| a.path == b.path).filter_map(of_path).collect())
}

/// If `leaves` have too many points, leaves out the kept gauges that had ended before the range. A week of replaced
/// pods has far more series than any day of it.
async fn without_ended_gauges<'l>(
    engine: &OfEngine,
    leaves: &'l [Leaf],
    span: Span,
    names_hosts: bool,
) -> Result<Cow<'l, [Leaf]>, Error> {
    if span.points(leaves) <= POINTS_MAX || !leaves.iter().any(|leaf| leaf.series.is_kept) {
        return Ok(Cow::Borrowed(leaves));
    }

    let gauges = Selection::new(leaves.iter().filter(|leaf| leaf.series.is_kept), names_hosts);
    let from = span.from * SECOND;
    let mut reports = Reports::default();
    let times = in_micros(span.earliest_report(), span.until);
    reports.read_last(engine, &gauges, times, from, span.lives, |_| false).await?;
    let gone_hosts = engine.gone_hosts().await?;

    let may_have_points = |leaf: &&Leaf| {
        let reports = reports.of(&leaf.series.key);
        !leaf.series.is_kept
            || reports.iter().any(|report| report.time > from)
            || Replay::new(reports, span.lives, &gone_hosts).value_at(from).is_some()
    };
    Ok(leaves.iter().filter(may_have_points).cloned().collect())
}

/// Returns the inclusive range in µs of the times after `start`, and up to `end`, which are in seconds.
fn in_micros(start: i64, end: i64) -> (i64, i64) {
    (start.saturating_mul(SECOND).saturating_add(1), end.saturating_mul(SECOND))
}

/// What one fetch reads, and has read.
struct Fetch<'l> {
    span: Span,
    names_hosts: bool,
    /// The width of its bins divides every series' step.
    layout: Layout,
    /// The time range of relevant rows, in seconds: exclusive start, inclusive end.
    times: (i64, i64),
    /// The rows of each series, by its key.
    gathered: HashMap<&'l str, Gathered>,
    /// The further reports of the kept gauges that have gaps.
    reports: Reports<'l>,
    gone_hosts: GoneHosts,
}

impl<'l> Fetch<'l> {
    fn new(leaves: &[Leaf], span: Span, names_hosts: bool) -> Result<Option<Fetch<'l>>, Error> {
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
        let bin = span.coarse_step().and(bounds.iter().map(|(_, step)| *step).reduce(greatest_divisor));
        Ok(Some(Fetch {
            span,
            names_hosts,
            layout: Layout::new(leaves.iter().flat_map(columns_of).collect(), bin),
            // Read from `idle_after` before the first point, because an earlier row can still fill that point.
            times: (first - 1 - span.lives.idle_after_seconds, end),
            gathered: HashMap::new(),
            reports: Reports::default(),
            gone_hosts: GoneHosts::new(),
        }))
    }

    async fn read(&mut self, engine: &OfEngine, leaves: &'l [Leaf]) -> Result<(), Error> {
        let selection = Selection::new(leaves, self.names_hosts);
        self.gathered = self.layout.read(engine, &selection, in_micros(self.times.0, self.times.1)).await?;
        for leaf in leaves {
            self.gathered.entry(&leaf.series.key).or_default();
        }

        let gaps = Vec::from_iter(leaves.iter().filter_map(|leaf| Some((leaf, self.gaps(leaf)?))));
        if gaps.is_empty() {
            return Ok(());
        }
        self.gone_hosts = engine.gone_hosts().await?;
        self.read_earlier_reports(engine, &gaps).await?;
        self.read_hidden_reports(engine, &gaps).await
    }

    fn rows_of(&self, leaf: &Leaf) -> &Gathered {
        &self.gathered[leaf.series.key.as_str()]
    }

    /// If a leaf is of a kept gauge that lacks rows for some points, returns the times of these gaps in seconds.
    fn gaps(&self, leaf: &Leaf) -> Option<Vec<Range<i64>>> {
        let step = self.span.step(leaf);
        let (first, end) = self.span.bounds(step).filter(|_| leaf.series.is_kept)?;
        let slots = self.rows_of(leaf).rows.iter().map(|row| slot_of(row.time, step));

        // A gap at the start reaches back to the last row before the range, or else without limit.
        let mut start = self.span.earliest_report();
        let gaps = slots.chain([end]).map(|slot| std::mem::replace(&mut start, slot + step)..slot.min(end));
        let gaps = Vec::from_iter(gaps.filter(|gap| !gap.is_empty() && gap.end > first));
        (!gaps.is_empty()).then_some(gaps)
    }

    /// Reads the last reports before the gathered rows, of the gauges whose rows do not show their rhythm.
    async fn read_earlier_reports(&mut self, engine: &OfEngine, gaps: &[Gaps<'l>]) -> Result<(), Error> {
        let lives = self.span.lives;
        let needs_them = |(leaf, gaps): &&Gaps<'l>| {
            // Any rhythm bridges a gap that is shorter than `idle_after`.
            let first_long = gaps.iter().find(|it| it.end - it.start + self.span.step(leaf) > lives.idle_after_seconds);
            first_long.is_some_and(|gap| rhythms_start(self.rows_of(leaf), gap.start).is_none())
        };
        let gauges = Vec::from_iter(gaps.iter().filter(needs_them).map(|(leaf, _)| *leaf));
        if gauges.is_empty() || lives.kept_gauge_seconds <= lives.idle_after_seconds {
            return Ok(());
        }

        let selection = Selection::new(gauges, self.names_hosts);
        let times = in_micros(self.span.earliest_report(), self.times.0);
        let resumes = |key: &str| !self.gathered[key].rows.is_empty();
        self.reports.read_last(engine, &selection, times, times.1, lives, resumes).await
    }

    /// Reads the last reports in the bins before gaps.
    async fn read_hidden_reports(&mut self, engine: &OfEngine, gaps: &[Gaps<'l>]) -> Result<(), Error> {
        let Some(bin) = self.layout.bin else { return Ok(()) };
        let mut gauges = Vec::new();
        let mut times = (i64::MAX, i64::MIN);
        for (leaf, gaps) in gaps.iter().filter(|(leaf, _)| self.span.lives.kept_gauge_seconds > self.span.step(leaf)) {
            let mut after_rows = gaps.iter().map(|gap| gap.start).filter(|start| *start > self.span.earliest_report());
            let Some(first) = after_rows.next() else { continue };
            let start = rhythms_start(self.rows_of(leaf), first).map_or(self.times.0, |start| start - 1);
            times = (times.0.min(start), times.1.max(after_rows.next_back().unwrap_or(first)));
            gauges.push(*leaf);
        }
        if gauges.is_empty() {
            return Ok(());
        }

        let selection = Selection::new(gauges, self.names_hosts);
        self.reports.read_in_bins(engine, &selection, in_micros(times.0, times.1), bin).await
    }

    /// Merges the leaves that share a path into one list of points. Usually there is just one leaf.
    fn points_of_path(&self, leaves: &[Leaf]) -> Option<Points> {
        let coarsest = leaves.iter().max_by_key(|leaf| self.span.step(leaf))?;
        // Put the rows of all leaves with the same statistic into one pool. Each gauge and set gets a pool of its own,
        // because their rows do not add up. The points of the pools are then added up.
        let mut pools: BTreeMap<_, (&Leaf, Cow<'_, Gathered>)> = BTreeMap::new();
        for leaf in leaves {
            let rows = self.rows_of(leaf);
            let own = matches!(leaf.series.kind, MetricKind::Gauge | MetricKind::Set).then_some(&leaf.series.key);
            let pool = pools.entry((&leaf.wanted, own));
            pool.and_modify(|(_, pool)| pool.to_mut().append(rows)).or_insert((leaf, Cow::Borrowed(rows)));
        }
        for (_, pool) in pools.values_mut() {
            if let Cow::Owned(rows) = pool {
                self.layout.sort(rows);
            }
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
        let columns = &self.layout.columns;
        let places = Vec::from_iter(columns_of(leaf).iter().filter_map(|column| columns.binary_search(column).ok()));
        let number = |row: usize, nth: usize| {
            places.get(nth).map(|place| gathered.numbers[row * columns.len() + place]).filter(|number| !number.is_nan())
        };

        // The time and the value of each point that has rows.
        let mut seen = Vec::new();
        let mut start = 0;
        while let Some(row) = gathered.rows.get(start) {
            let at = slot_of(row.time, step);
            let rows = gathered.rows[start..].iter().take_while(|row| row.time < (at + step) * SECOND);
            let (count, seconds) =
                rows.fold((0, 0.0_f64), |(count, longest), row| (count + 1, longest.max(row.seconds)));
            let is_one = count == 1 && self.layout.bin.is_none();
            // A rate is divided by the window length. A metric that was sent with its own timestamp may have a window
            // length of zero, and is then divided by the step.
            let seconds = if is_one && seconds > 0.0 { seconds } else { seconds.max(step as f64) };
            seen.push((at, combined(leaf, start..start + count, seconds, is_one, &number)));
            start += count;
        }

        let end = first + step * values.len() as i64;
        if !leaf.series.is_kept {
            self.fill_idle(leaf, &seen, step, first, &mut values);
        } else if seen.iter().filter(|(at, _)| (first..end).contains(at)).count() < values.len() {
            self.fill_kept(leaf, gathered, |row| number(row, 0), step, first, &mut values);
        }
        for (at, value) in seen {
            put(&mut values, at, first, step, value);
        }
        values.iter().any(Option::is_some).then_some((first, step, values))
    }

    /// Gives each point of a kept gauge the value that lasts from earlier reports. `value` reads that of a row.
    fn fill_kept(
        &self,
        leaf: &Leaf,
        gathered: &Gathered,
        value: impl Fn(usize) -> Option<f64>,
        step: i64,
        first: i64,
        values: &mut [Option<f64>],
    ) {
        let mut reports = self.reports.of(&leaf.series.key);
        // A bin is no report.
        if self.layout.bin.is_none() {
            let report =
                |(at, row): (usize, &Row)| Report { time: row.time, host: &gathered.hosts[row.host], value: value(at) };
            reports.extend(gathered.rows.iter().enumerate().map(report));
        }

        let mut replay = Replay::new(reports, self.span.lives, &self.gone_hosts);
        for (time, value) in (first..=self.span.now).step_by(step as usize).zip(values) {
            *value = replay.value_at(time * SECOND);
        }
    }

    /// Fills the idle points of any other series. `seen` has the time and the value of each point that has rows.
    fn fill_idle(&self, leaf: &Leaf, seen: &[(i64, Option<f64>)], step: i64, first: i64, values: &mut [Option<f64>]) {
        let Wanted::Number(number) = leaf.wanted else { return };
        let end = (first + step * values.len() as i64).min(self.span.now + 1);
        let nexts = seen.iter().map(|(at, _)| *at).skip(1).chain([end]);
        for ((at, last), next) in seen.iter().zip(nexts) {
            let until = next.min(end).min(idle::end(*at, self.span.lives.idle_after_seconds));
            for time in (first.max(at + step)..until).step_by(step as usize) {
                put(values, time, first, step, idle::statistic(number, *last));
            }
        }
    }
}

/// A kept gauge, and the times in seconds for which it has no rows.
type Gaps<'l> = (&'l Leaf, Vec<Range<i64>>);

/// Returns how far back the last few rows before `time` reach on any host, in seconds. Returns `None` if some host has
/// too few such rows to show its rhythm.
fn rhythms_start(gathered: &Gathered, time: i64) -> Option<i64> {
    let mut rhythms = vec![Rhythm::default(); gathered.hosts.len()];
    for row in gathered.rows.iter().take_while(|row| row.time < time * SECOND) {
        rhythms[row.host].add(row.time);
    }
    let starts = rhythms.iter().map(|rhythm| rhythm.times().get(idle::RHYTHM_REPORTS - 1));
    starts.min().flatten().map(|start| start.div_euclid(SECOND))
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
