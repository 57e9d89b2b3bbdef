//! Keeps a statsd gauge's value after its series has expired, because the sender may continue with a relative change:
//!
//! ```text
//! 10:00   queue:50|g    the gauge is 50
//!         ...           the series expires after `idle_after`, and the value is saved
//! 12:00   queue:-1|g    the gauge is 49, not -1
//! ```
//!
//! The value of an expired series is *saved* under a hash of the series. Alternatively, if `repeats` is set, the
//! gauge is *repeated*: its value is written into a new window, so that the series does not expire.
//!
//! When the constant fields of an input change, each of the input's gauges becomes another series. With its first
//! value, the new series takes over the value of the former series, which ends.
//!
//! A gauge is *relative* from its first value with a plus, for as long as its value is kept. A minus then lowers it, even
//! in a line with tags, where it would set another gauge. Until the first plus, such a minus is also counted as a
//! change, so that `10`, `-1`, `+1` reads 10, -1, 10.
//!
//! All of this follows from the journal alone, so a replay gives the same rows.
//!
//! A window is identified by its end. A series' `last_value` is the end of the last window in which the series had a
//! value. `at` is the position of a series in the aggregator's index. A gauge whose value is [`UNSET`] is new, or has
//! ended.
use super::Aggregator;
use super::identity::{Identity, digest};
use super::index::{UNSET, is_unset};
use super::portion::Data;
use metlog_formats::Revision;
use metlog_formats::statsd::{MetricKind, Sample, Value, canonical_in};
use metlog_model::table::metrics::with_constants;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// How many lists of constant fields are remembered for each input. A new gauge's former series is looked for under
/// each list.
const LISTS_MAX: usize = 16;
/// Estimated memory of a saved value, including its copy while a state file is written. This estimate decides which
/// values a replay forgets, so it is part of the journal's format.
const SAVED_VALUE_BYTES: usize = 128;
/// The saved values may use 1/n of the memory for series, in addition to that memory.
const SAVED_FRACTION: usize = 8;

type Tags = Vec<(String, String)>;
/// The hash of a series: see [`key`].
type Key = [u8; 16];

/// The state of gauges that outlives their series. Kept in a section of its own in the state file. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Gauges {
    /// True if gauges are repeated instead of expiring. The setting is part of the state, so that a replay uses the
    /// setting that its segment was written with.
    pub repeats: bool,
    /// The values of the expired gauges, by the [`key`] of their series.
    saved: Arc<HashMap<Key, SavedValue>>,
    /// Every gauge whose last window ended at or before this time has had its value saved.
    pub(super) saved_until: i64,
    /// How many saved values have been dropped for lack of room.
    forgotten: u64,
    /// For each input, the lists of constant tags that the input has had. The current list comes last.
    lists: Arc<BTreeMap<u16, Vec<Tags>>>,
    /// The relative gauges, each of which is alive or has a saved value. They have another section of the state file,
    /// which earlier releases did not write.
    #[serde(skip)]
    pub relative: Arc<HashSet<Key>>,
    /// The other gauges that a minus has set. Each is alive or has a saved value. They too have their own section.
    #[serde(skip)]
    pub ambiguous: Arc<HashMap<Key, Readings>>,
}

/// The two readings of a gauge after a minus that may have been meant as a change.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Readings {
    as_set: f64,
    as_changed: f64,
}

impl Readings {
    /// The value of a gauge if each minus was a change. The readings are out of date once the gauge has been set to
    /// another value, which spares unsigned values a lookup.
    fn by_changes(readings: Option<Readings>, gauge: f64) -> f64 {
        readings.filter(|it| it.as_set.to_bits() == gauge.to_bits()).map_or(gauge, |it| it.as_changed)
    }
}

/// The value of a gauge whose series has expired.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct SavedValue {
    value: f64,
    /// The end of the series' last window.
    since: i64,
}

/// The key of a gauge's saved value.
fn key(identity: &Identity) -> Key {
    digest(&identity.name, identity.tag_texts())
}

impl Gauges {
    pub(super) fn memory_bytes(&self) -> usize {
        self.saved.len() * SAVED_VALUE_BYTES
            + self.relative.len() * 2 * size_of::<Key>()
            + self.ambiguous.len() * 2 * size_of::<(Key, Readings)>()
    }

