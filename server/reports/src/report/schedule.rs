//! Reads a report's `[schedule]`, which runs the report for each finished *period*: an hour, day, week or month of a
//! time zone. `metlog-alerts` does the running.
use super::Report;
use crate::calendar::{Calendar, DAY_SECONDS, MONTH_SECONDS, WEEK_SECONDS};
use crate::range::Micros;
use crate::statement::Language;
use arrow::array::timezone::Tz;
use chrono::DateTime;
use metlog_document::Section;
use metlog_document::value::{ValueError, choice, list, text};
use metlog_model::duration::millis;
use metlog_model::table::Table;
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};
use regex::regex;
use std::collections::BTreeSet;
use toml::de::DeValue;

/// The table's key in a report.
pub const KEY: &str = "schedule";
/// The values of `every`.
pub const LENGTHS: [(&str, Every); 4] =
    [("1h", Every::Hour), ("1d", Every::Day), ("7d", Every::Week), ("1mo", Every::Month)];
/// How long a run waits for late rows, unless the schedule says otherwise.
const QUERY_OFFSET: Micros = 5 * MINUTE;
const DURATION_MAX: Micros = 36_500 * DAY;

/// The length of a schedule's periods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Every {
    /// An hour that the clocks repeat is two periods.
    Hour,
    /// From midnight.
    Day,
    /// From Monday.
    Week,
    /// From the first day.
    Month,
}

impl Every {
    /// Returns the word for one period.
    pub const fn noun(self) -> &'static str {
        match self {
            Every::Hour => "hour",
            Every::Day => "day",
            Every::Week => "week",
            Every::Month => "month",
        }
    }

    const fn seconds(self) -> i64 {
        match self {
            Every::Hour => HOUR / SECOND,
            Every::Day => DAY_SECONDS,
            Every::Week => WEEK_SECONDS,
            Every::Month => MONTH_SECONDS,
        }
    }
}

/// When a report runs, and what becomes of its results.
#[derive(Debug, Clone, PartialEq)]
pub struct Schedule {
    /// The length of a period.
    pub every: Every,
    /// The time zone in which periods begin.
    pub calendar: Calendar,
    /// How long after its end a period runs.
    pub query_offset: Micros,
    /// How long after its end a period's result stays in the report's kept table. `None` if there is no such table.
    pub keep: Option<Micros>,
    /// The names of the receivers of each result.
    pub receivers: Vec<String>,
    /// The loggers whose readers may read the kept table, whatever the report has read.
    pub loggers: BTreeSet<String>,
}

/// The mistake of a scheduled query that reads stored rows, whatever their time.
#[derive(Debug, thiserror::Error)]
#[error("every period would get the rows of all time: add `timestamp >= :from and timestamp < :to` to the query")]
pub struct IgnoresPeriod;

/// What a report reads, judged by the names in its text.
#[derive(Debug, Default)]
pub struct Sources {
    /// The tables of received rows.
    pub tables: Vec<Table>,
    /// The names of the kept tables.
    pub kept: BTreeSet<String>,
    /// The name of a saved report that is read, if there is any.
    pub saved: Option<String>,
    /// True if a query has the period's start or end, or reads a report that is not known.
    may_use_period: bool,
}

