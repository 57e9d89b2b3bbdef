//! Keeps a statsd gauge's value after its series has expired, because the sender may continue with a relative change:
//!
//! ```text
//! 10:00   queue:50|g    the gauge is 50
//!         ...           the series expires after `idle_after`, and the value is put aside
//! 12:00   queue:-1|g    the gauge is 49, not -1
//! ```
//!
//! The value of an expired series is *put aside* under a hash of the series. Alternatively, if `repeats` is set, the
//! gauge is repeated into new windows, so that the series does not expire.
//!
//! When the constant fields (configured tags) of an input change, each of the input's gauges becomes another series.
//! With its first value, the new series takes over the value of the former series, which ends.
//!
//! All of this follows from the journal alone, so a replay gives the same rows.
use super::Aggregator;
use super::identity::Identity;
use super::index::{UNSET, is_unset};
use super::part::Data;
use metlog_formats::Revision;
use metlog_formats::statsd::{MetricKind, Sample, canonical_in};
use metlog_model::table::metrics::with_constants;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// How many lists of constant fields are remembered for each input. A new gauge's former series is looked for under
/// each list.
const LISTS_MAX: usize = 16;
/// Estimated memory of a value that was put aside, including its copy in a state that is being saved. This estimate
/// decides which values a replay forgets, so it is part of the journal's format.
const IDLE_BYTES: usize = 128;
/// The values that were put aside may use this fraction of the memory for series, in addition to that memory.
const IDLE_FRACTION: usize = 8;

type Tags = Vec<(String, String)>;
type Key = [u8; 16];

/// The state of gauges that outlives their series. Saved in a section of its own in the state file. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Gauges {
    /// True if idle gauges are repeated. The setting is saved with the state, so that a replay uses the setting that
    /// its segment was written with.
    pub repeats: bool,
    idle: Arc<HashMap<Key, Idle>>,
    /// Every gauge whose last window ended at or before this time has had its value put aside.
    pub(super) aside_until: i64,
    /// How many values that were put aside have been dropped for lack of room.
    forgotten: u64,
    /// For each input, the lists of constant tags that the input has had. The current list comes last.
    lists: Arc<BTreeMap<u16, Vec<Tags>>>,
}

/// The value of a gauge whose series has expired.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Idle {
    value: f64,
    /// The end of the series' last window.
    since: i64,
}

/// Hashes a gauge's name and tags. State files store this hash, so it must be the same in every build.
fn key(identity: &Identity) -> Key {
    let tags = identity.tags.iter().flat_map(|(key, value)| [key.as_str(), value.as_str()]);
    let texts = [&*identity.name].into_iter().chain(tags);
    // 0xff separates the texts, because that byte never occurs in UTF-8.
    let digest = texts.fold(Sha256::new(), |hasher, text| hasher.chain_update(text).chain_update([0xff_u8])).finalize();
    std::array::from_fn(|at| digest[at])
}

impl Gauges {
    pub(super) fn memory_bytes(&self) -> usize {
        self.idle.len() * IDLE_BYTES
    }

    fn take(&mut self, identity: &Identity) -> Option<f64> {
        if self.idle.is_empty() {
            return None;
        }
        let key = key(identity);
        // Check first, because `make_mut` copies a map that is shared.
        if !self.idle.contains_key(&key) {
            return None;
        }
        Arc::make_mut(&mut self.idle).remove(&key).map(|idle| idle.value)
    }

    /// Keeps at most `count` values, and forgets those that have been idle for longest.
    fn limit_to(&mut self, count: usize) {
        let excess = self.idle.len().saturating_sub(count);
        if excess == 0 {
            return;
        }
        let mut by_age = Vec::from_iter(self.idle.iter().map(|(key, idle)| (idle.since, *key)));
        by_age.select_nth_unstable(excess - 1);
        let idle = Arc::make_mut(&mut self.idle);
        for (_, key) in &by_age[..excess] {
            idle.remove(key);
        }
        self.forgotten += excess as u64;
    }
}

impl Aggregator {
    /// How many idle gauges have lost their value for lack of room, since the data folder was created.
    pub(crate) fn forgotten_gauges(&self) -> u64 {
        self.gauges.forgotten
    }

