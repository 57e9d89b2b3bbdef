//! Conditions that can be tested on a dictionary of values instead of on each row.
use crate::scan::wanted::{Needle, Part, pattern_parts};
use arrow::array::{Array, ArrayRef, AsArray, Float64Array, RecordBatch};
use arrow::buffer::{BooleanBuffer, Buffer};
use arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{
    BinaryExpr, CastExpr, Column as ColumnExpr, LikeExpr, Literal, NotExpr, TryCastExpr,
};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use metlog_catalog::search::{Column, shape};
use std::collections::HashMap;
use std::sync::Arc;

pub(super) type Expression = Arc<dyn PhysicalExpr>;

/// Values that a condition is tested on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Input {
    /// `column['key']`.
    Field { column: String, key: String },
    /// The same as a number, which only an index has.
    Number { column: String, key: String },
    /// `log_pattern(column)`, which only an index has.
    Pattern { column: String },
    /// `exception_text(column)`, of a map.
    Exceptions { column: String },
    /// Whether a map has this value under any key.
    HasValue { column: String, value: String },
    /// A column with few distinct values, which are texts or 32-bit integers.
    Label { column: String, is_text: bool },
    /// A column that is searched for a pattern. Other texts with the same outcome may stand in for its own: their
    /// shapes, if `fits_shapes`; and, if the pattern is only a `needle`, that or the empty text.
    Text { column: String, fits_shapes: bool, needle: Option<Needle> },
}

/// The inputs that are at hand, for the rows in a selection's range.
pub(super) type Columns = HashMap<Input, Column>;

fn text(expr: &Expression) -> Option<&str> {
    expr.downcast_ref::<Literal>()?.value().try_as_str().flatten()
}

fn arguments_of<'e>(function: &str, expr: &'e Expression) -> Option<&'e [Expression]> {
    expr.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.name() == function).map(ScalarFunctionExpr::args)
}

fn arguments<'e>(function: &str, expr: &'e Expression) -> Option<(&'e ColumnExpr, &'e str)> {
    match arguments_of(function, expr)? {
        [column, constant] => column.downcast_ref().zip(text(constant)),
        _ => None,
    }
}

/// The map of `function(map)`.
fn map_of<'e>(function: &str, expr: &'e Expression, schema: &Schema) -> Option<&'e ColumnExpr> {
    let [map] = arguments_of(function, expr)? else { return None };
    map.downcast_ref::<ColumnExpr>().filter(|map| matches!(schema.field(map.index()).data_type(), DataType::Map(..)))
}

impl Input {
    pub(super) fn column(&self) -> &str {
        let (Input::Field { column, .. }
        | Input::Number { column, .. }
        | Input::Pattern { column }
        | Input::Exceptions { column }
        | Input::HasValue { column, .. }
        | Input::Label { column, .. }
        | Input::Text { column, .. }) = self;
        column
    }

    fn of_label(column: &ColumnExpr, schema: &Schema, labels: &[&str]) -> Option<Input> {
        let is_text = match schema.field(column.index()).data_type() {
            DataType::Utf8 => true,
            DataType::Int32 => false,
            _ => return None,
        };
        labels.contains(&column.name()).then(|| Input::Label { column: column.name().to_owned(), is_text })
    }

    /// The input that an expression is, if it takes a text from a map, or the pattern from a text.
    pub(super) fn of_field(expr: &Expression, schema: &Schema) -> Option<Input> {
        if let Some([text]) = arguments_of("log_pattern", expr) {
            return Some(Input::Pattern { column: text.downcast_ref::<ColumnExpr>()?.name().to_owned() });
        }
        if let Some(map) = map_of("exception_text", expr, schema) {
            return Some(Input::Exceptions { column: map.name().to_owned() });
        }
        let (column, key) = arguments("get_field", expr)?;
        let is_map = matches!(schema.field(column.index()).data_type(), DataType::Map(..));
        (is_map && expr.data_type(schema).ok()? == DataType::Utf8)
            .then(|| Input::Field { column: column.name().to_owned(), key: key.to_owned() })
    }

    /// The input that `array_has(map_values(column), 'value')` is.
    fn of_value(expr: &Expression, schema: &Schema) -> Option<Input> {
        let [values, value] = arguments_of("array_has", expr)? else { return None };
        // The planner may cast a list of texts to rename its item field.
        let map = map_of("map_values", values.downcast_ref::<CastExpr>().map_or(values, CastExpr::expr), schema)?;
        let column = map.name().to_owned();
        let value = text(value)?.to_owned();
        (!schema.field(map.index()).is_nullable()).then_some(Input::HasValue { column, value })
    }

