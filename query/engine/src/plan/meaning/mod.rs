//! What a plan says about its result, beyond the types: whether a column is a count or a sum ([`Measure`]), and how
//! missing rows could change it ([`Bound`]).
//!
//! Both travel in the metadata of the result's schema, so they reach every client that reads Arrow. So do the notes of a
//! PromQL result, which never make it partial.
mod bound;
mod lineage;
mod measure;
mod missing_rows;
mod source;
#[cfg(test)]
mod tests;

pub use bound::Bound;
pub(crate) use lineage::Scope;
pub use measure::{Measure, is_zero_if_absent, mark_zero_if_absent};

use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::logical_expr::LogicalPlan;
use lineage::Lineage;
use std::sync::Arc;

/// The key in a schema's metadata for a result's notes, one per line.
pub const NOTES: &str = "promql.notes";

/// Returns the warnings and remarks that came with a result.
pub fn notes(schema: &Schema) -> impl Iterator<Item = &str> {
    schema.metadata().get(NOTES).into_iter().flat_map(|notes| notes.lines())
}

/// Adds measures and bounds to a result's schema. `plan` must not be optimised yet, since the optimiser replaces
/// aggregates with rollups and statistics.
pub(crate) fn described(schema: &Schema, plan: &LogicalPlan) -> SchemaRef {
    let mut columns = Lineage::default().of_plan(plan).into_iter();
    let has_all_groups = missing_rows::has_all_groups(plan);
    let fields = schema.fields().iter().map(|field| {
        let measure = columns.next().unwrap_or_default().measure;
        let field = measure.mark(Field::clone(field));
        if measure.adds_up && has_all_groups { mark_zero_if_absent(field) } else { field }
    });
    let mut bounds = missing_rows::bounds(plan).unwrap_or_default().into_iter();
    let fields = fields.map(|field| bounds.next().unwrap_or(Bound::Doubtful).mark(field));
    Arc::new(Schema::new_with_metadata(Vec::from_iter(fields), schema.metadata().clone()))
}
