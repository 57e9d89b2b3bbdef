//! A cache of partial aggregates, so that a repeated report, dashboard or alert reads only the objects that are new.
//!
//! DataFusion aggregates in two steps: partial aggregates over parts of the input, then a merge. Where the input is a
//! scan of stored objects, this module cuts the scan into [chunks](chunk) and keeps each chunk's partial aggregate.
//!
//! **Invariant.** Results are never stale. Every query lists the store and reads the hot rows as usual; an entry is
//! used only for the same [computation](recipe) over the same versions of the same objects.
mod chunk;
mod entries;
mod execute;
mod recipe;

pub(crate) use entries::AggregateCache;
pub(crate) use execute::CachedAggregateExec;

use crate::scan::objects::ObjectScan;
use crate::scan::store::Gaps;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::Result;
use datafusion::physical_plan::analyze::AnalyzeExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{ExecutionPlan, Partitioning, ReplaceChildrenOptions};
use entries::{Key, Session};
use execute::Task;
use recipe::Recipe;
use std::ops::Range;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// Rewrites the partial aggregates of an optimised plan to use the cache. `threads` is the query's parallelism.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt operator, which would be a defect.
pub(crate) fn apply(plan: Plan, cache: &Arc<AggregateCache>, gaps: &Gaps, threads: usize) -> Result<Plan> {
    // EXPLAIN ANALYZE shows what the query itself costs.
    if !cache.is_enabled() || !gaps.trusts_caches() || plan.is::<AnalyzeExec>() {
        return Ok(plan);
    }
    let session = cache.session();
    let rewritten = plan.transform_up(|plan| {
        let Some(recipe) = Recipe::of_aggregate(&plan) else { return Ok(Transformed::no(plan)) };
        let mut split = Split { session: &session, threads, operators: Vec::new(), tasks: Vec::new() };
        let rest = split.below(&plan, &recipe)?;
        if split.tasks.is_empty() {
            return Ok(Transformed::no(plan));
        }
        let cached = CachedAggregateExec::new(&plan, rest, split.tasks, session.clone(), gaps.clone());
        Ok(Transformed::yes(Arc::new(cached) as Plan))
    });
    rewritten.map(|rewritten| rewritten.data)
}

/// Takes the cacheable scans out of an aggregate's input. Each method returns what is left of the plan it is given.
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
        if let Some(scan) = ObjectScan::of(plan)
            && let Some(chunks) = chunk::split(scan.objects(), self.threads)
            && let Some(recipe) = recipe.with_scan(scan)
        {
            let recipe = self.session.intern(recipe);
            for chunk in chunks {
                self.tasks.push(self.task(scan, &recipe, chunk)?);
            }
            return Ok(None);
        }
        Ok(Some(Arc::clone(plan)))
    }

    fn below(&mut self, operator: &Plan, recipe: &Recipe) -> Result<Option<Plan>> {
        self.operators.push(Arc::clone(operator));
        let rest = self.input_of(operator, recipe);
        self.operators.pop();
        rest
    }

    fn input_of(&mut self, operator: &Plan, recipe: &Recipe) -> Result<Option<Plan>> {
        let tasks = self.tasks.len();
        let rest = self.visit(operator.children()[0], recipe)?;
        match self.tasks.len() == tasks {
            true => Ok(Some(Arc::clone(operator))),
            false => rest.map(|rest| with_input(rest, operator)).transpose(),
        }
    }

    fn task(&self, scan: &ObjectScan, recipe: &Arc<Recipe>, chunk: Range<usize>) -> Result<Task> {
        let key = Key { recipe: Arc::clone(recipe), objects: chunk::digest(&scan.objects()[chunk.clone()]) };
        if let Some(states) = self.session.get(&key) {
            return Ok(Task::Hit { states, objects: chunk.len() });
        }
        let scan = scan.of_objects(chunk);
        Ok(Task::Miss { key, plan: self.operators.iter().rev().try_fold(scan, with_input)? })
    }
}

/// True for operators that decide which thread gets a batch, and when, but leave the rows alone.
fn only_schedules(plan: &Plan) -> bool {
    let partitioning = plan.downcast_ref::<RepartitionExec>().map(RepartitionExec::partitioning);
    matches!(partitioning, Some(Partitioning::RoundRobinBatch(_))) || plan.is::<CooperativeExec>()
}

fn with_input(input: Plan, operator: &Plan) -> Result<Plan> {
    Arc::clone(operator).replace_children(vec![input], ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
}
