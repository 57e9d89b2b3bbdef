//! The last passes over a physical plan, which depend on the caches and the disk of the process that runs it. Each
//! server applies them to its own part of a distributed query.
use super::Plan;
use crate::plan::aggregate_cache::{self, AggregateCache};
use crate::plan::buckets;
use crate::scan::store::Gaps;
use datafusion::error::Result;
use std::sync::Arc;

/// What those passes need to know about one attempt at a query.
pub(crate) struct LocalPasses {
    pub(crate) aggregates: Arc<AggregateCache>,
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
