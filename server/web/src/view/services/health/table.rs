//! The overview's tables of services and dependencies, worst first. Each row has the state, and the numbers of the last
//! minutes beside the usual level.
//!
//! An *episode* is a stretch of time in which a service or a dependency has one symptom, such as being silent. The
//! *usual* level comes from the earlier minutes outside all episodes.
//!
//! `Figures` are the count, errors and durations of a set of requests, and `Minutes` has the figures for each minute.
use super::super::list_table::{CHARTED, course, show, unknown};
use super::super::service::{ERRORS, Service};
use super::sentence::{badge, clock};
use crate::part::measure::{Measure, Periods, Unit, pinned};
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::traces::peers::Calls;
use maud::{Html, html};
use metlog_incidents::figures::{Figures, Minutes};
use metlog_incidents::{Episode, Node, Report};
use metlog_model::time::{MINUTE, minute_of};
use metlog_reports::number::counted;
use metlog_reports::range::{Micros, Range};
use std::cmp::Reverse;

/// The most rows in a table, unless more services or dependencies than this have symptoms.
const ROWS_MAX: usize = 10;
/// The most rows in a table when many have symptoms.
const TROUBLED_MAX: usize = 50;
/// The recent numbers normally cover the current minute and this much time before.
const RECENT: Micros = 4 * MINUTE;
/// A sparkline covers at least this much time, even if the time range is shorter.
const CHARTED_MIN: Micros = 15 * MINUTE;
/// The most points in a sparkline.
const POINTS_MAX: i64 = 60;

/// Computes a cell's number from `Figures` and the number of seconds that they cover.
type Value = fn(&Figures, f64) -> Option<f64>;

/// The table row of a service or a dependency.
struct Line<'l> {
    request: &'l RequestContext,
    report: &'l Report,
    node: &'l Node,
    episodes: &'l [Episode],
    /// The only environment that has symptoms, if there are others. The row's numbers and links are then about it.
    environment: Option<&'l str>,
    /// The figures for each minute: a service's requests, or the calls to a dependency.
    minutes: Minutes,
    /// The recent period, whose numbers the row shows, and all the time before, which gives the usual level.
    periods: Periods<Range>,
    /// The sum of `minutes` over the recent period.
    recent: Figures,
}

/// Returns the environment in which all open incidents of a service or a dependency are.
fn troubled_environment<'r>(report: &'r Report, node: &Node) -> Option<&'r str> {
    let name = match node {
        Node::Service(name) => name,
        Node::Peer(at) => &report.system.peers[*at].name,
    };
    let members = report.incidents.iter().flat_map(|incident| &incident.members);
    let mut each = members.filter(|it| it.name == *name && it.until.is_none()).map(|it| it.environment.as_deref());

    each.next()?.filter(|first| each.all(|other| other == Some(first)))
}

