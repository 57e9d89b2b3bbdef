//! Builds a scan's output from decoded columns and from the inputs that the search has already loaded as dictionaries.
use super::condition::{Columns, Expression, Input, replace_by_columns};
use crate::functions::short_circuit::guards_first;
use crate::scan::objects::piece::ROW_NUMBER;
use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{filter_record_batch, take};
use arrow::datatypes::{Field, Int64Type, Schema, SchemaRef};
use datafusion::common::cast::as_boolean_array;
use datafusion::error::Result;
use datafusion::physical_expr::expressions::Column as ColumnExpr;
use datafusion::physical_expr::projection::{ProjectionExpr, ProjectionExprs};
use metlog_catalog::search::Column;
use std::sync::Arc;

/// Where a column that the expressions need comes from. Take `select payload, fields['app']`: `payload` is decoded from
/// the object, while `fields['app']` is looked up in its dictionary, so that the map need not be decoded.
#[derive(PartialEq)]
enum Source {
    /// A decoded column, identified by its index in the table.
    Decoded(usize),
    /// An input that the search has already loaded: a map entry, or an expression that was computed on the dictionary
    /// of another input.
    Field(Input),
}

/// Turns batches of decoded columns into the scan's output, for one range of rows.
pub(super) struct Output {
    /// The conditions that are still to be applied. Column indices here and in `projection` refer to `sources`.
    conditions: Vec<Expression>,
    projection: Vec<Expression>,
    sources: Vec<Source>,
    columns: Columns,
    /// The row number in the object at which the codes of `columns` start.
    first_row: usize,
    table: SchemaRef,
    schema: SchemaRef,
}

fn batch(schema: SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
    Ok(RecordBatch::try_new_with_options(schema, columns, &RecordBatchOptions::new().with_row_count(Some(rows)))?)
}

/// Expands a dictionary column into `count` values. `rows` are indices into the codes, and are not needed if all values
/// are null.
pub(super) fn values_of(Column { values, codes }: &Column, rows: &[usize], count: usize) -> Result<ArrayRef> {
    if values.null_count() == values.len() {
        return Ok(new_null_array(values.data_type(), count));
    }
    Ok(take(values, &UInt32Array::from_iter_values(rows.iter().map(|row| codes[*row])), None)?)
}

impl Output {
    /// Prepares the output of `search`. `conditions` are still to be applied to the decoded rows.
    pub(super) fn new(
        search: &super::ObjectSearch,
        conditions: &[&Expression],
        mut columns: Columns,
        first_row: usize,
    ) -> Result<Output> {
        let mut sources = Vec::new();
        let mut relocated = |expr: &Expression| {
            replace_by_columns(expr, |node| {
                let derived = search.derived.iter().find(|part| Arc::ptr_eq(&part.original, node));
                let input = derived.map(|part| part.output.clone()).or_else(|| Input::of_field(node, &search.table));
                let source = match input {
                    Some(input) => columns.contains_key(&input).then_some(Source::Field(input))?,
                    None => Source::Decoded(node.downcast_ref::<ColumnExpr>()?.index()),
                };
                sources.iter().position(|known| *known == source).or_else(|| {
                    sources.push(source);
                    Some(sources.len() - 1)
                })
            })
        };
        let (guards, fallible) = guards_first(conditions.iter().copied(), &search.table)?;
        let conditions = guards.iter().chain(&fallible).map(&mut relocated).collect::<Result<_>>()?;
        let projection = search.projection.iter().map(relocated).collect::<Result<_>>()?;
        columns.retain(|input, _| sources.iter().any(|source| matches!(source, Source::Field(it) if it == input)));
        let table = Arc::clone(&search.table);
        let schema = Arc::clone(&search.schema);
        Ok(Output { conditions, projection, sources, columns, first_row, table, schema })
    }

    /// Returns the indices of the table's columns that must be decoded.
    pub(super) fn decoded(&self) -> impl Iterator<Item = usize> {
        self.sources.iter().filter_map(|source| if let Source::Decoded(at) = source { Some(*at) } else { None })
    }

