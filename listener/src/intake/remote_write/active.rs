//! The state that remote write keeps between requests: the active series, to enforce their limit, and the metadata that
//! was stored recently.
//!
//! The state consists of hashes and a cache, and is kept only in memory. It only decides what is journaled, so a replay
//! does not need it.
//!
//! A series is *active* from a recent sample until its staleness marker, or until it has been idle for
//! `ACTIVE_MINUTES`. Samples that are older than that on arrival are *history*, and make no series active.
//!
//! The decoder of a request asks an `Admission` about each series, through the trait `Receiver`.
use super::valid::{Parsed, ValidLabels};
use crate::crowding;
use crate::pipeline::{CacheAccount, DroppedSeries};
use hashbrown::{DefaultHashBuilder, HashMap, HashSet};
use metlog_formats::prometheus::{Receiver, TOO_MANY_SERIES};
use metlog_model::time::SECOND;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// The default of [`crate::config::Options::remote_write_series_max`]. A million series take 35 MB.
const SERIES_MAX: usize = 1_000_000;
/// A series is active for this long after its last sample, unless that sample was a staleness marker.
pub(crate) const ACTIVE_MINUTES: u32 = 20;
/// Metadata is stored again this often, so that a query of recent rows finds all metadata.
const METADATA_MINUTES: u32 = 60;
/// The maximum number of metadata entries remembered. Further entries are stored each time that they are sent.
const METADATA_MAX: usize = 100_000;

/// The active series of one listener.
#[derive(Debug)]
pub(crate) struct ActiveSeries {
    /// The maximum number of active series.
    pub series_max: usize,
    hasher: DefaultHashBuilder,
    started: Instant,
    known: Mutex<Tracked>,
}

/// The state that requests share. A series is identified by the hash of its labels, and a minute is counted from
/// `ActiveSeries::started`.
#[derive(Debug, Default)]
struct Tracked {
    /// The minute of each series' last sample.
    series: HashMap<u64, u32>,
    /// The metric names of the series with the lowest hashes, which are an even sample of all.
    sample: BTreeMap<u64, Box<str>>,
    /// The hashes of the metadata that was stored in the current period of [`METADATA_MINUTES`].
    metadata: HashSet<u64>,
    /// A cache from the encoded labels of a series to their hash and size, which saves parsing them again.
    valid: ValidLabels,
    /// Minutes since the start, as of the last request.
    minute: u32,
}

/// Admits the series of one request.
#[derive(Debug)]
pub(crate) struct Admission<'a> {
    active: &'a ActiveSeries,
    /// The hashes of the request's metadata that has not been stored recently.
    new_metadata: Vec<u64>,
    /// A sample from before this time, in µs since 1970, is history, and does not make its series active.
    active_since: i64,
    /// The series that take no room, because rules are going to drop them.
    dropped: Option<DroppedSeries>,
}

impl ActiveSeries {
    pub(crate) fn new(series_max: Option<usize>, cache: Arc<CacheAccount>) -> ActiveSeries {
        let hasher = Default::default();
        let known = Mutex::new(Tracked { valid: ValidLabels::new(cache), ..Tracked::default() });
        ActiveSeries { series_max: series_max.unwrap_or(SERIES_MAX), hasher, started: Instant::now(), known }
    }

    /// Starts a request.
    pub(crate) fn begin(&self) -> Admission<'_> {
        self.begin_at((self.started.elapsed().as_secs() / 60) as u32)
    }

    /// Says which metrics take the room for series, if less than a tenth of it is left.
    pub(crate) fn explain_lack_of_room(&self) -> Option<String> {
        let known = self.known.lock();
        if known.series.len() < self.series_max - self.series_max / 10 {
            return None;
        }
        let names = Vec::from_iter(known.sample.values().map(|name| &**name));
        Some(format!(
            "{} of the room for {} of Prometheus's series: remove IDs from those names and labels, or raise \
             listener.remote_write_series_max",
            crowding::describe(&names),
            self.series_max
        ))
    }

    /// Starts a request in the given minute since the start. The first request of each minute drops expired state.
    fn begin_at(&self, minute: u32) -> Admission<'_> {
        let mut known = self.known.lock();
        if minute > known.minute {
            let Tracked { series, sample, .. } = &mut *known;
            series.retain(|_, last| minute - *last <= ACTIVE_MINUTES);
            sample.retain(|id, _| series.contains_key(id));
            if minute / METADATA_MINUTES > known.minute / METADATA_MINUTES {
                known.metadata.clear();
            }
            if minute / ACTIVE_MINUTES > known.minute / ACTIVE_MINUTES {
                known.valid.clear();
            }
            known.minute = minute;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as i64;
        let active_since = now - i64::from(ACTIVE_MINUTES) * 60 * SECOND;
        Admission { active: self, new_metadata: Vec::new(), active_since, dropped: None }
    }
}

