//! The aggregation state that is saved at the start of each segment of the journal: the live statsd series, and the
//! values so far of the open window.
use super::identity::Identity;
use super::portion::Data;
use super::timer::Samples;
use super::{Explosions, Gauges, Open, Weights};
use metlog_formats::statsd::MetricKind;
use metlog_model::sent::TimerTypes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the aggregator knew when a segment began, so that a replay can start there.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    pub(super) open: Open,
    pub(super) series: Vec<SeriesState>,
    /// The open window's data, by series index.
    pub(super) data: Vec<(u32, Data)>,
    /// How many values were refused for too many series or tags, by name.
    pub(super) overflow: BTreeMap<String, u64>,
    /// The gauges' extra state. Saved as a separate section of the state file, which earlier releases did not write.
    #[serde(skip)]
    pub(crate) gauges: Gauges,
    /// Has a separate section too.
    #[serde(skip)]
    pub(crate) explosions: Explosions,
}

/// One series.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct SeriesState {
    /// The index of the series' kind in [`KINDS`].
    kind: u8,
    pub name: Arc<str>,
    pub tags: Arc<[(String, String)]>,
    /// End of the last window with a value, in µs.
    pub last_value: i64,
    /// A gauge's value; 0 for other kinds of series.
    pub gauge: f64,
}

/// Kinds, indexed by their code in a saved state.
const KINDS: [MetricKind; 4] = [MetricKind::Counter, MetricKind::Gauge, MetricKind::Timer, MetricKind::Set];

impl SeriesState {
    pub(super) fn new(identity: &Identity, last_value: i64, gauge: f64) -> SeriesState {
        let kind = KINDS.iter().position(|kind| *kind == identity.kind).unwrap_or_default() as u8;
        SeriesState { kind, name: identity.name.clone(), tags: identity.tags.clone(), last_value, gauge }
    }

    pub(super) fn identity(&self) -> Arc<Identity> {
        let kind = KINDS.get(usize::from(self.kind)).copied().unwrap_or(MetricKind::Counter);
        Arc::new(Identity { kind, name: self.name.clone(), tags: self.tags.clone() })
    }
}

impl State {
    /// Gives the open window this host name, unless the window already has values, which keep their host.
    pub(crate) fn rename_empty_window(&mut self, hostname: &Arc<str>) {
        if self.open.values == 0 && self.data.is_empty() {
            self.open.hostname = Arc::clone(hostname);
        }
    }

    /// The number of values in the state's open window.
    pub(crate) fn open_values(&self) -> u64 {
        self.open.values
    }

    /// The end of the open window, in µs; 0 if there never was a window.
    pub fn window_end(&self) -> i64 {
        self.open.end
    }

    /// The open window's serial number.
    pub(crate) fn window_serial(&self) -> u64 {
        self.open.serial
    }

    /// The open window's timers, each with the index of its series.
    fn timers(&self) -> impl Iterator<Item = (u32, &Samples)> {
        self.data.iter().filter_map(|(series, data)| match data {
            Data::Timer(samples) => Some((*series, samples)),
            _ => None,
        })
    }

    /// The statsd types with which the open window's timers were sent. The types are saved in a separate section of the
    /// state file, so that older releases can read the rest.
    pub(crate) fn timer_types(&self) -> Vec<TimerTypes> {
        self.timers().map(|(_, samples)| samples.types).collect()
    }

    /// The weights of the open window's sampled timers, by series index. The weights also have a separate section.
    pub(crate) fn timer_weights(&self) -> BTreeMap<u32, Box<Weights>> {
        self.timers().filter_map(|(series, samples)| Some((series, samples.weights.clone()?))).collect()
    }

    /// Restores what [`State::timer_weights`] returned.
    pub(crate) fn set_timer_weights(&mut self, mut weights: BTreeMap<u32, Box<Weights>>) {
        for (series, data) in &mut self.data {
            if let Data::Timer(samples) = data {
                samples.weights = weights.remove(series);
            }
        }
    }

    /// Restores what [`State::timer_types`] returned.
    pub(crate) fn set_timer_types(&mut self, types: Vec<TimerTypes>) {
        let mut types = types.into_iter();
        for (_, data) in &mut self.data {
            if let Data::Timer(samples) = data {
                samples.types = types.next().unwrap_or_default();
            }
        }
    }
}

/// The state as version 0.1 wrote it.
pub(crate) mod v01 {
    use super::*;

    /// The saved state of version 0.1: the open window, and each series together with its data.
    #[derive(Debug, Clone, Default, Serialize, Deserialize)]
    pub struct State {
        open: OldOpen,
        series: Vec<Series>,
        overflow: BTreeMap<String, u64>,
    }

    #[derive(Debug, Clone, Default, Serialize, Deserialize)]
    struct OldOpen {
        end: i64,
        length: i64,
        hostname: Arc<str>,
        values: u64,
        bad_lines: u64,
        packets: u64,
        lines: u64,
    }

    #[derive(Debug, Clone, Serialize, Deserialize)]
    struct Series {
        name: Arc<str>,
        tags: Arc<[(String, String)]>,
        last_value: i64,
        data: Data,
    }

    impl From<State> for super::State {
        fn from(old: State) -> super::State {
            let OldOpen { end, length, hostname, values, bad_lines, packets, lines } = old.open;
            let open = Open { end, length, hostname, values, bad_lines, packets, lines, serial: 0, bytes: 0 };
            let mut state = super::State { open, overflow: old.overflow, ..super::State::default() };
            for Series { name, tags, last_value, data } in old.series {
                let gauge = if let Data::Gauge(value) = data { value } else { 0.0 };
                let kind = data.kind();
                // Only a series with a value in the open window has data to keep.
                if last_value == state.open.end {
                    state.data.push((state.series.len() as u32, data));
                }
                state.series.push(SeriesState::new(&Identity { kind, name, tags }, last_value, gauge));
            }
            state
        }
    }
}
