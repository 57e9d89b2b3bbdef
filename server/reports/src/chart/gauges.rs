//! Writes the SQL for the statistics of a gauge, a metric such as a queue's length, that was sent with the statsd or
//! OpenTelemetry protocol.
//!
//! The statistic `sum` adds up the series' means in the bucket, and `last` adds up their values at its end.
//!
//! A statsd gauge is [*kept*](idle::is_kept): each value lasts until the next one, or until the gauge
//! [ends](idle::Rhythm), and weighs as much as that time. So a bucket needs no report, and a mean is the same however the
//! range is cut into buckets. A gauge that begins in a bucket counts in `sum` for all of the bucket, unless another one
//! ends there, which it may have replaced.
//!
//! An OpenTelemetry service reports at even intervals, so its silence shows that a series does not exist. When one host
//! replaces another, both series can be in one bucket, but never existed at the same time, so a plain sum would be too
//! high. Such a series therefore counts only for the time in which it reports:
//!
//! | series | value | exists for | adds to `sum` | adds to `last` |
//! |---|---|---|---|---|
//! | a | 10 | the whole bucket | 10 | 10 |
//! | b | 100 | the first half | 50 | nothing |
//! | c | 200 | the second half | 100 | 200 |
//!
//! Both sorts of series become *portions*, which [`statistic_sql`] combines. A portion stands for some values of one
//! line in one bucket. It has their mean as `value`, and `weight`, `low`, `high`, `part_of_sum` and `part_of_last`. That of a
//! kept gauge is one value, which holds from `since` to `upto`, and `has_ended` if the gauge ends within the bucket.
use super::events::{Buckets, LAST_INSTANT};
use super::statistic::Statistic;
use crate::window::Windows;
use metlog_engine::GONE_HOSTS;
use metlog_model::sent::idle;
use metlog_model::time::SECOND;
use serde::Deserialize;

/// The SQL for a row's tags as one text.
const TAGS: &str = "concat(array_to_string(map_keys(tags), ','), '=', array_to_string(map_values(tags), ','))";
const OF_LINE: &str = "partition by line_name, bucket_start";
const OF_SERIES: &str = "partition by line_name, bucket_start, hostname, all_tags";
const IN_ORDER: &str = "partition by series_key order by moment, reported rows unbounded preceding";
/// The SQL for the seconds of silence after which an OpenTelemetry series counts as gone.
///
/// That is 2.5 times `step`, the series' interval between reports, or five minutes as in PromQL if the interval is
/// unknown.
const SILENCE_MAX: &str = "coalesce(2.5 * step, 300)";

/// What a chart reads of a gauge.
pub(super) struct Gauges<'c> {
    /// The SQL condition for the chart's series.
    pub(super) condition: String,
    /// The SQL for the name of a row's line.
    pub(super) line: String,
    pub(super) windows: &'c Windows,
    /// `None` if the whole range is one bucket.
    pub(super) bucket_seconds: Option<i64>,
    pub(super) statistics: &'c [Statistic],
    /// See [`Metric::lookback`](super::Metric::lookback).
    pub(super) lookback: Option<Lookback>,
}

/// How far before a range the reports of [kept gauges](idle::is_kept) are read.
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct Lookback {
    /// A gauge whose last report precedes the range by more has ended.
    last_seconds: i64,
    /// The reports that make the other gauges' rhythms precede the range by less.
    rhythm_seconds: i64,
}

impl Lookback {
    /// Right for any gauges.
    pub(super) const LONGEST: Lookback = Lookback {
        last_seconds: idle::GAUGE_LIFE / SECOND,
        rhythm_seconds: (idle::GAUGE_LIFE + idle::RHYTHM_SPAN) / SECOND,
    };
}

fn seconds(count: i64) -> String {
    format!("interval '{count} seconds'")
}

