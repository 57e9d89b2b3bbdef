//! The first record of a segment: the settings for decoding the segment, and the counts of everything before it.
//!
//! The record is JSON, so a newer version can add fields and an older version reads the fields that it knows. State
//! that is too large for the record (series and senders) is in a separate file next to the segment (`state_file`).
use crate::config::{Config, WindowConfig};
use crate::ledger::{Receipts, Totals};
use metlog_formats::statsd::GaugeDeltas;
use metlog_formats::{Revision, Scratch};
use metlog_rules::privacy::Rule;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

/// The settings that determine how a segment is decoded. A segment is always read back with the settings that it was
/// written with, even if the configuration has changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Context {
    /// The host name in `metrics` rows.
    pub hostname: Arc<str>,
    /// How statsd values are aggregated.
    pub windows: WindowConfig,
    /// The age in µs at which a signed datagram counts as a replay; `None` if signatures are not checked.
    pub replay_window: Option<i64>,
    /// Fields of Metlog JSON counters and timers that become tags.
    #[serde(default)]
    pub json_tags: Vec<String>,
    /// How to interpret a signed gauge value. In segments without this field, a signed value is always a delta.
    #[serde(default, with = "gauge_deltas")]
    pub gauge_deltas: GaugeDeltas,
    /// The version of the decoding rules, which determines what input is accepted.
    #[serde(default = "first_revision")]
    pub revision: Revision,
    /// The [fingerprints](Rule::fingerprint) of the privacy rules that hash the segment's input, for a gateway. `None` in
    /// segments of releases that did not record them.
    #[serde(default)]
    pub hash_rules: Option<Vec<String>>,
}

/// The revision of a segment that names none.
fn first_revision() -> Revision {
    Revision::First
}

/// Serialises [`GaugeDeltas`] by name; a name from a newer program reads as the oldest variant.
mod gauge_deltas {
    use super::{Deserialize, GaugeDeltas};
    use serde::{Deserializer, Serializer};
    use std::borrow::Cow;

    pub(crate) fn serialize<S: Serializer>(deltas: &GaugeDeltas, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(deltas.name())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<GaugeDeltas, D::Error> {
        Ok(GaugeDeltas::named(&Cow::<str>::deserialize(deserializer)?).unwrap_or_default())
    }
}

impl Context {
    /// Scratch memory for decoding, with the decoding settings.
    pub fn scratch(&self) -> Scratch {
        let mut scratch = Scratch::default();
        scratch.options.json_tags.clone_from(&self.json_tags);
        scratch.options.gauge_deltas = self.gauge_deltas;
        scratch.revision = self.revision;
        scratch
    }

    /// Copies the decoding settings from the configuration.
    pub fn new(config: &Config) -> Context {
        let replay_window = (!config.keys.is_empty()).then_some(config.replay_window.as_micros() as i64);
        Context {
            hostname: config.hostname.as_str().into(),
            windows: config.statsd_windows.clone(),
            replay_window,
            json_tags: config.json_tags.clone(),
            gauge_deltas: config.gauge_deltas,
            revision: Revision::default(),
            hash_rules: Some(config.privacy.iter().filter_map(Rule::fingerprint).collect()),
        }
    }
}

/// The first record of a segment, which lets it be read without the segments before it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Begin {
    /// The settings for decoding the segment.
    pub context: Context,
    /// True if the record was written at start-up, and not by a running listener.
    #[serde(default)]
    pub by_start: bool,
    /// Counts of everything before the segment.
    #[serde(default)]
    pub totals: Totals,
    /// The number of values in the window that is open at the segment's start.
    #[serde(default)]
    pub open_values: u64,
    /// The end of the open window, in µs since 1970.
    #[serde(default)]
    pub window_end: i64,
    /// The serial number of the open window.
    #[serde(default)]
    pub window_serial: u64,
    /// The sinks' progress, in case the receipts file is lost.
    #[serde(default)]
    pub receipts: Receipts,
}

impl Begin {
    /// The number of facts (accepted messages and values) before the segment, excluding the values in the open window.
    pub(crate) fn closed_facts(&self) -> u64 {
        self.totals.facts.saturating_sub(self.open_values)
    }

    /// Encodes the record's payload.
    pub fn encode(&self) -> Vec<u8> {
        json!(self).to_string().into_bytes()
    }

    /// Decodes the output of [`Begin::encode`]; `None` if the bytes are invalid.
    pub fn decode(payload: &[u8]) -> Option<Begin> {
        serde_json::from_slice(payload).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_keeps_the_meaning_that_it_was_written_with() {
        let old = r#"{"context":{"hostname":"h","windows":{"flush_interval":{"secs":10,"nanos":0},"percentiles":[90.0],
            "idle_after":{"secs":300,"nanos":0},"series_max":10,"tags_max":10},"replay_window":null}}"#;
        let old = Begin::decode(old.as_bytes()).unwrap();
        assert_eq!(old.context.gauge_deltas, GaugeDeltas::Etsy, "what 0.1 did");
        assert_eq!(old.context.revision, Revision::First);
        assert_eq!(old.context.hash_rules, None);
        for (number, revision) in (1..).zip([
            Revision::First,
            Revision::Second,
            Revision::Third,
            Revision::Fourth,
            Revision::Fifth,
            Revision::Sixth,
        ]) {
            let begin = Begin { context: Context { revision, ..old.context.clone() }, ..old.clone() };
            assert_eq!(json!(begin)["context"]["revision"], number);
            assert_eq!(begin.context.scratch().revision, revision);
            assert_eq!(Begin::decode(&begin.encode()), Some(begin));
        }
        for (name, gauge_deltas) in GaugeDeltas::ALL {
            let begin = Begin { context: Context { gauge_deltas, ..old.context.clone() }, ..old.clone() };
            let encoded = String::from_utf8(begin.encode()).unwrap();
            assert!(encoded.contains(&format!("\"gauge_deltas\":\"{name}\"")), "{encoded}");
            assert_eq!(Begin::decode(encoded.as_bytes()), Some(begin.clone()));
            assert_eq!(begin.context.scratch().options.gauge_deltas, gauge_deltas);
        }
    }
}
