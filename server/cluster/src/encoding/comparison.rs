//! Checks that a decoded expression computes the same values as the original.
//!
//! Plain equality is too strict, since `==` also compares two things that differ after decoding: the session options in
//! each function call, and the identity of a dynamic filter.
use super::{Expression, Plan};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result;
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::{CastExpr, DynamicFilterPhysicalExpr};
use metlog_engine::distribution::is_same_function;
use std::sync::Arc;

/// Compares the expressions of two nodes, ignoring the nodes' inputs.
pub(super) fn has_same_expressions(sent: &Plan, received: &Plan) -> Result<bool> {
    let sent = expressions(sent)?;
    let received = expressions(received)?;
    Ok(are_same(sent.iter().collect(), received.iter().collect()))
}

fn expressions(node: &Plan) -> Result<Vec<Expression>> {
    let mut all = Vec::new();
    node.apply_expressions(&mut |expression| {
        all.push(Arc::clone(expression));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(all)
}

fn are_same(sent: Vec<&Expression>, received: Vec<&Expression>) -> bool {
    sent.len() == received.len() && sent.into_iter().zip(received).all(|(sent, received)| is_same(sent, received))
}

pub(super) fn is_same(sent: &Expression, received: &Expression) -> bool {
    if !are_same(sent.children(), received.children()) {
        return false;
    }
    if sent.is::<DynamicFilterPhysicalExpr>() {
        return received.is::<DynamicFilterPhysicalExpr>();
    }
    if let Some((sent, received)) = sent.downcast_ref::<ScalarFunctionExpr>().zip(received.downcast_ref()) {
        return is_same_call(sent, received);
    }
    if let Some((sent, received)) = sent.downcast_ref::<CastExpr>().zip(received.downcast_ref::<CastExpr>()) {
        return sent.cast_type() == received.cast_type() && sent.cast_options() == received.cast_options();
    }
    // Give both nodes the same operands, so that `==` compares only the nodes themselves.
    let operands: Vec<Expression> = received.children().into_iter().cloned().collect();
    if operands.is_empty() {
        return sent == received;
    }
    Arc::clone(sent).with_new_children(operands).is_ok_and(|sent| &sent == received)
}

fn is_same_call(sent: &ScalarFunctionExpr, received: &ScalarFunctionExpr) -> bool {
    is_same_function(sent.fun(), received.fun()) && sent.return_type() == received.return_type()
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::compute::CastOptions;
    use arrow::datatypes::{DataType, Schema};
    use datafusion::config::ConfigOptions;
    use datafusion::functions::math::{ceil, floor};
    use datafusion::logical_expr::{Operator, ScalarUDF};
    use datafusion::physical_expr::expressions::{BinaryExpr, Column, lit};

    fn sum(column: usize, addend: i64, fails_on_overflow: bool) -> Expression {
        let sum = BinaryExpr::new(Arc::new(Column::new("n", column)), Operator::Plus, lit(addend));
        Arc::new(sum.with_fail_on_overflow(fails_on_overflow))
    }

    fn cast(operand: Expression, target: DataType, gives_null: bool) -> Expression {
        Arc::new(CastExpr::new(operand, target, Some(CastOptions { safe: gives_null, ..CastOptions::default() })))
    }

    fn call(function: Arc<ScalarUDF>, batch_size: &str) -> Expression {
        let mut options = ConfigOptions::default();
        options.set("datafusion.execution.batch_size", batch_size).unwrap();
        Arc::new(ScalarFunctionExpr::try_new(function, vec![lit(1.5)], &Schema::empty(), options.into()).unwrap())
    }

    /// Returns expressions that each differ from the first, or from a neighbour, in one detail.
    fn variants(batch_size: &str) -> [Expression; 9] {
        [
            cast(sum(0, 1, true), DataType::Int32, false),
            cast(sum(1, 1, true), DataType::Int32, false),
            cast(sum(0, 2, true), DataType::Int32, false),
            cast(sum(0, 1, false), DataType::Int32, false),
            cast(sum(0, 1, true), DataType::Int16, false),
            cast(sum(0, 1, true), DataType::Int32, true),
            sum(0, 1, true),
            call(ceil(), batch_size),
            call(floor(), batch_size),
        ]
    }

    #[test]
    fn every_detail_counts_except_the_options_of_the_session() {
        for (one, sent) in variants("100").iter().enumerate() {
            for (other, received) in variants("200").iter().enumerate() {
                assert_eq!(is_same(sent, received), one == other, "{sent} and {received}");
            }
        }
    }
}
