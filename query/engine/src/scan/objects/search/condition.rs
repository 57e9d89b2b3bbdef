//! Recognises and evaluates conditions that can be tested on a dictionary of values instead of on each row.
//!
//! For `fields['app'] = 'shop'`, the comparison runs once per distinct value, and each row looks up the outcome by its
//! code:
//!
//! ```text
//! dictionary   cart   shop         codes   0      1     1     0
//! outcome      false  true         rows    false  true  true  false
//! ```
//!
//! DataFusion evaluates the expression on the dictionary, so any operator works as long as the condition depends on a
//! single [`Input`], such as one map entry.
//!
//! Searches in long texts are the exception, because a dictionary of whole texts would be as large as the column. The
//! dictionary then holds short *stand-ins* that give the same outcome. For `payload like '%refused%'`, every payload
//! that has the word can be replaced by `refused`, and every other payload by the empty text. Whether a stand-in is
//! valid depends on the pattern, so these searches have to be recognised specially.
use crate::scan::predicate::pattern::{Element, Needle};
use crate::scan::predicate::{Op, Predicate, Subject, physical};
use crate::walk::Walk;
use arrow::array::{Array, ArrayRef, AsArray, Float64Array, RecordBatch};
use arrow::buffer::{BooleanBuffer, Buffer};
use arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{
    BinaryExpr, CastExpr, Column as ColumnExpr, Literal, NotExpr, TryCastExpr,
};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use metlog_catalog::search::{Column, shape};
use metlog_read::fields::VALUE_BY_NAME;
use metlog_read::filter::Comparison;
use std::collections::HashMap;
use std::sync::Arc;

pub(super) type Expression = Arc<dyn PhysicalExpr>;

/// The name of the column that lists a message's tokens. This is the only list column that is loaded as a dictionary.
pub(super) const TOKENS: &str = "tokens";

/// A value that each row has, and that a search can load as a dictionary and codes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Input {
    /// `column['key']`.
    Field { column: String, key: String },
    /// Whether any field of a short name passes a comparison: see [`named`](super::named).
    Named { column: String, comparison: Comparison },
    /// `field_value(column, 'name')`: the value of the field with a short name.
    NamedValue { column: String, name: String },
    /// `column['key']` as a number. Only the object's search index provides this input.
    Number { column: String, key: String },
    /// `log_pattern(column)`: the text with its variable parts masked. Only the object's search index provides this
    /// input.
    Pattern { column: String },
    /// `exception_text(column)`: the joined values of a map's entries that describe an exception, such as
    /// `error.message`.
    Exceptions { column: String },
    /// A part of the projection that was [derived](super::derived) from another input. Conditions never use this input.
    Derived { column: String, nth: usize },
    /// Whether a map has this value under any key.
    HasValue { column: String, value: String },
    /// Whether a regular expression matches the value of one of a map's fields: see [`words`](super::words).
    HasMatch { column: String, pattern: String },
    /// A label. The values are texts, lists of texts, or numbers.
    Label { column: String, is_text: bool },
    /// A text column that is searched for a pattern, and whose texts may be replaced by stand-ins.
    ///
    /// `fits_shapes` means that the pattern gives the same outcome on the shape, so that the shape can be the stand-in.
    /// If the pattern is just a substring (`needle`), the stand-in can be the substring itself or the empty text.
    Text { column: String, fits_shapes: bool, needle: Option<Needle> },
}

/// The inputs that have been loaded. Each has a dictionary, and a code for every row of the range that is being
/// searched. A field that no row has may have no codes.
pub(super) type Columns = HashMap<Input, Column>;

impl Input {
    pub(super) fn column(&self) -> &str {
        let (Input::Field { column, .. }
        | Input::Named { column, .. }
        | Input::NamedValue { column, .. }
        | Input::Number { column, .. }
        | Input::Pattern { column }
        | Input::Exceptions { column }
        | Input::Derived { column, .. }
        | Input::HasValue { column, .. }
        | Input::HasMatch { column, .. }
        | Input::Label { column, .. }
        | Input::Text { column, .. }) = self;
        column
    }

    pub(super) fn of_label(column: &ColumnExpr, schema: &Schema, labels: &[&str]) -> Option<Input> {
        let is_text = match schema.field(column.index()).data_type() {
            DataType::Utf8 | DataType::List(_) => true,
            DataType::Int32 => false,
            _ => return None,
        };
        labels.contains(&column.name()).then(|| Input::Label { column: column.name().to_owned(), is_text })
    }