impl<'l> Line<'l> {
    fn new(request: &'l RequestContext, report: &'l Report, node: &'l Node, episodes: &'l [Episode]) -> Line<'l> {
        let system = &report.system;
        let environment = troubled_environment(report, node);
        let minutes = system.requests(node, environment);
        let end = system.observed.end;
        // Choose where the recent period starts. If the service has had no requests in the last minutes, reach back to
        // the last minute that has any. But never start before the latest beginning or end of an episode, or the
        // numbers would mix the times with and without the symptom. If the symptom is a lack of rows, as when a service
        // is silent, also skip the episode's first minute, which can still have rows from before.
        let changed = |episode: &Episode| match episode.until {
            None if episode.symptom.lacks_rows() => minute_of(episode.since) + MINUTE,
            until => minute_of(until.unwrap_or(episode.since)),
        };
        let quiet = minutes.keys().next_back().copied().unwrap_or(end);
        let start = (minute_of(end) - RECENT).min(quiet).max(minute_of(system.observed.start));
        let start = episodes.iter().map(changed).fold(start, Micros::max).min(minute_of(end - 1));
        let recent = Figures::sum(minutes.range(start..).map(|(_, figures)| figures));
        let first = minutes.keys().copied().fold(minute_of(system.observed.start), Micros::min);
        let periods = [pinned(start, end), pinned(first.min(start), start)];
        Line { request, report, node, episodes, environment, minutes, periods, recent }
    }

    /// Returns the ongoing episodes, one for each symptom, worst first.
    fn lasting(&self) -> Vec<&Episode> {
        let mut lasting = Vec::from_iter(self.episodes.iter().filter(|episode| episode.until.is_none()));
        lasting.sort_by_key(|episode| (episode.symptom, episode.since));
        lasting.dedup_by_key(|episode| episode.symptom);
        lasting
    }

    /// Returns when the last episode in the time range ended.
    fn recovered(&self) -> Option<Micros> {
        self.episodes.iter().filter_map(|episode| episode.until).filter(|at| *at >= self.request.range.start).max()
    }

    /// Returns the sort key: the worst symptom, then recent recovery, the error rate and the traffic.
    fn rank(&self) -> impl Ord + use<> {
        let worst = self.lasting().first().map(|episode| episode.symptom);
        let errors = worst.and(self.recent.error_percent()).unwrap_or_default() as u64;
        let traffic = self.minutes.values().map(|figures| figures.count).sum::<f64>() as u64;
        (worst.is_none(), worst, self.recovered().is_none(), Reverse(errors), Reverse(traffic))
    }

    fn state(&self) -> Html {
        let lasting = self.lasting();
        html! {
            @for episode in &lasting { " " (badge(Some(episode.symptom))) }
            @if let Some(name) = self.environment { " " span.note { "in " (visible(name)) } }
            @match (lasting.iter().map(|episode| episode.since).min(), self.recovered()) {
                (Some(since), _) => { " " span.note { "since " (clock(since)) } }
                (None, Some(at)) => { " " (badge(None)) " " span.note { "at " (clock(at)) } }
                (None, None) => {}
            }
        }
    }

    /// Returns the sum over the earlier minutes in which nothing was wrong, and the seconds that these minutes cover.
    fn usual(&self, minutes: &Minutes) -> (Figures, f64) {
        let is_in = |episode: &Episode, at: Micros| (minute_of(episode.time().start)..episode.time().end).contains(&at);
        let earlier = (self.periods[1].start..self.periods[1].end).step_by(MINUTE as usize);
        let calm = Vec::from_iter(earlier.filter(|at| !self.episodes.iter().any(|episode| is_in(episode, *at))));
        (Figures::sum(calm.iter().filter_map(|at| minutes.get(at))), 60.0 * calm.len() as f64)
    }

    fn recent_seconds(&self) -> f64 {
        (self.periods[0].end - self.periods[0].start) as f64 / 1e6
    }

    /// Returns the figures for each point of a sparkline, with the seconds that the point covers.
    fn points(&self) -> Vec<(Figures, f64)> {
        let end = self.periods[0].end;
        let start = minute_of(self.request.range.start.min(end - CHARTED_MIN)).max(self.report.system.read_from);
        let step = ((end - start) / MINUTE + POINTS_MAX - 1) / POINTS_MAX * MINUTE;
        let point = |at: Micros| {
            let figures = Figures::sum(self.minutes.range(at..at + step).map(|(_, figures)| figures));
            (figures, (end.min(at + step) - at) as f64 / 1e6)
        };
        (start..end).step_by(step as usize).map(point).collect()
    }

    /// Renders the cells for the error rate, p95 and the rate. `links` has the URLs of the failed, the slowest and all
    /// requests. A number whose links are `None` is shown as unknown.
    fn cells(&self, links: [Option<Periods<String>>; 3]) -> Html {
        let (usual, seconds) = self.usual(&self.minutes);
        let points = self.points();
        let values: [(Unit, Value); 3] = [
            (Unit::Percent, |figures, _| figures.error_percent()),
            (Unit::Milliseconds, |figures, _| figures.p95()),
            (Unit::PerSecond, |figures, seconds| (seconds > 0.0).then(|| figures.count / seconds)),
        ];
        html! { @for ((name, (unit, value)), links) in CHARTED.into_iter().zip(values).zip(links) {
            @match links.filter(|_| !self.minutes.is_empty()) {
                Some(links) => {
                    // Skip the rate of a minute that has just begun, which would be erratic.
                    @let shown = points.iter().filter(|(_, seconds)| unit != Unit::PerSecond || *seconds >= 45.0);
                    @let line = shown.map(|(figures, seconds)| value(figures, *seconds).unwrap_or(f64::NAN));
                    (course(name, &Vec::from_iter(line)))
                    @let values = [value(&self.recent, self.recent_seconds()), value(&usual, seconds)];
                    (Measure { unit, values, links }.cell_with_usual())
                }
                None => { (course(name, &[])) (unknown()) }
            }
        } }
    }

    fn service(&self, name: &str) -> Service {
        Service { environment: self.environment.map(str::to_owned), ..Service::new(self.request, name) }
    }

    fn of_service(&self, name: &str) -> Html {
        let Some(sent) = self.report.system.services.get(name) else { return html! {} };
        let service = Service { periods: self.periods.clone(), ..self.service(name) };
        let links = |are_failed, sort: &str| match &sent.charts {
            Some(charts) if sort.is_empty() => service.links("/explore", &[("promql", &charts.rates)]),
            Some(charts) => service.links("/explore", &[("promql", &charts.p95)]),
            None => service.request_links(&sent.source, "", are_failed, sort),
        };
        let failed = (!sent.lacks_statuses).then(|| links(true, ""));

        // A log may name no environment, even if the spans do.
        let there = self.environment.and_then(|name| sent.messages_in(name));
        let logging = Service { environment: there.as_ref().and(service.environment.clone()), ..service.clone() };
        let messages = there.as_ref().unwrap_or(&sent.messages);
        let errors = Figures::sum(messages.range(self.periods[0].start..).map(|(_, figures)| figures)).errors;
        let (usual, seconds) = self.usual(messages);
        let usual = (seconds > 0.0).then(|| (usual.errors / seconds * self.recent_seconds()).round());
        html! { tr {
            th scope="row" { (service.link()) (self.state()) }
            (self.cells([failed, Some(links(false, "longest")), Some(links(false, ""))]))
            @if sent.messages.is_empty() { (unknown()) } @else {
                @let links = logging.message_links(ERRORS);
                (Measure { unit: Unit::Count, values: [Some(errors), usual], links }.cell_with_usual())
            }
        } }
    }

    fn of_peer(&self, at: usize) -> Html {
        let peer = &self.report.system.peers[at];
        let calls = Calls { peer, caller: None, environment: self.environment };
        let links = |more, sort| Some([calls.link(self.request, &self.periods[0], more, sort), String::new()]);
        html! { tr {
            th scope="row" { (visible(&peer.name)) " " span.note { (peer.kind) } (self.state()) }
            (self.cells([links("status=error", ""), links("", "longest"), links("", "")]))
            td.callers { @for (at, caller) in peer.callers().enumerate() {
                @if at > 0 { ", " }
                (self.service(caller).link())
            } }
        } }
    }
}

