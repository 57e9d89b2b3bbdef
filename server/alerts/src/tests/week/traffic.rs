//! Turns a `Story`, the events of a simulated week, into figures and traces, as the real queries would return them.
//! Requests are drawn a minute at a time.
use super::applications::{Hop, Path, Rhythm, Telemetry};
use super::chance::Chance;
use super::story::{Change, Event, Story};
use metlog_incidents::figures::{Bin, Figures, Minutes};
use metlog_incidents::{Charts, Operation, Operations, Peer, Role, Sent, Source, Span, System, Target, earlier_times};
use metlog_model::time::{HOUR, MINUTE, SECOND, minute_of};
use metlog_reports::range::Micros;
use std::collections::BTreeMap;
use std::ops::Range;

/// The length of the buckets of earlier days.
const BUCKET: Micros = 10 * MINUTE;
/// The share of the requests to each service or dependency that fails even without a fault.
const BACKGROUND: f64 = 0.001;
/// A coarse normal distribution. Each entry is a z-score, and its share of the requests that the earlier entries leave
/// over. For example, the second entry takes 0.375 of the remaining 80 %.
const POINTS: [(f64, f64); 6] = [(-1.3, 0.2), (-0.4, 0.375), (0.4, 0.58), (1.2, 0.71), (1.9, 0.83), (2.7, 1.0)];
/// The bounds of a histogram's buckets, in ms.
const BOUNDS: [f64; 12] = [0.0, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0, 1e3, 2.5e3, 5e3, 1e4];
const SCRAPE_INTERVAL: Micros = 15 * SECOND;
/// The share of their time that waiting callers usually spend on waiting.
const WAITING: f64 = 0.8;
const TRACES_PER_PATH: usize = 8;

/// What some figures count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    /// The request spans of a service and an operation.
    Spans(&'static str, &'static str),
    /// A service's timer or histogram.
    Metric(&'static str),
    /// The calls from a caller to a callee.
    Calls(&'static str, &'static str),
}

/// The combined effect of the events on one node during a time range.
#[derive(Debug, Clone, Copy)]
struct Condition {
    failing: f64,
    dead: f64,
    idle: f64,
    slowness: f64,
    failing_calls: f64,
    call_slowness: f64,
}

impl Condition {
    fn new(events: &[&Event], node: &str, time: &Range<Micros>) -> Condition {
        let mut it = Condition {
            failing: BACKGROUND,
            dead: 0.0,
            idle: 0.0,
            slowness: 1.0,
            failing_calls: 0.0,
            call_slowness: 1.0,
        };
        for event in events.iter().filter(|event| event.node == node) {
            let fraction = covered(event, time);
            let progress = (time.start - event.time.start) as f64 / (event.time.end - event.time.start).max(1) as f64;
            match event.change {
                Change::Fails(share) => it.failing = (it.failing + fraction * share).min(1.0),
                Change::Slow(factor) => it.slowness *= 1.0 + fraction * (factor - 1.0),
                Change::Creeps(factor) => it.slowness *= 1.0 + fraction * progress * (factor - 1.0),
                Change::Dead => it.dead = it.dead.max(fraction),
                Change::Idle => it.idle = it.idle.max(fraction),
                Change::Loses(share) => it.idle = it.idle.max(fraction * share),
                Change::CallsFail(share) => it.failing_calls = fraction * share,
                Change::CallsWait => it.call_slowness = 1.0 + 30.0 * fraction,
                Change::Late | Change::Sampled(..) | Change::Restart => (),
            }
        }
        it
    }
}

/// Returns the fraction of `time` that an event covers.
fn covered(event: &Event, time: &Range<Micros>) -> f64 {
    (event.time.end.min(time.end) - event.time.start.max(time.start)).max(0) as f64 / (time.end - time.start) as f64
}

/// A group of requests in one minute, with the same typical duration and the same outcome.
#[derive(Debug, Clone, Copy)]
struct Requests {
    count: f64,
    ms: f64,
    has_failed: bool,
}