    /// Returns the columns that DataFusion's reader must decode for [`Output::of_numbered`]. If any inputs are loaded,
    /// the row number is added, by which each row's codes are found.
    pub(super) fn to_decode(&self) -> ProjectionExprs {
        let decoded = self.decoded().map(|at| (self.table.field(at).name().as_str(), at));
        let row_number = (!self.columns.is_empty()).then(|| (ROW_NUMBER, self.table.fields().len()));
        let column = |(name, at)| ProjectionExpr::new(Arc::new(ColumnExpr::new(name, at)), name);
        ProjectionExprs::new(decoded.chain(row_number).map(column))
    }

    /// Builds the output from a batch that was decoded with the projection [`Output::to_decode`].
    pub(super) fn of_numbered(&self, decoded: &RecordBatch) -> Result<RecordBatch> {
        let numbers = decoded.column_by_name(ROW_NUMBER).and_then(|numbers| numbers.as_primitive_opt::<Int64Type>());
        let rows = numbers.into_iter().flat_map(|numbers| numbers.values()).map(|row| *row as usize - self.first_row);
        self.combine(decoded.columns(), &rows.collect::<Vec<_>>(), decoded.num_rows(), &[])
    }

    /// Builds the output for the next `count` selected rows, given the [`Output::decoded`] columns of these rows.
    ///
    /// `selected` tracks the progress from call to call. It has a bit for each remaining row of the range, which is set
    /// if the row matched the search. This call takes the rows of the first `count` set bits, and drops the bits up to
    /// the last of these rows. If no input has codes, the rows' positions do not matter, and `selected` is left alone.
    pub(super) fn of_next(
        &self,
        decoded: &[ArrayRef],
        count: usize,
        selected: &mut BooleanBuffer,
    ) -> Result<RecordBatch> {
        let Some(length) = self.columns.values().map(|column| column.codes.len()).find(|length| *length > 0) else {
            return self.combine(decoded, &[], count, &[]);
        };
        let first = length - selected.len();
        let rows: Vec<usize> = selected.set_indices().take(count).map(|at| first + at).collect();
        let end = rows.last().map_or(first, |last| last + 1);
        *selected = selected.slice(end - first, length - end);
        self.combine(decoded, &rows, count, &[])
    }

    /// Builds the output for `count` rows from the [`Output::decoded`] columns and the loaded inputs.
    ///
    /// `rows` are indices into the codes of the loaded inputs. `given` holds output columns that the caller has
    /// computed itself, each with its index in the output. The projection is not evaluated for these columns.
    pub(super) fn combine(
        &self,
        decoded: &[ArrayRef],
        rows: &[usize],
        count: usize,
        given: &[(usize, ArrayRef)],
    ) -> Result<RecordBatch> {
        let mut decoded = decoded.iter();
        let mut arrays = Vec::new();
        let mut fields = Vec::new();
        for (at, source) in self.sources.iter().enumerate() {
            let (data_type, array) = match source {
                Source::Decoded(column) => (self.table.field(*column).data_type().clone(), decoded.next().cloned()),
                Source::Field(input) => {
                    let values = values_of(&self.columns[input], rows, count)?;
                    (values.data_type().clone(), Some(values))
                }
            };
            fields.push(Field::new(at.to_string(), data_type, true));
            arrays.extend(array);
        }
        for (_, array) in given {
            fields.push(Field::new(fields.len().to_string(), array.data_type().clone(), true));
            arrays.push(Arc::clone(array));
        }
        let mut input = batch(Arc::new(Schema::new(fields)), arrays, count)?;
        for condition in &self.conditions {
            if input.num_rows() > 0 {
                let outcomes = condition.evaluate(&input)?.into_array(input.num_rows())?;
                input = filter_record_batch(&input, as_boolean_array(&outcomes)?)?;
            }
        }
        let evaluate = |(at, expr): (usize, &Expression)| match given.iter().position(|(column, _)| *column == at) {
            Some(nth) => Ok(Arc::clone(input.column(self.sources.len() + nth))),
            None => expr.evaluate(&input)?.into_array(input.num_rows()),
        };
        let columns = self.projection.iter().enumerate().map(evaluate).collect::<Result<_>>()?;
        batch(Arc::clone(&self.schema), columns, input.num_rows())
    }
}