    /// Returns the input for `expr`, if `expr` is a text entry of a map, `exception_text(map)`,
    /// `field_matches(map, …)`, `field_value(map, …)` or `log_pattern(column)`.
    pub(super) fn of_field(expr: &Expression, schema: &Schema) -> Option<Input> {
        let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
        let first = call.args().first()?.downcast_ref::<ColumnExpr>()?;
        if call.name() == "log_pattern" && call.args().len() == 1 {
            return Some(Input::Pattern { column: first.name().to_owned() });
        }
        let is_map = || matches!(schema.field(first.index()).data_type(), DataType::Map(..));
        if let (VALUE_BY_NAME, [_, name]) = (call.name(), call.args()) {
            let name = name.downcast_ref::<Literal>()?.value().try_as_str()??.to_owned();
            return is_map().then(|| Input::NamedValue { column: first.name().to_owned(), name });
        }
        if let Predicate::Test(Subject::Column(column), Op::FieldMatches(comparison)) = physical::predicate(expr) {
            return is_map().then_some(Input::Named { column, comparison });
        }
        match physical::subject(expr)? {
            Subject::ExceptionText { map } if is_map() => Some(Input::Exceptions { column: map }),
            Subject::Entry { map, key } if is_map() && expr.data_type(schema).ok()? == DataType::Utf8 => {
                Some(Input::Field { column: map, key })
            }
            _ => None,
        }
    }

    /// Returns the input for `array_has(map_values(column), 'value')` or `any_field_matches(column, 'pattern')`.
    fn of_value(predicate: &Predicate, schema: &Schema) -> Option<Input> {
        let input = match predicate {
            Predicate::Test(Subject::MapValues { map }, Op::HasItem(value)) => {
                Input::HasValue { column: map.clone(), value: value.clone() }
            }
            Predicate::Test(Subject::Column(map), Op::AnyFieldMatches(pattern)) => {
                Input::HasMatch { column: map.clone(), pattern: pattern.clone() }
            }
            _ => return None,
        };
        let field = schema.field_with_name(input.column()).ok()?;
        (matches!(field.data_type(), DataType::Map(..)) && !field.is_nullable()).then_some(input)
    }

    /// Returns the input for a predicate that searches a text column for a pattern, or for the negation of such a
    /// predicate.
    fn of_text(predicate: &Predicate, schema: &Schema) -> Option<Input> {
        let (column, op) = match predicate {
            Predicate::Not(test) => return Input::of_text(test, schema),
            Predicate::Test(Subject::Column(column), op) => (column, op),
            _ => return None,
        };
        let anywhere = |text: String| vec![Element::AnyText, Element::Literal(text), Element::AnyText];
        let (parts, ignores_case, starts_word) = match op {
            Op::Like { parts, ignores_case, .. } => (parts.clone(), *ignores_case, false),
            Op::Regex { pattern, ignores_case: false } => {
                let needle = Needle::of_regex(pattern)?;
                (anywhere(needle.text), needle.ignores_case, needle.starts_word)
            }
            Op::Contains(part) => (anywhere(part.clone()), false, false),
            _ => return None,
        };
        let fits_shapes = parts.iter().all(|part| match part {
            Element::Literal(literal) => shape::preserves(literal),
            Element::AnyText => true,
            Element::AnyCharacter => false,
        });
        let needle = match parts.as_slice() {
            [Element::AnyText, Element::Literal(part), Element::AnyText] if !part.is_empty() => {
                Some(Needle { text: part.clone(), ignores_case, starts_word })
            }
            _ => None,
        };
        let is_text = schema.field_with_name(column).ok()?.data_type() == &DataType::Utf8;
        is_text.then(|| Input::Text { column: column.clone(), fits_shapes, needle })
    }
}

/// Rewrites `expr` for a batch whose columns are the fields and plain columns that `expr` reads. A field here is
/// anything that `Input::of_field` recognises, such as `fields['app']`.
///
/// `place` is called with `Ok` for each field and `Err` for each plain column, and returns the index in that batch. If
/// `place` returns `None` for a field, the field is still taken from the map.
pub(super) fn relocate(
    expr: &Expression,
    schema: &Schema,
    mut place: impl FnMut(Result<Input, &ColumnExpr>) -> Option<usize>,
) -> datafusion::error::Result<Expression> {
    replace_by_columns(expr, |node| {
        place(Input::of_field(node, schema).map(Ok).or_else(|| node.downcast_ref().map(Err))?)
    })
}

/// Replaces each outermost subexpression for which `place` returns an index by the column with that index.
pub(super) fn replace_by_columns(
    expr: &Expression,
    mut place: impl FnMut(&Expression) -> Option<usize>,
) -> datafusion::error::Result<Expression> {
    let relocated = Arc::clone(expr).rewrite_down(|node| {
        Ok(match place(&node) {
            Some(at) => {
                Transformed::new(Arc::new(ColumnExpr::new(&at.to_string(), at)) as _, true, TreeNodeRecursion::Jump)
            }
            None => Transformed::no(node),
        })
    });
    Ok(relocated?.data)
}

