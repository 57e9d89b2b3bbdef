//! Writes the query for the statistics of a gauge, a metric such as a queue's length, that was sent with the statsd or
//! OpenTelemetry protocol. The engine's `gauge_points` does the work, and says what each statistic means.
use super::statistic::Statistic;
use crate::calendar::interval;
use crate::window::Windows;
use metlog_model::sql::string;

/// Returns the argument that asks for a statistic, or `None` if a gauge has no such statistic.
fn argument(statistic: &Statistic) -> Option<String> {
    match statistic {
        Statistic::Rate | Statistic::Count => None,
        Statistic::Percentile(_) => statistic.percent().map(|percent| format!("{:?}", percent / 100.0)),
        other => Some(string(&other.name())),
    }
}

/// Returns a query with a row for each line, and for each bucket if `bucket_seconds` is given. `condition` is the SQL for
/// the chart's series, and `line` for the name of a series' line.
pub(super) fn sql(
    condition: &str,
    line: &str,
    windows: &Windows,
    bucket_seconds: Option<i64>,
    statistics: &[Statistic],
) -> String {
    let buckets =
        bucket_seconds.map_or("null, null".to_owned(), |seconds| format!("{}, :time_zone", interval(seconds)));
    let mut arguments = vec![format!(":from, {}, {buckets}", windows.end())];
    let mut columns = Vec::from_iter(bucket_seconds.map(|_| "point['time'] as time".to_owned()));
    columns.push("series".to_owned());
    for statistic in statistics {
        let value = argument(statistic).map_or("cast(null as double)".to_owned(), |argument| {
            arguments.push(argument);
            format!("point['value{}']", arguments.len() - 1)
        });
        columns.push(format!("{value} as \"{}\"", statistic.name()));
    }

    format!(
        "select {}
  from (select series, unnest(points) as point
  from (select {line} as series, gauge_points({}) as points
  from metrics
  where {} and {condition}
  group by 1))",
        columns.join(", "),
        arguments.join(", "),
        windows.condition
    )
}
