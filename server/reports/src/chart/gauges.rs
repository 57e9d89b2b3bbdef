//! Writes the SQL that adds up the series of a gauge, a metric such as a queue's length, that was sent with the statsd
//! or OpenTelemetry protocol.
//!
//! A *series* is the gauge of one host with one set of tags. A *line* of the chart combines several series, and a
//! *bucket* is the time that one point covers. When one host replaces another, both series can be in one bucket, but
//! never existed at the same time, so a plain sum would be too high. Each series therefore counts only for the time in
//! which it exists. The statistic `sum` is the line's mean total in the bucket, and `last` is its total at the bucket's
//! end:
//!
//! | series | value | exists for | adds to `sum` | adds to `last` |
//! |---|---|---|---|---|
//! | a | 10 | the whole bucket | 10 | 10 |
//! | b | 100 | the first half | 50 | nothing |
//! | c | 200 | the second half | 100 | 200 |
//!
//! An OpenTelemetry service reports at even intervals, so its silence shows that a series does not exist. A statsd
//! gauge keeps its value in silence, and so exists for the whole bucket.

/// The SQL for a row's tags as one text.
const TAGS: &str = "concat(array_to_string(map_keys(tags), ','), '=', array_to_string(map_values(tags), ','))";
const OF_LINE: &str = "partition by line_name, bucket_start";
const OF_SERIES: &str = "partition by line_name, bucket_start, hostname, all_tags";
/// The SQL for the seconds of silence after which a series counts as gone.
///
/// That is 2.5 times `step`, the series' interval between reports, or five minutes as in PromQL if the interval is
/// unknown. The value is null for a statsd gauge, which has no tag `service.name`, and never counts as gone.
const SILENCE_MAX: &str = "case when tags['service.name'] != '' then coalesce(2.5 * step, 300) end";

/// Returns a subquery of `rows` with what each row adds to its line, as `part_of_sum` and `part_of_last`. `line` is the
/// SQL for a line's name, and `bucket` for a bucket's start.
pub(super) fn with_parts(rows: &str, line: &str, bucket: Option<&str>) -> String {
    let bucket = bucket.unwrap_or("0");
    // From the innermost query outwards: find each row's line and bucket; find the first and the last time of the row's
    // series and of its line; derive the series' `step`; compute the two parts. In `part_of_sum`, the rows of a series
    // add up to the series' mean, which is scaled down if the series existed for only some of the line's time.
    format!(
        "(select *,
    case when line_end - line_start - (own_end - own_start) > {SILENCE_MAX} and step > 0
      then value * step / greatest(reports * step, sum(least(until_next, step)) over ({OF_LINE}))
      else value / reports end as part_of_sum,
    case when line_end - own_end > {SILENCE_MAX} then null when recency = 1 then value end as part_of_last
  from (select *, nullif(own_end - own_start, 0) / nullif(reports - 1, 0) as step
  from (select *,
    count(value) over ({OF_SERIES}) as reports,
    min(moment) over ({OF_SERIES}) as own_start,
    max(moment) over ({OF_SERIES}) as own_end,
    row_number() over ({OF_SERIES} order by moment desc) as recency,
    min(moment) over ({OF_LINE}) as line_start,
    max(moment) over ({OF_LINE}) as line_end,
    lead(moment) over ({OF_LINE} order by moment) - moment as until_next
  from (select *, extract(epoch from timestamp) as moment, {line} as line_name, {bucket} as bucket_start,
    {TAGS} as all_tags
  from {rows}))))"
    )
}
