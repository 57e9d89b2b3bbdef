//! An in-memory implementation of `Storage` for tests.
use crate::eval::{self, LOOKBACK, Limits, QueryResult};
use crate::labels::Labels;
use crate::storage::{Metadata, Selection, SeriesSamples, Storage, Track, Visit, VisitSamples};
use crate::syntax;
use crate::timing::Timing;
use metlog_engine::Error;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Why metlog would not have stored a sample.
pub(super) type Unsupported = &'static str;

#[derive(Default)]
pub(super) struct Memory {
    pub(super) floats: BTreeMap<Labels, BTreeMap<i64, f64>>,
    pub(super) increments: BTreeMap<Labels, BTreeMap<i64, f64>>,
    pub(super) unsupported: Vec<(Labels, i64, Unsupported)>,
    pub(super) metadata: Vec<Metadata>,
    /// Set when a selection covers an unsupported sample.
    pub(super) missed: Cell<Option<Unsupported>>,
}

pub(super) fn far_deadline() -> Instant {
    Instant::now() + Duration::from_secs(3_600)
}

impl Memory {
    pub(super) fn evaluate(&self, expression: &str, timing: Timing) -> Result<QueryResult, Error> {
        self.evaluate_within(expression, timing, &Limits::new(far_deadline(), 64 << 20))
    }

    pub(super) fn evaluate_within(
        &self,
        expression: &str,
        timing: Timing,
        limits: &Limits,
    ) -> Result<QueryResult, Error> {
        eval::evaluate(&syntax::parse(expression, timing)?, timing, LOOKBACK, self, limits)
    }
}

/// Visits the selected series in reverse order, to check that no result relies on sorted series.
fn visit_selected(
    all: &BTreeMap<Labels, BTreeMap<i64, f64>>,
    selection: &Selection<'_>,
    visit: Visit<'_>,
) -> Result<(), Error> {
    for (labels, samples) in all.iter().rev().filter(|(labels, _)| selection.accepts(labels)) {
        let (times, values): (Vec<i64>, Vec<f64>) =
            samples.range(selection.start..=selection.end).map(|(time, value)| (*time, *value)).unzip();
        if !times.is_empty() {
            visit(labels.clone(), &times, &values)?;
        }
    }
    Ok(())
}

impl Storage for Memory {
    fn select(&self, selection: &Selection<'_>, visit: VisitSamples<'_>) -> Result<(), Error> {
        let is_selected = |labels, time| (selection.start..=selection.end).contains(time) && selection.accepts(labels);
        if let Some((.., why)) = self.unsupported.iter().find(|(labels, time, _)| is_selected(labels, time)) {
            self.missed.set(Some(*why));
        }
        visit_selected(&self.floats, selection, &mut |labels, times, values| {
            visit(labels, SeriesSamples::Floats(times, values))
        })?;
        if !selection.wants_tracks() {
            return Ok(());
        }
        // Each increment covers one second.
        visit_selected(&self.increments, selection, &mut |labels, times, values| {
            let starts = times.iter().map(|time| time - 1_000).collect();
            let track = Track { times: times.to_vec(), values: values.to_vec(), starts, resets: Vec::new() };
            visit(labels, SeriesSamples::Counter(&[track]))
        })
    }

    fn series(&self, selection: &Selection<'_>) -> Result<Vec<Labels>, Error> {
        let mut found = Vec::new();
        self.select(selection, &mut |labels, _| {
            found.push(labels);
            Ok(())
        })?;
        Ok(found)
    }

    fn metadata(&self, name: Option<&str>) -> Result<Vec<Metadata>, Error> {
        Ok(self.metadata.iter().filter(|known| name.is_none_or(|name| known.name == name)).cloned().collect())
    }
}
