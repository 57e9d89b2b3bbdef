//! Generates the events of an application's week: the daily rhythm, harmless noise that must page nobody, and real
//! faults.
use super::WEEK;
use super::applications::{Application, Hop, Path, Rhythm, Telemetry};
use super::chance::Chance;
use crate::range::Micros;
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};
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
    Leak,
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

    /// Plants a fault in a random node, and returns true. Returns false instead if the fault would affect too few
    /// requests, or lie close to another fault.
    pub(super) fn plant(&mut self, kind: Kind, within: Range<Micros>, chance: &mut Chance) -> bool {
        let path = chance.pick(&self.application.paths).clone();
        let hop = *chance.pick(&path.hops);
        let start = chance.time(within);
        let end = start
            + match kind {
                Kind::Leak => 8 * HOUR,
                Kind::CrashLoop | Kind::DeathLoop | Kind::SlowThenOutage => HOUR,
                _ => chance.time(15 * MINUTE..50 * MINUTE),
            };
        let minutes = Vec::from_iter((start..end).step_by(MINUTE as usize).map(|at| self.samples(&path, at)));
        let is_met = minutes.chunks(10).all(|some| some.iter().sum::<f64>() >= 2.0 * some.len() as f64);
        let is_near = |other: &Fault| other.time.start < end + HOUR && start < other.time.end + HOUR;
        let is_death = matches!(kind, Kind::Death | Kind::DeathLoop);
        let is_possible = path.rhythm != Rhythm::Probes && (!is_death || hop.operation.is_some());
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
            Kind::Leak => vec![(start..end, Change::Creeps(10.0))],
        };
        // Half of the faults also happened exactly a week earlier. Deaths are exempt, since a repeated death would look
        // like a weekly pause.
        let is_second_time = !is_death && start - WEEK >= self.time.start && chance.next() < 0.5;
        for (time, change) in changes {
            if is_second_time {
                self.events.push(Event { node: hop.node, time: time.start - WEEK..time.end - WEEK, change });
            }
            self.events.push(Event { node: hop.node, time, change });
        }
        let samples = minutes[..4].iter().copied().fold(f64::INFINITY, f64::min);
        let has_witness = self.has_witness(&path, hop.node);
        self.faults.push(Fault { kind, node: hop.node, time: start..end, samples, has_witness });
        true
    }
}
