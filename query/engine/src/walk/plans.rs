//! Walks over DataFusion's trees: logical and physical plans, and their expressions.
//!
//! The methods wrap DataFusion's own, and pass the callback as a trait object. Each walker is then compiled once,
//! instead of once for every closure.
use datafusion::common::DFSchema;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::AnalyzerRule;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// A callback that looks at a node, and says whether the walk goes on.
type Look<'f, 'n, T> = &'f mut dyn FnMut(&'n T) -> Result<TreeNodeRecursion>;
/// Like [`Look`], but the callback cannot keep a reference to the node, which may be a temporary value.
type LookBriefly<'f, T> = &'f mut dyn FnMut(&T) -> Result<TreeNodeRecursion>;
/// A callback that may replace a node.
type Rewrite<'f, T> = &'f mut dyn FnMut(T) -> Result<Transformed<T>>;

/// The walks over any tree. Each method behaves like the [`TreeNode`] method that it calls.
pub(crate) trait Walk: TreeNode {
    /// Looks at this node, and then at its descendants.
    fn walk<'n>(&'n self, mut look: impl FnMut(&'n Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        self.apply::<Look<Self>>(&mut look)
    }

    fn walk_children<'n>(
        &'n self,
        mut look: impl FnMut(&'n Self) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.apply_children::<Look<Self>>(&mut look)
    }

    /// Whether this node or a descendant passes the test.
    fn has_node(&self, mut test: impl FnMut(&Self) -> Result<bool>) -> Result<bool> {
        let last =
            self.walk(|node| Ok(if test(node)? { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue }));
        Ok(last? == TreeNodeRecursion::Stop)
    }

    /// Rewrites each node after its children.
    fn rewrite_up(self, mut rewrite: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        self.transform_up::<Rewrite<Self>>(&mut rewrite)
    }

    /// Like [`Walk::rewrite_up`], with a callback that returns a node's replacement, or `None` to keep the node.
    fn replace_up(self, mut replacement: impl FnMut(&Self) -> Result<Option<Self>>) -> Result<Self> {
        let replaced = self.rewrite_up(|node| Ok(replacement(&node)?.map_or(Transformed::no(node), Transformed::yes)));
        Ok(replaced?.data)
    }

    /// Rewrites each node before its children.
    fn rewrite_down(self, mut rewrite: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        self.transform_down::<Rewrite<Self>>(&mut rewrite)
    }

