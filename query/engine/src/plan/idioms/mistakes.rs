//! Refuses syntax whose meaning depends on the engine that the author has in mind, and parameters without a value. Each
//! error shows the right spelling. `rules::mistakes` has those that show only in a plan.
use super::calls::{self, invalid};
use crate::error::Error;
use crate::plan::refused;
use datafusion::sql::sqlparser::ast::{AccessExpr, BinaryOperator, Expr, Function, Subscript, Value, ValueWithSpan};

/// The functions that give a list and are known from Apache Hive, where a list begins at 0.
const LISTS_OF_HIVE: [&str; 5] = ["collect_list", "collect_set", "percentile", "percentile_approx", "split"];

/// Checks the outermost operation of an expression, before its operands are translated.
pub(super) fn check(expr: &mut Expr) -> Result<(), Error> {
    match expr {
        // DataFusion would plan the query, and a scan would drop the condition.
        Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) => {
            Err(invalid(format!("the parameter {name} has no value: write a value in its place")))
        }
        Expr::BinaryOp { op: BinaryOperator::BitwiseXor, .. } => {
            Err(refused("a ^ b", "write power(a, b) for a power, or a XOR b for exclusive or"))
        }
        Expr::CompoundFieldAccess { root, access_chain } => {
            match (calls::without_parentheses(root), access_chain.first()) {
                (Expr::Function(call), Some(AccessExpr::Subscript(Subscript::Index { index: Expr::Value(_) })))
                    if LISTS_OF_HIVE.contains(&calls::name(call).as_str()) =>
                {
                    let list = format!("{}(…)", calls::name(call));
                    let instead = format!("Hive counts from 0, so write array_element({list}, n), which counts from 1");
                    Err(refused(&format!("{list}[n]"), &instead))
                }
                _ => Ok(()),
            }
        }
        Expr::Function(call) => check_pattern(call),
        _ => Ok(()),
    }
}

/// Refuses a regular expression that is escaped as in Hive, whose strings need `'\\d'` for the pattern `\d`. In the
/// functions that Hive lacks, two backslashes are suspect only before a class.
fn check_pattern(call: &mut Function) -> Result<(), Error> {
    let name = calls::name(call);
    let is_escaped = match name.as_str() {
        "regexp_extract" | "regexp_replace" => |pattern: &str| pattern.contains(r"\\"),
        other if other.starts_with("regexp_") => has_escaped_class,
        _ => return Ok(()),
    };
    if calls::arguments(call).into_iter().nth(1).and_then(calls::text_in).is_some_and(|pattern| is_escaped(pattern)) {
        let instead = r"strings have no escapes, so write '\d' for a digit, '\.' for a dot, and '\x5c' for a backslash";
        return Err(refused(&format!(r"\\ in the pattern of {name}"), instead));
    }
    Ok(())
}

/// True for `\\d+`, but not for `C:\\data`.
fn has_escaped_class(pattern: &str) -> bool {
    let mut after_classes =
        pattern.split(r"\\").skip(1).filter_map(|it| it.strip_prefix(['d', 's', 'w', 'D', 'S', 'W']));
    after_classes.any(|rest| !rest.starts_with(char::is_alphanumeric))
}
