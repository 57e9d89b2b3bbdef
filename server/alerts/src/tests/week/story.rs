//! Generates the events of an application's week: the daily rhythm, harmless noise that must page nobody, and real
//! faults.
use super::WEEK;
use super::applications::{Application, Hop, Path, Rhythm, Telemetry};
use super::chance::Chance;
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};
use metlog_reports::range::Micros;
use std::ops::Range;

/// What is different about a node, which is a service or a dependency, for a while.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Change {
    /// This share of the node's requests fails immediately.
    Fails(f64),
    /// Everything that the node serves takes longer by this factor.
    Slow(f64),
    /// The node slows down steadily, and reaches this factor at the end of the event.
    Creeps(f64),
    Dead,
    /// This share of the calls to the node are errors, although no request fails: a 404, or an attempt that is
    /// repeated.
    CallsFail(f64),
    /// The calls to the node block while waiting for work, as `BRPOP` does.
    CallsWait,
    /// The node gets no work.
    Idle,
    /// This share of the requests no longer reaches the node.
    Loses(f64),
    /// The node's rows arrive four minutes late. An event without a node delays the rows of all services.
    Late,
    /// Only this share of all traces is kept from now on. The flag says whether the spans state their sampling rate.
    Sampled(f64, bool),
    /// metlog restarts, and loses the datagrams of this time.
    Restart,
}

#[derive(Debug, Clone)]
pub(super) struct Event {
    /// The affected node, or the empty string for the whole application.
    pub(super) node: &'static str,
    pub(super) time: Range<Micros>,
    pub(super) change: Change,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Outage,
    SomeFail,
    Slow,
    Death,
    CrashLoop,
    /// A crash loop in which the node sends nothing, not even failures.
    DeathLoop,
    SlowThenOutage,
    FailuresThenDeath,
    Leak,
    LostTraffic,
}

/// A planted fault, which must lead to a notification.
#[derive(Debug, Clone)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    pub(super) node: &'static str,
    pub(super) time: Range<Micros>,
    /// The samples per minute of the affected requests, at the beginning of the fault.
    pub(super) samples: f64,
    /// False if the node's death would look exactly like late rows.
    pub(super) has_witness: bool,
    /// True if six samples a minute would have come throughout the hours around the fault's beginning.
    pub(super) is_steady: bool,
    /// True if the node's death would look exactly like an office's first evening.
    pub(super) may_be_evening: bool,
}

pub(super) struct Story {
    pub(super) application: Application,
    /// The simulated time, from the first row to the last.
    pub(super) time: Range<Micros>,
    /// How far local time is ahead of UTC.
    zone: Micros,
    /// For each day, a factor on the traffic, and the offsets by which work begins and ends.
    days: Vec<(f64, [Micros; 2])>,
    pub(super) events: Vec<Event>,
    pub(super) faults: Vec<Fault>,
}

impl Story {
    pub(super) fn new(application: Application, time: Range<Micros>, zone: Micros, chance: &mut Chance) -> Story {
        let day = |_| (chance.factor(0.15), [0; 2].map(|_| chance.time(-20 * MINUTE..20 * MINUTE)));
        let days = (0..=(time.end - time.start) / DAY + 2).map(day).collect();
        let mut story = Story { application, time, zone, days, events: Vec::new(), faults: Vec::new() };
        story.add_untidiness(chance);
        story
    }

    /// Returns the mean number of requests per minute on a path.
    pub(super) fn rate(&self, path: &Path, at: Micros) -> f64 {
        let local = at + self.zone;
        let (size, [opens, closes]) = self.days[(local / DAY - (self.time.start + self.zone) / DAY) as usize];
        let of_day = local % DAY;
        let is_weekend = matches!(local / DAY % 7, 2 | 3);
        let only_if = |is_busy: bool| if is_busy { size } else { 0.0 };
        path.per_minute
            * match path.rhythm {
                Rhythm::Public => size * self.load(at) * if is_weekend { 0.6 } else { 1.0 },
                Rhythm::Office => only_if(!is_weekend && (8 * HOUR + opens..18 * HOUR + closes).contains(&of_day)),
                Rhythm::Nightly => only_if((2 * HOUR + opens / 4..220 * MINUTE + closes).contains(&of_day)),
                Rhythm::Cron(every) => only_if(at / MINUTE % every == 0),
                Rhythm::Batches => size,
                Rhythm::Probes => 1.0,
            }
    }

    /// Returns the relative load, from a twelfth at night to 1 in the afternoon.
    pub(super) fn load(&self, at: Micros) -> f64 {
        let phase = ((at + self.zone - 3 * HOUR) % DAY) as f64 / DAY as f64;
        0.54 - 0.46 * (std::f64::consts::TAU * phase).cos()
    }