/// How the requests of one path and minute are recorded.
struct Recording<'r> {
    path: &'r Path,
    at: Micros,
    /// The number of requests that a sample claims to stand for.
    weight: f64,
    /// The time in which the path's first hop served requests.
    busy: Range<Micros>,
}

pub(super) struct Traffic<'s> {
    story: &'s Story,
    minutes: BTreeMap<Subject, Minutes>,
    buckets: BTreeMap<Subject, Minutes>,
    /// The nodes that are called, in the order of a system's peers.
    callees: Vec<Hop>,
}

impl<'s> Traffic<'s> {
    pub(super) fn new(story: &'s Story, chance: &mut Chance) -> Traffic<'s> {
        let callees = story.application.paths.iter().flat_map(|path| path.hops[1..].to_vec()).collect();
        let mut traffic = Traffic { story, minutes: BTreeMap::new(), buckets: BTreeMap::new(), callees };
        for hour in story.time.clone().step_by(HOUR as usize) {
            let events = events_in(story, &(hour..hour + HOUR));
            for at in (hour..hour + HOUR).step_by(MINUTE as usize) {
                for path in &story.application.paths {
                    traffic.add_minute(path, at, &events, chance);
                }
            }
        }
        for (subject, minutes) in traffic.minutes.iter().filter(|(subject, _)| !matches!(subject, Subject::Calls(..))) {
            traffic.buckets.insert(*subject, in_buckets(minutes));
        }
        traffic
    }

    fn add_minute(&mut self, path: &Path, at: Micros, events: &[&Event], chance: &mut Chance) {
        let time = at..at + MINUTE;
        let telemetry = self.story.application.telemetry;
        let mut kept = if let Telemetry::Statsd(rate) = telemetry { rate } else { 1.0 };
        let mut recording = Recording { path, at, weight: 1.0 / kept, busy: time.clone() };
        for event in events.iter().filter(|event| covered(event, &time) > 0.0) {
            match event.change {
                Change::Sampled(share, is_said) => {
                    kept *= share;
                    recording.weight /= if is_said { share } else { 1.0 };
                }
                Change::Restart if matches!(telemetry, Telemetry::Statsd(_)) => kept *= 1.0 - covered(event, &time),
                Change::Dead if event.node == path.hops[0].node && event.time.start > at => {
                    recording.busy.end = event.time.start;
                }
                _ => (),
            }
        }
        let conditions = Vec::from_iter(path.hops.iter().map(|hop| Condition::new(events, hop.node, &time)));
        let mean = self.story.rate(path, at) * kept * (1.0 - conditions[0].idle) / self.hold_up(path, events, &time);
        if mean == 0.0 {
            return;
        }
        let count = if path.rhythm == Rhythm::Probes { mean.round() } else { 0.0 };
        let burstiness = chance.factor(0.15);
        let count = if count > 0.0 { count } else { chance.poisson(mean * burstiness) };
        let pace = (1.0 + 0.5 * self.story.load(at)) * chance.factor(0.08);
        self.serve(&recording, 0, count, &conditions, pace, chance);
    }

    /// Returns the factor by which the callers of a path send less, because they wait for slow answers. All paths of a
    /// service have the same callers, so a slow path takes traffic from the others too.
    fn hold_up(&self, path: &Path, events: &[&Event], time: &Range<Micros>) -> f64 {
        let application = &self.story.application;
        if path.hops[0].node != application.awaited || events.is_empty() {
            return 1.0;
        }
        let mut usual = 0.0;
        let mut now = 0.0;
        for path in application.paths.iter().filter(|path| path.hops[0].node == application.awaited) {
            let slowed = |ms: f64, hop: &Hop| (ms + hop.ms) * Condition::new(events, hop.node, time).slowness;
            usual += path.per_minute * path.hops.iter().map(|hop| hop.ms).sum::<f64>();
            now += path.per_minute * path.hops.iter().rev().fold(0.0, slowed);
        }
        1.0 - WAITING + WAITING * now / usual
    }

    /// Records `count` requests at the hop `place` and at the hops below. Returns the successes and the failures, as
    /// the caller sees them.
    fn serve(
        &mut self,
        recording: &Recording<'_>,
        place: usize,
        count: f64,
        conditions: &[Condition],
        pace: f64,
        chance: &mut Chance,
    ) -> [Requests; 2] {
        let hop = recording.path.hops[place];
        let condition = conditions[place];
        let arrived = count - chance.binomial(count, condition.dead);
        let passed = arrived - chance.binomial(arrived, condition.failing);
        let mut good = Requests { count: passed, ms: 0.0, has_failed: false };
        if let Some(next) = recording.path.hops.get(place + 1) {
            let [answered, failed] = self.serve(recording, place + 1, passed, conditions, pace, chance);
            let Condition { failing_calls, call_slowness, .. } = conditions[place + 1];
            let harmless = chance.binomial(answered.count, failing_calls);
            let calls = [
                Requests { count: answered.count - harmless, ms: answered.ms * call_slowness, ..answered },
                Requests { count: failed.count + harmless, ..failed },
            ];
            self.record(Subject::Calls(hop.node, next.node), recording, calls, chance);
            good = answered;
        }
        good.ms = (good.ms + pace * hop.ms) * condition.slowness;
        let bad = Requests { count: arrived - good.count, ms: hop.ms / 4.0, has_failed: true };
        match (hop.operation, self.story.application.telemetry) {
            (None, _) => (),
            (Some(name), Telemetry::Spans) => {
                self.record(Subject::Spans(hop.node, name), recording, [good, bad], chance)
            }
            (Some(name), telemetry) => {
                self.record(Subject::Metric(hop.node), recording, [good, bad], chance);
                if telemetry == Telemetry::TailSampled {
                    let kept = Requests { count: chance.binomial(good.count, 0.01), ..good };
                    self.record(Subject::Spans(hop.node, name), recording, [kept, bad], chance);
                }
            }
        }
        [good, Requests { count: count - good.count, ..bad }]
    }

    fn record(&mut self, subject: Subject, recording: &Recording<'_>, all: [Requests; 2], chance: &mut Chance) {
        let Recording { path, at, weight, busy } = recording;
        let stored = all[0].count + all[1].count;
        if stored == 0.0 {
            return;
        }
        let is_histogram = matches!(subject, Subject::Metric(_)) && *weight == 1.0;
        let mut bins = Vec::with_capacity(POINTS.len() + 1);
        for requests in all {
            let mut left = requests.count;
            for (point, share) in POINTS {
                let count = chance.binomial(left, share);
                left -= count;
                if count > 0.0 {
                    let ms = requests.ms * (point * path.spread).exp();
                    let failed = if requests.has_failed { weight * count } else { 0.0 };
                    bins.push(Bin {
                        ms: if is_histogram { middle_of_bucket(ms) } else { ms },
                        count: weight * count,
                        failed,
                    });
                }
            }
        }
        // A cron job's requests come within seconds.
        let length = if matches!(path.rhythm, Rhythm::Cron(_)) { MINUTE / 4 } else { busy.end - busy.start } as f64;
        let margin = |chance: &mut Chance| 1.0 - chance.next().powf(1.0 / stored);
        let first = length * margin(chance);
        let last = if stored > 1.0 { length - (length - first) * margin(chance) } else { first };
        let [first, last] = [first, last].map(|offset| at + offset as Micros);
        let stored_errors = all[1].count;
        let figures = Figures {
            count: weight * stored,
            errors: weight * stored_errors,
            stored,
            stored_errors,
            first,
            last,
            bins,
        };
        self.minutes.entry(subject).or_default().insert(*at, figures);
    }

    /// Returns the figures that have arrived by `now`, for a judgement from `judged_from` on.
    pub(super) fn system(&self, judged_from: Micros, now: Micros) -> System {
        let read_from = (now - 2 * HOUR) / HOUR * HOUR;
        let observed = read_from.max(self.story.time.start)..now;
        let mut system = System { read_from, observed, judged_from, ..System::default() };
        system.peers.extend(self.callees.iter().map(peer));
        let days = earlier_times(&system);
        let late =
            Vec::from_iter(self.story.events.iter().filter(|it| it.change == Change::Late && it.time.contains(&now)));
        for (subject, minutes) in &self.minutes {
            let (Subject::Spans(service, _) | Subject::Metric(service) | Subject::Calls(service, _)) = *subject;
            let delayed = late.iter().filter(|it| it.node.is_empty() || it.node == service);
            let arrived = delayed.map(|it| it.time.start.max(now - 4 * MINUTE)).fold(now, Micros::min);
            let recent = arrived_by(minutes, read_from..arrived);
            let buckets = self
                .buckets
                .get(subject)
                .into_iter()
                .flat_map(|all| days.iter().flat_map(|day| all.range(day.clone())));
            let earlier = Minutes::from_iter(buckets.map(|(at, figures)| (*at, figures.clone())));
            self.add(&mut system, *subject, recent, earlier, arrived);
        }
        system.services.retain(|_, sent| !sent.requests.is_empty() || !sent.earlier.requests.is_empty());
        system
    }

    /// Adds one subject's figures to `system`. A service's spans must be added before its metric, as in the real
    /// queries.
    fn add(&self, system: &mut System, subject: Subject, recent: Minutes, earlier: Minutes, arrived: Micros) {
        let named = |name: &str, minutes: Minutes| {
            let operation = Operation { environment: String::new(), name: name.to_owned() };
            Operations::from_iter((!minutes.is_empty()).then_some((operation, minutes)))
        };
        match subject {
            Subject::Calls(caller, callee) => {
                system.peers[self.place(callee)].calls.insert(caller.to_owned(), named("call", recent));
            }
            Subject::Spans(service, name) => {
                let sent = system.services.entry(service.to_owned()).or_default();
                sent.is_traced = true;
                sent.requests.extend(named(name, recent));
                sent.earlier.requests.extend(named(name, earlier));
            }
            Subject::Metric(service) => {
                let telemetry = self.story.application.telemetry;
                let is_scraped = telemetry == Telemetry::Histogram;
                let mut metric = Sent::default();
                metric.requests = named("", recent);
                metric.source = Source::Timer("request".to_owned());
                metric.charts = is_scraped.then(|| Charts { rates: String::new(), p95: String::new() });
                metric.reported_until = match telemetry {
                    Telemetry::Statsd(_) => Micros::MAX,
                    Telemetry::Histogram => arrived / SCRAPE_INTERVAL * SCRAPE_INTERVAL,
                    Telemetry::Spans | Telemetry::TailSampled => 0,
                };
                let sent = system.services.entry(service.to_owned()).or_default();
                sent.offer(metric);
                let is_dead =
                    |it: &Event| it.change == Change::Dead && covered(it, &(arrived - MINUTE..arrived)) == 1.0;
                sent.is_down = is_scraped && self.story.events.iter().any(is_dead);
                if sent.source != Source::Spans {
                    sent.earlier.requests = named("", earlier);
                }
            }
        }
    }

    fn place(&self, callee: &str) -> usize {
        self.callees.iter().position(|hop| hop.node == callee).unwrap()
    }

    /// Returns some traces in `time`. Bad traces are over-represented, as in the real queries.
    pub(super) fn traces(&self, time: &Range<Micros>) -> Vec<Span> {
        let mut chance = Chance(time.start as u64);
        let mut spans = Vec::new();
        let events = events_in(self.story, time);
        for path in self.story.application.paths.iter().flat_map(|path| [path; TRACES_PER_PATH]) {
            let start = chance.time(time.clone());
            let conditions = path.hops.iter().map(|hop| Condition::new(&events, hop.node, &(start..start + 1)));
            let root = Span { id: format!("{}/", spans.len()), start, ..Span::default() };
            self.trace(&path.hops, &Vec::from_iter(conditions), &root, &mut spans, &mut chance);
        }
        spans
    }

    /// Adds the spans of `hops` below `parent`. Returns the total duration, and whether the request failed.
    fn trace(
        &self,
        hops: &[Hop],
        conditions: &[Condition],
        parent: &Span,
        spans: &mut Vec<Span>,
        chance: &mut Chance,
    ) -> (f64, bool) {
        let [hop, below @ ..] = hops else { return (0.0, false) };
        let condition = conditions[0];
        if condition.dead > 0.0 {
            return (1.0, true);
        }
        let child = |parent: &Span, name: &str, role| Span {
            id: format!("{}.", parent.id),
            parent: parent.id.clone(),
            service: hop.node.to_owned(),
            name: name.to_owned(),
            role,
            start: parent.start,
            ..Span::default()
        };
        let mut own = child(parent, hop.operation.unwrap_or_default(), Role::Request);
        own.has_failed = condition.failing > BACKGROUND && chance.next() < condition.failing.max(0.7);
        own.ms = 1.25 * hop.ms * chance.factor(0.3);
        if let Some(next) = below.first().filter(|_| !own.has_failed) {
            let mut call = child(&own, "call", Role::Call(self.place(next.node)));
            let (ms, has_failed) = self.trace(below, &conditions[1..], &call, spans, chance);
            call.ms = ms * conditions[1].call_slowness;
            call.has_failed = has_failed || chance.next() < conditions[1].failing_calls;
            own.ms += ms;
            own.has_failed = has_failed;
            spans.push(call);
        }
        let is_among_slowest = condition.slowness > 1.0 && chance.next() < 0.3;
        own.ms *= condition.slowness * if is_among_slowest { 3.0 } else { 1.0 };
        let outcome = (own.ms, own.has_failed);
        spans.extend(hop.operation.map(|_| own));
        outcome
    }
}

fn events_in<'s>(story: &'s Story, time: &Range<Micros>) -> Vec<&'s Event> {
    story.events.iter().filter(|event| event.time.start < time.end && time.start < event.time.end).collect()
}

