//! Which time a rule's query reads, and so how it can be evaluated for a moment that has passed.
use crate::alert::rule::Rule;
use crate::range::Micros;
use crate::statement::Language;
use crate::{bucket, exceptions, incidents, parameter};
use regex::Regex;
use std::sync::LazyLock;

/// The present, with the count and the unit of an interval that is subtracted from it.
static NOW: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\b(?:now\s*\(\s*\)|current_timestamp(?:\(\))?)(?:\s*-\s*interval[\s']*([0-9]+)[\s']*([a-z]+))?")
        .expect("a constant pattern is valid")
});
/// The tables that have no past.
static STATUS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\b(?:from|join)\s+(?:senders|listeners)\b").expect("a constant pattern is valid"));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// The window that it is given.
    Window,
    /// From so long ago on, without an end. It must be run as of the window's end.
    Since(Micros),
    /// The same, whatever the time.
    Timeless,
}

impl Reach {
    pub(super) fn from_rule(rule: &Rule) -> Reach {
        let names = parameter::names(&rule.sql);
        let has_end = ["to", exceptions::PARAMETER, incidents::PARAMETER].iter().any(|name| names.contains(name));
        if has_end || rule.statement().language == Language::Promql {
            return Reach::Window;
        }
        let sql = rule.sql_at(0).to_lowercase();
        let has_start = names.contains(&"from");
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
            // A very short one among several is usually an allowance for late rows.
            [shortest, .., longest] => rule.every.clamp(shortest, longest),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::time::{MINUTE, SECOND};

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
        ] {
            let text = format!("sql = \"select 1 from {from}\"\n[alert]\nthreshold = 0\nwindow = '5m'\nevery = '1m'");
            assert_eq!(Reach::from_rule(&Rule::read("r", &text).unwrap().unwrap()), expected, "{from}");
        }
    }
}
