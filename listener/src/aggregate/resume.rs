//! Starts both halves of aggregation from a saved [`State`], which has the known series and the open window's data.
use super::census::Load;
use super::closer::Closer;
use super::identity::Identity;
use super::index::Index;
use super::portion::{Data, Portion};
use super::state::{SeriesState, State};
use super::{Aggregator, Open, WINDOW_BYTES_MAX, WINDOW_FRACTION};
use crate::config::WindowConfig;
use std::sync::Arc;

impl Aggregator {
    /// Resumes from `state`, and returns the matching closer. The open window is the one `state` left open or, if that
    /// is empty, the one containing `now`.
    pub fn new(config: WindowConfig, hostname: Arc<str>, state: State, now: i64) -> (Aggregator, Closer) {
        let length = (config.flush_interval.as_micros() as i64).max(1);
        let State { mut open, series, data, overflow, gauges, mut explosions } = state;
        // Check `data` as well as `values`, because the listener's counters of losses are not counted as values.
        if open.values == 0 && data.is_empty() && (open.end <= now || open.length != length) {
            open = Open { serial: open.serial + 1, ..Open::at(now, length, &hostname) };
        }
        let identities: Vec<_> = series.iter().map(|series| series.identity()).collect();
        let window_bytes_max =
            config.memory_bytes.map_or(usize::MAX, |bytes| bytes / WINDOW_FRACTION).min(WINDOW_BYTES_MAX);
        let series_bytes_max = config.memory_bytes.map(|bytes| bytes - window_bytes_max);
        let mut index = Index::new(Load::limit(config.series_max, series_bytes_max));
        for (series, identity) in series.iter().zip(&identities) {
            index.restore(identity.clone(), series.last_value, series.gauge);
        }
        // The series were restored in order, so each has its index as its position.
        for at in std::mem::take(&mut explosions.evicted).into_iter().filter(|at| (*at as usize) < series.len()) {
            index.evict(at);
        }
        let (saved_portion, closer) = restore_window(&series, &identities, data);
        let earlier_portions = if saved_portion.slots.is_empty() { Vec::new() } else { vec![Arc::new(saved_portion)] };
        let mut aggregator = Aggregator {
            config,
            hostname,
            length,
            open,
            index,
            portion: Portion::default(),
            // The restored series have the epoch 0, which says that they have no slot in the current portion.
            epoch: 1,
            earlier_portions,
            window_bytes_max,
            overflow,
            lack_of_room: None,
            constants: Default::default(),
            gauges,
            explosions,
            input: 0,
        };
        aggregator.expire();
        (aggregator, closer)
    }
}

/// Turns the open window's saved `data` into a portion of the window, and creates a closer that knows all other series.
/// Each item of `data` has the index of its series in both `series` and `identities`.
fn restore_window(series: &[SeriesState], identities: &[Arc<Identity>], data: Vec<(u32, Data)>) -> (Portion, Closer) {
    let mut portion = Portion::default();
    let mut has_open_data = vec![false; series.len()];
    for (at, mut data) in data {
        if let Data::Timer(samples) = &mut data {
            samples.assume_equal_weights();
        }
        if let Some(identity) = identities.get(at as usize) {
            has_open_data[at as usize] = true;
            portion.slots.push((identity.clone(), data));
        }
    }
    // The closer learns of the series with data when the open window closes.
    let idle = (0..series.len()).filter(|&at| !has_open_data[at]);
    let closer = Closer::new(idle.map(|at| (identities[at].clone(), series[at].last_value, series[at].gauge)));
    (portion, closer)
}
