//! Refuses syntax whose meaning depends on the engine that the author has in mind, and parameters without a value. Each
//! error shows the right spelling. `rules::mistakes` has those that show only in a plan.
use super::calls::{self, invalid};
use super::normalized;
use crate::error::Error;
use crate::plan::refused;
use datafusion::sql::sqlparser::ast::BinaryOperator::{
    BitwiseXor, PGRegexIMatch, PGRegexMatch, PGRegexNotIMatch, PGRegexNotMatch,
};
use datafusion::sql::sqlparser::ast::{
    AccessExpr, Expr, Function, Select, SelectItem, Subscript, Value, ValueWithSpan,
};
use std::collections::BTreeSet;

/// The functions that give a list and are known from Apache Hive, where a list begins at 0.
const LISTS_OF_HIVE: [&str; 5] = ["collect_list", "collect_set", "percentile", "percentile_approx", "split"];

/// Finds the mistakes of one statement, whose parts it is shown before they are translated.
#[derive(Default)]
pub(super) struct Mistakes {
    /// The aliases of the results of [`LISTS_OF_HIVE`].
    lists: BTreeSet<String>,
    /// The columns that have a constant position behind them, as in `parts[1]`.
    indexed: BTreeSet<String>,
}

impl Mistakes {
    pub(super) fn note_aliases(&mut self, select: &Select) {
        for item in &select.projection {
            if let SelectItem::ExprWithAlias { expr, alias } = item
                && list_of_hive(expr).is_some()
            {
                self.lists.insert(normalized(alias));
            }
        }
    }

    /// Checks the outermost operation of an expression.
    pub(super) fn check(&mut self, expr: &mut Expr) -> Result<(), Error> {
        match expr {
            // DataFusion would plan the query, and a scan would drop the condition.
            Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) => {
                Err(invalid(format!("the parameter {name} has no value: write a value in its place")))
            }
            Expr::BinaryOp { op: BitwiseXor, .. } => {
                Err(refused("a ^ b", "write power(a, b) for a power, or a XOR b for exclusive or"))
            }
            Expr::BinaryOp { op: PGRegexMatch | PGRegexIMatch | PGRegexNotMatch | PGRegexNotIMatch, right, .. } => {
                check_pattern("~", right, has_escaped_class)
            }
            Expr::CompoundFieldAccess { root, access_chain } => match indexed(root, access_chain) {
                Some(Expr::Identifier(column)) => {
                    self.indexed.insert(normalized(column));
                    Ok(())
                }
                other => other.and_then(list_of_hive).map_or(Ok(()), |name| Err(ambiguous(&format!("{name}(…)")))),
            },
            Expr::Function(call) => check_call(call),
            _ => Ok(()),
        }
    }

    /// Checks what shows only in the whole statement, since an alias may be used before it is defined.
    pub(super) fn finish(self) -> Result<(), Error> {
        self.lists.intersection(&self.indexed).next().map_or(Ok(()), |list| Err(ambiguous(list)))
    }
}

/// Returns the function's name if `value` is a call of one of [`LISTS_OF_HIVE`].
fn list_of_hive(value: &Expr) -> Option<String> {
    let Expr::Function(call) = calls::without_parentheses(value) else { return None };
    Some(calls::name(call)).filter(|name| LISTS_OF_HIVE.contains(&name.as_str()))
}

/// Returns what stands before the first position, if that is a constant: `parts` in `t.parts[1]`.
fn indexed<'e>(root: &'e Expr, chain: &'e [AccessExpr]) -> Option<&'e Expr> {
    match chain {
        [AccessExpr::Subscript(Subscript::Index { index: Expr::Value(_) }), ..] => Some(root),
        [AccessExpr::Dot(name), rest @ ..] => indexed(name, rest),
        _ => None,
    }
}

fn ambiguous(list: &str) -> Error {
    let instead = format!("Hive counts from 0, so write array_element({list}, n), which counts from 1");
    refused(&format!("{list}[n]"), &instead)
}

/// Checks the pattern of a function. In those that Hive lacks, two backslashes are suspect only before a class.
fn check_call(call: &mut Function) -> Result<(), Error> {
    let name = calls::name(call);
    let is_escaped = match name.as_str() {
        "regexp_extract" | "regexp_replace" => |pattern: &str| pattern.contains(r"\\"),
        other if other.starts_with("regexp_") => has_escaped_class,
        _ => return Ok(()),
    };
    calls::arguments(call).into_iter().nth(1).map_or(Ok(()), |pattern| check_pattern(&name, pattern, is_escaped))
}

/// Refuses a regular expression that is escaped as in Hive, whose strings need `'\\d'` for the pattern `\d`.
fn check_pattern(operation: &str, pattern: &mut Expr, is_escaped: fn(&str) -> bool) -> Result<(), Error> {
    if calls::text_in(pattern).is_some_and(|pattern| is_escaped(pattern)) {
        let instead = r"strings have no escapes, so write '\d' for a digit, '\.' for a dot, and '\x5c' for a backslash";
        return Err(refused(&format!(r"\\ in the pattern of {operation}"), instead));
    }
    Ok(())
}

/// True for `\\d+`, but not for `C:\\data`.
fn has_escaped_class(pattern: &str) -> bool {
    let mut after_classes =
        pattern.split(r"\\").skip(1).filter_map(|it| it.strip_prefix(['d', 's', 'w', 'D', 'S', 'W']));
    after_classes.any(|rest| !rest.starts_with(char::is_alphanumeric))
}
