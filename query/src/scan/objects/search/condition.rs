//! Conditions that can be tested on a dictionary of texts instead of on each row.
use crate::scan::wanted::{Part, pattern_parts};
use arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::compute::{and_kleene, not, or_kleene};
use arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column as ColumnExpr, LikeExpr, Literal, NotExpr};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use metlog_warehouse::search::{Column, shape};
use std::collections::HashMap;
use std::sync::Arc;

pub(super) type Expression = Arc<dyn PhysicalExpr>;

/// Texts that a condition is tested on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Input {
    /// `column['key']`
    Field { column: String, key: String },
    /// A column that is searched for a pattern. Other texts with the same outcome may stand in for its own: their
    /// shapes, if `fits_shapes`; and, if the pattern is only a `substring`, that or the empty text.
    Text { column: String, fits_shapes: bool, substring: Option<String> },
}

/// The inputs that are at hand for some rows.
pub(super) type Columns = HashMap<Input, Column>;

fn text(expr: &Expression) -> Option<&str> {
    expr.downcast_ref::<Literal>()?.value().try_as_str().flatten()
}

fn arguments<'e>(function: &str, expr: &'e Expression) -> Option<(&'e ColumnExpr, &'e str)> {
    match expr.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.name() == function)?.args() {
        [column, constant] => column.downcast_ref().zip(text(constant)),
        _ => None,
    }
}

impl Input {
    /// The input that an expression is, if it takes a text from a map.
    pub(super) fn of_field(expr: &Expression, schema: &Schema) -> Option<Input> {
        let (column, key) = arguments("get_field", expr)?;
        let is_map = matches!(schema.field(column.index()).data_type(), DataType::Map(..));
        (is_map && expr.data_type(schema).ok()? == DataType::Utf8)
            .then(|| Input::Field { column: column.name().to_owned(), key: key.to_owned() })
    }

    fn of_pattern(expr: &Expression, schema: &Schema) -> Option<Input> {
        let (column, parts, ignores_case) = match expr.downcast_ref::<LikeExpr>() {
            Some(like) => (like.expr().downcast_ref()?, pattern_parts(text(like.pattern())?), like.case_insensitive()),
            None => {
                let (column, part) = arguments("contains", expr)?;
                (column, vec![Part::AnyText, Part::Literal(part.to_owned()), Part::AnyText], false)
            }
        };
        let fits_shapes = parts.iter().all(|part| match part {
            Part::Literal(literal) => shape::preserves(literal),
            Part::AnyText => true,
            Part::AnyCharacter => false,
        });
        let substring = match parts.as_slice() {
            [Part::AnyText, Part::Literal(part), Part::AnyText] if !ignores_case && !part.is_empty() => {
                Some(part.clone())
            }
            _ => None,
        };
        (schema.field(column.index()).data_type() == &DataType::Utf8).then(|| Input::Text {
            column: column.name().to_owned(),
            fits_shapes,
            substring,
        })
    }
}

/// Replaces the fields and columns of an expression: `place` gives the index of each in the batch that it will be
/// evaluated on, or `None` for a field that is to be taken from its map.
pub(super) fn relocate(
    expr: &Expression,
    schema: &Schema,
    mut place: impl FnMut(Result<Input, &ColumnExpr>) -> Option<usize>,
) -> datafusion::error::Result<Expression> {
    let relocated = Arc::clone(expr).transform_down(|node| {
        let leaf = Input::of_field(&node, schema).map(Ok).or_else(|| node.downcast_ref().map(Err));
        Ok(match leaf.and_then(&mut place) {
            Some(at) => {
                Transformed::new(Arc::new(ColumnExpr::new(&at.to_string(), at)) as _, true, TreeNodeRecursion::Jump)
            }
            None => Transformed::no(node),
        })
    });
    Ok(relocated?.data)
}

/// A condition, as tests of single inputs.
pub(super) enum Test {
    /// The expression's only column is the input.
    Of(Input, Expression),
    Not(Box<Test>),
    And(Box<[Test; 2]>),
    Or(Box<[Test; 2]>),
}

impl Test {
    /// `None` if the condition needs anything else of a row.
    pub(super) fn of(expr: &Expression, schema: &Schema) -> Option<Test> {
        let (mut fields, mut has_columns) = (Vec::new(), false);
        let relocated = relocate(expr, schema, |leaf| {
            has_columns |= leaf.is_err();
            fields.extend(leaf.ok());
            Some(0)
        });
        fields.dedup();
        let only_field = fields.pop().filter(|_| fields.is_empty() && !has_columns);
        if let Some(input) = only_field.or_else(|| Input::of_pattern(expr, schema)) {
            return Some(Test::Of(input, relocated.ok()?));
        }
        if let Some(negation) = expr.downcast_ref::<NotExpr>() {
            return Some(Test::Not(Box::new(Test::of(negation.arg(), schema)?)));
        }
        let binary = expr.downcast_ref::<BinaryExpr>()?;
        let both = || Some(Box::new([Test::of(binary.left(), schema)?, Test::of(binary.right(), schema)?]));
        match binary.op() {
            Operator::And => both().map(Test::And),
            Operator::Or => both().map(Test::Or),
            _ => None,
        }
    }

    pub(super) fn inputs(&self) -> Vec<&Input> {
        match self {
            Test::Of(input, _) => vec![input],
            Test::Not(test) => test.inputs(),
            Test::And(tests) | Test::Or(tests) => tests.iter().flat_map(Test::inputs).collect(),
        }
    }

    /// The outcome for each row. `None` if an input is missing, or the test fails for some value: whether that fails
    /// the query depends on the other conditions.
    pub(super) fn evaluate(&self, columns: &Columns) -> Option<BooleanArray> {
        match self {
            Test::Of(input, expr) => {
                let Column { values, codes } = columns.get(input)?;
                let batch = RecordBatch::try_from_iter([("0", Arc::new(values.clone()) as _)]).ok()?;
                let outcomes = expr.evaluate(&batch).ok()?.into_array(values.len()).ok()?;
                let outcomes = outcomes.as_boolean_opt()?;
                let of_rows = |of_values: &BooleanBuffer| {
                    let of_values: Vec<bool> = of_values.iter().collect();
                    BooleanBuffer::collect_bool(codes.len(), |row| of_values[codes[row] as usize])
                };
                let nulls = outcomes.nulls().map(|nulls| NullBuffer::new(of_rows(nulls.inner())));
                Some(BooleanArray::new(of_rows(outcomes.values()), nulls))
            }
            Test::Not(test) => not(&test.evaluate(columns)?).ok(),
            Test::And(tests) => and_kleene(&tests[0].evaluate(columns)?, &tests[1].evaluate(columns)?).ok(),
            Test::Or(tests) => or_kleene(&tests[0].evaluate(columns)?, &tests[1].evaluate(columns)?).ok(),
        }
    }
}
