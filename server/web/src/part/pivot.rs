//! Pivots rows of time, name and value into chart series. Each time is the start of a bucket, such as a minute.
//!
//! ```text
//! time   name  value               10:00  10:01
//! 10:00  web   5          =>  web    5      7
//! 10:00  db    1              db     1      0 or a gap, as `Missing` says
//! 10:01  web   7
//! ```
use crate::part::chart::{Chart, Series, Shape};
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use metlog_reports::bucket;
use metlog_reports::chart::POINTS_MAX;
use metlog_reports::range::Range;
use std::collections::{BTreeMap, BTreeSet};

/// When the bucket length is unknown, a line breaks at a gap of more than this many times the median distance between
/// points.
const DISTANCES_MAX: i64 = 5;

/// What a time without a row means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Missing {
    /// Nothing happened: a count of 0.
    Zero,
    /// Nothing is known: a gap.
    Gap,
}

/// How rows become series.
#[derive(Debug, Clone)]
pub(crate) struct Pivot<'p> {
    /// The time column; each value is the start of a bucket.
    pub time: &'p str,
    /// The column whose values name the series. Without one, each value column is a series.
    pub name: Option<&'p str>,
    /// The names of the columns that hold the numbers to plot.
    pub values: Vec<&'p str>,
    /// The length of a bucket. With 0, the times are used as they are, and no empty buckets are added.
    pub bucket_seconds: i64,
    /// What a bucket without a row means.
    pub missing: Missing,
}

impl Pivot<'_> {
    /// Builds a chart with every bucket of the range. With a name column, the series with the largest sums come first.
    ///
    /// # Errors
    /// If a named column is missing from the rows.
    pub(crate) fn chart(&self, rows: &ResultSet, range: &Range) -> Result<Chart, ViewError> {
        self.chart_at(rows, range, None)
    }

    /// Like [`Pivot::chart`], for buckets that follow the reader's calendar.
    pub(crate) fn chart_for(&self, rows: &ResultSet, request: &RequestContext) -> Result<Chart, ViewError> {
        self.chart_at(rows, &request.range, Some(request.bucket_starts(self.bucket_seconds)))
    }

    /// Builds the chart. `starts` lists the range's buckets if they may be unevenly spaced, as local days are.
    fn chart_at(&self, rows: &ResultSet, range: &Range, starts: Option<Vec<i64>>) -> Result<Chart, ViewError> {
        let missing = |name: &str| ViewError::new(format!("the result has no column `{name}` to plot"));
        let position = |name: &str| rows.column(name).ok_or_else(|| missing(name));
        let time = position(self.time)?;
        let name = self.name.map(position).transpose()?;
        let values =
            self.values.iter().map(|value| Ok((*value, position(value)?))).collect::<Result<Vec<_>, ViewError>>()?;
        let mut found: BTreeMap<String, BTreeMap<i64, f64>> = BTreeMap::new();
        for row in rows.iter() {
            let Some(at) = row[time].time() else { continue };
            for (title, value) in &values {
                let Some(number) = row[*value].number() else { continue };
                let series = match name {
                    Some(name) if values.len() == 1 => row[name].text(),
                    Some(name) => format!("{} {title}", row[name].text()),
                    None => (*title).to_owned(),
                };
                found.entry(series).or_default().insert(at, number);
            }
        }
        let times = self.times(&found, range, starts);
        let fill = (self.missing == Missing::Zero).then_some(0.0);
        let mut series: Vec<(f64, Series)> = found
            .into_iter()
            .map(|(name, points)| {
                let sum = points.values().filter(|value| value.is_finite()).sum();
                let values = times.iter().map(|at| points.get(at).copied().or(fill)).collect();
                (sum, Series { name, values })
            })
            .collect();
        if self.name.is_some() {
            series.sort_by(|(a, _), (b, _)| b.total_cmp(a));
        } else {
            // Keep the order of the query's columns.
            series.sort_by_key(|(_, series)| self.values.iter().position(|value| *value == series.name));
        }
        let series = series.into_iter().map(|(_, series)| series).collect();
        let shown = (self.bucket_seconds > 0).then_some((range.start, range.end));
        Ok(Chart { times, series, range: shown, ..Chart::default() })
    }

    /// Returns true if two rows have the same time and name, in which case the chart can show only one.
    pub(crate) fn has_repeats(&self, rows: &ResultSet) -> bool {
        let [time, name] = [Some(self.time), self.name].map(|column| rows.column(column?));
        let mut points = BTreeSet::new();
        !rows.iter().all(|row| points.insert((time.and_then(|at| row[at].time()), name.map(|at| row[at].text()))))
    }

    /// Returns the value of the name column that a series was made from. With several value columns, a series has a
    /// name such as `web p95`, for which this returns `web`.
    pub(crate) fn name_of<'s>(&self, series: &'s str) -> &'s str {
        let without = |title: &&str| series.strip_suffix(*title)?.strip_suffix(' ');
        self.values.iter().find_map(without).filter(|_| self.values.len() > 1).unwrap_or(series)
    }

    /// Returns the times that have a row, plus the range's other buckets if the bucket length is known.
    fn times(&self, found: &BTreeMap<String, BTreeMap<i64, f64>>, range: &Range, starts: Option<Vec<i64>>) -> Vec<i64> {
        let mut times = BTreeSet::from_iter(found.values().flat_map(BTreeMap::keys).copied());
        let bucket = self.bucket_seconds * 1_000_000;
        let has_buckets = bucket > 0 && (range.end - range.start) / bucket <= POINTS_MAX as i64;
        if let Some(&first) = times.first().filter(|_| has_buckets) {
            let start = first - (first - range.start).div_euclid(bucket) * bucket;
            let even = (0..).map(|at| start + at * bucket).take_while(|at| *at < range.end);
            times.extend(starts.unwrap_or_else(|| even.collect()));
        }
        times.into_iter().collect()
    }
}

