//! The SQL of one chart of metrics: for the page, for a report that shows the same, and for an alert.
use super::choice::{By, Choice, EVERY_MIN};
use super::statistic::Statistic;
use crate::part::window::overlapping;
use crate::request::RequestContext;
use metlog_model::sql::string;
use metlog_reports::calendar::DAY_SECONDS;

/// Maximum rows read per chart, at one row per series and bucket.
pub(super) const ROWS_MAX: usize = 100_000;
/// A window belongs to the bucket that contains its last instant.
const LAST_INSTANT: &str = "timestamp - interval '1 microsecond'";

/// The names of one kind, and the statistics that are drawn of them.
pub(super) struct Plot<'p> {
    pub(super) choice: &'p Choice,
    pub(super) kind: &'p str,
    pub(super) names: &'p [&'p str],
    pub(super) statistics: &'p [Statistic],
}

pub(super) fn list<'a>(texts: impl Iterator<Item = &'a str>) -> String {
    texts.map(string).collect::<Vec<_>>().join(", ")
}

impl Plot<'_> {
    /// The name of a line.
    pub(super) fn line_name(&self) -> String {
        match &self.choice.by {
            By::Nothing => "name".to_owned(),
            By::Host => "concat(name, ' ', hostname)".to_owned(),
            By::Tag(tag) => format!("concat(name, ' ', coalesce(tags[{}], '(none)'))", string(tag)),
        }
    }

    /// The condition for its rows at any time.
    pub(super) fn condition(&self) -> String {
        let named = format!("kind = {} and name in ({})", string(self.kind), list(self.names.iter().copied()));
        if self.choice.filter.is_all() { named } else { format!("{named} and ({})", self.choice.filter.to_sql()) }
    }

    /// A column for each statistic. A rate is divided by `seconds`, or is still a count without that.
    fn values(&self, seconds: Option<&str>) -> String {
        let value = |statistic: &Statistic| match seconds.filter(|_| *statistic == Statistic::Rate) {
            Some(seconds) => format!("{} / {seconds} as rate", statistic.sql()),
            None => format!("{} as \"{}\"", statistic.sql(), statistic.name()),
        };
        self.statistics.iter().map(value).collect::<Vec<_>>().join(", ")
    }

    fn grouped(&self, request: &RequestContext, keys: &str) -> String {
        format!(
            "select {keys}{} as series, {}, max(window_seconds) as window_seconds from metrics where {} and {}",
            self.line_name(),
            self.values(None),
            overlapping(&request.range, request.now),
            self.condition()
        )
    }

    /// A row for each line and bucket.
    pub(super) fn over_time(&self, request: &RequestContext) -> String {
        let at = request.calendar().bucket_sql(self.choice.every, LAST_INSTANT);
        format!("{} group by 1, 2 order by 1 limit {ROWS_MAX}", self.grouped(request, &format!("{at} as at, ")))
    }

    /// A row for each line. Neither a mean nor a percentile of the range follows from those of its buckets.
    pub(super) fn whole_range(&self, request: &RequestContext) -> String {
        format!("{} group by 1 limit {ROWS_MAX}", self.grouped(request, ""))
    }

    /// For a report, whose buckets are those of the chart if `is_fixed`, and otherwise follow its time range.
    pub(super) fn for_report(&self, is_fixed: bool) -> String {
        let every = self.choice.every;
        let length = match is_fixed {
            true => format!("interval '{every} seconds'"),
            false => format!("greatest(:bucket, interval '{EVERY_MIN} seconds')"),
        };
        let start = format!("calendar_bucket({length}, {LAST_INSTANT}, :time_zone)");
        let seconds = match every % DAY_SECONDS {
            // Days differ in length when the clocks change.
            0 => format!(
                "max(to_unixtime(calendar_bucket({length}, {start} + {length} + interval '2 hours', :time_zone))\n             \
                 - to_unixtime({start}))"
            ),
            _ => every.to_string(),
        };
        // Totals of the incomplete buckets at both ends are too low, which would raise false alerts.
        let complete = match self.statistics.iter().any(Statistic::is_total) {
            true => format!("\nwhere time >= :from and time < calendar_bucket({length}, :to, :time_zone)"),
            false => String::new(),
        };
        format!(
            "select * from (\n  select {start} as time,\n         {} as series,\n         {}\n  from metrics\n  \
             where timestamp > :from and timestamp <= :to and {}\n  group by 1, 2){complete}\norder by 1, 2",
            self.line_name(),
            self.values(Some(&seconds)),
            self.condition()
        )
    }

    /// For an alert: a row for each line, over the alert's whole window. A line that has counted nothing is 0.
    pub(super) fn for_alert(&self) -> String {
        let name = self.line_name();
        let condition = self.condition();
        let measured = format!(
            "select {name} as series, {}\n  from metrics\n  where timestamp > :from and timestamp <= :to and {condition}\n  group by 1",
            self.values(Some("(to_unixtime(:to) - to_unixtime(:from))"))
        );
        let is_zero_if_idle =
            |statistic: &Statistic| self.kind == "set" || (self.kind != "gauge" && statistic.is_total());
        if !self.statistics.iter().any(is_zero_if_idle) {
            return measured;
        }
        let expected = match self.choice.by {
            By::Nothing => format!("select unnest([{}]) as series", list(self.names.iter().copied())),
            _ => format!(
                "select {name} as series from metrics\n  \
                 where timestamp > :from - interval '7 days' and timestamp <= :to and {condition}\n  group by 1"
            ),
        };
        let columns = self.statistics.iter().map(|statistic| match is_zero_if_idle(statistic) {
            true => format!("coalesce(\"{0}\", 0) as \"{0}\"", statistic.name()),
            false => format!("\"{}\"", statistic.name()),
        });
        format!(
            "with measured as (\n  {measured}),\n-- A series that has counted nothing is 0.\nexpected as (\n  {expected})\n\
             select expected.series, {}\nfrom expected left join measured on expected.series = measured.series",
            columns.collect::<Vec<_>>().join(", ")
        )
    }
}
