//! Assembles the physical optimiser's rules, and repairs the orderings that the optimiser loses track of.
//!
//! DataFusion leaves a key out of a sort if a filter makes the key constant: `where a = 1 order by a, b` sorts only by
//! `b`. If a projection is later moved into that filter, the plan may no longer show that `a` is constant. DataFusion's
//! final check would then find the rows not sorted by `a, b`, and reject the query. [`CheckOrSort`] replaces that
//! check, and adds a sort wherever the plan no longer shows the order that a node needs.
use super::workarounds::physical::joins::HeldSides;
use super::workarounds::physical::namesakes::StopAtNamesakes;
use super::workarounds::physical::with_fences;
use crate::scan::objects::estimate;
use crate::walk::{PhysicalPass, Walk};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::execution::session_state::SessionStateBuilder;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::join_selection::JoinSelection;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_optimizer::sanity_checker::SanityCheckPlan;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, ReplaceChildrenOptions};
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;
type Rule = Arc<dyn PhysicalOptimizerRule + Send + Sync>;

const ESTIMATE_GENERATED: PhysicalPass = PhysicalPass("EstimateGenerated", estimate::attach_to_generated);
const REMOVE_ESTIMATES: PhysicalPass = PhysicalPass("RemoveEstimates", estimate::remove_all);

/// Returns DataFusion's physical rules with metlog's changes. The final check is replaced, the scans' size estimates
/// are removed once the joins are ordered, and the physical workarounds are added.
pub(crate) fn rules() -> Vec<Rule> {
    let replace = |rule: Rule| -> Vec<Rule> {
        match rule.name() {
            name if name == SanityCheckPlan::new().name() => vec![Arc::new(CheckOrSort)],
            name if name == JoinSelection::new().name() => {
                vec![Arc::new(ESTIMATE_GENERATED), rule, Arc::new(REMOVE_ESTIMATES)]
            }
            name if name.starts_with("FilterPushdown") => vec![Arc::new(StopAtNamesakes(rule))],
            _ => vec![rule],
        }
    };
    let mut rules: Vec<Rule> = vec![Arc::new(PhysicalPass("AddFences", with_fences))];
    rules.extend(PhysicalOptimizer::new().rules.into_iter().flat_map(replace));
    rules
}

/// A join without an equality holds one of its inputs in memory. This makes the session's joins hold the inputs that
/// `sides` says. It is for running a query again, after the inputs that DataFusion chose did not fit.
pub(crate) fn hold_sides(builder: &mut SessionStateBuilder, sides: HeldSides) {
    let rules = &mut builder.physical_optimizers().get_or_insert_default().rules;
    if let Some(at) = rules.iter().position(|rule| rule.name() == REMOVE_ESTIMATES.name()) {
        rules.insert(at, Arc::new(sides));
    }
}

#[derive(Debug)]
struct CheckOrSort;

impl PhysicalOptimizerRule for CheckOrSort {
    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        let check = |plan| SanityCheckPlan::new().optimize(plan, config);
        check(Arc::clone(&plan)).or_else(|_| check(plan.rewrite_up(sort_inputs)?.data))
    }

    fn name(&self) -> &str {
        "CheckOrSort"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn sort_inputs(plan: Plan) -> Result<Transformed<Plan>> {
    let mut inputs: Vec<Plan> = plan.children().into_iter().cloned().collect();
    let mut is_changed = false;
    for (input, required) in inputs.iter_mut().zip(plan.required_input_ordering()) {
        let Some(required) = required.map(|required| required.into_single()) else { continue };
        if !input.equivalence_properties().ordering_satisfy_requirement(required.clone())? {
            *input = Arc::new(SortExec::new(required.into(), Arc::clone(input)).with_preserve_partitioning(true));
            is_changed = true;
        }
    }
    if !is_changed {
        return Ok(Transformed::no(plan));
    }
    plan.replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute)).map(Transformed::yes)
}
