//! Counts the last day's rows before the rules run, to keep the [`Tallies`] up to date.
//!
//! All rules of a round share one query for each table. The engine caches its counts, and so reads only new objects.
use crate::runner::Alerts;
use crate::state::{Count, LATENESS_MAX, Tallies};
use arrow::array::{AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use arrow::error::ArrowError;
use metlog_engine::{Permissions, Round};
use metlog_model::time::{HOUR, MINUTE};
use metlog_reports::range::{Micros, Range};
use metlog_reports::statement::Prepared;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// The longest that rules wait for the counts. One that takes longer goes on, and serves a later round.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// At least this much of the past is counted by the second.
const BY_SECOND: Micros = 2 * MINUTE;

/// The counts that are under way, by table.
pub(crate) type Counting = BTreeMap<&'static str, JoinHandle<Option<Count>>>;

impl Alerts {
    /// Counts the rows of these tables, and returns the tallies. Queries that rely on them must run in `round`, or in a
    /// later one.
    pub(super) async fn tallies(&self, tables: BTreeSet<&'static str>, now: Micros, round: &Arc<Round>) -> Tallies {
        if tables.is_empty() || !self.can_rewind {
            return Tallies::default();
        }

        let deadline = Instant::now() + WAIT_MAX;
        let mut counting = self.schedule.counting.lock().await;
        for &table in &tables {
            counting.entry(table).or_insert_with(|| tokio::spawn(self.count(table, now, round)));
        }

        for table in tables {
            let Some(task) = counting.get_mut(table) else { continue };
            let Ok(outcome) = timeout_at(deadline, task).await else { continue };
            counting.remove(table);
            if let Ok(Some(count)) = outcome {
                self.state.lock().tallies.update(table, count);
            }
        }
        self.state.lock().tallies.clone()
    }

    /// After a failure, which is logged, the next count finds the same new rows.
    fn count(
        &self,
        table: &'static str,
        now: Micros,
        round: &Arc<Round>,
    ) -> impl Future<Output = Option<Count>> + Send + use<> {
        let start = (now - LATENESS_MAX).div_euclid(HOUR) * HOUR;
        let seconds_from = (now - BY_SECOND).div_euclid(MINUTE) * MINUTE;
        let parts = [("minute", start, seconds_from), ("second", seconds_from, now)].map(|(unit, from, to)| {
            let times = Range::from_instants(from, to).condition("timestamp");
            let bucket = format!("date_trunc('{unit}', timestamp) as bucket");
            format!("select {bucket}, count(*) as n from {table} where {times} group by 1")
        });

        let query =
            Prepared { round: Some(Arc::clone(round)), ..Prepared::from_text(&parts.join(" union all "), None) };
        let gap = Arc::new(OnceLock::new());
        let running = self.rows(query, &Permissions::everything(), Arc::clone(&gap));
        async move {
            let batches = running.await.map_err(|error| error.message);
            let rows = batches.and_then(|batches| read_counts(&batches).map_err(|error| error.to_string()));
            let rows = rows.inspect_err(|error| tracing::warn!(%error, table, "cannot look for late rows")).ok()?;
            Some(Count { seconds_from, rows, is_partial: gap.get().is_some() })
        }
    }
}

fn read_counts(batches: &[RecordBatch]) -> Result<BTreeMap<Micros, u64>, ArrowError> {
    let mut rows = BTreeMap::new();
    for batch in batches {
        let starts = cast(batch.column(0), &DataType::Int64)?;
        let counts = cast(batch.column(1), &DataType::Int64)?;
        let counts = counts.as_primitive::<Int64Type>().values().iter().map(|count| count.unsigned_abs());
        rows.extend(starts.as_primitive::<Int64Type>().values().iter().copied().zip(counts));
    }
    Ok(rows)
}