impl Tracked {
    /// Adds a series to the sample, if it is active and its hash is low enough.
    fn offer_to_sample(&mut self, id: u64, labels: &[(&str, &str)]) {
        let is_full = self.sample.len() >= crowding::SAMPLE_MAX;
        let is_too_high = is_full && self.sample.last_key_value().is_some_and(|(highest, _)| id > *highest);
        if is_too_high || !self.series.contains_key(&id) {
            return;
        }
        let name = labels.iter().find(|(label, _)| *label == "__name__").map_or("", |(_, name)| name);
        self.sample.entry(id).or_insert_with(|| name[..name.floor_char_boundary(crowding::SHOWN_MAX)].into());
        if self.sample.len() > crowding::SAMPLE_MAX {
            self.sample.pop_last();
        }
    }
}

impl Admission<'_> {
    /// Admits these series without counting them as active.
    pub(crate) fn except(self, dropped: DroppedSeries) -> Self {
        Admission { dropped: Some(dropped), ..self }
    }

    fn is_dropped(&self, labels: &[(&str, &str)]) -> bool {
        self.dropped.as_ref().is_some_and(|dropped| dropped.contains(labels))
    }

    /// Applies the limit to the series `id`, and records the series if it is accepted; the error is a rejection reason.
    /// `newest` is the time of the series' newest sample, and `ends` is true if the series ends with a staleness marker.
    fn track(&self, tracked: &mut Tracked, id: u64, ends: bool, newest: i64) -> Result<(), &'static str> {
        let Tracked { series, minute, .. } = tracked;
        if newest < self.active_since {
            return Ok(());
        }
        if series.len() >= self.active.series_max && !series.contains_key(&id) {
            return Err(TOO_MANY_SERIES);
        }

        if ends {
            series.remove(&id);
        } else {
            series.insert(id, *minute);
        }
        Ok(())
    }

    /// Records that the request's metadata is in the journal.
    pub(crate) fn commit_metadata(self) {
        let metadata = &mut self.active.known.lock().metadata;
        metadata.extend(self.new_metadata.into_iter().take(METADATA_MAX.saturating_sub(metadata.len())));
    }
}

