//! Parses the filters that decide which stored rows are deleted.
//!
//! The language accepts nearly any text: `type:order` searches the payload, and `type=a,b` asks for the type `a,b`. A
//! search then shows its author that something is wrong. Deleted rows do not, so such texts are refused here, each with
//! the way to say either thing that it may have meant.
use crate::column::ColumnType;
use crate::expression::{Expression, Literal, Test};
use crate::text::{comparison, in_quotes, written};
use crate::words::{Piece, cut};
use crate::{Filter, FilterError, Operator};
use metlog_model::table::Table;

/// A pattern that matches all of these is taken to match any text.
const TEXTS: [&str; 4] = [
    "a",
    "0",
    "\u{1}",
    "abcdefghijklmnopqrstuvwxyz ABCDEFGHIJKLMNOPQRSTUVWXYZ 0123456789 !\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~",
];

impl Filter {
    /// Like [`Filter::parse`], but also refuses a filter that is unlikely to select what its author meant.
    ///
    /// # Errors
    /// If the text is invalid, looks like another syntax, or selects all rows or none.
    pub fn parse_strictly(table: Table, text: &str) -> Result<Filter, FilterError> {
        let filter = Filter::parse(table, text)?;
        let has_groups = cut(text)?.iter().any(|(_, piece)| *piece == Piece::Open);

        let problem = match &filter.predicate {
            None => Some(everything()),
            Some(predicate) => {
                let in_node = |node| in_term(node, table, text).or_else(|| in_combination(node, has_groups));
                predicate.nodes().into_iter().find_map(in_node).or_else(|| in_reach(predicate))
            }
        };
        problem.map_or(Ok(filter), |message| Err(FilterError::new(0, message)))
    }
}

fn everything() -> String {
    "it selects every row, which is what the table's own time is for".to_owned()
}

/// The problem of a single term of the filter `text`.
fn in_term(node: &Expression, table: Table, text: &str) -> Option<String> {
    match node {
        Expression::Is(column, Test::Contains(word)) => {
            let quoted = in_quotes(word);
            let name = &column.name;
            return (word.contains('=') || !text.contains(&quoted)).then(|| {
                format!("`{word}` names no column: write COLUMN=VALUE without spaces, or {name}~{quoted} to search")
            });
        }
        // The totals and gauges of a series are read from its earlier rows.
        Expression::Is(column, _)
            if matches!(table, Table::Metrics | Table::Samples)
                && matches!(column.kind, ColumnType::Whole | ColumnType::Number | ColumnType::Time) =>
        {
            return Some(format!("`{}` would take single values out of a series: select whole series", column.name));
        }
        _ => (),
    }

    let term = comparison(node).filter(|term| term.operator == Operator::Equal)?;
    let value = &term.value;
    let quoted = in_quotes(value);
    let is_odd =
        value.is_empty() || value.starts_with(['=', '<', '>', '~', '!', '\'']) || value.contains(['*', ',', '|']);
    (is_odd && !text.contains(&quoted)).then(|| {
        format!(
            "`{}` is compared with the very text {quoted}: use `or` for several values, `~` for a pattern, or double \
             quotes if this is meant",
            term.column
        )
    })
}

/// The problem of terms that are joined by `and` or `or`.
fn in_combination(node: &Expression, has_groups: bool) -> Option<String> {
    match node {
        Expression::And(parts) => {
            let column = with_two_values(parts.iter())?;
            Some(format!("no row has two values in `{column}`: join them with `or`"))
        }
        Expression::Or(parts) if !has_groups && parts.iter().any(|part| matches!(part, Expression::And(_))) => {
            Some(format!("it means `{}`: write the parentheses that you mean", written(node)))
        }
        Expression::Or(parts) => {
            let negated = parts.iter().filter_map(|part| match part {
                Expression::Not(inner) => Some(&**inner),
                _ => None,
            });
            let column = with_two_values(negated)?;
            Some(format!("every row differs from one of two values in `{column}`: join them with `and`"))
        }
        _ => None,
    }
}

/// The column that two of these terms compare with different values, if a row has only one value there.
fn with_two_values<'e>(terms: impl Iterator<Item = &'e Expression>) -> Option<String> {
    let is_single =
        |term: &&Expression| matches!(term, Expression::Is(at, Test::Equal(_)) if at.kind != ColumnType::List);
    let terms = Vec::from_iter(terms.filter(is_single).filter_map(comparison));
    let first = terms.iter().find(|one| terms.iter().any(|two| one.column == two.column && one.value != two.value))?;
    Some(first.column.clone())
}

/// The problem of a filter that selects far more than it seems to, or nothing.
fn in_reach(predicate: &Expression) -> Option<String> {
    match predicate.outcome(&of_any_row) {
        Some(true) => return Some(everything()),
        Some(false) => return Some("it selects no row".to_owned()),
        None => (),
    }

    // `fields.user~""` asks whether the field exists, so its author has thought of the rows without it.
    let without_fields = |term: &Expression| match term {
        Expression::Is(_, Test::Matches(pattern)) if pattern.as_str().is_empty() => None,
        Expression::Is(column, _) if column.key.is_some() => Some(false),
        Expression::Named { .. } => Some(false),
        _ => of_any_row(term),
    };
    (predicate.outcome(&without_fields) == Some(true)).then(|| {
        "it also selects every row that lacks the key: name a type or a service too, or require the key, as in \
         `fields.plan~\"\"`"
            .to_owned()
    })
}

/// The outcome of a term, if it is the same for all rows.
fn of_any_row(term: &Expression) -> Option<bool> {
    let Expression::Is(column, test) = term else { return None };
    match test {
        Test::Order(order, Literal::Whole(bound)) if column.name == "severity" => {
            let [least, most] = [0_i64, 7].map(|severity| order.allows(severity.cmp(bound)));
            (least == most).then_some(least)
        }
        Test::Matches(_) | Test::Contains(_) if column.kind == ColumnType::Text && !column.is_nullable => {
            (test.passes("") && TEXTS.iter().all(|text| test.passes(text))).then_some(true)
        }
        _ => None,
    }
}