    /// Removes and returns the saved value of a gauge.
    fn take(&mut self, identity: &Identity) -> Option<f64> {
        if self.saved.is_empty() {
            return None;
        }
        let key = key(identity);
        // Check first, because `make_mut` copies a map that is shared.
        if !self.saved.contains_key(&key) {
            return None;
        }
        Arc::make_mut(&mut self.saved).remove(&key).map(|saved| saved.value)
    }

    fn is_relative(&self, identity: &Identity) -> bool {
        !self.relative.is_empty() && self.relative.contains(&key(identity))
    }

    fn take_readings(&mut self, identity: &Identity) -> Option<Readings> {
        if self.ambiguous.is_empty() {
            return None;
        }
        let key = key(identity);
        // Check first, because `make_mut` copies a map that is shared.
        self.ambiguous.contains_key(&key).then(|| Arc::make_mut(&mut self.ambiguous).remove(&key))?
    }

    /// Passes on what is known of a gauge's signs to the series that takes over its value.
    fn move_signs(&mut self, from: &Identity, to: &Identity) {
        if let Some(readings) = self.take_readings(from) {
            Arc::make_mut(&mut self.ambiguous).insert(key(to), readings);
        }
        if self.is_relative(from) {
            let relative = Arc::make_mut(&mut self.relative);
            relative.remove(&key(from));
            relative.insert(key(to));
        }
    }

    /// Keeps at most `count` values, and forgets those of the series that expired first.
    fn limit_to(&mut self, count: usize) {
        let excess = self.saved.len().saturating_sub(count);
        if excess == 0 {
            return;
        }
        let mut by_age = Vec::from_iter(self.saved.iter().map(|(key, saved)| (saved.since, *key)));
        // Move the `excess` oldest values to the front.
        by_age.select_nth_unstable(excess - 1);
        let saved = Arc::make_mut(&mut self.saved);
        let relative = Arc::make_mut(&mut self.relative);
        let ambiguous = Arc::make_mut(&mut self.ambiguous);
        for (_, key) in &by_age[..excess] {
            saved.remove(key);
            relative.remove(key);
            ambiguous.remove(key);
        }
        self.forgotten += excess as u64;
    }
}

