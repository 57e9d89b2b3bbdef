//! What a plan says about its result, beyond the types: whether a column is a count or a sum ([`Measure`]), how missing
//! rows could change it ([`Bound`]), and notes for the reader.
//!
//! All three travel in the metadata of the result's schema, so they reach every client that reads Arrow. A note never
//! makes a result partial.
mod bound;
mod lineage;
mod measure;
mod missing_rows;
mod mistakes;
mod source;
#[cfg(test)]
mod tests;

pub use bound::Bound;
pub(crate) use lineage::Scope;
pub use measure::Measure;

use crate::output::escape;
use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::logical_expr::LogicalPlan;
use lineage::{Lineage, Origin};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The key in a schema's metadata for a result's notes, one per line. Released clients know the key by this PromQL
/// name, so SQL results use the same one.
pub const NOTES: &str = "promql.notes";

/// The most notes about values in text order that one result gets.
const TEXT_ORDERS_MAX: usize = 3;

/// Returns the warnings and remarks that came with a result.
pub fn notes(schema: &Schema) -> impl Iterator<Item = &str> {
    schema.metadata().get(NOTES).into_iter().flat_map(|notes| notes.lines())
}

/// Adds measures, bounds and notes to a result's schema. `plan` must not be optimised yet, since the optimiser replaces
/// aggregates with rollups and statistics.
pub(crate) fn described(schema: &Schema, plan: &LogicalPlan) -> SchemaRef {
    let mut lineage = Lineage::default();
    let columns = lineage.of_plan(plan);
    let extremes: BTreeSet<String> = columns.iter().filter_map(Origin::extreme_of).cloned().collect();
    let mut columns = columns.into_iter();
    let fields =
        schema.fields().iter().map(|field| columns.next().unwrap_or_default().measure.mark(Field::clone(field)));
    let mut bounds = missing_rows::bounds(plan).unwrap_or_default().into_iter();
    let fields = fields.map(|field| bounds.next().unwrap_or(Bound::Doubtful).mark(field));
    let mut metadata = schema.metadata().clone();
    let sorted = lineage.in_text_order.iter().map(|it| text_order(it, ", in which '9' comes after '10'"));
    let extremes = extremes.difference(&lineage.in_text_order);
    let extremes = extremes.map(|it| text_order(it, " unless it begins with a number, and '900ms' comes after '2s'"));
    let text_orders = sorted.chain(extremes).take(TEXT_ORDERS_MAX);
    let notes: Vec<String> = text_orders.chain(lineage.mistakes.into_iter().map(str::to_owned)).collect();
    if !notes.is_empty() {
        metadata.insert(NOTES.to_owned(), notes.join("\n"));
    }
    Arc::new(Schema::new_with_metadata(Vec::from_iter(fields), metadata))
}

fn text_order(value: &str, example: &str) -> String {
    let value = escape(value);
    format!(
        "{value} is ordered as text{example}. For numbers, write try_cast({value} as double); \
         for text without this note, cast({value} as text)."
    )
}