fn peer(callee: &Hop) -> Peer {
    let name = callee.node.to_owned();
    let targets = [Target { host: name.clone(), ..Target::default() }].into();
    Peer { services: callee.operation.map(|_| name.clone()).into_iter().collect(), targets, name, ..Peer::default() }
}

/// Returns the whole minutes in `time`, without the requests that are still running. A span arrives only after its end.
fn arrived_by(minutes: &Minutes, time: Range<Micros>) -> Minutes {
    let mut arrived =
        Minutes::from_iter(minutes.range(time.start..minute_of(time.end)).map(|(at, it)| (*at, it.clone())));
    for (at, figures) in arrived.range_mut(time.end - HOUR / 2..) {
        let samples = figures.stored / figures.count;
        for running in figures.bins.extract_if(.., |bin| at + MINUTE / 2 + (1e3 * bin.ms) as Micros > time.end) {
            figures.count -= running.count;
            figures.errors -= running.failed;
            figures.stored -= samples * running.count;
            figures.stored_errors -= samples * running.failed;
        }
    }
    arrived.retain(|_, figures| !figures.bins.is_empty());
    arrived
}

fn middle_of_bucket(ms: f64) -> f64 {
    BOUNDS.windows(2).find(|bounds| ms <= bounds[1]).map_or(2e4, |bounds| f64::midpoint(bounds[0], bounds[1]))
}

/// Adds up the minutes into buckets, and merges the bins whose durations lie within about a fifth of each other.
fn in_buckets(minutes: &Minutes) -> Minutes {
    let mut buckets = Minutes::new();
    for (at, figures) in minutes {
        let bucket = buckets.entry(at / BUCKET * BUCKET).or_default();
        bucket.add(&Figures { bins: Vec::new(), ..*figures });
        for bin in &figures.bins {
            let ms = ((5.0 * bin.ms.ln()).round() / 5.0).exp();
            let place = bucket.bins.partition_point(|known| known.ms < ms);
            if place == bucket.bins.len() || bucket.bins[place].ms != ms {
                bucket.bins.insert(place, Bin { ms, count: 0.0, failed: 0.0 });
            }
            bucket.bins[place].count += bin.count;
            bucket.bins[place].failed += bin.failed;
        }
    }
    buckets
}