impl Sources {
    /// Follows `report` through those of `others` that it reads.
    pub fn new(report: &Report, others: &[Report]) -> Sources {
        let table = regex!(r#"(?i)(?:\b(?:from|join)\s+|,\s*)(?:"?(reports|kept)"?\.)?(?:"([^"]+)"|(\w+))"#);
        let plain = |name: &str| name.replace('-', "_").to_lowercase();
        let mut sources = Sources::default();
        let mut seen = BTreeSet::new();
        let mut waiting = vec![report];

        while let Some(Report { query, description, .. }) = waiting.pop() {
            let has_range = query.language.names(&query.text).iter().any(|name| matches!(*name, "from" | "to"));
            sources.may_use_period |= has_range || description.is_some() || query.language == Language::Promql;

            for found in table.captures_iter(&query.text) {
                let name = plain(found.get(2).or(found.get(3)).map_or("", |name| name.as_str()));
                match found.get(1).map(|schema| schema.as_str().to_lowercase()).as_deref() {
                    Some("kept") => _ = sources.kept.insert(name),
                    Some(_) => match others.iter().find(|other| plain(&other.name) == name) {
                        Some(other) => {
                            if other.saved.is_some() {
                                sources.saved = Some(other.name.clone());
                            }
                            waiting.extend(seen.insert(name).then_some(other));
                        }
                        None => sources.may_use_period = true,
                    },
                    // After a comma, a bare name is more often a column.
                    None if found[0].starts_with(',') => (),
                    None => sources.tables.extend(Table::from_name(&name)),
                }
            }
        }
        sources
    }

    /// Checks that the result can depend on the period.
    ///
    /// # Errors
    /// If it cannot, although stored rows are read.
    pub fn check_period(&self) -> Result<(), IgnoresPeriod> {
        if self.may_use_period || (self.tables.is_empty() && self.kept.is_empty()) {
            Ok(())
        } else {
            Err(IgnoresPeriod)
        }
    }
}

impl Schedule {
    /// Parses `[schedule]`, and records its problems. Returns `None` if it has no valid `every`.
    pub(super) fn from_section(mut section: Section<'_>) -> Option<Schedule> {
        section.require("every");
        let every = section.read("every", choice(&LENGTHS));
        let calendar = section.read("zone", zone).unwrap_or_default();
        let query_offset = section.read("query_offset", duration).unwrap_or(QUERY_OFFSET);
        let keep = section.read("keep", duration);
        let receivers = section.read("receiver", |value| list(value, text));
        let loggers = BTreeSet::from_iter(section.read("logger", |value| list(value, text)).unwrap_or_default());

        // This also refuses "6m" for six months.
        if keep.is_some_and(|keep| keep < query_offset + HOUR) {
            section.problem("keep", "must be at least an hour longer than `query_offset`, as in \"400d\"");
        }
        if !section.has("keep") && (!section.has("receiver") || receivers.as_ref().is_some_and(Vec::is_empty)) {
            section.problem("keep", "is required unless there is a `receiver`");
        }
        if !section.has("keep") && !loggers.is_empty() {
            section.problem("logger", "says who may read the kept table, and so needs `keep`");
        }
        section.finish();

        let receivers = receivers.unwrap_or_default();
        Some(Schedule { every: every?, calendar, query_offset, keep, receivers, loggers })
    }

    /// Records why a report's query cannot run unattended.
    pub(super) fn check_query(report: &Report, root: &Section<'_>) {
        let names = report.query.language.names(&report.query.text);
        for name in [crate::exceptions::PARAMETER, crate::incidents::PARAMETER] {
            if names.contains(&name) {
                root.problem(KEY, format!("a query with `:{name}` cannot be scheduled: use an [alert]"));
            }
        }
        if let Err(error) = report.with_values(&[]) {
            root.problem(KEY, format!("each parameter needs a default: {error}"));
        }
        if let Err(error) = Sources::new(report, &[]).check_period() {
            root.problem(KEY, error.to_string());
        }
    }

    /// Returns the start of the period that contains `at`.
    pub fn start(&self, at: Micros) -> Micros {
        self.calendar.start(self.every.seconds(), at)
    }

    /// Returns the end of the period that begins at `start`.
    pub fn end(&self, start: Micros) -> Micros {
        self.calendar.end(self.every.seconds(), start)
    }

    /// Names the period that begins at `start`, as in `2026-12`. An hour has its offset from UTC, since clocks may repeat
    /// it.
    pub fn label(&self, start: Micros) -> String {
        let format = match self.every {
            Every::Hour => "%Y-%m-%d %H:%M%:z",
            Every::Day => "%Y-%m-%d",
            Every::Week => "week of %Y-%m-%d",
            Every::Month => "%Y-%m",
        };
        let start = DateTime::from_timestamp_micros(start).unwrap_or_default();
        match self.calendar.name().parse::<Tz>() {
            Ok(zone) => start.with_timezone(&zone).format(format).to_string(),
            Err(_) => start.format(format).to_string(),
        }
    }

