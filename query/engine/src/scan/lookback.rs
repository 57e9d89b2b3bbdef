//! Finds the last reports of [kept gauges](idle::is_kept) before a time, for charts and for Graphite's API.
//!
//! Reading all rows of the days before would be slow. So the first scan reads the list of series, which has a report
//! of each hour of a gauge. That is enough to rule out most gauges that have ended. Rows are then read just for the
//! hours of the others' last reports, one hour of each gauge at a time, as one is usually enough.
use crate::scan::series::{Detail, SeriesScan};
use metlog_model::sent::idle::{self, Rhythm};
use metlog_model::time::HOUR;
use std::collections::BTreeSet;
use std::time::Duration;

/// A gauge's latest reports among those added.
#[derive(Debug, Clone, Copy, Default)]
pub struct LastReports {
    /// Their times.
    pub rhythm: Rhythm,
    /// The latest one's value. A report without a value ends the gauge.
    pub value: Option<f64>,
}

impl LastReports {
    /// Notes a report of this time in µs. Reports may come in any order, and more than once.
    pub fn add(&mut self, time: i64, value: Option<f64>) {
        if self.rhythm.times().first().is_none_or(|latest| time >= *latest) {
            self.value = value;
        }
        self.rhythm.add(time);
    }
}

/// Plans the scans. The caller adds their rows to each gauge's [`LastReports`], and asks for more until there is none.
#[derive(Debug)]
pub struct Lookback {
    scan: SeriesScan,
    needed_at: i64,
    idle_after: Duration,
    /// The hours since 1970 whose rows have all been read.
    read_hours: BTreeSet<i64>,
}

impl Lookback {
    /// Looks for reports among the rows of `scan`. They are exact for the gauges that may last until `needed_at`, in µs.
    pub fn new(scan: SeriesScan, needed_at: i64, idle_after: Duration) -> Lookback {
        Lookback { scan, needed_at, idle_after, read_hours: BTreeSet::new() }
    }

    /// Returns the scans that find all gauges.
    pub fn first_scans(&mut self) -> Vec<SeriesScan> {
        let (first, last) = self.scan.times;
        // The list of series serves only whole hours.
        let last_hour = last.saturating_add(1).div_euclid(HOUR);
        let listed = (first.div_euclid(HOUR) * HOUR, last_hour * HOUR - 1);
        self.read_hours.insert(last_hour);
        vec![SeriesScan { times: listed, detail: Detail::Listing, ..self.scan.clone() }, self.rows_of(&[last_hour])]
    }

    /// Returns the scans that are still needed. Each gauge comes with whether it may report again after `needed_at`, in
    /// which case its next reports can make a rhythm with these.
    pub fn next_scans<'g>(&mut self, gauges: impl Iterator<Item = (&'g LastReports, bool)>) -> Vec<SeriesScan> {
        let hours = BTreeSet::from_iter(gauges.filter_map(|(gauge, resumes)| self.unread_hour(gauge.rhythm, resumes)));
        self.read_hours.extend(&hours);
        Vec::from_iter(hours).chunk_by(|hour, next| hour + 1 == *next).map(|run| self.rows_of(run)).collect()
    }

    /// Returns the latest hour that may have a report which matters, and has not been `found`.
    fn unread_hour(&self, found: Rhythm, resumes: bool) -> Option<i64> {
        let latest = *found.times().first()?;
        let is_unread = |hour: &i64| !self.read_hours.contains(hour);

        // The list has the first report of an hour, so the gauge may have gone on to the end of that hour.
        let unread_latest = Some(latest.div_euclid(HOUR)).filter(is_unread);
        let latest_max = unread_latest.map_or(latest, |hour| (hour + 1) * HOUR);
        let mut at_most = found;
        at_most.add(latest_max);
        let may_last = found.end(self.idle_after).max(at_most.end(self.idle_after)) >= Some(self.needed_at);
        if !(may_last || (resumes && latest_max + idle::RARE_GAP > self.needed_at)) {
            return None;
        }

        let near = found.times().iter().filter(|time| latest - **time < idle::RHYTHM_SPAN + HOUR);
        near.map(|time| time.div_euclid(HOUR)).find(is_unread)
    }

    /// Returns the scan for all rows of consecutive hours.
    fn rows_of(&self, hours: &[i64]) -> SeriesScan {
        let end = (hours[0] + hours.len() as i64) * HOUR;
        SeriesScan { times: (hours[0] * HOUR, self.scan.times.1.min(end - 1)), ..self.scan.clone() }
    }
}
