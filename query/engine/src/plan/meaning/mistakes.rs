//! Notes on calls that are valid, but make sense only with the meaning that they have in Hive.
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::ScalarFunction;

pub(super) fn in_call(call: &ScalarFunction) -> Option<&'static str> {
    Some(match (call.name(), call.args.get(1)?.as_literal()?) {
        ("array_element", ScalarValue::Int64(Some(0))) => "list[0] is always null: the first item is list[1].",
        ("substr", ScalarValue::Int64(Some(0))) if call.args.len() > 2 => {
            "substr(text, 0, n) gives only n - 1 characters: the first one is at 1."
        }
        ("substr", ScalarValue::Int64(Some(..0))) => {
            "substr does not count a negative start from the end: for the last characters, write right(text, n)."
        }
        (name, ScalarValue::Utf8(Some(key))) if name.starts_with("json_") && is_path(key) => {
            "A key that begins with $ is not read as a path: write get_json_object(json, '$.a.b')."
        }
        (name, ScalarValue::Utf8(Some(pattern))) if name.starts_with("regexp_") && has_escaped_class(pattern) => {
            r"'\\d' matches a backslash and a letter, since strings have no escapes: for a digit, write '\d'."
        }
        _ => return None,
    })
}

fn is_path(key: &str) -> bool {
    key.starts_with("$.") || key.starts_with("$[")
}

/// True for `\\d+`, but not for `C:\\data`.
fn has_escaped_class(pattern: &str) -> bool {
    let mut after_classes =
        pattern.split(r"\\").skip(1).filter_map(|it| it.strip_prefix(['d', 's', 'w', 'D', 'S', 'W']));
    after_classes.any(|rest| !rest.starts_with(char::is_alphanumeric))
}