    /// Sets the input that the next values come from; 0 if the input is unknown. Call this after
    /// [`Aggregator::set_constants`].
    pub(crate) fn set_input(&mut self, input: u16) {
        self.input = input;
        let tags = self.constants.tags();
        let current = self.gauges.lists.get(&input).and_then(|lists| lists.last());
        if input == 0 || current.is_some_and(|current| current == tags) {
            return;
        }
        let lists = Arc::make_mut(&mut self.gauges.lists).entry(input).or_default();
        lists.retain(|list| list != tags);
        lists.push(tags.to_vec());
        lists.drain(..lists.len().saturating_sub(LISTS_MAX));
    }

    /// Expires idle series at the start of a window. A gauge that would expire is repeated, or has its value put aside.
    pub(super) fn expire(&mut self) {
        let dead_until = self.dead_until();
        // Stop repeating when the index is nearly full, so that abandoned gauges leave room for new series.
        if self.gauges.repeats && !self.index.is_nearly_full() {
            // Repeat one window early, because Graphite's rows for an idle series stop one window before it expires.
            for at in self.index.gauges_between(self.gauges.aside_until, dead_until + self.open.length) {
                let value = self.index.at(at).gauge;
                self.put_gauge(at, value);
            }
        }
        for at in self.index.gauges_between(self.gauges.aside_until, dead_until) {
            let series = self.index.at(at);
            // A zero need not be kept, because a gauge without a value starts at zero anyway.
            if series.gauge != 0.0 {
                let idle = Idle { value: series.gauge, since: series.last_value };
                Arc::make_mut(&mut self.gauges.idle).insert(key(&series.identity), idle);
            }
        }
        self.gauges.aside_until = self.gauges.aside_until.max(dead_until);
        let count_within_memory = self.config.memory_bytes.unwrap_or(usize::MAX) / IDLE_FRACTION / IDLE_BYTES;
        self.gauges.limit_to(count_within_memory.min(self.config.series_max));
        self.index.sweep(dead_until);
    }

    /// Restores the previous value of a gauge that has none. The value was either put aside, or belongs to the series
    /// that the gauge had under the input's former constant fields.
    #[cold]
    pub(super) fn resume_gauge(&mut self, at: u32, revision: Revision, sample: &Sample<'_>) {
        let identity = Arc::clone(&self.index.at(at).identity);
        let mut value = self.gauges.take(&identity);
        let lists_by_input = Arc::clone(&self.gauges.lists);
        let former =
            lists_by_input.get(&self.input).and_then(|lists| lists.split_last()).map_or(&[][..], |(_, former)| former);
        if !former.is_empty()
            && let Ok((_, sender_tags)) = canonical_in(revision, sample.name, sample.tags)
        {
            for constants in former.iter().rev() {
                let tags = with_constants(&sender_tags, constants).into_owned().into();
                let former_identity = Identity { kind: MetricKind::Gauge, name: Arc::clone(&identity.name), tags };
                value = value.or(self.end_gauge(&former_identity));
            }
        }
        self.index.at(at).gauge = value.unwrap_or_default();
    }

    /// Removes and returns a gauge's value, and ends the gauge's series if it is alive.
    fn end_gauge(&mut self, identity: &Identity) -> Option<f64> {
        let Some(at) = self.index.find_alive(identity) else { return self.gauges.take(identity) };
        let value = Some(self.index.at(at).gauge).filter(|value| !is_unset(*value))?;
        self.put_gauge(at, UNSET);
        Some(value)
    }

    /// Writes a gauge value that no client has sent into the open window. The series must not have expired yet.
    fn put_gauge(&mut self, at: u32, value: f64) {
        self.index.prolong(at, self.open.end);
        let series = self.index.at(at);
        if series.epoch != self.epoch {
            series.slot = self.part.push(series.identity.clone());
            series.epoch = self.epoch;
        }
        series.gauge = value;
        let (_, data) = &mut self.part.slots[series.slot as usize];
        *data = Data::Gauge(value);
    }
}

#[cfg(test)]
mod tests;
