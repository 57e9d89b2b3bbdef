//! Works out an alert rule's *reach*: which time range its query reads.
//!
//! The reach decides how the rule can be evaluated for a past moment, as is needed after a delay or a restart. The SQL
//! gets the rule's window as the parameters `:from` and `:to`.
//!
//! | condition in the SQL | reach |
//! |---|---|
//! | `t >= :from and t < :to` | `Window` |
//! | `t > now() - interval '30 seconds'` | `Since` 30 seconds ago |
//! | none, in a query of `reports.x` | `Window` |
//! | none | `Timeless` |
use crate::rule::Rule;
use metlog_model::duration::promql_millis;
use metlog_model::time::{MINUTE, SECOND};
use metlog_reports::range::Micros;
use metlog_reports::{bucket, exceptions, incidents, parameter, tables};
use regex::Regex;
use std::sync::LazyLock;

/// Matches the current time in SQL, and captures the count and unit of any interval that is subtracted.
static NOW: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\b(?:now\s*\(\s*\)|current_timestamp(?:\(\))?)(?:\s*-\s*interval[\s']*([0-9]+)[\s']*([a-z]+))?")
        .expect("a constant pattern is valid")
});
/// Matches the status tables, which have no history.
static STATUS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\b(?:from|join)\s+(?:senders|listeners)\b").expect("a constant pattern is valid"));

/// The time range that a rule's query reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// The query reads exactly the window from `:from` to `:to`.
    Window,
    /// The query reads this much time before the present, and does not use `:to`. To evaluate a past window, the query
    /// must run with its clock set to that window's end.
    Since(Micros),
    /// The query has no time condition, or reads a table without history, so past windows cannot be evaluated.
    Timeless,
}

impl Reach {
    pub(super) fn from_rule(rule: &Rule) -> Reach {
        let names = parameter::names(&rule.statement.text);
        let has_end = ["to", exceptions::PARAMETER, incidents::PARAMETER].iter().any(|name| names.contains(name));
        if has_end || rule.is_promql() {
            return Reach::Window;
        }
        let sql = rule.sql_at(0).to_lowercase();
        let has_start = names.contains(&"from");
        if tables::passes_range_on(&rule.statement.text) && !STATUS.is_match(&sql) {
            return Reach::Window;
        }
        if STATUS.is_match(&sql) || !(has_start || NOW.is_match(&sql)) {
            return Reach::Timeless;
        }
        let lengths =
            NOW.captures_iter(&sql).filter_map(|it| bucket::interval(it.get(1)?.as_str(), it.get(2)?.as_str()));
        let mut lengths: Vec<Micros> = lengths.chain(has_start.then_some(rule.window)).collect();
        lengths.sort_unstable();
        Reach::Since(match lengths[..] {
            [] => rule.window,
            [only] => only,
            // With several intervals, it is unclear which is the window. The shortest may be only an allowance for late
            // rows, like the 5 s in `t >= :from and t < now() - interval '5s'`. So take the time between evaluations
            // instead, kept between the shortest and the longest interval.
            [shortest, .., longest] => rule.every.clamp(shortest, longest),
        })
    }
}

/// Returns the longest range in an expression, such as `[5m]`. Without one, a scrape's usual interval is enough.
/// A recorded series, which has a colon in its name, hides the range that it was made from.
pub(super) fn longest_range(promql: &str) -> Micros {
    let least = if promql.contains(':') { 5 * MINUTE } else { 0 };
    let ranges = promql.split('[').skip(1).filter_map(|rest| promql_millis(rest.split([']', ':']).next()?.trim()));
    ranges.max().map_or(15 * SECOND, |millis| millis.saturating_mul(1_000)).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reach_follows_from_the_sql() {
        for (from, expected) in [
            ("messages where t >= :from and t < :to", Reach::Window),
            ("messages where t >= :from", Reach::Since(5 * MINUTE)),
            ("messages where t > NOW() - interval '30 seconds'", Reach::Since(30 * SECOND)),
            ("messages where t > current_timestamp - interval '2' minute", Reach::Since(2 * MINUTE)),
            ("messages where t >= :from and t < now() - interval '5s'", Reach::Since(MINUTE)),
            ("listeners where last_contact < :from", Reach::Timeless),
            ("messages", Reach::Timeless),
            ("reports.purchases", Reach::Window),
            ("messages join reports.plans on true where t > now() - interval '9s'", Reach::Since(9 * SECOND)),
        ] {
            let text = format!("sql = \"select 1 from {from}\"\n[alert]\nthreshold = 0\nwindow = '5m'\nevery = '1m'");
            assert_eq!(Reach::from_rule(&Rule::read("r", &text).unwrap().unwrap()), expected, "{from}");
        }
    }
}
