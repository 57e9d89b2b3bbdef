//! Walks over the syntax trees of sqlparser, the library that parses SQL.
//!
//! sqlparser's walker is large, and would be compiled again for every type of visitor. So two adapters give all
//! visitors the same type. Visitors stop a walk with values of different types: [`Recording`] stores that value, and
//! stops with `()` instead. [`Dynamic`] then wraps the result as a trait object.
use datafusion::sql::sqlparser::ast::{
    Expr, ObjectName, Query, Select, Statement, TableFactor, ValueWithSpan, Visit, VisitMut, Visitor, VisitorMut,
};
use std::ops::ControlFlow;

/// Shows each node to the visitor, until the visitor stops the walk.
pub(crate) fn visit<V: Visitor>(sql: &impl Visit, visitor: &mut V) -> ControlFlow<V::Break> {
    let mut recording = Recording { visitor, outcome: ControlFlow::Continue(()) };
    _ = sql.visit(&mut Dynamic::<dyn Visitor<Break = ()>>(&mut recording));
    recording.outcome
}

/// Like [`visit`], with a visitor that may change the nodes.
pub(crate) fn visit_mut<V: VisitorMut>(sql: &mut impl VisitMut, visitor: &mut V) -> ControlFlow<V::Break> {
    let mut recording = Recording { visitor, outcome: ControlFlow::Continue(()) };
    _ = sql.visit(&mut Dynamic::<dyn VisitorMut<Break = ()>>(&mut recording));
    recording.outcome
}

/// Looks at each expression before its operands, until `look` stops the walk.
pub(crate) fn walk_expressions<B>(sql: &impl Visit, look: impl FnMut(&Expr) -> ControlFlow<B>) -> ControlFlow<B> {
    visit(sql, &mut EachExpression(look))
}

/// True if any expression passes a test. The walk stops at the first that does.
pub(crate) fn any_expression(sql: &impl Visit, mut is_wanted: impl FnMut(&Expr) -> bool) -> bool {
    let look = |expr: &Expr| if is_wanted(expr) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
    walk_expressions(sql, look).is_break()
}

/// Lets `rewrite` change each expression, after its operands.
pub(crate) fn rewrite_expressions(sql: &mut impl VisitMut, rewrite: impl FnMut(&mut Expr)) {
    _ = visit_mut(sql, &mut EachExpression(rewrite));
}

struct EachExpression<F>(F);

impl<B, F: FnMut(&Expr) -> ControlFlow<B>> Visitor for EachExpression<F> {
    type Break = B;

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<B> {
        self.0(expr)
    }
}

impl<F: FnMut(&mut Expr)> VisitorMut for EachExpression<F> {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        self.0(expr);
        ControlFlow::Continue(())
    }
}

struct Recording<'v, V, B> {
    visitor: &'v mut V,
    outcome: ControlFlow<B>,
}

struct Dynamic<'v, V: ?Sized>(&'v mut V);

/// Implements `Visitor` or `VisitorMut` for both adapters. The list of methods must be complete: for a missing method,
/// the adapter would use the trait's empty default, and never call the visitor.
macro_rules! forward_visitor {
    ($visitor:ident, $($mutable:tt)?) => {
        forward_visitor! {
            $visitor:
            pre_visit_query post_visit_query (&$($mutable)? Query)
            pre_visit_select post_visit_select (&$($mutable)? Select)
            pre_visit_relation post_visit_relation (&$($mutable)? ObjectName)
            pre_visit_table_factor post_visit_table_factor (&$($mutable)? TableFactor)
            pre_visit_expr post_visit_expr (&$($mutable)? Expr)
            pre_visit_statement post_visit_statement (&$($mutable)? Statement)
            pre_visit_value post_visit_value (&$($mutable)? ValueWithSpan)
        }
    };
    ($visitor:ident: $($($method:ident)+ ($node:ty))+) => {
        #[deny(clippy::missing_trait_methods)]
        impl<V: $visitor> $visitor for Recording<'_, V, V::Break> {
            type Break = ();

            $($(fn $method(&mut self, node: $node) -> ControlFlow<()> {
                self.visitor.$method(node).map_break(|value| self.outcome = ControlFlow::Break(value))
            })+)+
        }

        impl $visitor for Dynamic<'_, dyn $visitor<Break = ()> + '_> {
            type Break = ();

            $($(fn $method(&mut self, node: $node) -> ControlFlow<()> {
                self.0.$method(node)
            })+)+
        }
    };
}

forward_visitor!(Visitor,);
forward_visitor!(VisitorMut, mut);