    /// Returns the age of the oldest row that a run reads. A run that keeps its result also redoes the period before.
    pub fn reach(&self) -> Micros {
        let periods = if self.keep.is_some() { 2 } else { 1 };
        periods * crate::calendar::stride(self.every.seconds()) * SECOND + self.query_offset
    }
}

fn zone(value: &DeValue<'_>) -> Result<Calendar, ValueError> {
    let calendar = value.as_str().and_then(Calendar::from_name);
    calendar.ok_or_else(|| ValueError::unexpected("a time zone such as \"Europe/Berlin\"", value))
}

fn duration(value: &DeValue<'_>) -> Result<Micros, ValueError> {
    let micros = value.as_str().and_then(|text| millis(text.trim())?.checked_mul(1_000));
    let micros = micros.filter(|micros| (0..=DURATION_MAX).contains(micros));
    micros.ok_or_else(|| ValueError::unexpected("a duration such as \"2h\" or \"400d\"", value))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SQL: &str = "select count(*) from messages where timestamp >= :from and timestamp < :to";

    fn read(name: &str, sql: &str, rest: &str) -> Result<Report, String> {
        let report = Report::read(name, &format!("title = 'T'\nsql = {sql:?}\n{rest}"));
        report.map_err(|problems| problems[0].to_string())
    }

    #[test]
    fn mistakes_name_the_key() {
        for (lines, why) in [
            ("keep = '9d'", "schedule.every: is required"),
            ("every = '1m'\nkeep = '9d'", "line 4, schedule.every: must be one of 1h, 1d, 7d, 1mo"),
            ("every = '1d'", "schedule.keep: is required unless there is a `receiver`"),
            ("every = '1d'\nreceiver = []", "schedule.keep: is required unless"),
            ("every = '1d'\nkeep = '6m'", "schedule.keep: must be at least an hour longer"),
            ("every = '1d'\nkeep = true", "schedule.keep: must be a duration"),
            ("every = '1d'\nkeep = '9d'\nzone = 'Berlin'", "schedule.zone: must be a time zone"),
            ("every = '1d'\nreceiver = 'a'\nlogger = 'b'", "schedule.logger: says who may read"),
            ("every = '1d'\nkeep = '9d'\nreciever = 'a'", "unknown key, did you mean `receiver`?"),
        ] {
            let found = read("r", SQL, &format!("[schedule]\n{lines}")).unwrap_err();
            assert!(found.contains(why), "{found}");
        }
    }

    #[test]
    fn query_of_stored_rows_must_use_the_period() {
        let schedule = "[schedule]\nevery = '1d'\nkeep = '9d'";
        for sql in
            ["select count(*) from messages", "select * from Spans where timestamp > now()", "select * from kept.a"]
        {
            assert!(read("r", sql, schedule).unwrap_err().contains("the rows of all time"), "{sql}");
        }

        let others = [("all-rows", "select * from messages"), ("some", SQL), ("cycle", "select * from reports.cycle")];
        let others = others.map(|(name, sql)| read(name, sql, "").unwrap());
        for (source, is_valid) in
            [("all_rows", false), ("\"all-rows\"", false), ("some", true), ("cycle", true), ("csv", true)]
        {
            let report = read("r", &format!("select 1 as a, 2 as spans from reports.{source}"), schedule).unwrap();
            assert_eq!(Sources::new(&report, &others).check_period().is_ok(), is_valid, "{source}");
        }
    }

    #[test]
    fn repeated_hour_has_two_names() {
        let report = read("r", SQL, "[schedule]\nevery = '1h'\nzone = 'Europe/Berlin'\nreceiver = 'a'");
        let schedule = report.unwrap().schedule.unwrap();
        let first = schedule.start(crate::range::moment("2026-10-25T00:30:00Z", 0).unwrap());
        let labels = [first, schedule.end(first)].map(|start| schedule.label(start));
        assert_eq!(labels, ["2026-10-25 02:00+02:00", "2026-10-25 02:00+01:00"]);
    }
}