    /// Adds events at random times, `daily` a day on average.
    fn scatter(&mut self, chance: &mut Chance, node: &'static str, daily: f64, length: Range<Micros>, change: Change) {
        let days = (self.time.end - self.time.start) as f64 / DAY as f64;
        for _ in 0..chance.poisson(daily * days) as usize {
            let start = chance.time(self.time.clone());
            self.events.push(Event { node, time: start..start + chance.time(length.clone()), change });
        }
    }

    fn add_untidiness(&mut self, chance: &mut Chance) {
        let mut hops = Vec::from_iter(self.application.paths.iter().flat_map(|path| path.hops.clone()));
        hops.sort_by_key(|hop| hop.node);
        hops.dedup_by_key(|hop| hop.node);
        for &Hop { node, .. } in &hops {
            // Harmless noise: the warm-up after a deploy, a wait for more instances, and a few seconds of failures.
            self.scatter(chance, node, 0.5, 20 * SECOND..90 * SECOND, Change::Slow(5.0));
            self.scatter(chance, node, 1.0, 3 * MINUTE..10 * MINUTE, Change::Slow(1.7));
            self.scatter(chance, node, 0.7, 2 * SECOND..40 * SECOND, Change::Fails(1.0));
            match node {
                // Failures that come in clumps.
                "search" | "mobile" => self.scatter(chance, node, 60.0, SECOND..4 * SECOND, Change::Fails(1.0)),
                // A crawler causes many 404s.
                "catalog" => self.scatter(chance, node, 2.0, 10 * MINUTE..40 * MINUTE, Change::CallsFail(0.4)),
                "psp" => self.scatter(chance, node, 1.0, 5 * MINUTE..30 * MINUTE, Change::CallsFail(0.2)),
                "smtp" => self.scatter(chance, node, 1.0, 10 * MINUTE..HOUR, Change::CallsWait),
                "encoder" => self.scatter(chance, node, 24.0, 5 * MINUTE..50 * MINUTE, Change::Idle),
                "PostgreSQL" => self.add_backups(node),
                _ => (),
            }
        }
        if self.application.telemetry == Telemetry::Spans {
            let service = chance.pick(&hops).node;
            self.scatter(chance, service, 0.3, 10 * MINUTE..30 * MINUTE, Change::Late);
            self.scatter(chance, "", 0.3, 10 * MINUTE..30 * MINUTE, Change::Late);
            let (kept, is_said) = *chance.pick(&[(1.0, true), (1.0, true), (0.1, true), (0.25, false)]);
            let time = chance.time(self.time.clone())..self.time.end;
            self.events.push(Event { node: "", time, change: Change::Sampled(kept, is_said) });
        }
        if matches!(self.application.telemetry, Telemetry::Histogram | Telemetry::TailSampled) {
            // Prometheus's remote write, or a collector, falls behind.
            self.scatter(chance, "", 0.3, 10 * MINUTE..30 * MINUTE, Change::Late);
        }
        self.scatter(chance, "", 0.3, 10 * SECOND..90 * SECOND, Change::Restart);
    }

    /// Each night, a backup makes a database slow.
    fn add_backups(&mut self, node: &'static str) {
        for day in self.time.start / DAY..=self.time.end / DAY {
            let start = day * DAY + HOUR - self.zone;
            self.events.push(Event { node, time: start..start + 25 * MINUTE, change: Change::Slow(4.0) });
        }
    }

    /// Returns the mean number of stored samples per minute on a path.
    fn samples(&self, path: &Path, at: Micros) -> f64 {
        let mut kept = if let Telemetry::Statsd(rate) = self.application.telemetry { rate } else { 1.0 };
        for event in self.events.iter().filter(|event| event.time.contains(&at)) {
            match event.change {
                Change::Sampled(share, _) => kept *= share,
                Change::Idle => kept = 0.0,
                _ => (),
            }
        }
        kept * self.rate(path, at)
    }

    /// Returns true if other data would confirm a node's death. A listener notices that no datagrams come, a scraper
    /// notices that its target is down, and a caller notices that its calls fail. Idle callees confirm the death only
    /// while an unrelated service shows that spans still arrive.
    fn has_witness(&self, path: &Path, node: &str) -> bool {
        let has_callee = path.hops[1..].iter().any(|hop| hop.operation.is_some());
        let has_bystander = self.application.paths.iter().any(|other| other.hops[0].node != node);
        matches!(self.application.telemetry, Telemetry::Statsd(_) | Telemetry::Histogram)
            || path.hops[0].node != node
            || (has_callee && has_bystander)
    }

