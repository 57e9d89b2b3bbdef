//! Reads the reports that decide what fills the gaps of [kept gauges](metlog_model::sent::idle::is_kept), but that are
//! not among the rows of their points. Such a report either precedes those rows, or is hidden in a bin's mean.
use super::kept::Report;
use super::selection::{Found, Selection};
use super::{Lives, slot_of};
use crate::rows::{OfEngine, column};
use arrow::array::{Array, Float64Array, RecordBatch, TimestampMicrosecondArray};
use metlog_engine::{LastReports, Lookback};
use metlog_read::error::Error;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

/// Some last reports of each series, by its key, each with its host.
#[derive(Default)]
pub(super) struct Reports<'l>(HashMap<&'l str, Vec<(String, Vec<LastReports>)>>);

/// Passes the time and the value of each row of a wanted series to `add`.
fn add_rows<'l, T: Default>(
    found: &mut Found<'l, T>,
    selection: &Selection<'l>,
    rows: &RecordBatch,
    add: impl Fn(&mut T, i64, Option<f64>),
) -> Result<(), Error> {
    let times = column::<TimestampMicrosecondArray>(rows, "timestamp")?.values();
    let values = column::<Float64Array>(rows, "value")?;
    found.add(selection, rows, |gauge, run| {
        run.for_each(|row| add(gauge, times[row], values.is_valid(row).then(|| values.value(row))));
    })
}

impl<'l> Reports<'l> {
    /// Adds each gauge's last reports in the inclusive `times`. They are exact if the gauge may last until `needed_at`,
    /// or `resumes` soon after. Times are in µs.
    pub(super) async fn read_last(
        &mut self,
        engine: &OfEngine,
        selection: &Selection<'l>,
        times: (i64, i64),
        needed_at: i64,
        lives: Lives,
        resumes: impl Fn(&str) -> bool,
    ) -> Result<(), Error> {
        let idle_after = Duration::from_secs(lives.idle_after_seconds as u64);
        let mut lookback = Lookback::new(selection.scan(&["value"], times), needed_at, idle_after);
        let mut found = Found::<LastReports>::default();
        let mut scans = lookback.first_scans();
        while !scans.is_empty() {
            let add = |found: &mut _, rows: &_| add_rows(found, selection, rows, LastReports::add);
            found = engine.gather(&scans, || found.clone(), add).await?;
            scans = lookback.next_scans(found.list.iter().map(|it| (&it.value, resumes(it.key))));
        }

        for gauge in found.list {
            self.0.entry(gauge.key).or_default().push((gauge.host, vec![gauge.value]));
        }
        Ok(())
    }

    /// Adds each gauge's last reports in each bin of this many seconds.
    pub(super) async fn read_in_bins(
        &mut self,
        engine: &OfEngine,
        selection: &Selection<'l>,
        times: (i64, i64),
        bin: i64,
    ) -> Result<(), Error> {
        let to_bin = |bins: &mut BTreeMap<i64, LastReports>, time, value| {
            bins.entry(slot_of(time, bin)).or_default().add(time, value);
        };
        let add = |found: &mut _, rows: &_| add_rows(found, selection, rows, to_bin);
        let found = engine.gather(&[selection.scan(&["value"], times)], Found::default, add).await?;

        for gauge in found.list {
            self.0.entry(gauge.key).or_default().push((gauge.host, gauge.value.into_values().collect()));
        }
        Ok(())
    }

    /// Returns the reports of a series. Of those that were read together, only the latest has its own value.
    pub(super) fn of(&self, key: &str) -> Vec<Report<'_>> {
        let mut reports = Vec::new();
        for (host, all) in self.0.get(key).into_iter().flatten() {
            for LastReports { rhythm, value } in all {
                reports.extend(rhythm.times().iter().map(|time| Report { time: *time, host, value: *value }));
            }
        }
        reports
    }
}
