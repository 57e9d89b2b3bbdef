//! The last rewrites of a physical plan. One reuses the partial aggregates that earlier queries have cached. The other
//! divides large aggregates into buckets, which can spill to disk.
//!
//! These passes depend on the caches and the disk of the process that runs the plan. In a distributed query, each
//! server therefore applies them to its own part.
use super::Plan;
use crate::plan::aggregate_cache::{self, AggregateCache};
use crate::plan::buckets;
use crate::scan::store::Gaps;
use datafusion::error::Result;
use std::sync::Arc;

/// What the passes need to know about one run of a query.
pub(crate) struct LocalPasses {
    pub(crate) aggregates: Arc<AggregateCache>,
    /// What the query could not read from the store. Aggregates that lack rows are not cached.
    pub(crate) gaps: Gaps,
    pub(crate) threads: usize,
    pub(crate) uses_buckets: bool,
}

impl LocalPasses {
    pub(crate) fn apply(&self, plan: Plan) -> Result<Plan> {
        let plan = aggregate_cache::apply(plan, &self.aggregates, &self.gaps, self.threads)?;
        if self.uses_buckets { buckets::apply(plan) } else { Ok(plan) }
    }
}
