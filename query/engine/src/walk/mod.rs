//! The walks over plans, expressions and syntax trees. The rest of the engine must use these, which `clippy.toml`
//! enforces.
//!
//! DataFusion's and sqlparser's walkers are generic over their callback, so each closure would compile the whole walker
//! again, with an arm for every kind of node. The functions here pass the callback on as a trait object, so that each
//! walker is compiled once.
#![allow(clippy::disallowed_methods)]

mod plans;
pub(crate) mod sql;

pub(crate) use plans::{Pass, PhysicalPass, Walk, WalkPlan, any_expression, any_node, is_subquery, map_expressions};
