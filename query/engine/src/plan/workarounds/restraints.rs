//! Keeps DataFusion's logical optimiser rules away from the plans that they would get wrong.
use super::{any_node, dependencies};
use datafusion::common::NullEquality;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, Join, JoinType, LogicalPlan};
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use std::sync::Arc;

type Rule = Arc<dyn OptimizerRule + Send + Sync>;

#[derive(Debug)]
enum Restraint {
    /// The rule is skipped for the plans that match.
    Skips(fn(&LogicalPlan) -> bool),
    /// For the nodes that match, the rule is not told which input columns are unique keys. DataFusion's beliefs about
    /// unique keys can be wrong: see [`dependencies`].
    SeesNoKeys(fn(&LogicalPlan) -> bool),
}

/// Returns the rules that replace one of DataFusion's: the rule itself, a restrained version, or the rule and a repair.
pub(crate) fn restrained(rule: Rule) -> Vec<Rule> {
    use Restraint::{SeesNoKeys, Skips};
    let restraint = match rule.name() {
        "eliminate_join" => SeesNoKeys(|node| matches!(node, LogicalPlan::Join(_))),
        "optimize_projections" => SeesNoKeys(|node| matches!(node, LogicalPlan::Aggregate(_))),
        "replace_distinct_aggregate" => SeesNoKeys(|node| matches!(node, LogicalPlan::Distinct(_))),
        "eliminate_duplicated_expr" => SeesNoKeys(|node| matches!(node, LogicalPlan::Sort(_))),
        // A join has one setting for whether nulls match, which holds for all its keys. These two rules would put `=`
        // keys and `IS NOT DISTINCT FROM` keys into the same join.
        "extract_equijoin_predicate" => Skips(|node| null_safe_join(node).is_some()),
        "eliminate_cross_join" => {
            Skips(|plan| any_node(plan, |node| null_safe_join(node).is_some_and(|it| it.join_type == JoinType::Inner)))
        }
        // This rule mistakes `f(DISTINCT x, x)` for a call with one argument, and fails.
        "single_distinct_aggregation_to_group_by" => Skips(has_distinct_pairs),
        "push_down_leaf_projections" => return vec![rule, Arc::new(RefreshSchemas)],
        _ => return vec![rule],
    };
    vec![Arc::new(Restrained { rule, restraint })]
}

fn has_distinct_pairs(node: &LogicalPlan) -> bool {
    let has_pairs =
        |it: &Expr| matches!(it, Expr::AggregateFunction(call) if call.params.distinct && call.params.args.len() > 1);
    matches!(node, LogicalPlan::Aggregate(aggregate) if aggregate.aggr_expr.iter().any(has_pairs))
}

fn null_safe_join(node: &LogicalPlan) -> Option<&Join> {
    let LogicalPlan::Join(join) = node else { return None };
    (join.null_equality == NullEquality::NullEqualsNull).then_some(join)
}

#[derive(Debug)]
struct Restrained {
    rule: Rule,
    restraint: Restraint,
}

impl OptimizerRule for Restrained {
    fn name(&self) -> &str {
        self.rule.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.rule.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        match self.restraint {
            Restraint::Skips(is_skipped) if is_skipped(&plan) => Ok(Transformed::no(plan)),
            // A rule without an apply order gets the whole plan at once. Any other rule gets each node in turn.
            Restraint::SeesNoKeys(is_chosen) if self.apply_order().is_none() || is_chosen(&plan) => {
                self.rule.rewrite(dependencies::hide_from(plan, is_chosen)?, config)
            }
            _ => self.rule.rewrite(plan, config),
        }
    }
}

/// Recomputes schemas after `fields['key']` has been pushed down, which can reorder a node's columns without updating
/// the nodes above. The next rule finds columns by position, and would keep the wrong ones.
#[derive(Debug)]
struct RefreshSchemas;

impl OptimizerRule for RefreshSchemas {
    fn name(&self) -> &str {
        "refresh_schemas"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, node: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if !matches!(node, LogicalPlan::Join(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Window(_)) {
            return Ok(Transformed::no(node));
        }
        let before = Arc::clone(node.schema());
        let node = node.recompute_schema()?;
        let has_changed = *node.schema() != before;
        Ok(Transformed::new_transformed(node, has_changed))
    }
}
