//! A *portion* of a statsd window: the aggregate of each series that had values during a stretch of the window.
//!
//! The open window is a list of portions. Each new journal segment starts a new portion. The earlier portions are then
//! immutable, so they can be saved as the segment's start state while the window keeps filling.
use super::identity::Identity;
use super::timer::Samples;
use hashbrown::{HashMap, HashSet};
use metlog_formats::Revision;
use metlog_formats::statsd::MetricKind;
use metlog_model::window::MetricData;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A series' aggregate within a portion.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Data {
    Counter(f64),
    Gauge(f64),
    Timer(Samples),
    Set(HashSet<Box<[u8]>>),
}

/// Approximate fixed size of a series in a portion.
pub(crate) const SLOT_BYTES: usize = 96;
/// Approximate overhead of a set member, excluding its text.
pub(crate) const MEMBER_BYTES: usize = 32;

impl Data {
    /// An empty aggregate.
    pub(super) fn new(kind: MetricKind) -> Data {
        match kind {
            MetricKind::Counter => Data::Counter(0.0),
            MetricKind::Gauge => Data::Gauge(0.0),
            MetricKind::Timer => Data::Timer(Samples::default()),
            MetricKind::Set => Data::Set(HashSet::default()),
        }
    }

    /// The kind of metric that this aggregates.
    pub(super) fn kind(&self) -> MetricKind {
        match self {
            Data::Counter(_) => MetricKind::Counter,
            Data::Gauge(_) => MetricKind::Gauge,
            Data::Timer(_) => MetricKind::Timer,
            Data::Set(_) => MetricKind::Set,
        }
    }

    /// Adds a plain number: an increment, a gauge value or a sample. `rate` is the fraction of events that the client
    /// sends, so an increment counts `1 / rate` times. Returns the growth in bytes.
    #[inline(always)]
    pub(super) fn number(&mut self, value: f64, rate: f64) -> usize {
        match self {
            Data::Counter(count) => *count += value / rate,
            Data::Gauge(gauge) => *gauge = value,
            Data::Timer(samples) => return samples.add(value, rate),
            Data::Set(_) => return self.member(value.to_string().as_bytes()),
        }
        0
    }

    /// Adds a value to a set. Returns the growth in bytes.
    pub(super) fn member(&mut self, member: &[u8]) -> usize {
        match self {
            Data::Set(members) if !members.contains(member) => {
                members.insert(member.into());
                member.len() + MEMBER_BYTES
            }
            _ => 0,
        }
    }

    /// Merges in later data from the same window.
    fn merge(&mut self, later: &Data) {
        match (self, later) {
            (Data::Counter(count), Data::Counter(more)) => *count += more,
            (Data::Gauge(value), Data::Gauge(last)) => *value = *last,
            (Data::Timer(samples), Data::Timer(more)) => samples.merge(more),
            (Data::Set(members), Data::Set(more)) => members.extend(more.iter().cloned()),
            // The kind is part of a series' identity, so the two kinds never differ.
            _ => (),
        }
    }

    /// Converts the aggregate to the data of the window's row.
    pub(super) fn row(self, percentiles: &[f64], revision: Revision) -> MetricData {
        match self {
            Data::Counter(count) => MetricData::Counter { count },
            Data::Gauge(value) => MetricData::Gauge { value },
            Data::Timer(mut samples) => MetricData::Timer(samples.statistics(percentiles, revision).map(Box::new)),
            Data::Set(members) => MetricData::Set { count: members.len() as u64 },
        }
    }
}

/// The series that had values, in order of first appearance.
#[derive(Debug, Clone, Default)]
pub(super) struct Portion {
    /// One slot for each series: its identity and its aggregate.
    pub slots: Vec<(Arc<Identity>, Data)>,
    /// Approximate memory use.
    pub bytes: usize,
}

impl Portion {
    /// Adds a slot and returns its index.
    pub(super) fn push(&mut self, identity: Arc<Identity>) -> u32 {
        let data = Data::new(identity.kind);
        self.slots.push((identity, data));
        self.bytes += SLOT_BYTES;
        (self.slots.len() - 1) as u32
    }

    /// Merges consecutive portions, keeping each series' values in order.
    pub(super) fn merged(portions: &[Arc<Portion>]) -> Vec<(Arc<Identity>, Data)> {
        let Some((first, later)) = portions.split_first() else { return Vec::new() };
        let mut merged = first.slots.clone();
        if later.is_empty() {
            return merged;
        }
        let mut indices: HashMap<Arc<Identity>, usize> =
            merged.iter().enumerate().map(|(index, (identity, _))| (identity.clone(), index)).collect();
        for (identity, data) in later.iter().flat_map(|portion| &portion.slots) {
            match indices.get(identity) {
                Some(index) => {
                    let (_, earlier) = &mut merged[*index];
                    earlier.merge(data);
                }
                None => {
                    indices.insert(identity.clone(), merged.len());
                    merged.push((identity.clone(), data.clone()));
                }
            }
        }
        merged
    }

    /// Merges consecutive portions, and consumes them. A single portion that nothing else refers to is moved, and not
    /// copied.
    pub(crate) fn into_merged(mut portions: Vec<Arc<Portion>>) -> Vec<(Arc<Identity>, Data)> {
        if portions.len() == 1
            && let Some(only) = portions.pop()
        {
            return Arc::unwrap_or_clone(only).slots;
        }
        Portion::merged(&portions)
    }
}
