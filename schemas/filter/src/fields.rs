//! What a filter's words do in fields: where they match, and how a search is narrowed to the text. Also has what
//! the engine needs to evaluate the terms about fields.
use crate::anywhere::Anywhere;
use crate::expression::Expression;
use crate::{Comparison, Filter, FilterError, parse};
use metlog_search::fields::is_id;
use metlog_search::keys::TEXT_BYTES_MIN;
use std::ops::Range;

pub use crate::expression::FieldTest;
pub use crate::field_test::BY_NAME;
pub use crate::field_value::{VALUE_BY_NAME, keys_by_name, value_sql, values_by_name};
pub use crate::field_values::{FUNCTION, is_label, matching};

impl FieldTest {
    /// Compiles a comparison whose column is a short name without a prefix, such as `route`.
    ///
    /// # Errors
    /// If the operator is negative, or the value does not suit it.
    pub fn new(comparison: &Comparison) -> Result<FieldTest, FilterError> {
        parse::field_test(&comparison.column, comparison.operator, &comparison.value)
    }
}

/// Returns the first byte range of a field's value that one of the filter's words or IDs matches, unless excluded.
pub fn place(filter: &Filter, key: &str, value: &str) -> Option<Range<usize>> {
    let mut found = Vec::new();
    let mut pending = Vec::from_iter(&filter.predicate);
    while let Some(expression) = pending.pop() {
        match expression {
            Expression::And(parts) | Expression::Or(parts) => pending.extend(parts),
            Expression::Anywhere(search) => found.extend(search.place_in_field(key, value)),
            _ => (),
        }
    }
    found.into_iter().filter(|place| !place.is_empty()).min_by_key(|place| place.start)
}

/// Returns the filter with `text` in place of each `anywhere`, or `None` if it searches no fields for a word. A search
/// for an ID stays, because the index answers it.
pub fn in_text_only(filter: &Filter) -> Option<Filter> {
    replaced(filter, &|search| {
        let is_indexed = is_id(&search.value) && search.value.len() >= TEXT_BYTES_MIN;
        let is_slow = search.has_fields() && search.has_text() && !is_indexed;
        is_slow.then(|| Anywhere::new(filter.table, search.kind.clone(), &search.value))?
    })
}

/// Returns the filter without those of its [parts](Filter::parts) that search fields for a word. The words are looked
/// for in the rows that this filter selects.
pub fn without_words(filter: &Filter) -> Filter {
    let others = filter.parts().into_iter().filter(|part| in_text_only(part).is_none());
    others.fold(Filter::all(filter.table), Filter::and)
}

/// Applies `replace` to each term that searches several columns. Returns `None` if nothing was replaced.
fn replaced(filter: &Filter, replace: &dyn Fn(&Anywhere) -> Option<Anywhere>) -> Option<Filter> {
    let mut wanted = filter.predicate.clone()?;
    let mut is_changed = false;
    let mut pending = vec![&mut wanted];
    while let Some(expression) = pending.pop() {
        match expression {
            Expression::And(parts) | Expression::Or(parts) => pending.extend(parts),
            Expression::Not(inner) => pending.push(inner),
            Expression::Anywhere(search) => {
                if let Some(new) = replace(search) {
                    *search = new;
                    is_changed = true;
                }
            }
            Expression::Is(..) | Expression::Extract(_) | Expression::Named { .. } | Expression::Shorthand { .. } => (),
        }
    }
    is_changed.then(|| Filter::new(filter.table, Some(wanted)))
}
