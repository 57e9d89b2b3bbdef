//! What remote write remembers between requests: the active series, for their limit, and the metadata stored lately.
//!
//! Both are hashes, and only in memory. They decide what is journaled, so a replay does not need them.
use hashbrown::{DefaultHashBuilder, HashMap, HashSet};
use metlog_schemas::format::prometheus::Receiver;
use std::hash::BuildHasher;
use std::sync::Mutex;
use std::time::Instant;

/// The default of [`crate::config::Options::remote_write_series_max`]. That many take 35 MB.
const SERIES_MAX: usize = 1_000_000;
/// A series is active for this long after its last sample, unless that was a staleness marker.
pub const ACTIVE_MINUTES: u32 = 20;
/// Metadata is stored again this often, so that recent rows have all of it.
const METADATA_MINUTES: u32 = 60;
/// Beyond this many, metadata is stored each time that it is sent.
const METADATA_MAX: usize = 100_000;

/// The state of one listener.
#[derive(Debug)]
pub struct ActiveSeries {
    pub series_max: usize,
    hasher: DefaultHashBuilder,
    started: Instant,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The minute of each series' last sample.
    series: HashMap<u64, u32>,
    metadata: HashSet<u64>,
    /// Minutes since the start, as of the last request.
    minute: u32,
}

/// One request's view of it.
#[derive(Debug)]
pub struct Admission<'a> {
    active: &'a ActiveSeries,
    new_metadata: Vec<u64>,
}

impl ActiveSeries {
    pub fn new(series_max: Option<usize>) -> ActiveSeries {
        let (hasher, known) = Default::default();
        ActiveSeries { series_max: series_max.unwrap_or(SERIES_MAX), hasher, started: Instant::now(), known }
    }

    pub fn begin(&self) -> Admission<'_> {
        self.begin_at((self.started.elapsed().as_secs() / 60) as u32)
    }

    fn begin_at(&self, minute: u32) -> Admission<'_> {
        let mut known = crate::lock(&self.known);
        if minute > known.minute {
            known.series.retain(|_, last| minute - *last <= ACTIVE_MINUTES);
            if minute / METADATA_MINUTES > known.minute / METADATA_MINUTES {
                known.metadata.clear();
            }
            known.minute = minute;
        }
        Admission { active: self, new_metadata: Vec::new() }
    }
}

impl Admission<'_> {
    /// Records that the request's metadata is in the journal.
    pub fn commit_metadata(self) {
        let metadata = &mut crate::lock(&self.active.known).metadata;
        metadata.extend(self.new_metadata.into_iter().take(METADATA_MAX.saturating_sub(metadata.len())));
    }
}

impl Receiver for Admission<'_> {
    fn admits(&mut self, labels: &[(&str, &str)], ends: bool) -> bool {
        let id = self.active.hasher.hash_one(labels);
        let Known { series, minute, .. } = &mut *crate::lock(&self.active.known);
        let is_admitted = series.len() < self.active.series_max || series.contains_key(&id);
        if ends {
            series.remove(&id);
        } else if is_admitted {
            series.insert(id, *minute);
        }
        is_admitted
    }

    fn wants_metadata(&mut self, metadata: [&str; 4]) -> bool {
        let id = self.active.hasher.hash_one(metadata);
        let is_new = !crate::lock(&self.active.known).metadata.contains(&id);
        self.new_metadata.extend(is_new.then_some(id));
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_holds_its_place_until_it_ends_or_is_idle() {
        let active = ActiveSeries::new(Some(2));
        let admits = |minute, name, ends| active.begin_at(minute).admits(&[("__name__", name)], ends);
        assert_eq!(["a", "b", "c", "a"].map(|name| admits(0, name, false)), [true, true, false, true]);
        assert!(admits(1, "b", true) && admits(1, "c", false));
        assert!(!admits(ACTIVE_MINUTES, "d", false));
        assert_eq!(["d", "e", "c"].map(|name| admits(ACTIVE_MINUTES + 1, name, false)), [true, false, true]);
    }

    #[test]
    fn metadata_is_wanted_until_it_is_journaled_and_again_each_hour() {
        let active = ActiveSeries::new(None);
        for (minute, is_journaled, is_wanted) in
            [(0, false, true), (0, true, true), (59, true, false), (60, true, true)]
        {
            let mut admission = active.begin_at(minute);
            assert_eq!(admission.wants_metadata(["up", "gauge", "", ""]), is_wanted, "{minute}");
            if is_journaled {
                admission.commit_metadata();
            }
        }
    }
}
