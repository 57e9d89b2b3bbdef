//! Limits on type names in a query, checked before anything recurses into them or allocates values for them.
//!
//! A deeply nested type, as in `arrow_cast(null, 'List(List(…`, would overflow the parser's stack, so nesting is
//! limited. A single value of `int[2000000000]` would take 8 GB, so types whose name sets the size of a value are
//! refused.
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{plan_datafusion_err, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::sql::sqlparser::ast::{ArrayElemTypeDef, DataType as SqlType, ExactNumberInfo};
use std::sync::Arc;

/// Maximum nesting depth of a type.
const TYPE_DEPTH_MAX: usize = 16;

/// Maximum length of a type name.
const TYPE_NAME_BYTES_MAX: usize = 1_000;

/// Checks the target type of `arrow_cast` or `arrow_try_cast`. `name` is `None` if the argument is no constant text.
pub(super) fn check_target(function: &str, name: Option<&str>) -> Result<()> {
    match name {
        Some(name) => check_name(function, name),
        None => plan_err!("{function}: the second argument must be a constant type name, such as 'Int64'"),
    }
}

fn check_name(function: &str, name: &str) -> Result<()> {
    if name.len() > TYPE_NAME_BYTES_MAX {
        return plan_err!("{function}: the type name is longer than {TYPE_NAME_BYTES_MAX} bytes");
    }
    let mut depth = 0usize;
    for byte in name.bytes() {
        match byte {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            _ => (),
        }
        if depth > TYPE_DEPTH_MAX {
            return plan_err!("{function}: the type is nested deeper than {TYPE_DEPTH_MAX} levels");
        }
    }
    let parsed: DataType = name.parse().map_err(|_| {
        plan_datafusion_err!(
            "{function}: `{name}` is not a type name; use a name returned by `arrow_typeof`, such as 'Int64'"
        )
    })?;
    check_parsed(function, &parsed)
}

/// Rejects the types that queries may not use, at any depth. The recursion is bounded, because `check_name` has already
/// limited the nesting.
fn check_parsed(function: &str, data_type: &DataType) -> Result<()> {
    match data_type {
        DataType::FixedSizeBinary(_) | DataType::FixedSizeList(..) => {
            plan_err!("{function}: fixed-size types are not available; use Binary or List")
        }
        DataType::Union(..) | DataType::RunEndEncoded(..) | DataType::ListView(_) | DataType::LargeListView(_) => {
            plan_err!("{function}: the type {data_type} is not available")
        }
        DataType::List(item) | DataType::LargeList(item) | DataType::Map(item, _) => {
            check_parsed(function, item.data_type())
        }
        DataType::Struct(fields) => fields.iter().try_for_each(|field| check_parsed(function, field.data_type())),
        DataType::Dictionary(_, value) => check_parsed(function, value),
        _ => Ok(()),
    }
}

/// Adjusts how SQL type names are planned: `int[3]` and deep nesting are refused, and `float` is a double, as in
/// PostgreSQL.
#[derive(Debug)]
pub(super) struct SqlTypes;

impl TypePlanner for SqlTypes {
    fn plan_type_field(&self, sql_type: &SqlType) -> Result<Option<FieldRef>> {
        if let SqlType::Float(precision) = sql_type {
            let is_single =
                matches!(precision, ExactNumberInfo::Precision(bits) if *bits <= f32::MANTISSA_DIGITS.into());
            let kind = if is_single { DataType::Float32 } else { DataType::Float64 };
            return Ok(Some(Arc::new(Field::new("", kind, true))));
        }
        let mut current = sql_type;
        for _ in 0..TYPE_DEPTH_MAX {
            current = match current {
                SqlType::Array(ArrayElemTypeDef::SquareBracket(_, Some(_))) => {
                    return plan_err!("fixed-size lists are not available; omit the number in []");
                }
                SqlType::Array(ArrayElemTypeDef::SquareBracket(item, None) | ArrayElemTypeDef::AngleBracket(item)) => {
                    item
                }
                _ => return Ok(None),
            };
        }
        plan_err!("the type is nested deeper than {TYPE_DEPTH_MAX} levels")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(name: &str, expected: Option<&str>) {
        let found = check_name("arrow_cast", name).map_err(|error| error.strip_backtrace());
        match (&found, expected) {
            (Ok(()), None) => (),
            (Err(error), Some(expected)) if error.contains(expected) => (),
            _ => panic!("{:.60}: {found:?}", name),
        }
    }

    #[test]
    fn names_of_types_are_bounded_before_they_are_parsed() {
        check("Int64", None);
        check("Timestamp(ns, \"UTC\")", None);
        check("Dictionary(Int32, Utf8)", None);
        check("List(List(Utf8))", None);
        check(&format!("{}Int8{}", "List(".repeat(16), ")".repeat(16)), None);
        check(&format!("{}Int8{}", "List(".repeat(17), ")".repeat(17)), Some("deeper"));
        check(&"List(".repeat(150), Some("deeper"));
        check(&"List(".repeat(920), Some("longer"));
        check("FixedSizeBinary(2000000000)", Some("fixed-size"));
        check("List(FixedSizeBinary(2000000000))", Some("fixed-size"));
        check("Int65", Some("`Int65` is not a type name"));
        check("", Some("not a type name"));
    }
}
