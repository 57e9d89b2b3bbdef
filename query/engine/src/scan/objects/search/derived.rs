//! Computes a part of a scan's output once per distinct value, if the part depends only on one field or only on the
//! list column `tokens`.
//!
//! For `try_cast(fields['ms'] as double)`, only the field's dictionary is parsed. Each row then only looks up the
//! result by its code.
//!
//! **Invariant.** This step is optional. A part that was not derived is evaluated for each row, with the same result.
use super::condition::{Columns, Expression, Input, TOKENS, relocate};
use super::depends_only_on_row;
use super::rows::{Reader, RowRange};
use super::selection::Selection;
use crate::functions::short_circuit::fallible::can_fail_physical;
use crate::walk::Walk;
use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::compute::concat;
use arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result;
use metlog_catalog::search::Column;
use std::sync::Arc;

/// The most parts that are derived. Each part needs memory for a code per row.
const PARTS_MAX: usize = 8;

/// A subexpression of the projection that can be computed on a dictionary.
pub(super) struct Derived {
    pub(super) original: Expression,
    /// The input that the part is computed from.
    pub(super) input: Input,
    /// The key under which [`Reader::derive`] adds the result to its `columns`.
    pub(super) output: Input,
    /// `original`, rewritten to read the input's dictionary from column 0.
    on_values: Expression,
}

impl Derived {
    /// Finds the outermost subexpressions of a projection that can be computed on a dictionary.
    pub(super) fn find_all(projection: &[Expression], table: &Schema) -> Result<Vec<Derived>> {
        let mut parts = Vec::new();
        for expr in projection {
            expr.walk(|node| {
                let Some(part) = Derived::new(node, parts.len(), table) else { return Ok(TreeNodeRecursion::Continue) };
                parts.push(part);
                Ok(TreeNodeRecursion::Jump)
            })?;
        }
        parts.truncate(PARTS_MAX);
        Ok(parts)
    }

    fn new(expr: &Expression, nth: usize, table: &Schema) -> Option<Derived> {
        // Accept only fixed-size results, because texts and lists could take any amount of memory.
        expr.data_type(table).ok().filter(|kind| kind.is_primitive() || *kind == DataType::Boolean)?;
        // An input such as `field_matches(…)` has a dictionary already, also where nothing is derived.
        if Input::of_field(expr, table).is_some() {
            return None;
        }
        let mut inputs = Vec::new();
        let on_values = relocate(expr, table, |leaf| {
            inputs.push(leaf.map_or_else(|column| Input::of_label(column, table, &[TOKENS]), Some));
            Some(0)
        });
        inputs.dedup();
        let input = inputs.pop().flatten().filter(|_| inputs.is_empty())?;
        // Refuse an expression that can fail. A dictionary also has the values of rows that the conditions exclude, and
        // these values must not fail the query.
        if can_fail_physical(expr, table) || !depends_only_on_row(expr) {
            return None;
        }
        let output = Input::Derived { column: input.column().to_owned(), nth };
        Some(Derived { original: Arc::clone(expr), input, output, on_values: on_values.ok()? })
    }

    fn evaluate(&self, values: &ArrayRef, batch_rows: usize) -> Option<ArrayRef> {
        let mut results = Vec::new();
        for start in (0..values.len()).step_by(batch_rows) {
            let count = batch_rows.min(values.len() - start);
            let batch = RecordBatch::try_from_iter_with_nullable([("0", values.slice(start, count), true)]).ok()?;
            results.push(self.on_values.evaluate(&batch).ok()?.into_array(count).ok()?);
        }
        let results: Vec<&dyn Array> = results.iter().map(|result| &**result).collect();
        concat(&results).ok()
    }
}

impl Reader {
    /// Computes the derived parts and adds them to `columns`, which must already have the dictionaries of the fields.
    ///
    /// `selection` holds the rows that may still match. A part is skipped if its dictionary has more values than there
    /// are such rows, because evaluating it for each row is then cheaper.
    pub(super) async fn derive(
        &self,
        row_range: &RowRange,
        selection: &Selection,
        columns: &mut Columns,
    ) -> Result<()> {
        let parts = &self.search.derived;
        if let Some(part) = parts.iter().find(|part| part.input.column() == TOKENS) {
            self.load(&part.input, row_range, selection, columns).await?;
        }
        for part in parts {
            if let Some(Column { values, codes }) = columns.get(&part.input)
                && !codes.is_empty()
                && values.len() <= selection.count() + 1
                && let Some(values) = part.evaluate(values, self.batch_rows())
            {
                let column = Column { values, codes: codes.clone() };
                columns.insert(part.output.clone(), column);
            }
        }
        Ok(())
    }
}
