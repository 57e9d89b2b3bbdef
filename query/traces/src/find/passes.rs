//! Splits a query that keeps state for every trace into passes, so that each pass fits in memory.
//!
//! Each pass covers the traces whose ids end in certain digits. With four passes, the first has the condition
//! `right(trace_id, 1) in ('0', '4', '8', 'c')`.
use super::Traces;
use crate::error::{Error, ErrorKind};
use crate::output::Batches;

/// The most passes: one for each value of the last two hexadecimal digits.
const PASSES_MAX: usize = 256;

impl Traces {
    /// Runs a query in at least `passes` passes, and returns the rows of all passes. `query` builds the SQL from a
    /// pass's condition on `trace_id`. Whenever a pass exceeds a limit such as memory, the work starts again with twice
    /// as many passes.
    pub(super) async fn in_passes(&self, passes: usize, query: impl Fn(&str) -> String) -> Result<Batches, Error> {
        let mut passes = passes.next_power_of_two().min(PASSES_MAX);
        loop {
            let first = query(&condition(0, passes));
            let rest: Vec<String> = (1..passes).map(|pass| query(&condition(pass, passes))).collect();
            match self.one_after_another(first, rest).await {
                Err(error) if error.kind == ErrorKind::Limit && passes < PASSES_MAX => passes *= 2,
                found => return found,
            }
        }
    }

    async fn one_after_another(&self, first: String, rest: Vec<String>) -> Result<Batches, Error> {
        let mut all = self.sql(first).await?;
        for query in rest {
            let more = self.sql(query).await?;
            all.batches.extend(more.batches);
            all.partial = all.partial.or(more.partial);
        }
        Ok(all)
    }
}

fn condition(pass: usize, passes: usize) -> String {
    if passes == 1 {
        return "true".to_owned();
    }
    let digits = if passes <= 16 { 1 } else { 2 };
    let endings = (pass..1 << (4 * digits)).step_by(passes).map(|value| format!("'{value:0digits$x}'"));
    format!("right(trace_id, {digits}) in ({})", endings.collect::<Vec<_>>().join(", "))
}
