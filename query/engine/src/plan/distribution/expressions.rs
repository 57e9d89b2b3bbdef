//! Helps to send a physical plan to another server.
//!
//! DataFusion can serialise only its own expressions, and sends a function as a name that the receiver looks up. That
//! is not enough for three things: metlog's own expressions, functions that have no SQL name, and metlog's wrappers
//! around functions, which have the same name as the function inside. This module describes these three for the sender,
//! and rebuilds them for the receiver.
use crate::functions::short_circuit::{Logic, ShortCircuit};
use crate::functions::{self, short_circuit::sealed::SealedParts};
use crate::plan::workarounds::groups;
use crate::scan::unpartitioned::PartOf;
use datafusion::common::internal_err;
use datafusion::error::Result;
use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::{AggregateUDF, ScalarUDF};
use datafusion::physical_expr::PhysicalExpr;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, LazyLock};

type Expression = Arc<dyn PhysicalExpr>;

/// The serialisable form of one of the engine's own physical expressions, without the operands.
#[derive(Debug, Serialize, Deserialize)]
pub struct OwnExpression(Kind);

#[derive(Debug, Serialize, Deserialize)]
enum Kind {
    /// An `AND` or `OR` that ignores an operand's failure for the rows that another operand decides.
    ShortCircuit(Logic),
    /// The partition column `dt` (0) or `hour` (1), computed from a timestamp.
    PartOf(usize),
}

impl OwnExpression {
    /// Describes `expression`, or returns `None` if it is one of DataFusion's.
    pub fn from_expression(expression: &Expression) -> Option<OwnExpression> {
        if let Some(circuit) = expression.downcast_ref::<ShortCircuit>() {
            return Some(OwnExpression(Kind::ShortCircuit(circuit.logic)));
        }
        Some(OwnExpression(Kind::PartOf(expression.downcast_ref::<PartOf>()?.part)))
    }

    /// Rebuilds the expression with `operands`.
    ///
    /// # Errors
    /// If the number of operands is wrong.
    pub fn with_operands(self, operands: &[Expression]) -> Result<Expression> {
        match (self.0, operands) {
            (Kind::ShortCircuit(logic), _) => Ok(Arc::new(ShortCircuit { logic, operands: operands.to_vec() })),
            (Kind::PartOf(part), [time]) => Ok(Arc::new(PartOf { part, time: Arc::clone(time) })),
            (Kind::PartOf(_), _) => internal_err!("expected one timestamp"),
        }
    }
}

/// Returns the functions that a plan may contain, but that the receiver cannot find by name.
///
/// SQL operators and DataFusion's optimiser put these functions into plans. Looking one up by name gives either
/// nothing, or metlog's version of the function, which has added checks. So a function is sent as its index in this
/// list, whose order is the same in all processes of one build.
pub fn unlisted_functions() -> &'static [Arc<ScalarUDF>] {
    static FUNCTIONS: LazyLock<Vec<Arc<ScalarUDF>>> =
        LazyLock::new(|| [functions::of_operators(), SessionStateDefaults::default_scalar_functions()].concat());
    &FUNCTIONS
}

/// True if two functions are equal. For two sealed functions, the hidden expressions are not compared (see
/// [`SealedParts`]).
pub fn is_same_function(one: &ScalarUDF, other: &ScalarUDF) -> bool {
    match (SealedParts::from_function(one), SealedParts::from_function(other)) {
        (Some(one), Some(other)) => one.outline == other.outline && one.columns == other.columns,
        _ => one == other,
    }
}

/// Returns the function that [`sound_groups`] has wrapped, or `None` if `function` is not such a wrapper.
pub fn without_sound_groups(function: &AggregateUDF) -> Option<&Arc<AggregateUDF>> {
    groups::without_workaround(function)
}

/// Wraps an aggregate function to disable the DataFusion shortcuts that give wrong results.
pub fn sound_groups(mut function: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    groups::drop_shortcuts(&mut function);
    function
}