/// Returns the query for the [`Lookback`] of the series that meet `condition`. It has no row if no such gauge counts in
/// the range.
///
/// The query reads rollups, which know only each hour's last report and its number of reports. The other reports are
/// taken to lie at the start of the hour, which gives the latest end that the gauge can have.
pub(super) fn lookback_sql(condition: &str) -> String {
    let condition = format!("{condition} and {}", idle::is_kept_sql());
    let series = format!("concat(name, ' ', hostname, ' ', {TAGS}) as series_key");
    let others = (1..idle::RHYTHM_REPORTS).map(|nth| format!("hour_start + interval '{} microseconds'", nth - 1));
    // Values with their own timestamps, which have no window, can be several rows of one report.
    let times = format!(
        "select series_key, false as is_in_range,
      unnest(case when reports >= {count} and length > 0 then [latest, {others}] else [latest] end) as reported
    from (select {series}, date_trunc('hour', timestamp) as hour_start, max(timestamp) as latest, count(*) as reports,
      max(window_seconds) as length from metrics
      where timestamp > :from - {longest} and timestamp <= :from and {condition} group by 1, 2)
    union all select series_key, true, null from (select {series}, max(timestamp) from metrics
      where timestamp > :from and timestamp < :to + interval '1 hour' and {condition} group by 1)",
        count = idle::RHYTHM_REPORTS,
        others = Vec::from_iter(others).join(", "),
        longest = seconds(Lookback::LONGEST.rhythm_seconds),
    );

    // A gauge that has ended is still needed if its next reports, in the range, make a rhythm with the earlier ones.
    // Every gauge that is read must be read with its whole rhythm, or it would seem to report rarely.
    format!(
        "select cast(ceil(extract(epoch from :from - coalesce(min(first_needed), :from))) as bigint) as last_seconds,
  cast(ceil(extract(epoch from :from - coalesce(min(case when latest >= first_needed - {second} then since end), :from)))
    as bigint) + 1 as rhythm_seconds
from (select *, min(case when lasts or (is_in_range and latest > :from - {rare}) then latest end) over () as first_needed
  from (select max(reported) as latest, gauge_end(reported) > :from as lasts, bool_or(is_in_range) as is_in_range,
    greatest(date_trunc('hour', last_reports(reported)[-1]), max(reported) - {span}) as since
    from ({times}) group by series_key))
having bool_or(lasts or is_in_range)",
        second = seconds(1),
        rare = seconds(idle::RARE_GAP / SECOND),
        span = seconds(idle::RHYTHM_SPAN / SECOND),
    )
}

/// Returns the SQL aggregate for a statistic of portions.
pub(super) fn statistic_sql(statistic: &Statistic) -> String {
    match statistic {
        Statistic::Rate | Statistic::Count => "max(cast(null as double))".to_owned(),
        Statistic::Sum => {
            "case when bool_or(has_ended) then coalesce(sum(case when since is null then part_of_sum end), 0)
    + sum(case when since is not null then value * weight end) / extract(epoch from max(upto) - min(since))
    else sum(part_of_sum) end"
                .to_owned()
        }
        Statistic::Last => "sum(part_of_last)".to_owned(),
        Statistic::Mean => mean("low", "high"),
        Statistic::Min => "min(low)".to_owned(),
        Statistic::Max => "max(high)".to_owned(),
        Statistic::Deviation => "sqrt(sum(weight * (value - centre) * (value - centre)) / sum(weight))".to_owned(),
        Statistic::Percentile(_) => {
            format!("binned_quantile(value, {:?}, weight)", statistic.percent().unwrap_or_default() / 100.0)
        }
    }
}

/// Returns the SQL for the weighted mean of `value`. The bounds keep a level gauge exact, whose rounding errors could
/// otherwise cross an alert's threshold.
fn mean(low: &str, high: &str) -> String {
    format!("least(greatest(sum(value * weight) / sum(weight), min({low})), max({high}))")
}

