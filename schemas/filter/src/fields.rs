//! What a filter's words do in fields: where they match, and how a search is narrowed to the text or widened.
use crate::Filter;
use crate::anywhere::{Anywhere, Kind};
use crate::expression::Expression;
use regex::Regex;
use std::ops::Range;

pub use crate::field_values::{FUNCTION, is_label, matching};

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

/// Returns the filter with `text` in place of each `anywhere`, or `None` if it searches no fields for a word.
pub fn in_text_only(filter: &Filter) -> Option<Filter> {
    replaced(filter, &|search| {
        search.has_fields().then(|| Anywhere::new(filter.table, search.kind.clone(), &search.value))?
    })
}

/// Returns the filter with `anywhere` in place of each `any_field`, which finds only a whole value. Returns `None` if
/// the filter has no such term.
pub fn within_values(filter: &Filter) -> Option<Filter> {
    replaced(filter, &|search| {
        let Kind::Field = search.kind else { return None };
        let pattern = Regex::new(&format!("(?i){}", regex::escape(&search.value))).ok()?;
        let wider = Anywhere::new(filter.table, Kind::Contains(pattern), &search.value)?.with_fields(filter.table);
        wider.has_fields().then_some(wider)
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
            Expression::Is(..) | Expression::Extract(_) | Expression::Rotation { .. } => (),
        }
    }
    is_changed.then(|| Filter::new(filter.table, Some(wanted)))
}