impl Receiver for Admission<'_> {
    /// Admits a series whose samples are current, as those of a scrape are.
    fn admit(&mut self, labels: &[(&str, &str)], ends: bool) -> Result<(), &'static str> {
        self.admit_as_of(labels, ends, i64::MAX)
    }

    /// Admits a series whose newest sample has the time `newest`, in µs since 1970.
    fn admit_as_of(&mut self, labels: &[(&str, &str)], ends: bool, newest: i64) -> Result<(), &'static str> {
        if self.is_dropped(labels) {
            return Ok(());
        }
        let id = self.active.hasher.hash_one(labels);
        let mut known = self.active.known.lock();
        self.track(&mut known, id, ends, newest)?;
        known.offer_to_sample(id, labels);
        Ok(())
    }

    /// Caches valid labels under their `encoded` bytes, for `admit_again`.
    fn remember(&mut self, encoded: &[u8], labels: &[(&str, &str)], label_bytes: usize) {
        if self.is_dropped(labels) {
            return;
        }
        let parse = || Parsed { id: self.active.hasher.hash_one(labels), label_bytes };
        self.active.known.lock().valid.add(encoded, parse);
    }

    /// Admits a series from the cache, and returns the size of its labels. After `None`, the decoder parses the labels
    /// and calls `admit_as_of`, which also gives the reason for a rejection.
    fn admit_again(&mut self, encoded: &[u8], ends: bool, newest: i64) -> Option<usize> {
        let mut known = self.active.known.lock();
        let Parsed { id, label_bytes } = known.valid.find(encoded)?;
        self.track(&mut known, id, ends, newest).ok()?;
        Some(label_bytes)
    }

    /// True unless this metric's name, type, help text and unit were stored recently.
    fn wants_metadata(&mut self, metadata: [&str; 4]) -> bool {
        let id = self.active.hasher.hash_one(metadata);
        let is_new = !self.active.known.lock().metadata.contains(&id);
        if is_new {
            self.new_metadata.push(id);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_formats::otlp::proto::{put_bytes, put_fixed64, put_number};
    use metlog_formats::prometheus::{Version, prepare};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use std::sync::atomic::Ordering;

    #[test]
    fn a_series_holds_its_place_until_it_ends_or_is_idle() {
        let active = ActiveSeries::new(Some(2), Arc::default());
        let admits = |minute, name, ends| active.begin_at(minute).admit(&[("__name__", name)], ends).is_ok();
        assert_eq!(["a", "b", "c", "a"].map(|name| admits(0, name, false)), [true, true, false, true]);
        assert!(admits(1, "b", true) && admits(1, "c", false));
        assert!(!admits(ACTIVE_MINUTES, "d", false));
        assert_eq!(["d", "e", "c"].map(|name| admits(ACTIVE_MINUTES + 1, name, false)), [true, false, true]);
    }

    #[test]
    fn history_neither_takes_a_place_nor_needs_one_nor_frees_one() {
        let active = ActiveSeries::new(Some(1), Arc::default());
        let mut admission = active.begin();
        let recent = admission.active_since;
        let old = recent - 1;
        for (name, ends, newest, is_admitted) in [
            ("a", false, old, true),
            ("b", false, old, true),
            ("c", false, recent, true),
            ("d", false, old, true),
            ("c", true, old, true),
            ("a", false, recent, false),
        ] {
            assert_eq!(admission.admit_as_of(&[("__name__", name)], ends, newest).is_ok(), is_admitted, "{name}");
        }
    }

    /// A request with a few series, some of which end, are history, have no name or are out of order.
    fn random_request(random: &mut StdRng, now: u64) -> Vec<u8> {
        let mut request = Vec::new();
        for _ in 0..random.random_range(1..6) {
            let user = "u".repeat(random.random_range(1..4) * 60);
            let mut labels = vec![("__name__", ["a", "b", "c", ""][random.random_range(0..4)]), ("user", &user)];
            labels.rotate_left(random.random_bool(0.1).into());
            let mut series = Vec::new();
            for (name, value) in labels {
                let mut label = Vec::new();
                put_bytes(1, name.as_bytes(), &mut label);
                put_bytes(2, value.as_bytes(), &mut label);
                put_bytes(1, &label, &mut series);
            }
            for _ in 0..random.random_range(0..3) {
                let mut sample = Vec::new();
                put_fixed64(1, if random.random_bool(0.3) { 0x7ff0_0000_0000_0002 } else { 0 }, &mut sample);
                put_number(2, [now, now, now, 1, u64::MAX][random.random_range(0..5)], &mut sample);
                put_bytes(2, &sample, &mut series);
            }
            put_bytes(1, &series, &mut request);
        }
        request
    }

    #[test]
    fn the_cache_changes_no_outcome() {
        let accounts = [0, 2_000, 1 << 20].map(|bytes_max| Arc::new(CacheAccount { bytes_max, bytes: 0.into() }));
        let listeners = accounts.clone().map(|account| ActiveSeries::new(Some(4), account));
        let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        let mut random = StdRng::seed_from_u64(1);
        let mut reasons = HashSet::new();
        for nth in 0..1_000 {
            let request = random_request(&mut random, now);
            let [cold, small, warm] = listeners
                .each_ref()
                .map(|active| prepare(Version::First, &request, &mut active.begin_at(nth / 10)).unwrap());
            assert_eq!(format!("{small:?}"), format!("{cold:?}"), "request {nth}");
            assert_eq!(format!("{warm:?}"), format!("{cold:?}"), "request {nth}");
            reasons.extend(cold.counts.rejected.iter().map(|(reason, _)| *reason));
        }
        assert!(reasons.contains(TOO_MANY_SERIES), "{reasons:?}");
        let [cold, small, warm] = accounts.map(|account| account.bytes.load(Ordering::Relaxed));
        assert!(cold == 0 && (1..=2_000).contains(&small) && warm > small, "{cold}, {small}, {warm}");
    }

    #[test]
    fn metadata_is_wanted_until_it_is_journaled_and_again_each_hour() {
        let active = ActiveSeries::new(None, Arc::default());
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