impl Gauges<'_> {
    /// Returns a subquery of the portions.
    pub(super) fn portions(&self) -> String {
        let mut portions = self.reported_portions();
        if let Some(lookback) = self.lookback {
            portions = format!("{portions}\n  union all\n  {}", self.kept_portions(lookback));
        }
        if self.statistics.contains(&Statistic::Deviation) {
            let centre = format!("sum(value * weight) over ({OF_LINE}) / sum(weight) over ({OF_LINE})");
            portions = format!("select *, {centre} as centre from ({portions})");
        }
        format!("({portions})")
    }

    /// Returns the SQL for the start of the bucket that contains `time`.
    fn bucket(&self, time: &str) -> String {
        let Some(seconds) = self.bucket_seconds else { return "0".to_owned() };
        format!("calendar_bucket({}, {time}, :time_zone)", Buckets::from_seconds(seconds).length)
    }

    /// Returns a further item for `group by` if a statistic needs each value by itself.
    fn by_value(&self) -> &'static str {
        let needs_values = |it: &Statistic| matches!(it, Statistic::Deviation | Statistic::Percentile(_));
        if self.statistics.iter().any(needs_values) { ", each_value" } else { "" }
    }

    /// Returns a query for the portions of the series that count only while they report.
    fn reported_portions(&self) -> String {
        let Gauges { condition, line, windows, .. } = self;
        let mut rows = format!(
            "(select *, value as each_value, {line} as line_name, {} as bucket_start from metrics
    where {} and {condition} and not {})",
            self.bucket(LAST_INSTANT),
            windows.condition,
            idle::is_kept_sql()
        );
        let mut sums = "cast(null as double) as part_of_sum, cast(null as double) as part_of_last";
        if self.statistics.iter().any(|it| matches!(it, Statistic::Sum | Statistic::Last)) {
            rows = with_shares(&rows);
            sums = "sum(share_of_sum) as part_of_sum, sum(share_of_last) as part_of_last";
        }
        format!(
            "select line_name, bucket_start, avg(value) as value, nullif(cast(count(value) as double), 0) as weight,
    min(value) as low, max(value) as high, {sums},
    nullif(:from, :from) as since, nullif(:from, :from) as upto, false as has_ended
  from {rows} group by line_name, bucket_start{}",
            self.by_value()
        )
    }

    /// Returns a query for the portions of the kept series.
    ///
    /// A *run* is the values of a series that follow each other without a gap. In `part_of_sum`, the first value of a
    /// run in a bucket counts in full, and each change for its share of the run's time there. That adds up to the run's
    /// mean, and is exact for a level gauge.
    fn kept_portions(&self, lookback: Lookback) -> String {
        let values = format!(
            "select *, max(case when is_first then moment end) over ({IN_ORDER}) as run_start
  from (select *, lag(until) over ({IN_ORDER}) is distinct from moment as is_first,
    lead(moment) over ({IN_ORDER}) is distinct from until as is_last, lag(value) over ({IN_ORDER}) as previous
  from ({}))",
            self.held_values(lookback)
        );
        format!(
            "select line_name, bucket_start, value, extract(epoch from upto - since) as weight, value as low, value as high,
    case when since <= greatest(run_start, opening) then value else (value - previous)
      * extract(epoch from closing - since) / extract(epoch from closing - greatest(run_start, opening)) end as part_of_sum,
    case when upto = closing then value end as part_of_last, since, upto, is_last and upto < closing as has_ended
  from (select *, greatest(moment, opening) as since, least(until, closing) as upto from ({}))",
            self.in_buckets(&values)
        )
    }

    /// Returns a query for the kept series' values that count in the range, each from `moment` to `until`. Its sources
    /// are the reports in the range and the last few before it. `reported` is the time of a report. A value counts from
    /// the start of its window, and a report without a value ends its series.
    fn held_values(&self, lookback: Lookback) -> String {
        let series =
            format!("{} as line_name, concat(name, ' ', hostname, ' ', {TAGS}) as series_key, hostname", self.line);
        let condition = format!("{} and {}", self.condition, idle::is_kept_sql());
        // All reports before the range get the latest one's value, but only that one lasts into the range.
        let reports = format!(
            "select {series}, greatest(least(window_start, {LAST_INSTANT}), :from) as moment,
    timestamp as reported, value from metrics where {within} and {condition}
  union all select line_name, series_key, hostname, :from, unnest(times), value
    from (select {series}, last_reports(timestamp) as times, last_value(value order by timestamp) as value from metrics
      where timestamp > :from - {rhythm} and timestamp <= :from and {condition}
      group by 1, 2, 3 having max(timestamp) >= :from - {last})",
            within = self.windows.condition,
            rhythm = seconds(lookback.rhythm_seconds),
            last = seconds(lookback.last_seconds),
        );

        format!(
            "select * from (select line_name, series_key, moment, reported, value,
    least(lead(moment) over ({IN_ORDER}), {own_end}, {end}) as until
  from {GONE_HOSTS} right join ({reports}) as reports on {GONE_HOSTS}.hostname = reports.hostname)
  where value is not null and until > moment",
            own_end = idle::end_on_host_sql("reported", &format!("gauge_end(reported) over ({IN_ORDER})"), "gone_at"),
            end = self.windows.end(),
        )
    }

    /// Returns a query with each of the `values` once for each bucket that it reaches. The added columns are
    /// `bucket_start`, and the part of the bucket that lies in the range, from `opening` to `closing`.
    fn in_buckets(&self, values: &str) -> String {
        let end = self.windows.end();
        let Some(seconds) = self.bucket_seconds else {
            return format!("select *, 0 as bucket_start, :from as opening, {end} as closing from ({values})");
        };

        // Buckets vary in length with the calendar, so several steps fall into each.
        let step = format!("interval '{} milliseconds'", seconds * 250);
        let buckets = format!(
            "select cast(row_number() over (order by bucket_start) as bigint) as nth, bucket_start,
      lead(bucket_start) over (order by bucket_start) as bucket_end
    from (select distinct {} as bucket_start from generate_series(:from, :to + {step}, {step}))",
            self.bucket("value")
        );
        // A join on `<` would try each value with every bucket. So a value's number of buckets is rounded up to a power
        // of two, and `offsets` has that many rows for each power.
        format!(
            "with buckets as ({buckets}),
    offsets as (select value as bits, nth - 1 as skipped from generate_series(0, 30) join buckets on nth <= power(2, value))
  select spans.*, bucket_start, greatest(bucket_start, :from) as opening, least(bucket_end, {end}) as closing
  from buckets join (select spans.*, first_nth + skipped as own_nth
    from offsets join (select held.*, firsts.nth as first_nth, lasts.nth - firsts.nth + 1 as reached
      from buckets as lasts join (buckets as firsts join ({values}) as held on firsts.bucket_start = {first})
      on lasts.bucket_start = {last}) as spans
    on bits = cast(ceil(log2(reached)) as bigint) and skipped < reached) as spans on nth = own_nth",
            first = self.bucket("moment"),
            last = self.bucket("until - interval '1 microsecond'"),
        )
    }
}

