//! Computes a service's traffic, errors and latency, for the list of services and for the tiles on the service's page.
//!
//! *Error rate* always means the share of requests that failed. Messages are only counted.
//!
//! A service's requests are counted from one *source*: its spans, its access log, or a timer metric. A metric *has
//! statuses* if its name or tags tell which requests failed. Each total is kept for the time range and for the previous
//! period.
use super::service::{ERRORS, Service, Source};
use super::totals::{ByName, Totals};
use crate::part::measure::{Measure, Periods, Unit};
use crate::text::visible;
use maud::{Html, html};
use metlog_incidents::conventions::{is_of_callee, is_of_requests};
use metlog_incidents::requests::is_more_complete;
use metlog_reports::number::counted;

/// The titles of [`Requests::measures`].
pub(super) const REQUEST_TITLES: [&str; 7] =
    ["requests", "request rate", "failed requests", "error rate", "p50", "p95", "p99"];
/// The titles of [`Summary::measures`].
pub(super) const TITLES: [&str; 7] =
    ["requests", "request rate", "error rate", "p95", "p99", "messages", "error messages"];

/// The totals of a service's requests. Spans are the preferred source, then an access log, then a timer; but see
/// [`Requests::or_more_complete`].
#[derive(Debug, Clone)]
pub(super) struct Requests {
    pub(super) source: Source,
    pub(super) totals: Periods<Totals>,
    /// The names of the counters that count failed requests, if the timer has no statuses.
    pub(super) counters: Vec<String>,
}

impl Requests {
    pub(super) fn new(source: Source, totals: Periods<Totals>) -> Requests {
        Requests { source, totals, counters: Vec::new() }
    }

    /// Picks the timer that most likely measures the service's requests. The criteria, most important first: the timer
    /// has durations; it does not measure outgoing calls; its name suggests requests; it has the highest count.
    pub(super) fn from_timers(timers: &ByName, counters: &ByName) -> Option<Requests> {
        let rank = |(name, totals): &(&String, &Periods<Totals>)| {
            let has_durations = totals.iter().any(|of| of.p95().is_some());
            (has_durations, !is_of_callee(name), is_of_requests(name), (totals[0].count + totals[1].count) as u64)
        };
        // Reversed, so that the first name wins a tie.
        let (name, totals) = timers.iter().rev().max_by_key(rank)?;
        Some(Requests::from_timer(name, *totals, counters))
    }

    /// Takes the requests from one timer. If the timer has no statuses, looks for failures in `counters`, which are all
    /// of the service's counters.
    pub(super) fn from_timer(name: &str, totals: Periods<Totals>, counters: &ByName) -> Requests {
        let mut requests = Requests::new(Source::Timer(name.to_owned()), totals);
        if requests.tells_failures() || !is_of_requests(name) {
            return requests;
        }
        for (counter, counted) in counters.iter().filter(|(name, it)| is_of_requests(name) && has_statuses(it)) {
            requests.counters.push(counter.clone());
            add_failures(&mut requests.totals, counted);
        }
        requests
    }

    /// Chooses between `self` and `timed`, the requests as a timer counted them. The timer replaces only spans that
    /// seem to be a sample of the requests.
    ///
    /// For that, the timer's name must suggest requests, its failures must be known, and it must have far more
    /// measurements than there are spans.
    pub(super) fn or_more_complete(self, timed: Option<Requests>) -> Requests {
        let is_better = |timed: &Requests| {
            let is_named_so = matches!(&timed.source, Source::Timer(name) if is_of_requests(name));
            is_named_so && timed.tells_failures() && is_more_complete(timed.totals[0].stored, self.totals[0].stored)
        };
        timed.filter(|timed| self.source == Source::Spans && is_better(timed)).unwrap_or(self)
    }

    /// Returns true if the number of failed requests is known.
    pub(super) fn tells_failures(&self) -> bool {
        !matches!(self.source, Source::Timer(_)) || has_statuses(&self.totals) || !self.counters.is_empty()
    }

    /// Renders a note on where the numbers come from.
    pub(super) fn source(&self) -> Html {
        let Totals { count, stored, .. } = self.totals[0];
        html! { @match &self.source {
            Source::Timer(name) => { "timer " (visible(name)) }
            Source::AccessLog => { "access log" }
            Source::Spans => { @if count != stored { "estimated from " } (counted(stored as u64, "span")) }
        } }
    }

    /// Returns the numbers that [`REQUEST_TITLES`] names. The links lead to the requests that match the filter `more`.
    pub(super) fn measures(&self, service: &Service, more: &str) -> [Option<Measure>; 7] {
        let seconds = (service.request.range.end - service.request.range.start) as f64 / 1e6;
        let measure = |unit, value: &dyn Fn(Totals) -> Option<f64>, are_failed: bool, sort| {
            let is_known = !are_failed || self.tells_failures();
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

fn has_statuses(totals: &Periods<Totals>) -> bool {
    totals.iter().any(|of| of.has_statuses)
}

/// Adds the failures from a counter to the totals of a timer, up to the timer's count.
pub(super) fn add_failures(timed: &mut Periods<Totals>, counted: &Periods<Totals>) {
    for (timed, counted) in timed.iter_mut().zip(counted) {
        timed.errors = timed.count.min(timed.errors + counted.errors);
    }
}

/// The totals of a service's requests and messages. Each is `None` if the service has none.
#[derive(Debug, Clone, Default)]
pub(super) struct Summary {
    pub(super) requests: Option<Requests>,
    pub(super) messages: Option<Periods<Totals>>,
    /// True if the only evidence for this service is the first part of a metric's name.
    pub(super) is_prefix: bool,
}

impl Summary {
    /// Returns the numbers that [`TITLES`] names, with `None` where the service sends no data.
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