    fn of_text(expr: &Expression, schema: &Schema) -> Option<Input> {
        let anywhere = |text: String| vec![Part::AnyText, Part::Literal(text), Part::AnyText];
        let is_regex = |it: &&BinaryExpr| matches!(it.op(), Operator::RegexMatch | Operator::RegexNotMatch);
        let (column, parts, ignores_case, starts_word) = if let Some(like) = expr.downcast_ref::<LikeExpr>() {
            let column: &ColumnExpr = like.expr().downcast_ref()?;
            (column, pattern_parts(text(like.pattern())?), like.case_insensitive(), false)
        } else if let Some(regex) = expr.downcast_ref::<BinaryExpr>().filter(is_regex) {
            let needle = Needle::of_regex(text(regex.right())?)?;
            (regex.left().downcast_ref()?, anywhere(needle.text), needle.ignores_case, needle.starts_word)
        } else {
            let (column, part) = arguments("contains", expr)?;
            (column, anywhere(part.to_owned()), false, false)
        };
        let fits_shapes = parts.iter().all(|part| match part {
            Part::Literal(literal) => shape::preserves(literal),
            Part::AnyText => true,
            Part::AnyCharacter => false,
        });
        let needle = match parts.as_slice() {
            [Part::AnyText, Part::Literal(part), Part::AnyText] if !part.is_empty() => {
                Some(Needle { text: part.clone(), ignores_case, starts_word })
            }
            _ => None,
        };
        (schema.field(column.index()).data_type() == &DataType::Utf8).then(|| Input::Text {
            column: column.name().to_owned(),
            fits_shapes,
            needle,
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

/// An expression whose only column is the input.
pub(super) struct Leaf {
    pub(super) input: Input,
    expr: Expression,
    /// The same of the field as a number, if the expression uses it in no other way.
    pub(super) of_number: Option<Box<Leaf>>,
}

impl Leaf {
    fn new(input: Input, expr: Expression) -> Leaf {
        let of_number = match &input {
            Input::Field { column, key } => without_casts(&expr).map(|expr| {
                let input = Input::Number { column: column.clone(), key: key.clone() };
                Box::new(Leaf { input, expr, of_number: None })
            }),
            _ => None,
        };
        Leaf { input, expr, of_number }
    }

    /// For each value, true if the outcome is `wanted`, and so is not null.
    fn outcomes(&self, values: ArrayRef, wanted: bool) -> Option<Vec<bool>> {
        let count = values.len();
        let batch = RecordBatch::try_from_iter([("0", values)]).ok()?;
        let outcomes = self.expr.evaluate(&batch).ok()?.into_array(count).ok()?;
        Some(outcomes.as_boolean_opt()?.iter().map(|outcome| outcome == Some(wanted)).collect())
    }

    /// True if none of these values passes.
    pub(super) fn rules_out(&self, values: ArrayRef) -> bool {
        self.outcomes(values, true).is_some_and(|outcomes| !outcomes.contains(&true))
    }

    /// True if it is a comparison that no number between these passes.
    pub(super) fn rules_out_between(&self, bounds: [f64; 2]) -> bool {
        let is_monotonic = self.expr.downcast_ref::<BinaryExpr>().is_some_and(|it| {
            matches!(it.op(), Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq)
                && it.left().is::<ColumnExpr>()
                && it.right().is::<Literal>()
        });
        is_monotonic && self.rules_out(Arc::new(Float64Array::from(bounds.to_vec())))
    }

    fn select(&self, columns: &Columns, selected: &BooleanBuffer, wanted: bool) -> Option<BooleanBuffer> {
        if let Some(leaf) = self.of_number.as_ref().filter(|leaf| columns.contains_key(&leaf.input)) {
            return leaf.select(columns, selected, wanted);
        }
        let Column { values, codes } = columns.get(&self.input)?;
        let outcomes = self.outcomes(Arc::clone(values), wanted)?;
        if !outcomes.contains(&true) {
            return Some(BooleanBuffer::new_unset(selected.len()));
        }
        if !outcomes.contains(&false) {
            return Some(selected.clone());
        }
        let of_word = |(codes, selected): (&[u32], u64)| match selected {
            0 => 0,
            _ => selected & outcome_bits(codes, &outcomes),
        };
        let words: Vec<u64> = codes.chunks(64).zip(selected.bit_chunks().iter_padded()).map(of_word).collect();
        Some(BooleanBuffer::new(Buffer::from_iter(words.into_iter().map(u64::to_le)), 0, selected.len()))
    }
}

/// The outcomes of up to 64 codes, from the lowest bit.
fn outcome_bits(codes: &[u32], outcomes: &[bool]) -> u64 {
    let mut bytes = [0; 64];
    bytes.iter_mut().zip(codes).for_each(|(byte, code)| *byte = u8::from(outcomes[*code as usize]));
    // The product has the lowest bit of each of eight bytes in its top byte. Shifting them in one by one takes longer.
    let pack = |eight: &[u8; 8]| u64::from_le_bytes(*eight).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    bytes.as_chunks().0.iter().rev().fold(0, |word, eight| word << 8 | pack(eight))
}

/// The expression with its column in place of that column's casts to `double`; `None` if it has the column otherwise.
fn without_casts(expr: &Expression) -> Option<Expression> {
    let mut needs_text = false;
    let replaced = Arc::clone(expr).transform_down(|node| {
        let cast = node.downcast_ref::<CastExpr>().map(|cast| (cast.expr(), cast.cast_type()));
        Ok(match cast.or_else(|| node.downcast_ref::<TryCastExpr>().map(|cast| (cast.expr(), cast.cast_type()))) {
            Some((operand, DataType::Float64)) if operand.is::<ColumnExpr>() => {
                Transformed::new(Arc::clone(operand), true, TreeNodeRecursion::Jump)
            }
            _ => {
                needs_text |= node.is::<ColumnExpr>();
                Transformed::no(node)
            }
        })
    });
    replaced.ok().filter(|_| !needs_text).map(|replaced| replaced.data)
}

/// A condition, as tests of single inputs.
pub(super) enum Test {
    Of(Leaf),
    Not(Box<Test>),
    And(Box<[Test; 2]>),
    Or(Box<[Test; 2]>),
}

impl Test {
    /// `None` if the condition needs anything else of a row. `labels` are the columns with few distinct values.
    pub(super) fn of(expr: &Expression, schema: &Schema, labels: &[&str]) -> Option<Test> {
        if let Some(input) = Input::of_value(expr, schema) {
            return Some(Test::Of(Leaf::new(input, Arc::new(ColumnExpr::new("0", 0)))));
        }
        let mut inputs = Vec::new();
        let relocated = relocate(expr, schema, |leaf| {
            inputs.push(leaf.map_or_else(|column| Input::of_label(column, schema, labels), Some));
            Some(0)
        });
        inputs.dedup();
        let only_input = inputs.pop().flatten().filter(|_| inputs.is_empty());
        if let Some(input) = only_input.or_else(|| Input::of_text(expr, schema)) {
            return Some(Test::Of(Leaf::new(input, relocated.ok()?)));
        }
        let of = |expr| Test::of(expr, schema, labels);
        if let Some(negation) = expr.downcast_ref::<NotExpr>() {
            return Some(Test::Not(Box::new(of(negation.arg())?)));
        }
        let binary = expr.downcast_ref::<BinaryExpr>()?;
        let both = || Some(Box::new([of(binary.left())?, of(binary.right())?]));
        match binary.op() {
            Operator::And => both().map(Test::And),
            Operator::Or => both().map(Test::Or),
            _ => None,
        }
    }

    pub(super) fn leaves(&self) -> Vec<&Leaf> {
        match self {
            Test::Of(leaf) => vec![leaf],
            Test::Not(test) => test.leaves(),
            Test::And(tests) | Test::Or(tests) => tests.iter().flat_map(Test::leaves).collect(),
        }
    }

    /// The selected rows whose outcome is `wanted`, and so is not null. `None` if an input is missing, or the test fails
    /// for some value: whether that fails the query depends on the other conditions.
    pub(super) fn select(&self, columns: &Columns, selected: &BooleanBuffer, wanted: bool) -> Option<BooleanBuffer> {
        let of = |test: &Test, selected: &BooleanBuffer| test.select(columns, selected, wanted);
        match (self, wanted) {
            (Test::Of(leaf), _) => leaf.select(columns, selected, wanted),
            (Test::Not(test), _) => test.select(columns, selected, !wanted),
            (Test::And(tests), true) | (Test::Or(tests), false) => of(&tests[1], &of(&tests[0], selected)?),
            (Test::And(tests) | Test::Or(tests), _) => Some(&of(&tests[0], selected)? | &of(&tests[1], selected)?),
        }
    }
}