/// Returns a subquery of `rows` with what each row of an OpenTelemetry series adds to its line, as `share_of_sum` and
/// `share_of_last`.
fn with_shares(rows: &str) -> String {
    // From the innermost query outwards: find the first and the last time of the row's series and of its line; derive
    // the series' `step`; compute the two shares. In `share_of_sum`, the rows of a series add up to the series' mean,
    // which is scaled down if the series existed for only some of the line's time.
    format!(
        "(select *,
    case when line_end - line_start - (own_end - own_start) > {SILENCE_MAX} and step > 0
      then value * step / greatest(reports * step, sum(least(until_next, step)) over ({OF_LINE}))
      else value / reports end as share_of_sum,
    case when line_end - own_end > {SILENCE_MAX} then null when recency = 1 then value end as share_of_last
  from (select *, nullif(own_end - own_start, 0) / nullif(reports - 1, 0) as step
  from (select *,
    count(value) over ({OF_SERIES}) as reports,
    min(moment) over ({OF_SERIES}) as own_start,
    max(moment) over ({OF_SERIES}) as own_end,
    row_number() over ({OF_SERIES} order by moment desc) as recency,
    min(moment) over ({OF_LINE}) as line_start,
    max(moment) over ({OF_LINE}) as line_end,
    lead(moment) over ({OF_LINE} order by moment) - moment as until_next
  from (select *, extract(epoch from timestamp) as moment, {TAGS} as all_tags
  from {rows}))))"
    )
}
