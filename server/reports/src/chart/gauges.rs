//! Writes the SQL for the statistics of a gauge, a metric such as a queue's length, that was sent with the statsd or
//! OpenTelemetry protocol.
//!
//! The statistic `sum` adds up the series' means in the bucket, and `last` adds up their values at its end.
//!
//! A statsd gauge is [*kept*](idle::is_kept): each value lasts until the next one, and weighs as much as that time. So
//! a bucket needs no report, and a mean is the same however the range is cut into buckets.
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
//! line in one bucket. It has their mean as `value`, and `weight`, `low`, `high`, `part_of_sum` and `part_of_last`.
use super::events::{Buckets, LAST_INSTANT};
use super::statistic::Statistic;
use crate::window::{Windows, gauge_life, kept_before};
use metlog_model::sent::idle;

/// The SQL for a row's tags as one text.
const TAGS: &str = "concat(array_to_string(map_keys(tags), ','), '=', array_to_string(map_values(tags), ','))";
const OF_LINE: &str = "partition by line_name, bucket_start";
const OF_SERIES: &str = "partition by line_name, bucket_start, hostname, all_tags";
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
    /// See [`Metric::lookback_seconds`](super::Metric::lookback_seconds).
    pub(super) lookback_seconds: Option<i64>,
}

/// Returns the query for [`Metric::lookback_seconds`](super::Metric::lookback_seconds) of the series that meet
/// `condition`. Each series needs its last report before the range, and rollups know the time of that.
pub(super) fn lookback_sql(condition: &str) -> String {
    let condition = format!("{condition} and {}", idle::is_kept_sql());
    format!(
        "select cast(ceil(extract(epoch from :from - min(latest)) / 60) * 60 + 60 as bigint) as seconds from (
  select max(timestamp) as latest from metrics where {} and {condition} group by name, hostname, {TAGS}
  union all select :from from metrics
    where timestamp > :from and timestamp < :to + interval '1 hour' and {condition} group by name)",
        kept_before()
    )
}

/// Returns the SQL aggregate for a statistic of portions.
pub(super) fn statistic_sql(statistic: &Statistic) -> String {
    match statistic {
        Statistic::Rate | Statistic::Count => "max(cast(null as double))".to_owned(),
        Statistic::Sum => "sum(part_of_sum)".to_owned(),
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
        if let Some(seconds) = self.lookback_seconds {
            portions = format!("{portions}\n  union all\n  {}", self.kept_portions(seconds));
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
    min(value) as low, max(value) as high, {sums}
  from {rows} group by line_name, bucket_start{}",
            self.by_value()
        )
    }

    /// Returns a query for the portions of the kept series.
    fn kept_portions(&self, lookback_seconds: i64) -> String {
        let in_order = "partition by series_key order by moment, reported nulls first rows unbounded preceding";
        // From the innermost query outwards: give each moment the latest report; find when that value stops counting;
        // combine the values of a series in a bucket; find what they add to the line.
        format!(
            "select line_name, bucket_start, value, weight, low, high,
    value * (weight / sum(weight) over ({OF_LINE}, series_key)) as part_of_sum,
    case when own_end = max(own_end) over ({OF_LINE}) then own_last end as part_of_last
  from (select line_name, bucket_start, series_key, {mean} as value, sum(weight) as weight,
    min(value) as low, max(value) as high, max(until) as own_end, last_value(value order by moment) as own_last
  from (select *, value as each_value, {bucket} as bucket_start, extract(epoch from until - moment) as weight
  from (select line_name, series_key, moment, arg_max(value, reported) over ({in_order}) as value,
    least(lead(moment) over ({in_order}), max(reported) over ({in_order}) + {life}, {end}) as until
  from ({moments}))
  where value is not null and until > moment)
  group by line_name, bucket_start, series_key{by_value})",
            mean = mean("value", "value"),
            bucket = self.bucket("moment"),
            life = gauge_life(),
            end = self.windows.end(),
            moments = self.moments(lookback_seconds),
            by_value = self.by_value(),
        )
    }

    /// Returns a query for the moments of the range at which a kept series gets a value or enters a bucket. Its sources
    /// are the reports in the range, the last report before it, and the starts of the buckets. `reported` is the time
    /// of a report. A value counts from the start of its window, and a report without a value ends its series.
    fn moments(&self, lookback_seconds: i64) -> String {
        let series = format!("{} as line_name, concat(name, ' ', hostname, ' ', {TAGS}) as series_key", self.line);
        let condition = format!("{} and {}", self.condition, idle::is_kept_sql());
        let is_recent = format!("timestamp > :from - interval '{lookback_seconds} seconds'");
        let reports = format!(
            "select {series}, greatest(least(window_start, {LAST_INSTANT}), :from) as moment,
    timestamp as reported, value from metrics where {} and {condition}
  union all select {series}, :from, max(timestamp), last_value(value order by timestamp)
    from metrics where {is_recent} and timestamp <= :from and {condition} group by 1, 2",
            self.windows.condition
        );
        let Some(seconds) = self.bucket_seconds else { return reports };
        // Buckets vary in length with the calendar, so several steps fall into each.
        let step = format!("interval '{} milliseconds'", seconds * 250);
        format!(
            "{reports}
  union all select line_name, series_key, moment, null, null
    from (select {series}, max(timestamp) as latest from metrics
      where {is_recent} and timestamp < :to + interval '1 hour' and {condition} group by 1, 2)
    join (select distinct {start} as moment from generate_series(:from, :to + {step}, {step}))
    on moment > :from and moment < latest + {life}",
            start = self.bucket("value"),
            life = gauge_life(),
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
