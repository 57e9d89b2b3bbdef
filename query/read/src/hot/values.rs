//! Compiles a [`Test`], one of a query's conditions, so that it can check single values or search a whole array of
//! texts at once.
//!
//! These tests only discard rows early, and the query applies its conditions again. A value therefore passes whenever a
//! test is in doubt.
use super::pushdown::{Cast, Number, Order, Test, TextTest};
use super::text_set::TextSet;
use crate::filter::PATTERN_MEMORY_BYTES_MAX;
use arrow::array::{Array, StringArray};
use arrow::compute::kernels::cast_utils::Parser;
use arrow::datatypes::{Float64Type, Int32Type, Int64Type};
use regex::{Regex, RegexBuilder, bytes};
use std::ops::Range;

/// An equality test searches the whole array only for a value of at least this length. A shorter value occurs inside
/// too many others.
const SEARCHED_BYTES_MIN: usize = 4;

#[derive(Debug)]
pub(super) enum CompiledTest {
    IsNull,
    IsNotNull,
    Text {
        property: Property,
        /// True if texts with the property pass, and false if texts without it pass.
        is_wanted: bool,
        /// A search for a substring that every passing text has, which finds candidates quickly.
        finder: Option<bytes::Regex>,
    },
    Number(Order, Number),
    Cast(Cast, Order, Number),
}

#[derive(Debug)]
pub(super) enum Property {
    OneOf(TextSet),
    Contains(bytes::Regex),
    Matches(Regex),
    Sorts(Order, String),
}

fn finder(part: &str, ignores_case: bool) -> Option<bytes::Regex> {
    let mut builder = bytes::RegexBuilder::new(&regex::escape(part));
    builder
        .case_insensitive(ignores_case)
        .size_limit(PATTERN_MEMORY_BYTES_MAX)
        .build()
        .ok()
        .filter(|_| !part.is_empty())
}

impl CompiledTest {
    /// Compiles a test. Returns `None` if a pattern is invalid or too large.
    pub(super) fn new(test: &Test) -> Option<CompiledTest> {
        let (text, is_wanted) = match test {
            Test::IsNull => return Some(CompiledTest::IsNull),
            Test::IsNotNull => return Some(CompiledTest::IsNotNull),
            Test::Number(order, number) => return Some(CompiledTest::Number(*order, *number)),
            Test::Cast(cast, order, number) => return Some(CompiledTest::Cast(*cast, *order, *number)),
            Test::Text(text) => (text, true),
            Test::NotText(text) => (text, false),
        };
        let (property, finder) = match text {
            TextTest::OneOf(values) => {
                let only = values.first().filter(|value| values.len() == 1 && value.len() >= SEARCHED_BYTES_MIN);
                (Property::OneOf(TextSet::new(values.clone())), only.and_then(|value| finder(value, false)))
            }
            TextTest::Contains { part, ignores_case } => {
                let finder = finder(part, *ignores_case)?;
                (Property::Contains(finder.clone()), Some(finder))
            }
            TextTest::Matches(pattern) => {
                (Property::Matches(RegexBuilder::new(pattern).size_limit(PATTERN_MEMORY_BYTES_MAX).build().ok()?), None)
            }
            TextTest::Sorts(order, constant) => (Property::Sorts(*order, constant.clone()), None),
        };
        Some(CompiledTest::Text { property, is_wanted, finder: finder.filter(|_| is_wanted) })
    }

    /// True if a text or null passes. A test that is meant for numbers keeps every text.
    #[inline]
    pub(crate) fn passes_text(&self, text: Option<&str>) -> bool {
        let Some(text) = text else { return self.passes_null() };
        match self {
            CompiledTest::IsNull => false,
            CompiledTest::IsNotNull | CompiledTest::Number(..) => true,
            CompiledTest::Text { property, is_wanted, .. } => property.holds(text) == *is_wanted,
            CompiledTest::Cast(cast, order, number) => {
                let passes = match number {
                    Number::Double(_) => Float64Type::parse(text).map(|value| doubles(value, *order, *number)),
                    Number::Integer(constant) => {
                        let value =
                            if cast.is_short { Int32Type::parse(text).map(i64::from) } else { Int64Type::parse(text) };
                        value.map(|value| order.accepts(value.cmp(constant)))
                    }
                };
                passes.unwrap_or(cast.can_fail)
            }
        }
    }

    #[inline]
    pub(crate) fn passes_integer(&self, value: i64) -> bool {
        match self {
            CompiledTest::Number(order, Number::Integer(constant)) => order.accepts(value.cmp(constant)),
            _ => !self.passes_null(),
        }
    }

    #[inline]
    pub(crate) fn passes_double(&self, value: f64) -> bool {
        match self {
            CompiledTest::Number(order, number) => doubles(value, *order, *number),
            _ => !self.passes_null(),
        }
    }

    #[inline]
    pub(crate) fn passes_null(&self) -> bool {
        matches!(self, CompiledTest::IsNull)
    }

    /// Returns the indexes in `range` of the texts that pass, by searching the array's bytes as one string. Returns
    /// `None` if the test has no substring to search for.
    pub(super) fn find<'f>(
        &'f self,
        texts: &'f StringArray,
        range: Range<usize>,
    ) -> Option<impl Iterator<Item = usize> + 'f> {
        let CompiledTest::Text { finder: Some(finder), .. } = self else { return None };
        let offsets = &texts.value_offsets()[..=range.end];
        let bytes = &texts.value_data()[..offsets[range.end] as usize];
        let mut next = range.start;
        let candidates = std::iter::from_fn(move || {
            let start = finder.find_at(bytes, offsets[next] as usize)?.start();
            let is_before = |end: &i32| *end as usize <= start;
            // A frequent substring often matches in the very next text, which saves the binary search.
            let at = if is_before(&offsets[next + 1]) {
                next + offsets[next + 1..].partition_point(is_before)
            } else {
                next
            };
            next = at + 1;
            Some(at)
        });
        // A match in the joined bytes can span two texts, or be only a part of a text that must be equal. So test each.
        Some(candidates.filter(|at| self.passes_text(text_at(texts, *at))))
    }
}

impl Property {
    #[inline]
    fn holds(&self, text: &str) -> bool {
        match self {
            Property::OneOf(values) => values.contains(text),
            Property::Contains(finder) => finder.is_match(text.as_bytes()),
            Property::Matches(pattern) => pattern.is_match(text),
            Property::Sorts(order, constant) => order.accepts(text.cmp(constant)),
        }
    }
}

/// Compares doubles. A comparison with NaN, or of 0.0 with -0.0, always passes, which leaves the decision to the query.
#[inline]
fn doubles(value: f64, order: Order, constant: Number) -> bool {
    let Number::Double(bits) = constant else { return true };
    let constant = f64::from_bits(bits);
    value
        .partial_cmp(&constant)
        .is_none_or(|ordering| order.accepts(ordering) || ordering != value.total_cmp(&constant))
}

#[inline]
pub(super) fn text_at(texts: &StringArray, at: usize) -> Option<&str> {
    texts.is_valid(at).then(|| texts.value(at))
}
