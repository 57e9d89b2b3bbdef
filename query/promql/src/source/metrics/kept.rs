//! Finds the last reports of the [kept gauges](idle::is_kept) that fell silent before a selection's own scan begins,
//! and decides when each report stops counting.
//!
//! Reading all rows of the days before each selection would be slow. So one scan reads only the stored summaries, which
//! have a report of each hour of a gauge. That is enough to rule out most gauges that have ended. Rows are then read
//! just for the hours of the others' last reports. A gauge that reports every few seconds needs none.
use super::output::Kind;
use super::{Metrics, Reading, names};
use crate::labels::Labels;
use crate::source::{HOUR_MILLISECONDS, conditions, floor_hour};
use crate::storage::Selection;
use crate::timing::Millis;
use metlog_engine::{SeriesScan, TextCondition, Values};
use metlog_model::sent::idle::{self, Rhythm};
use metlog_model::time::HOUR;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What decides the end of a kept gauge.
#[derive(Default)]
pub(super) struct Kept {
    /// The latest rows that the scan has found.
    pub(super) found: Rhythm,
    /// The host names of the stored series behind the gauge. There is one, unless a tag overrides `instance`.
    pub(super) hostnames: Vec<String>,
    /// When the last of these hosts was gone, in µs.
    gone_at: Option<i64>,
    /// Some of its reports before the selection, if they show that the gauge had ended by then.
    ended: Option<Rhythm>,
}

impl Kept {
    /// Drops the samples from before the selection if the gauge had ended by then. The scans can have any part of them.
    pub(super) fn drop_ended(&self, times: &mut Vec<i64>, values: &mut Vec<f64>, reading: &Reading<'_>) {
        let count = self.ended.map_or(0, |_| times.partition_point(|time| *time <= reading.selection.start));
        times.drain(..count);
        values.drain(..count);
    }

    /// Returns a function that takes the time of each report in turn, and gives the last time at which it counts.
    pub(super) fn expiries(&self, reading: &Reading<'_>) -> impl FnMut(Millis) -> Millis + use<> {
        let mut rhythm = self.ended.unwrap_or_default();
        let idle_after = reading.idle_duration();
        let gone_at = self.gone_at;
        move |time| {
            let reported = time.saturating_mul(1_000);
            rhythm.add(reported);
            idle::end_on_host(reported, rhythm.end(idle_after).unwrap_or(reported), gone_at).div_euclid(1_000)
        }
    }
}

/// What the days before a selection show of its kept gauges.
pub(in crate::source) struct Before {
    /// The scans for the last reports that the selection's own scan misses.
    pub(in crate::source) scans: Vec<SeriesScan>,
    /// The gauges that had ended, with the reports that show it.
    pub(in crate::source) ended: Ended,
}

pub(in crate::source) struct Ended(BTreeMap<(Labels, Kind), Rhythm>);

impl<'s> Reading<'s> {
    fn idle_duration(&self) -> Duration {
        Duration::from_millis(self.idle_after as u64)
    }

    /// Returns the reading that lists the series of the time in which a kept gauge's last reports can lie.
    pub(in crate::source) fn before(&self) -> Reading<'s> {
        let start = self.selection.start.saturating_sub((idle::GAUGE_LIFE + idle::RHYTHM_SPAN) / 1_000);
        // Begin with a whole hour, which a summary can serve.
        let selection = Selection { start: floor_hour(start), end: self.selection.start, ..self.selection };
        Reading { selection, has_values: false, ..*self }
    }

    /// Returns the [scan](Reading::scan), limited to gauges.
    pub(in crate::source) fn scan_of_gauges(&self) -> SeriesScan {
        let is_gauge = TextCondition::new("kind", vec![Values::Exactly("gauge".to_owned())]);
        let conditions = names::condition(&self.selection).into_iter().chain([is_gauge]).collect();
        SeriesScan { conditions, ..self.scan() }
    }

    /// Sorts out the gauges that [`Reading::before`] has `listed`.
    pub(in crate::source) fn sort_out(&self, listed: Metrics<'_>) -> Before {
        let (own_start, _) = self.scan().times;
        let mut hours = BTreeSet::new();
        let mut ended = BTreeMap::new();
        for (labels, kind, gauge) in listed.output.gauges.into_series() {
            let Some(found) = gauge.kept.map(|kept| kept.found) else { continue };
            let Some(latest) = found.times().first() else { continue };

            // A summary has the first report of an hour, so the gauge may have gone on to the end of that hour.
            let mut at_most = found;
            at_most.add((latest.div_euclid(HOUR) + 1) * HOUR);
            let end = found.end(self.idle_duration()).max(at_most.end(self.idle_duration()));
            if end < Some(self.selection.start.saturating_mul(1_000)) {
                ended.insert((labels, kind), found);
                continue;
            }

            let needed = found.times().iter().filter(|time| **time < own_start);
            hours
                .extend(needed.filter(|time| latest - **time < idle::RHYTHM_SPAN + HOUR).map(|it| it.div_euclid(HOUR)));
        }

        let mut scans = Vec::new();
        for run in Vec::from_iter(hours).chunk_by(|hour, next| hour + 1 == *next) {
            let end = (run[0] + run.len() as i64) * HOUR_MILLISECONDS - 1;
            let (first, last) = conditions::times(run[0] * HOUR_MILLISECONDS, end);
            scans.push(SeriesScan { times: (first, last.min(own_start - 1)), ..self.scan_of_gauges() });
        }
        Before { scans, ended: Ended(ended) }
    }
}

impl Metrics<'_> {
    pub(in crate::source) fn has_kept_gauges(&self) -> bool {
        self.output.gauges.list.iter().any(|gauge| gauge.kept.is_some())
    }

    /// Tells the kept gauges which of them had `ended` before the selection, and when their hosts were gone.
    pub(in crate::source) fn end_gauges(&mut self, Ended(ended): &Ended, gone_hosts: &BTreeMap<String, i64>) {
        let gauges = &mut self.output.gauges;
        for (key, at) in &gauges.places {
            let Some(kept) = &mut gauges.list[*at].kept else { continue };
            let times: Option<Vec<i64>> = kept.hostnames.iter().map(|name| gone_hosts.get(name).copied()).collect();
            kept.gone_at = times.into_iter().flatten().max();
            kept.ended = ended.get(key).copied();
        }
    }
}