/// Stretches a chart with arbitrary times over `range`, and breaks the lines where rows are missing. `declared` is the
/// bucket length, if the query states one.
pub(crate) fn spread(chart: &mut Chart, declared: Option<i64>, range: Option<&Range>) {
    let (Some(&first), Some(&last)) = (chart.times.first(), chart.times.last()) else { return };
    let start = range.map_or(first, |range| range.start.min(first));
    let end = range.map_or(last, |range| range.end.max(last));
    chart.range = Some((start, end));
    let mut times = BTreeSet::from_iter(empty_times(&chart.times, declared, start..end));
    times.extend(&chart.times);
    // Only lines need explicit gaps. A bar is no wider than a bucket, so gaps between bars show anyway.
    if chart.shape == Shape::Line {
        for series in &mut chart.series {
            let value = |at| series.values.get(chart.times.binary_search(at).ok()?).copied().flatten();
            series.values = times.iter().map(value).collect();
        }
        chart.times = times.into_iter().collect();
    }
}

/// Returns the times to add so that lines break: every bucket if the times are regular, or else one time in each long
/// gap.
fn empty_times(times: &[i64], declared: Option<i64>, within: std::ops::Range<i64>) -> Vec<i64> {
    let mut gaps: Vec<i64> = bucket::gaps(times).collect();
    gaps.sort_unstable();
    let Some(step) = declared.or(gaps.get(gaps.len().saturating_sub(1) / 2).copied()) else { return Vec::new() };
    let is_regular = step < bucket::MONTH && gaps.iter().all(|gap| gap % step == 0);
    if is_regular && within.end.saturating_sub(within.start) / step <= POINTS_MAX as i64 {
        let start = times[0] - (times[0] - within.start) / step * step;
        return (start..within.end).step_by(step as usize).collect();
    }
    let longest = if declared.is_some() { step + step / 2 } else { step.saturating_mul(DISTANCES_MAX) };
    let broken = times.iter().zip(bucket::gaps(times)).filter(|(_, gap)| *gap > longest);
    broken.map(|(at, _)| at + step).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
    use std::sync::Arc;

    const SECOND: i64 = 1_000_000;

    fn rows() -> ResultSet {
        let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![60 * SECOND, 60 * SECOND, 180 * SECOND]));
        let names: ArrayRef = Arc::new(StringArray::from(vec!["a", "b", "b"]));
        let counts: ArrayRef = Arc::new(Int64Array::from(vec![Some(1), Some(5), None]));
        let batch = RecordBatch::try_from_iter([("at", times), ("type", names), ("n", counts)]).unwrap();
        ResultSet { schema: batch.schema(), batches: vec![batch], partial: None }
    }

    fn range() -> Range {
        Range { from: String::new(), to: String::new(), start: 0, end: 240 * SECOND }
    }

    #[test]
    fn counts_have_every_bucket_and_the_largest_series_first() {
        let pivot =
            Pivot { time: "at", name: Some("type"), values: vec!["n"], bucket_seconds: 60, missing: Missing::Zero };
        let chart = pivot.chart(&rows(), &range()).unwrap();
        assert_eq!(chart.times, [0, 60, 120, 180].map(|at| at * SECOND));
        let series: Vec<_> = chart.series.iter().map(|series| (series.name.as_str(), series.values.clone())).collect();
        let some = |values: [f64; 4]| values.map(Some).to_vec();
        assert_eq!(series, [("b", some([0.0, 5.0, 0.0, 0.0])), ("a", some([0.0, 1.0, 0.0, 0.0]))]);
    }

    #[test]
    fn lines_span_the_range_and_break_where_rows_are_missing() {
        let drawn = |seconds: &[i64], declared: Option<i64>| {
            let series = vec![Series { name: String::new(), values: vec![Some(1.0); seconds.len()] }];
            let mut chart = Chart { times: seconds.iter().map(|at| at * SECOND).collect(), series, ..Chart::default() };
            spread(&mut chart, declared.map(|length| length * SECOND), Some(&range()));
            assert_eq!(chart.range, Some((0, 240 * SECOND)));
            chart.series[0].values.iter().map(|value| if value.is_some() { '#' } else { '.' }).collect::<String>()
        };
        assert_eq!(drawn(&[30, 90], Some(30)), ".#.#....");
        assert_eq!(drawn(&[30, 60, 90, 150], None), ".###.#..");
        assert_eq!(drawn(&[1, 11, 22, 31, 200, 210], None), "####.##");
        assert_eq!(drawn(&[7], None), "#");
    }

    #[test]
    fn gaps_are_gaps_and_columns_can_be_series() {
        let pivot = Pivot { time: "at", name: None, values: vec!["n"], bucket_seconds: 0, missing: Missing::Gap };
        let chart = pivot.chart(&rows(), &range()).unwrap();
        assert_eq!((chart.times.len(), chart.series[0].name.as_str()), (1, "n"));
        let wrong = Pivot { values: vec!["m"], ..pivot };
        assert!(wrong.chart(&rows(), &range()).unwrap_err().message.contains("`m`"));
    }
}
