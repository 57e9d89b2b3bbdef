//! A service's traffic, errors and latency: the columns of the list, and the tiles of its own page.
//!
//! *Error rate* always means the share of requests that failed. Messages are only counted.
use super::service::{ERRORS, Service, Source};
use super::totals::Totals;
use crate::part::measure::{Measure, Periods, Unit};
use crate::text::visible;
use maud::{Markup, html};
use metlog_reports::number::counted;
use regex::Regex;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The titles of [`Requests::measures`].
pub(super) const REQUEST_TITLES: [&str; 7] =
    ["requests", "request rate", "failed requests", "error rate", "p50", "p95", "p99"];
/// The titles of [`Summary::measures`].
pub(super) const TITLES: [&str; 7] =
    ["requests", "request rate", "error rate", "p95", "p99", "messages", "error messages"];

/// The names of the timers of calls to others, and of those of requests. The report `request-time` has the same patterns.
static TIMER_NAMES: LazyLock<[Regex; 2]> = LazyLock::new(|| {
    ["[._](cache|client|db|redis|sql|upstream)[._]", "request|response|(http|rpc).server"]
        .map(|pattern| Regex::new(pattern).expect("a constant pattern is valid"))
});

/// A service's requests: its request spans, or else the lines of its access log, or else the samples of a timer.
#[derive(Debug, Clone)]
pub(super) struct Requests {
    pub(super) source: Source,
    pub(super) totals: Periods<Totals>,
}

impl Requests {
    pub(super) fn from_spans(totals: Periods<Totals>) -> Requests {
        Requests { source: Source::Spans, totals }
    }

    /// The timer that most likely measures requests: the busiest of those named so, or else of all.
    pub(super) fn from_timers(timers: &BTreeMap<String, Periods<Totals>>) -> Option<Requests> {
        let rank = |(name, totals): &(&String, &Periods<Totals>)| {
            let name = name.to_ascii_lowercase();
            let [is_of_calls, is_named_so] = TIMER_NAMES.each_ref().map(|names| names.is_match(&name));
            (
                totals.iter().any(|of| of.p95().is_some()),
                !is_of_calls,
                is_named_so,
                (totals[0].count + totals[1].count) as u64,
            )
        };
        // Reversed, so that the first name wins a tie.
        let (name, totals) = timers.iter().rev().max_by_key(rank)?;
        Some(Requests { source: Source::Timer(name.clone()), totals: *totals })
    }

    /// Where the numbers come from.
    pub(super) fn source(&self) -> Markup {
        let Totals { count, stored, .. } = self.totals[0];
        html! { @match &self.source {
            Source::Timer(name) => { "timer " (visible(name)) }
            Source::AccessLog => { "access log" }
            Source::Spans => { @if count != stored { "estimated from " } (counted(stored as u64, "span")) }
        } }
    }

    /// The numbers that [`REQUEST_TITLES`] names, of the requests that match the filter `more`.
    pub(super) fn measures(&self, service: &Service, more: &str) -> [Option<Measure>; 7] {
        let seconds = (service.request.range.end - service.request.range.start) as f64 / 1e6;
        let measure = |unit, value: &dyn Fn(Totals) -> Option<f64>, are_failed: bool, sort| {
            let is_known = !(are_failed && matches!(self.source, Source::Timer(_)));
            let links = service.request_links(&self.source, more, are_failed, sort);
            is_known.then(|| Measure { unit, values: self.totals.map(value), links })
        };
        let [p50, p95, p99] = [0, 1, 2].map(|at| measure(Unit::Milliseconds, &|of| of.durations[at], false, "longest"));
        [
            measure(Unit::Count, &|totals| Some(totals.count), false, ""),
            measure(Unit::PerSecond, &|totals| Some(totals.count / seconds), false, ""),
            measure(Unit::Count, &|totals| Some(totals.errors), true, ""),
            measure(Unit::Percent, &Totals::error_percent, true, ""),
            p50,
            p95,
            p99,
        ]
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Summary {
    pub(super) requests: Option<Requests>,
    pub(super) messages: Option<Periods<Totals>>,
    /// True if nothing but the start of a metric's name suggests that it is a service.
    pub(super) is_prefix: bool,
}

impl Summary {
    /// The numbers that [`TITLES`] names; `None` for those that the service sends no data for.
    pub(super) fn measures(&self, service: &Service) -> [Option<Measure>; 7] {
        let [requests, rate, _, error_rate, _, p95, p99] =
            self.requests.as_ref().map(|requests| requests.measures(service, "")).unwrap_or_default();
        let of_messages = |value: fn(Totals) -> Option<f64>, more| {
            Some(Measure { unit: Unit::Count, values: self.messages?.map(value), links: service.message_links(more) })
        };
        let messages = of_messages(|of| Some(of.count), "");
        let errors = of_messages(|of| Some(of.errors), ERRORS);
        [requests, rate, error_rate, p95, p99, messages, errors]
    }
}
