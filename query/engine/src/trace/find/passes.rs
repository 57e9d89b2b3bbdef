//! Queries that keep something of every trace in memory run in passes, each over the traces whose ids end alike.
use super::Traces;
use crate::error::{Error, ErrorKind};
use crate::output::Batches;

/// Most passes: one for each pair of last digits.
const PASSES_MAX: usize = 256;

impl Traces {
    /// The rows of all passes. `query` gets the condition on `trace_id` of a pass. It starts with `passes`, and takes more
    /// whenever one runs out of memory.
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
