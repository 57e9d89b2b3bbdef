//! The texts of literals, and times as people write them, where Arrow's parser wants more.
use datafusion::logical_expr::{Expr, lit};

/// The form of a time up to its minutes, with 0 for any digit.
const TO_THE_MINUTE: &str = "0000-00-00 00:00";

pub(crate) fn text(literal: &Expr) -> Option<&str> {
    literal.as_literal()?.try_as_str().flatten()
}

/// The literal `'2019-01-22 00:28:00+01'` for `'2019-01-22 00:28+01'`; `None` for anything but a time without seconds.
pub(super) fn with_seconds(literal: &Expr) -> Option<Expr> {
    let text = text(literal)?;
    let (time, zone) = text.split_at_checked(TO_THE_MINUTE.len())?;
    let fits = |(found, expected): (char, char)| match expected {
        '0' => found.is_ascii_digit(),
        ' ' => matches!(found, ' ' | 'T' | 't'),
        _ => found == expected,
    };
    let is_zone = zone.is_empty() || zone.starts_with([' ', '+', '-', 'Z', 'z']);
    (is_zone && time.chars().zip(TO_THE_MINUTE.chars()).all(fits)).then(|| lit(format!("{time}:00{zone}")))
}
