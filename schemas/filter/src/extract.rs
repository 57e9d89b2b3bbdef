//! The fields that a filter's `extract` terms take from a message's text. An [`Extraction`] is one such term.
use crate::expression::Expression;
use crate::parse::resolved;
use crate::{Filter, as_typed, units};
use metlog_model::table::Table;

pub use crate::extraction::{EXTRACT, Extraction, FUNCTION, fields_in, sql, value};

/// Returns the fields that a filter extracts. Several templates can give the same field.
pub fn all(filter: &Filter) -> Vec<Extraction> {
    fn collect(expression: &Expression, found: &mut Vec<Extraction>) {
        match expression {
            Expression::And(parts) | Expression::Or(parts) => parts.iter().for_each(|part| collect(part, found)),
            Expression::Not(inner) => collect(inner, found),
            Expression::Extract(extraction) => found.push(extraction.clone()),
            _ => (),
        }
    }
    let mut found = Vec::new();
    filter.predicate.iter().for_each(|wanted| collect(wanted, &mut found));
    found
}

/// Returns the ways in which a filter extracts the field with this key.
pub fn of_key(filter: &Filter, key: &str) -> Vec<Extraction> {
    all(filter).into_iter().filter(|extraction| extraction.name == key).collect()
}

/// Returns the filter, whose comparisons now also see the `extractions`.
pub fn applied(mut filter: Filter, extractions: &[Extraction]) -> Filter {
    let mut pending = Vec::from_iter(&mut filter.predicate);
    while let Some(expression) = pending.pop() {
        match expression {
            Expression::And(parts) | Expression::Or(parts) => pending.extend(parts),
            Expression::Not(inner) => pending.push(inner),
            Expression::Is(column, _) => {
                let own = extractions.iter().filter(|extraction| Some(&extraction.name) == column.key.as_ref());
                column.extractions.extend(own.cloned());
            }
            Expression::Shorthand { meaning, .. } => {
                if let Some(extracted) = of_extracted(meaning, extractions) {
                    **meaning = extracted;
                }
                pending.push(meaning);
            }
            _ => (),
        }
    }
    filter
}

/// Returns what a short name means if it is that of an extracted field: a comparison of that field alone.
fn of_extracted(meaning: &Expression, extractions: &[Extraction]) -> Option<Expression> {
    let first = if let Expression::Or(parts) = meaning { parts.first()? } else { meaning };
    let Expression::Named { test, .. } = first else { return None };
    extractions.iter().find_map(|extraction| {
        let name = extraction.name.as_str();
        let in_name = units::split(name);
        let has_bound_with_unit = test.in_unit(None).is_none();
        let is_meant = name == test.name || (has_bound_with_unit && in_name?.0 == test.name);
        let own = test.in_unit(extraction.unit.or(in_name.map(|(_, unit)| unit))).filter(|_| is_meant)?;
        Some(Expression::Is(resolved(Table::Messages, &format!("fields.{name}"))?, own.into_owned()))
    })
}

/// Returns the filter for a title: without the parts that only define a field, and otherwise as it was typed.
pub fn left_out(filter: &Filter) -> Filter {
    if all(filter).is_empty() {
        return filter.clone();
    }
    let conditions = filter.parts().into_iter().filter(|part| !matches!(part.predicate, Some(Expression::Extract(_))));
    as_typed::remembered(conditions.fold(Filter::all(filter.table), Filter::and), filter.typed.as_deref())
}

#[cfg(test)]
mod tests;
