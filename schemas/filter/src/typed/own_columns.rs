//! Filters rows whose columns are not known in advance, such as a report's. Each name in a search is a column.
//!
//! The columns take the place of a message's fields, so `plan:pro` is printed as `field.plan=pro`, and becomes the SQL
//! `"plan" = 'pro'`. Only `timestamp`, `token`, `tokens` and `fields.KEY` keep their meaning, for rows that have those
//! columns.
//!
//! **Invariant.** Such a filter is only printed, or turned into SQL. It cannot test rows in memory.
use super::terms::{Term, rewrite};
use super::{groups, in_fields};
use crate::column::{Column, ColumnType};
use crate::expression::{Expression, Literal, Test, Wanted};
use crate::{FILTER_BYTES_MAX, Filter, FilterError, Operator, parse, short_name, term};
use metlog_model::sql::identifier;
use metlog_model::table::Table;

impl Filter {
    /// Parses a search, as it was typed or printed, for rows whose columns are not known in advance.
    ///
    /// # Errors
    /// If the text is invalid, or has a word that compares no column.
    pub fn parse_own_columns(text: &str) -> Result<Filter, FilterError> {
        let mut predicate = parse::parse(Table::Messages, &write_out(text))?;
        predicate.iter_mut().try_for_each(read_columns)?;
        Ok(Filter::new(Table::Messages, predicate))
    }

    /// Returns the names of the columns that a filter from [`Filter::parse_own_columns`] reads.
    pub fn own_columns(&self) -> Vec<&str> {
        self.predicate.iter().flat_map(names).collect()
    }
}

/// Writes each comparison as one of a short name. Words are left unchanged.
fn write_out(typed: &str) -> String {
    let table = Table::Messages;
    let spelled = (typed.len() <= FILTER_BYTES_MAX).then(|| groups::spell_out_for(&|_| true, typed));
    let Some(Ok(spelled)) = spelled else { return typed.to_owned() };
    rewrite(table, &spelled, |term| {
        let (Term::Comparison(comparison) | Term::Spaced(comparison, _)) = term else { return None };
        let name = comparison.name.as_str();
        let is_kept = ["timestamp", "token", "tokens"].contains(&name)
            || name.starts_with("fields.")
            || name.starts_with("field.");
        if is_kept { Some(comparison.of(name)) } else { in_fields(table, comparison) }
    })
}

fn names(expression: &Expression) -> Vec<&str> {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => parts.iter().flat_map(names).collect(),
        Expression::Not(inner) => names(inner),
        Expression::Is(column, _) => vec![column.name.as_str()],
        Expression::Shorthand { column, .. } => Vec::from_iter(short_name::in_column(Table::Messages, column)),
        Expression::Anywhere(_) | Expression::Extract(_) | Expression::Named { .. } => Vec::new(),
    }
}

/// Makes each comparison of a short name test the column of that name.
fn read_columns(expression: &mut Expression) -> Result<(), FilterError> {
    match expression {
        Expression::And(parts) | Expression::Or(parts) => parts.iter_mut().try_for_each(read_columns),
        Expression::Not(inner) => read_columns(inner),
        Expression::Shorthand { column, operator, value, meaning } => {
            if let Some(name) = short_name::in_column(Table::Messages, column) {
                **meaning = compare(name, *operator, value)?;
            }
            Ok(())
        }
        Expression::Is(_, Test::Contains(word)) => {
            let example = term("type", Operator::Equal, word);
            Err(FilterError::new(0, format!("a report has no text to search: compare a column, as in {example}")))
        }
        Expression::Is(..) | Expression::Anywhere(_) | Expression::Extract(_) | Expression::Named { .. } => Ok(()),
    }
}

fn compare(name: &str, operator: Operator, value: &str) -> Result<Expression, FilterError> {
    let Wanted::Plain(test) = parse::field_test(name, operator, value)?.wanted else {
        return Err(FilterError::new(0, format!("the unit of the column `{name}` is unknown: write a plain number")));
    };
    // SQL reads a quoted value as the type of the column, so that `5` equals the decimal 5.00, but not the text `005`.
    // It does not do so for a boolean.
    let needs_text = match &test {
        Test::Equal(_) => matches!(value, "true" | "false"),
        Test::Order(_, bound) => matches!(bound, Literal::Long(_)),
        Test::Matches(_) | Test::Contains(_) => true,
    };
    let sql = if needs_text { format!("cast({} as varchar)", identifier(name)) } else { identifier(name) };
    Ok(Expression::Is(Column { is_nullable: true, ..Column::new(&sql, ColumnType::Map) }, test))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_a_column_also_after_printing() {
        for (typed, sql) in [
            ("plan:pro", r#""plan" = 'pro'"#),
            ("level=error", r#""level" = 'error'"#),
            ("pid = abc", r#""pid" = 'abc'"#),
            ("-message:x", r#"("message" is null or "message" != 'x')"#),
            ("paid=true", r#"cast("paid" as varchar) = 'true'"#),
            ("amount>=5", r#"try_cast("amount" as double) >= 5.0"#),
            ("host=web*", r#"cast("host" as varchar) ~ '^web'"#),
            ("plan in (a, b)", r#"("plan" = 'a') or ("plan" = 'b')"#),
            (r#"field."a\"b"="o'x""#, r#""a""b" = 'o''x'"#),
            ("token:cart", "array_has(tokens, 'cart')"),
            ("fields.user=7", "fields['user'] = '7'"),
        ] {
            let filter = Filter::parse_own_columns(typed).unwrap();
            assert_eq!(filter.to_sql(), sql, "{typed}");
            assert_eq!(Filter::parse_own_columns(&filter.to_string()).unwrap().to_sql(), sql, "{filter}");
        }
        assert_eq!(Filter::parse_own_columns("a=1 or not token=b").unwrap().own_columns(), ["a", "tokens"]);
    }

    #[test]
    fn words_and_units_are_refused() {
        for (typed, cause) in [("plan=pro visit", "as in type=visit"), ("took>1s", "plain number")] {
            assert!(Filter::parse_own_columns(typed).unwrap_err().message.contains(cause), "{typed}");
        }
    }
}