    /// Returns true if no earlier day had traffic at this time, and no caller, health check or scrape watches the node.
    fn may_be_evening(&self, path: &Path, node: &str, at: Micros) -> bool {
        let was_busy = |days: i64| at - days * DAY >= self.time.start && self.rate(path, at - days * DAY) > 0.0;
        let is_checked = self.application.paths.iter().any(|it| it.rhythm == Rhythm::Probes);
        let is_watched = is_checked || path.hops[0].node != node || self.application.telemetry == Telemetry::Histogram;
        !is_watched && ![1, 3, 7].into_iter().any(was_busy)
    }

    /// Plants a fault in a random node, and mostly another at about the same time of an earlier day. Returns false if
    /// the fault does not fit there.
    pub(super) fn plant(&mut self, kind: Kind, within: Range<Micros>, chance: &mut Chance) -> bool {
        let path = chance.pick(&self.application.paths).clone();
        let hop = *chance.pick(&path.hops);
        let start = chance.time(within);
        let length = match kind {
            Kind::Leak => 8 * HOUR,
            Kind::Outage | Kind::SomeFail | Kind::Slow | Kind::Death => chance.time(15 * MINUTE..50 * MINUTE),
            _ => HOUR,
        };
        if !self.plant_at(kind, &path, hop, start..start + length, chance) {
            return false;
        }
        let ago = if kind == Kind::Leak { WEEK } else { chance.pick(&[1, 1, 3, 7, 7, 14]) * DAY };
        let length = if kind == Kind::Death { chance.time(15 * MINUTE..2 * HOUR) } else { length };
        let middle = start - ago + chance.time(-50 * MINUTE..50 * MINUTE);
        if middle - length / 2 >= self.time.start + 2 * HOUR {
            self.plant_at(kind, &path, hop, middle - length / 2..middle + length / 2, chance);
        }
        true
    }

    /// Plants one fault, and returns true. Returns false instead if the fault would affect too few requests, or lie
    /// close to another fault.
    fn plant_at(&mut self, kind: Kind, path: &Path, hop: Hop, time: Range<Micros>, chance: &mut Chance) -> bool {
        let Range { start, end } = time;
        let minutes = Vec::from_iter((start..end).step_by(MINUTE as usize).map(|at| self.samples(path, at)));
        let is_met = minutes.chunks(10).all(|some| some.iter().sum::<f64>() >= 2.0 * some.len() as f64);
        let is_near = |other: &Fault| other.time.start < end + HOUR && start < other.time.end + HOUR;
        let is_possible = match kind {
            _ if path.rhythm == Rhythm::Probes => false,
            Kind::Death | Kind::DeathLoop | Kind::FailuresThenDeath => hop.operation.is_some(),
            // A loss is sent only if several earlier days agree.
            Kind::LostTraffic => {
                path.rhythm == Rhythm::Public && hop.node == path.hops[0].node && start > self.time.start + 3 * DAY
            }
            _ => true,
        };
        if !is_met || !is_possible || self.faults.iter().any(is_near) {
            return false;
        }
        let slow = Change::Slow(chance.between(6.0, 15.0));
        let bouts = (start..end).step_by(12 * MINUTE as usize);
        let changes = match kind {
            Kind::Outage => vec![(start..end, Change::Fails(1.0))],
            Kind::SomeFail => vec![(start..end, Change::Fails(chance.between(0.05, 0.35)))],
            Kind::Slow => vec![(start..end, slow)],
            Kind::Death => vec![(start..end, Change::Dead)],
            Kind::CrashLoop => bouts.map(|at| (at..at + 8 * MINUTE, Change::Fails(1.0))).collect(),
            Kind::DeathLoop => bouts.map(|at| (at..at + 8 * MINUTE, Change::Dead)).collect(),
            Kind::SlowThenOutage => vec![(start..end, slow), (end - 20 * MINUTE..end, Change::Fails(1.0))],
            Kind::FailuresThenDeath => vec![(start..end, Change::Fails(0.4)), (start + 10 * MINUTE..end, Change::Dead)],
            Kind::LostTraffic => vec![(start..end, Change::Loses(chance.between(0.75, 0.92)))],
            Kind::Leak => vec![(start..end, Change::Creeps(10.0))],
        };
        self.events.extend(changes.into_iter().map(|(time, change)| Event { node: hop.node, time, change }));
        let samples = minutes[..4].iter().copied().fold(f64::INFINITY, f64::min);
        let has_witness = self.has_witness(path, hop.node);
        let mut around = (self.time.start.max(start - HOUR)..start + 2 * HOUR).step_by(7 * MINUTE as usize);
        let is_steady = path.rhythm != Rhythm::Batches && around.all(|at| self.samples(path, at) >= 6.0);
        let may_be_evening = self.may_be_evening(path, hop.node, start);
        self.faults.push(Fault { kind, node: hop.node, time, samples, has_witness, is_steady, may_be_evening });
        true
    }
}
