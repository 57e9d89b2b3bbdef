//! A cache of partial aggregates, so that a repeated report, dashboard or alert reads only the new objects.
//!
//! DataFusion aggregates in two steps: partial aggregates over portions of the input, then a merge. A partial aggregate
//! outputs *states*, such as a sum and a count for each group of an average. Where the input is a scan of stored
//! objects, this module cuts the scan into [chunks](chunk) of neighbouring objects, and caches each chunk's states.
//!
//! A chunk consists of [extents](extent). When a time range slides, only the extents at its two ends must be aggregated
//! again: see [`source`].
//!
//! Each worker has its own cache, and [`shared`] passes the states from one worker to another.
//!
//! A chunk that is not cached yet is computed with a shortcut where possible. Rows that the query does not tell apart
//! are read as one row with a count: see [`weighted`].
//!
//! For example, a dashboard that counts the messages of the last 24 hours does this when it refreshes:
//!
//! | input | work |
//! |---|---|
//! | the extent in which the range now begins | read again |
//! | the objects that the previous run covered completely | taken from the cache |
//! | new objects | read, and added to the cache |
//! | rows that are not stored yet | read, and never cached |
//!
//! **Invariant.** Results are never stale. Every query lists the store and reads the unstored rows as usual. An entry
//! is used only for the same computation, called a [recipe], over the same versions of the same objects.
mod chunk;
mod entries;
mod execute;
mod extent;
mod recipe;
mod shared;
mod source;
#[cfg(test)]
mod tests;
mod time_range;
mod weighted;

pub(crate) use entries::AggregateCache;
pub(crate) use execute::CachedAggregateExec;

use crate::scan::objects::ObjectScan;
use crate::scan::store::Gaps;
use crate::walk::Walk;
use arrow::array::RecordBatch;
use chunk::Block;
use datafusion::datasource::source::DataSourceExec;
use datafusion::error::Result;
use datafusion::physical_plan::analyze::AnalyzeExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, Partitioning, ReplaceChildrenOptions};
use entries::Session;
use execute::Task;
use extent::Extent;
use recipe::Recipe;
use source::Source;
use std::sync::Arc;
use time_range::Overlap;

type Plan = Arc<dyn ExecutionPlan>;

/// Rewrites the partial aggregates of an optimised plan to use the cache. `threads` is the query's parallelism.
///
/// `gaps` records what the query could not read. If the store could not be listed, the query may use an old list of
/// objects. The cache is then bypassed, because that list may name outdated versions of objects, whose entries can
/// include rows that have since been erased.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt operator, which would be a defect.
pub(crate) fn apply(plan: Plan, cache: &Arc<AggregateCache>, gaps: &Gaps, threads: usize) -> Result<Plan> {
    // EXPLAIN ANALYZE should show what the query costs without the cache.
    if !cache.is_enabled() || !gaps.trusts_caches() || plan.is::<AnalyzeExec>() {
        return Ok(plan);
    }
    let session = cache.session();
    plan.replace_up(|plan| {
        let Some(recipe) = Recipe::of_aggregate(plan) else { return Ok(None) };
        let mut split = Split { session: &session, threads, operators: Vec::new(), tasks: Vec::new() };
        let rest = split.below(plan, &recipe)?;
        if split.tasks.is_empty() {
            return Ok(None);
        }
        let cached = CachedAggregateExec::new(plan, rest, split.tasks, session.clone(), gaps.clone());
        Ok(Some(Arc::new(cached) as Plan))
    })
}

/// Turns the cacheable scans below an aggregate into *tasks*, each of which replays cached states or computes missing
/// ones. The visiting methods return what remains of the given plan, or `None` if tasks cover all of it.
struct Split<'s> {
    session: &'s Session,
    threads: usize,
    /// The operators from the aggregate down to the node being visited.
    operators: Vec<Plan>,
    tasks: Vec<Task>,
}

impl Split<'_> {
    fn visit(&mut self, plan: &Plan, recipe: &Recipe) -> Result<Option<Plan>> {
        if plan.is::<UnionExec>() && plan.children().iter().all(|child| child.schema() == plan.schema()) {
            let rest = plan.children().into_iter().filter_map(|child| self.visit(child, recipe).transpose());
            let rest = rest.collect::<Result<Vec<_>>>()?;
            return (!rest.is_empty()).then(|| UnionExec::try_new(rest)).transpose();
        }
        if only_schedules(plan) {
            return self.input_of(plan, recipe);
        }
        if let Some(recipe) = recipe.with_operator(plan) {
            return self.below(plan, &recipe);
        }
        if let Some(scan) = ObjectScan::from_plan(plan)
            && let Some(recipe) = recipe.with_scan(scan)
            && let source = Arc::new(Source::new(self.session, scan, &recipe)?)
            && let Some(chunks) = chunk::split(&source.extents, self.threads)
        {
            let overlaps = source.overlaps();
            // A few large objects must still keep all threads busy.
            let partitions_max = self.threads.div_ceil(chunks.len());
            for chunk in chunks {
                let is_daily = source.extents[chunk.start].object.is_daily();
                for block in chunk::blocks(chunk, &overlaps, is_daily) {
                    self.tasks.push(self.task(&source, block, partitions_max)?);
                }
            }
            return Ok(None);
        }
        Ok(Some(Arc::clone(plan)))
    }

    /// Visits the input of an operator that is part of `recipe`, and so is copied into each task's plan.
    fn below(&mut self, operator: &Plan, recipe: &Recipe) -> Result<Option<Plan>> {
        self.operators.push(Arc::clone(operator));
        let rest = self.input_of(operator, recipe);
        self.operators.pop();
        rest
    }

    /// Visits an operator's input, and rebuilds the operator over what remains of that input.
    fn input_of(&mut self, operator: &Plan, recipe: &Recipe) -> Result<Option<Plan>> {
        let tasks = self.tasks.len();
        let rest = self.visit(operator.children()[0], recipe)?;
        match self.tasks.len() == tasks {
            true => Ok(Some(Arc::clone(operator))),
            false => rest.map(|rest| with_input(rest, operator)).transpose(),
        }
    }

    fn task(&self, source: &Arc<Source>, block: Block, partitions_max: usize) -> Result<Task> {
        let states = match block.overlap {
            Overlap::Nothing => Some(RecordBatch::new_empty(self.operators[0].schema())),
            _ => self.session.get(&source.key(block.extents.clone())),
        };
        let extents = &source.extents[block.extents.clone()];
        if let Some(states) = states {
            return Ok(Task::Hit { states, objects: Extent::count_objects(extents) });
        }
        let scan = Extent::scan(extents, &source.scan, partitions_max);
        let mut plan = match weighted::plan(&self.operators, &scan) {
            Some(plan) => plan,
            None => self.operators.iter().rev().try_fold(DataSourceExec::from_data_source(scan) as Plan, with_input)?,
        };
        if plan.output_partitioning().partition_count() > 1 {
            plan = Arc::new(CoalescePartitionsExec::new(plan));
        }
        Ok(Task::Miss { source: Arc::clone(source), extents: block.extents, plan })
    }
}

/// True for operators that decide which thread gets a batch, and when, but leave the rows alone.
pub(super) fn only_schedules(plan: &Plan) -> bool {
    let partitioning = plan.downcast_ref::<RepartitionExec>().map(RepartitionExec::partitioning);
    matches!(partitioning, Some(Partitioning::RoundRobinBatch(_))) || plan.is::<CooperativeExec>()
}

fn with_input(input: Plan, operator: &Plan) -> Result<Plan> {
    Arc::clone(operator).replace_children(vec![input], ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
}