/// Renders the table of services or of dependencies. `headings` are for the first column, the rate and the last column.
/// `rest` is the path of the page that has the omitted rows.
fn table(request: &RequestContext, report: &Report, are_services: bool, headings: [&str; 3], rest: &str) -> Html {
    let nodes = report.episodes.iter().filter(|(node, _)| matches!(node, Node::Service(_)) == are_services);
    let mut lines = Vec::from_iter(nodes.map(|(node, episodes)| Line::new(request, report, node, episodes)));
    lines.sort_by_cached_key(Line::rank);
    let troubled = lines.iter().filter(|line| !line.lasting().is_empty()).count();
    let more = lines.split_off(troubled.clamp(ROWS_MAX, TROUBLED_MAX).min(lines.len())).len();
    let [first, rate, last] = headings;
    let rows = html! { @for line in &lines { @match line.node {
        Node::Service(name) => (line.of_service(name)),
        Node::Peer(at) => (line.of_peer(*at)),
    } } };
    html! {
        (show(&format!("Each {first}, worst first"), [first, rate], &[last], rows))
        @if more > 0 { p.note { a href=(request.link(rest, &[])) {
            @if are_services { (counted(more as u64, "more service")) } @else { (more) " more on the map" }
        } } }
    }
}

pub(super) fn services(request: &RequestContext, report: &Report) -> Html {
    table(request, report, true, ["service", "request rate", "error messages"], super::super::PATH)
}

pub(super) fn dependencies(request: &RequestContext, report: &Report) -> Html {
    table(request, report, false, ["dependency", "call rate", "called by"], "/traces/map")
}
