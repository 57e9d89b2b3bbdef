//! Decides which value a [kept gauge](idle::is_kept) has at a time without a report.
//!
//! A path can have the gauges of several hosts. Each ends by its own [`Rhythm`] and with its own listener, and the path
//! has the latest report that still counts.
use super::Lives;
use metlog_model::sent::idle::{self, Rhythm};
use metlog_model::time::SECOND;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

/// When each host that is gone lost its last listener, in µs.
pub(super) type GoneHosts = BTreeMap<String, i64>;

#[derive(Clone, Copy)]
pub(super) struct Report<'g> {
    /// In µs since 1970 UTC.
    pub time: i64,
    pub host: &'g str,
    /// `None` ends the host's gauge.
    pub value: Option<f64>,
}

/// A report's value, and the time in µs at which it stops counting.
struct Held<'g> {
    host: &'g str,
    value: f64,
    end: i64,
}

/// Goes through the reports of one path's gauges in the order of time.
pub(super) struct Replay<'g> {
    /// The reports to come, with the next one last.
    waiting: Vec<Report<'g>>,
    /// The values so far that may still count, with the latest one last.
    held: Vec<Held<'g>>,
    /// For each host, its rhythm and the place of its latest value in `held`.
    hosts: HashMap<&'g str, (Rhythm, Option<usize>)>,
    lives: Lives,
    gone_hosts: &'g GoneHosts,
}

impl<'g> Replay<'g> {
    pub(super) fn new(mut reports: Vec<Report<'g>>, lives: Lives, gone_hosts: &'g GoneHosts) -> Replay<'g> {
        reports.sort_by_key(|report| (report.time, report.host));
        reports.reverse();
        Replay { waiting: reports, held: Vec::new(), hosts: HashMap::new(), lives, gone_hosts }
    }

    /// Returns the value at `time`, in µs, which must not precede that of an earlier call.
    pub(super) fn value_at(&mut self, time: i64) -> Option<f64> {
        while let Some(report) = self.waiting.pop_if(|report| report.time <= time) {
            self.take(report);
        }

        while self.held.pop_if(|held| held.end <= time).is_some() {}
        self.held.last().map(|held| held.value)
    }

    fn take(&mut self, Report { time, host, value }: Report<'g>) {
        let (rhythm, place) = self.hosts.entry(host).or_default();
        rhythm.add(time);
        // The place may since have gone to another host.
        if let Some(replaced) = place.take().and_then(|place| self.held.get_mut(place)).filter(|it| it.host == host) {
            replaced.end = i64::MIN;
        }

        let Some(value) = value else { return };
        let end = rhythm.end(Duration::from_secs(self.lives.idle_after_seconds as u64)).unwrap_or(time);
        let end = end.min(idle::end(time, self.lives.kept_gauge_seconds * SECOND));
        *place = Some(self.held.len());
        self.held.push(Held { host, value, end: idle::end_on_host(time, end, self.gone_hosts.get(host).copied()) });
    }
}
