//! Reads single values from query results without loss, and renders them as table cells. 64-bit numbers keep all
//! digits, and null differs from the empty string.
use crate::text;
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{
    DataType, TimeUnit, TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType,
    TimestampSecondType,
};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use maud::{Html, ToHtml, html};
use metlog_reports::number;

/// One value of a query result.
#[derive(Debug, Clone, PartialEq)]
pub enum Cell {
    /// SQL's null.
    Null,
    /// A number as exact digits, and as the nearest `f64`.
    Number(String, f64),
    /// A timestamp in µs since 1970 UTC.
    Time(i64),
    /// A string of any of Arrow's string types.
    Text(String),
    /// Anything else, formatted as text.
    Other(String),
}

impl Cell {
    /// Reads the value in one row of a column.
    pub fn of(column: &ArrayRef, row: usize) -> Cell {
        if column.is_null(row) || *column.data_type() == DataType::Null {
            return Cell::Null;
        }
        match column.data_type() {
            DataType::Timestamp(unit, _) => Cell::Time(micros(column, *unit, row)),
            DataType::Utf8 => Cell::Text(column.as_string::<i32>().value(row).to_owned()),
            DataType::LargeUtf8 => Cell::Text(column.as_string::<i64>().value(row).to_owned()),
            DataType::Utf8View => Cell::Text(column.as_string_view().value(row).to_owned()),
            kind => {
                let written = written(column, row);
                match written.parse() {
                    Ok(number) if kind.is_numeric() => Cell::Number(written, number),
                    _ => Cell::Other(written),
                }
            }
        }
    }

    /// Returns the value if the cell is a number. A time becomes seconds since 1970.
    pub fn number(&self) -> Option<f64> {
        match self {
            Cell::Number(_, number) => Some(*number),
            Cell::Time(micros) => Some(*micros as f64 / 1e6),
            _ => None,
        }
    }

    /// Returns the value as a count. Null and negative numbers give 0.
    pub(crate) fn count(&self) -> u64 {
        self.number().unwrap_or_default() as u64
    }

    /// Returns the value in µs since 1970 UTC, if the cell is a time.
    pub fn time(&self) -> Option<i64> {
        match self {
            Cell::Time(micros) => Some(*micros),
            _ => None,
        }
    }

    /// Formats the value as plain text. Null gives an empty string.
    pub fn text(&self) -> String {
        match self {
            Cell::Null => String::new(),
            Cell::Time(micros) => number::readable(*micros),
            Cell::Number(text, _) | Cell::Text(text) | Cell::Other(text) => text.clone(),
        }
    }

    /// Renders the value with fractions rounded to two decimals or three significant digits. A tooltip has the exact
    /// number.
    pub(crate) fn show_rounded(&self) -> Html {
        match self {
            Cell::Number(digits, number) if digits.contains('.') => {
                html! { span title=(digits) { (number::decimal(*number)) } }
            }
            other => other.show(),
        }
    }

    /// Renders the exact value, and marks null and the empty string so that the two look different.
    pub fn show(&self) -> Html {
        match self {
            Cell::Null => html! { span.null { "null" } },
            Cell::Time(micros) => time(*micros),
            Cell::Number(digits, _) => html! { (digits) },
            Cell::Text(text) if text.is_empty() => html! { span.empty-text title="empty string" { "" } },
            Cell::Text(text) | Cell::Other(text) => text::cell(text),
        }
    }
}

/// Renders a time, which the browser converts to the user's time zone if that zone is selected.
pub fn time(micros: i64) -> Html {
    html! { time datetime=(number::iso(micros)) { (number::readable(micros)) } }
}

/// Like [`time`], without the fraction of a second.
pub(crate) fn to_the_second(micros: i64) -> Html {
    time(micros - micros.rem_euclid(1_000_000))
}

/// Renders a value, or a dash if it is missing.
pub(crate) fn or_dash(value: Option<impl ToHtml>) -> Html {
    value.map_or_else(|| html! { span.null { "–" } }, |value| value.to_html())
}

/// Renders a time to the second, which the browser shows as an age such as `3 min ago`.
pub(crate) fn ago(micros: i64) -> Html {
    let second = micros - micros.rem_euclid(1_000_000);
    html! { time datetime=(number::iso(second)) data-ago { (number::readable(second)) } }
}

fn written(column: &ArrayRef, row: usize) -> String {
    let options = FormatOptions::default().with_null("null");
    ArrayFormatter::try_new(column.as_ref(), &options)
        .map_or_else(|error| error.to_string(), |formatter| formatter.value(row).to_string())
}

fn micros(column: &ArrayRef, unit: TimeUnit, row: usize) -> i64 {
    match unit {
        TimeUnit::Second => column.as_primitive::<TimestampSecondType>().value(row).saturating_mul(1_000_000),
        TimeUnit::Millisecond => column.as_primitive::<TimestampMillisecondType>().value(row).saturating_mul(1_000),
        TimeUnit::Microsecond => column.as_primitive::<TimestampMicrosecondType>().value(row),
        TimeUnit::Nanosecond => column.as_primitive::<TimestampNanosecondType>().value(row) / 1_000,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Float64Array, Int64Array, StringArray, TimestampMicrosecondArray, UInt64Array};
    use std::sync::Arc;

    #[test]
    fn large_numbers_keep_their_digits_and_null_is_not_empty() {
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![Some(i64::MAX), None]));
        assert_eq!(Cell::of(&numbers, 0).show().into_string(), "9223372036854775807");
        assert!(Cell::of(&numbers, 1).show().into_string().contains("null"));
        let numbers: ArrayRef = Arc::new(UInt64Array::from(vec![u64::MAX]));
        assert_eq!(Cell::of(&numbers, 0).text(), "18446744073709551615");
        let texts: ArrayRef = Arc::new(StringArray::from(vec![Some(""), Some("null"), Some("<b>")]));
        assert!(Cell::of(&texts, 0).show().into_string().contains("empty-text"));
        assert_eq!(Cell::of(&texts, 1).show().into_string(), "null");
        assert_eq!(Cell::of(&texts, 2).show().into_string(), "&lt;b&gt;");
    }

    #[test]
    fn times_are_exact() {
        let times: ArrayRef =
            Arc::new(TimestampMicrosecondArray::from(vec![1_767_323_045_678_901]).with_timezone("UTC"));
        let shown = Cell::of(&times, 0).show().into_string();
        assert_eq!(shown, "<time datetime=\"2026-01-02T03:04:05.678901Z\">2026-01-02 03:04:05.678901</time>");
        let numbers: ArrayRef = Arc::new(Float64Array::from(vec![f64::NAN, 0.1]));
        assert_eq!(Cell::of(&numbers, 1).number(), Some(0.1));
        assert_eq!(Cell::of(&numbers, 0).text(), "NaN");
    }
}