    fn rewrite_children(self, mut rewrite: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>> {
        self.map_children::<Rewrite<Self>>(&mut rewrite)
    }
}

impl<T: TreeNode> Walk for T {}

/// The walks that reach a logical plan's expressions and subqueries, which are not among its children.
pub(crate) trait WalkPlan: Sized {
    /// Like [`Walk::walk`], and also through the plans of subqueries.
    fn walk_with_subqueries(&self, look: impl FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion>;

    /// Looks at the subqueries in this node's own expressions.
    fn walk_subqueries(&self, look: impl FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion>;

    /// Looks at the roots of this node's own expressions.
    fn walk_expressions(&self, look: impl FnMut(&Expr) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion>;

    /// Like [`Walk::rewrite_up`], and also through the plans of subqueries.
    fn rewrite_up_with_subqueries(
        self,
        rewrite: impl FnMut(Self) -> Result<Transformed<Self>>,
    ) -> Result<Transformed<Self>>;

    /// Like [`Walk::rewrite_down`], and also through the plans of subqueries.
    fn rewrite_down_with_subqueries(
        self,
        rewrite: impl FnMut(Self) -> Result<Transformed<Self>>,
    ) -> Result<Transformed<Self>>;

    /// Rewrites the subqueries in this node's own expressions.
    fn rewrite_subqueries(self, rewrite: impl FnMut(Self) -> Result<Transformed<Self>>) -> Result<Transformed<Self>>;

    /// Rewrites the roots of this node's own expressions.
    fn rewrite_expressions(self, rewrite: impl FnMut(Expr) -> Result<Transformed<Expr>>) -> Result<Transformed<Self>>;
}

impl WalkPlan for LogicalPlan {
    fn walk_with_subqueries(
        &self,
        mut look: impl FnMut(&Self) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.apply_with_subqueries::<LookBriefly<Self>>(&mut look)
    }

    fn walk_subqueries(&self, mut look: impl FnMut(&Self) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        self.apply_subqueries::<LookBriefly<Self>>(&mut look)
    }

    fn walk_expressions(&self, mut look: impl FnMut(&Expr) -> Result<TreeNodeRecursion>) -> Result<TreeNodeRecursion> {
        self.apply_expressions::<LookBriefly<Expr>>(&mut look)
    }

    fn rewrite_up_with_subqueries(
        self,
        mut rewrite: impl FnMut(Self) -> Result<Transformed<Self>>,
    ) -> Result<Transformed<Self>> {
        self.transform_up_with_subqueries::<Rewrite<Self>>(&mut rewrite)
    }

    fn rewrite_down_with_subqueries(
        self,
        mut rewrite: impl FnMut(Self) -> Result<Transformed<Self>>,
    ) -> Result<Transformed<Self>> {
        self.transform_down_with_subqueries::<Rewrite<Self>>(&mut rewrite)
    }

    fn rewrite_subqueries(
        self,
        mut rewrite: impl FnMut(Self) -> Result<Transformed<Self>>,
    ) -> Result<Transformed<Self>> {
        self.map_subqueries::<Rewrite<Self>>(&mut rewrite)
    }

    fn rewrite_expressions(
        self,
        mut rewrite: impl FnMut(Expr) -> Result<Transformed<Expr>>,
    ) -> Result<Transformed<Self>> {
        self.map_expressions::<Rewrite<Expr>>(&mut rewrite)
    }
}

/// A rule for DataFusion's analyzer, made of a name and a function that rewrites a whole plan.
#[derive(Debug)]
pub(crate) struct Pass(pub(crate) &'static str, pub(crate) fn(LogicalPlan) -> Result<Transformed<LogicalPlan>>);

impl AnalyzerRule for Pass {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        Ok((self.1)(plan)?.data)
    }

    fn name(&self) -> &str {
        self.0
    }
}

/// Like [`Pass`], for DataFusion's physical optimiser. The function must keep the plan's schema.
#[derive(Debug)]
pub(crate) struct PhysicalPass(pub(crate) &'static str, pub(crate) fn(Plan) -> Result<Plan>);

impl PhysicalOptimizerRule for PhysicalPass {
    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        (self.1)(plan)
    }

    fn name(&self) -> &str {
        self.0
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// True if the expression itself, and not only one of its operands, has a subquery.
pub(crate) fn is_subquery(expr: &Expr) -> bool {
    matches!(expr, Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_) | Expr::ScalarSubquery(_))
}

/// True if any node of a plan or its subqueries passes a test.
pub(crate) fn any_node(plan: &LogicalPlan, test: impl Fn(&LogicalPlan) -> bool) -> bool {
    let visit = |node: &LogicalPlan| Ok(if test(node) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue });
    plan.walk_with_subqueries(visit).is_ok_and(|outcome| outcome == TreeNodeRecursion::Stop)
}

/// True if any part of a node's own expressions passes a test.
pub(crate) fn any_expression(node: &LogicalPlan, mut is_wanted: impl FnMut(&Expr) -> bool) -> bool {
    let search = |expr: &Expr| {
        Ok(if expr.has_node(|part| Ok(is_wanted(part)))? {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        })
    };
    !matches!(node.walk_expressions(search), Ok(TreeNodeRecursion::Continue))
}

/// Rewrites the expressions that a node computes from its inputs. The node's columns keep their names.
pub(crate) fn map_expressions(
    node: LogicalPlan,
    mut rewrite: impl FnMut(Expr, &DFSchema) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    if matches!(node, LogicalPlan::TableScan(_)) {
        return Ok(Transformed::no(node));
    }
    let schema = merge_schema(&node.inputs());
    let names = NamePreserver::new(&node);
    let mut named = |expr: Expr| {
        let name = names.save(&expr);
        let rewritten = rewrite(expr, &schema)?;
        // Restore the name only if the expression has changed. Restoring prints the whole expression, which is slow.
        Ok(if rewritten.transformed { rewritten.update_data(|expr| name.restore(expr)) } else { rewritten })
    };
    node.rewrite_expressions(|expr| {
        if matches!(expr, Expr::GroupingSet(_)) { expr.rewrite_children(&mut named) } else { named(expr) }
    })
}
