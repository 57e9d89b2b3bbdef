//! Finds the last reports of the [kept gauges](idle::is_kept) that fell silent before a selection's own scan begins.
//!
//! Reading all rows of the days before each selection would be slow. So one scan reads only the stored summaries, which
//! tell the last hour of each gauge. Rows are then read just for the hours in which a gauge fell silent. A gauge that
//! reports steadily needs none.
use super::{Metrics, Reading, names};
use crate::source::{HOUR_MILLISECONDS, conditions, floor_hour};
use crate::storage::Selection;
use metlog_engine::{SeriesScan, TextCondition, Values};
use metlog_model::sent::idle;
use std::collections::BTreeSet;

impl<'s> Reading<'s> {
    /// Returns the reading that lists the series of the time in which a kept gauge's last report can lie.
    pub(in crate::source) fn before(&self) -> Reading<'s> {
        let start = self.selection.start.saturating_sub(idle::GAUGE_LIFE / 1_000);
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

    /// Returns the scans for the last reports that this reading's own scan misses. `before` has the series that
    /// [`Reading::before`] has found.
    pub(in crate::source) fn scans_of_last_reports(&self, before: &Metrics<'_>) -> Vec<SeriesScan> {
        let (own_start, _) = self.scan().times;
        let mut hours = BTreeSet::new();
        for since in before.output.gauges.list.iter().filter_map(|gauge| gauge.kept_since) {
            if since.saturating_mul(1_000) < own_start {
                hours.insert(since.div_euclid(HOUR_MILLISECONDS));
            }
        }
        let mut scans = Vec::new();
        for run in Vec::from_iter(hours).chunk_by(|hour, next| hour + 1 == *next) {
            let end = (run[0] + run.len() as i64) * HOUR_MILLISECONDS - 1;
            let (first, last) = conditions::times(run[0] * HOUR_MILLISECONDS, end);
            scans.push(SeriesScan { times: (first, last.min(own_start - 1)), ..self.scan_of_gauges() });
        }
        scans
    }
}
