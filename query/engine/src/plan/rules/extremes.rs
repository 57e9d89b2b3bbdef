//! Makes `min` and `max` of a stored or computed text respect numbers.
//!
//! If the extreme in text order is a number, the result is the extreme among the numbers instead. So the `max` of `'9'`
//! and `'10'` is `'10'`, while names and versions keep their text order.
use super::{argument_of, replace_calls};
use crate::functions::operators::number_order::{add_prefix, choose, compare};
use crate::plan::meaning::Scope;
use crate::plan::operands::{compared, text};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Operator, binary_expr, lit};

/// Makes an aggregate or window compute each `min` and `max` of a text in both orders, and choose between the two. The
/// node's output columns stay the same.
pub(super) fn order_numbers(node: LogicalPlan, scope: &Scope) -> Result<Transformed<LogicalPlan>> {
    let in_both_orders = |of_texts: Expr, schema: &DFSchema| {
        let mut of_numbers = of_texts.clone();
        let value = argument_of(&mut of_numbers, &["min", "max"])?;
        if !value.get_type(schema).ok()?.is_string() || !scope.source_of(value).may_spell_numbers {
            return None;
        }
        *value = add_prefix(std::mem::take(value));
        Some(vec![of_texts, of_numbers])
    };
    replace_calls(node, in_both_orders, choose)
}

/// Rewrites a comparison of such an extreme with other texts to use the same numeric order, so that `max(x) >= x`
/// holds. Returns true if `test` was rewritten.
pub(super) fn compare_with_texts(test: &mut Expr, schema: &DFSchema, scope: &Scope) -> bool {
    use Operator::{Gt, GtEq, Lt, LtEq};
    let may_be_number = |value: &Expr| match text(value) {
        Some(constant) => constant.parse::<f64>().is_ok(),
        None => value.get_type(schema).is_ok_and(|kind| kind.is_string()),
    };
    let (operators, is_negated) = match test {
        Expr::BinaryExpr(it) if matches!(it.op, Gt | GtEq | Lt | LtEq) => (vec![it.op], false),
        Expr::Between(it) => (vec![GtEq, LtEq], it.negated),
        _ => return false,
    };
    let values = compared(test);
    if !values.iter().all(|it| may_be_number(it)) || !values.iter().any(|it| scope.source_of(it).is_number_extreme) {
        return false;
    }
    let ordered = |(op, other): (_, &&mut Expr)| binary_expr(compare(values[0].clone(), (**other).clone()), op, lit(0));
    let all = operators.into_iter().zip(&values[1..]).map(ordered).reduce(Expr::and).unwrap_or_default();
    *test = if is_negated { !all } else { all };
    true
}