/// A test of a single input. In `expr`, the input is column 0.
pub(super) struct Leaf {
    pub(super) input: Input,
    expr: Expression,
    /// The same test on [`Input::Number`], if the expression uses the field only in casts to a number. For
    /// `cast(fields['ms'] as double) > 5`, this test compares the numbers that the index stores, and parses no text.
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

    /// Returns, for each value, whether the test evaluates to `wanted`. A null outcome gives false. Returns `None` if
    /// the evaluation fails.
    fn outcomes(&self, values: ArrayRef, wanted: bool) -> Option<Vec<bool>> {
        let count = values.len();
        let batch = RecordBatch::try_from_iter([("0", values)]).ok()?;
        let outcomes = self.expr.evaluate(&batch).ok()?.into_array(count).ok()?;
        Some(outcomes.as_boolean_opt()?.iter().map(|outcome| outcome == Some(wanted)).collect())
    }

    /// Returns true if none of `values` passes the test.
    pub(super) fn rules_out(&self, values: ArrayRef) -> bool {
        self.outcomes(values, true).is_some_and(|outcomes| !outcomes.contains(&true))
    }

    /// Returns true if the test is a comparison such as `> 5` that no number within `bounds` passes. For `<`, `<=`, `>`
    /// and `>=`, it is enough to try the two bounds.
    pub(super) fn rules_out_between(&self, bounds: [f64; 2]) -> bool {
        let is_monotonic = self.expr.downcast_ref::<BinaryExpr>().is_some_and(|it| {
            matches!(it.op(), Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq)
                && it.left().is::<ColumnExpr>()
                && it.right().is::<Literal>()
        });
        is_monotonic && self.rules_out(Arc::new(Float64Array::from(bounds.to_vec())))
    }

    /// Like [`Test::select`], for one test. The test runs on the dictionary, and each row looks up its outcome.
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

/// Packs the outcomes of up to 64 codes into a word, with the first code in the lowest bit.
fn outcome_bits(codes: &[u32], outcomes: &[bool]) -> u64 {
    let mut bytes = [0; 64];
    bytes.iter_mut().zip(codes).for_each(|(byte, code)| *byte = u8::from(outcomes[*code as usize]));
    // The multiplication gathers the lowest bit of each of the eight bytes into the top byte, which is faster than
    // shifting the bits in one by one.
    let pack = |eight: &[u8; 8]| u64::from_le_bytes(*eight).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    bytes.as_chunks().0.iter().rev().fold(0, |word, eight| word << 8 | pack(eight))
}

/// Replaces each cast of the column to `double` by the column itself. Returns `None` if the expression also uses the
/// column without such a cast.
fn without_casts(expr: &Expression) -> Option<Expression> {
    let mut needs_text = false;
    let replaced = Arc::clone(expr).rewrite_down(|node| {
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

/// A condition, expressed as a Boolean combination of tests on single inputs.
pub(super) enum Test {
    Of(Leaf),
    Not(Box<Test>),
    And(Box<[Test; 2]>),
    Or(Box<[Test; 2]>),
}

impl Test {
    /// Splits a condition into tests on single inputs. Returns `None` if the condition needs a value that is not an
    /// [`Input`]. `labels` are the columns with few distinct values.
    pub(super) fn from_expr(expr: &Expression, schema: &Schema, labels: &[&str]) -> Option<Test> {
        let predicate = physical::predicate(expr);
        if let Some(input) = Input::of_value(&predicate, schema) {
            return Some(Test::Of(Leaf::new(input, Arc::new(ColumnExpr::new("0", 0)))));
        }
        // Rewrite the condition to read column 0, and list what it reads. If that is a single input, the whole
        // condition is one test. Otherwise, split the condition at its `NOT`, `AND` or `OR`.
        let mut inputs = Vec::new();
        let relocated = relocate(expr, schema, |leaf| {
            inputs.push(leaf.map_or_else(|column| Input::of_label(column, schema, labels), Some));
            Some(0)
        });
        inputs.dedup();
        let only_input = inputs.pop().flatten().filter(|_| inputs.is_empty());
        if let Some(input) = only_input.or_else(|| Input::of_text(&predicate, schema)) {
            return Some(Test::Of(Leaf::new(input, relocated.ok()?)));
        }
        let of = |expr| Test::from_expr(expr, schema, labels);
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

    /// Returns the `selected` rows for which the condition evaluates to `wanted`, which excludes null outcomes.
    ///
    /// Returns `None` if an input is missing, or if evaluation fails for some value. Such a failure is not reported
    /// here, because other conditions may exclude the rows that have the value.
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
