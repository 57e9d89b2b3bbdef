//! Whether a decoded expression computes what the original does. Plain equality is too strict for that, since it also
//! compares the session's options in each call, and the identity of a dynamic filter.
use super::{Expression, Plan};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result;
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::{CastExpr, DynamicFilterPhysicalExpr};
use metlog_engine::distribution::is_same_function;
use std::sync::Arc;

/// Compares the expressions of two nodes, but not those of their inputs.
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
    // With the very same operands, equality compares only the node itself.
    let operands: Vec<Expression> = received.children().into_iter().cloned().collect();
    if operands.is_empty() {
        return sent == received;
    }
    Arc::clone(sent).with_new_children(operands).is_ok_and(|sent| &sent == received)
}

fn is_same_call(sent: &ScalarFunctionExpr, received: &ScalarFunctionExpr) -> bool {
    is_same_function(sent.fun(), received.fun()) && sent.return_type() == received.return_type()
}