impl Aggregator {
    /// How many expired gauges have lost their value for lack of room, since the data folder was created.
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
        // Move the list to the end, which makes it the current one.
        lists.retain(|list| list != tags);
        lists.push(tags.to_vec());
        let excess = lists.len().saturating_sub(LISTS_MAX);
        lists.drain(..excess);
    }

    /// Expires series at the start of a window. A gauge that would expire is repeated, or has its value saved.
    pub(super) fn expire(&mut self) {
        let expired_until = self.expired_until();
        // Stop repeating when the index is nearly full, so that abandoned gauges leave room for new series.
        if self.gauges.repeats && !self.index.is_nearly_full() {
            // Repeat one window early, because Graphite's rows for a series without values stop one window before the
            // series expires.
            for at in self.index.gauges_between(self.gauges.saved_until, expired_until + self.open.length) {
                let value = self.index.at(at).gauge;
                self.put_gauge(at, value);
            }
        }
        for at in self.index.gauges_between(self.gauges.saved_until, expired_until) {
            self.save_gauge(at);
        }
        self.gauges.saved_until = self.gauges.saved_until.max(expired_until);
        // Limit the saved values, and only then let the index drop the expired series.
        let count_within_memory = self.config.memory_bytes.unwrap_or(usize::MAX) / SAVED_FRACTION / SAVED_VALUE_BYTES;
        self.gauges.limit_to(count_within_memory.min(self.config.series_max));
        self.index.sweep(expired_until);
    }

    /// Decides whether a signed value changes or sets the gauge at index `at`, and notes if it makes the gauge relative.
    pub(super) fn signed<'v>(&mut self, at: u32, value: Value<'v>) -> Value<'v> {
        let series = self.index.at(at);
        match value {
            Value::Delta(delta) if delta.is_sign_positive() && series.is_relative != Some(true) => {
                Arc::make_mut(&mut self.gauges.relative).insert(key(&series.identity));
                series.is_relative = Some(true);
                series.gauge = Readings::by_changes(self.gauges.take_readings(&series.identity), series.gauge);
                value
            }
            Value::Negative(number) => {
                let is_relative = *series.is_relative.get_or_insert_with(|| self.gauges.is_relative(&series.identity));
                if is_relative {
                    return Value::Delta(number);
                }

                let key = key(&series.identity);
                let ambiguous = Arc::make_mut(&mut self.gauges.ambiguous);
                let as_changed = Readings::by_changes(ambiguous.get(&key).copied(), series.gauge) + number;
                ambiguous.insert(key, Readings { as_set: number, as_changed });
                Value::Number(number)
            }
            _ => value,
        }
    }

    /// Saves the value of a series that is about to be freed, if it is a gauge.
    pub(super) fn save_gauge(&mut self, at: u32) {
        let series = self.index.at(at);
        if series.identity.kind != MetricKind::Gauge || is_unset(series.gauge) {
            return;
        }
        // A zero need not be kept, because a gauge without a value starts at zero anyway. A relative gauge is saved all
        // the same, so that it is forgotten in its turn.
        if series.gauge != 0.0 || self.gauges.is_relative(&series.identity) {
            let saved = SavedValue { value: series.gauge, since: series.last_value };
            Arc::make_mut(&mut self.gauges.saved).insert(key(&series.identity), saved);
        } else {
            self.gauges.take_readings(&series.identity);
        }
    }

    /// Restores the previous value of the gauge at index `at`, which has none. The value was either saved, or belongs
    /// to the series that the gauge had under the input's former constant fields.
    #[cold]
    pub(super) fn resume_gauge(&mut self, at: u32, revision: Revision, sample: &Sample<'_>) {
        let identity = Arc::clone(&self.index.at(at).identity);
        let mut value = self.gauges.take(&identity);
        // Rebuild the gauge's identity under each former list of constant tags, from the newest list to the oldest.
        let lists_by_input = Arc::clone(&self.gauges.lists);
        let former: &[Tags] = match lists_by_input.get(&self.input).map(Vec::as_slice) {
            Some([former @ .., _current]) => former,
            _ => &[],
        };
        if !former.is_empty()
            && let Ok((_, sender_tags)) = canonical_in(revision, sample.name, sample.tags)
        {
            for constants in former.iter().rev() {
                let tags = with_constants(&sender_tags, constants).into_owned().into();
                let former_identity = Identity { kind: MetricKind::Gauge, name: Arc::clone(&identity.name), tags };
                self.gauges.move_signs(&former_identity, &identity);
                // End every former series, but keep only the first value that is found.
                let former_value = self.end_gauge(former_identity, revision);
                if value.is_none() {
                    value = former_value;
                }
            }
        }
        let series = self.index.at(at);
        series.gauge = value.unwrap_or_default();
        series.is_relative = None;
    }

    /// Removes and returns a gauge's value, and ends the gauge's series.
    fn end_gauge(&mut self, identity: Identity, revision: Revision) -> Option<f64> {
        let Some(at) = self.index.find_alive(&identity) else {
            let value = self.gauges.take(&identity)?;
            if revision >= Revision::Fifth {
                self.end_expired_gauge(identity);
            }
            return Some(value);
        };
        let value = self.index.at(at).gauge;
        if is_unset(value) {
            return None;
        }
        // A window in which a gauge is `UNSET` gets a row that marks the end of the series.
        self.put_gauge(at, UNSET);
        Some(value)
    }

    /// Marks the end of an expired series, whose last value queries would otherwise keep. The mark takes the room of a
    /// series, so it is left out if new series may need that.
    fn end_expired_gauge(&mut self, identity: Identity) {
        if self.index.is_nearly_full() {
            return;
        }
        let Ok(at) = self.index.find_or_create(identity) else { return };
        let expired_until = self.expired_until();
        if self.index.revive(at, self.open.end, expired_until) {
            self.put_gauge(at, UNSET);
        }
    }

    /// Writes a gauge value that no client has sent into the open window. The series must not have expired yet.
    fn put_gauge(&mut self, at: u32, value: f64) {
        self.index.prolong(at, self.open.end);
        let series = self.index.at(at);
        // The epoch numbers the current portion of the window. A series with another epoch has no entry (slot) there
        // yet.
        if series.epoch != self.epoch {
            series.slot = self.portion.push(series.identity.clone());
            series.epoch = self.epoch;
        }
        series.gauge = value;
        let (_, data) = &mut self.portion.slots[series.slot as usize];
        *data = Data::Gauge(value);
    }
}

#[cfg(test)]
mod tests;
