//! Renders possibly untrusted values as single-line text that cannot control a terminal.
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

pub use metlog_read::escape;
use metlog_read::push_escaped;

/// How many bytes of a binary value are shown.
const BINARY_BYTES_SHOWN: usize = 8;

/// The width of an escaped text in terminal columns.
pub(super) fn width(text: &str) -> usize {
    if text.is_ascii() { text.len() } else { text.width() }
}

/// Truncates to this many terminal columns, ending with `…` if anything was cut.
pub(super) fn truncate(text: &str, columns_max: usize) -> String {
    if width(text) <= columns_max {
        return text.to_owned();
    }
    let mut room = columns_max.saturating_sub(1);
    let mut cut: String = text
        .chars()
        .take_while(|c| {
            let width = c.width().unwrap_or(0);
            let fits = width <= room;
            room = room.saturating_sub(width);
            fits
        })
        .collect();
    if columns_max > 0 {
        cut.push('…');
    }
    cut
}

/// Formats the cells of one column. A null becomes an empty string.
pub(super) struct Cells<'a> {
    column: &'a ArrayRef,
    formatter: ArrayFormatter<'a>,
    /// The last cell before it was escaped.
    unescaped: String,
}

impl<'a> Cells<'a> {
    /// Prepares to format the cells of `column`.
    ///
    /// # Errors
    /// If the column has a type that cannot be shown.
    pub(super) fn new(column: &'a ArrayRef, options: &'a FormatOptions<'a>) -> Result<Cells<'a>, ArrowError> {
        Ok(Cells { column, formatter: ArrayFormatter::try_new(column, options)?, unescaped: String::new() })
    }

    /// Replaces `text` with that of one cell, which is safe to print on a terminal.
    ///
    /// # Errors
    /// If the value cannot be formatted, such as an out-of-range time.
    pub(super) fn read(&mut self, row: usize, text: &mut String) -> Result<(), ArrowError> {
        let value = match self.column.data_type() {
            DataType::Binary => self.column.as_binary_opt::<i32>().map(|values| values.value(row)),
            DataType::LargeBinary => self.column.as_binary_opt::<i64>().map(|values| values.value(row)),
            DataType::BinaryView => self.column.as_binary_view_opt().map(|values| values.value(row)),
            _ => None,
        };
        text.clear();
        match value {
            Some(_) if self.column.is_null(row) => (),
            Some(bytes) => text.push_str(&binary(bytes)),
            None => {
                self.unescaped.clear();
                self.formatter.value(row).write(&mut self.unescaped)?;
                push_escaped(&self.unescaped, text);
            }
        }
        Ok(())
    }
}

/// Abbreviates a binary value as, for example, `<1234 bytes: 0a1b…>`.
fn binary(bytes: &[u8]) -> String {
    let unit = if bytes.len() == 1 { "byte" } else { "bytes" };
    let shown = hex::encode(&bytes[..bytes.len().min(BINARY_BYTES_SHOWN)]);
    let colon = if bytes.is_empty() { "" } else { ": " };
    let more = if bytes.len() > BINARY_BYTES_SHOWN { "…" } else { "" };
    format!("<{} {unit}{colon}{shown}{more}>", bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_steers_a_terminal_is_visible() {
        for (text, expected) in [
            ("plain äöü 日本", "plain äöü 日本"),
            ("a\nb\tc", "a\\nb\\tc"),
            ("\u{1b}[31mred", "\\u{1b}[31mred"),
            ("user\u{202e}nimda", "user\\u{202e}nimda"),
            ("\u{2066}x\u{2069}\u{feff}", "\\u{2066}x\\u{2069}\\u{feff}"),
            ("a\u{200b}b\u{85}", "a\\u{200b}b\\u{85}"),
            ("👩\u{200d}🚀", "👩\u{200d}🚀"),
        ] {
            assert_eq!(escape(text), expected);
        }
    }

    #[test]
    fn texts_are_cut_to_columns_of_the_terminal() {
        for (text, columns, expected) in [
            ("abc", 3, "abc"),
            ("abcd", 3, "ab…"),
            ("日本語", 6, "日本語"),
            ("日本語", 5, "日本…"),
            ("日本語", 4, "日…"),
            ("abc", 1, "…"),
            ("abc", 0, ""),
            ("", 0, ""),
        ] {
            assert_eq!(truncate(text, columns), expected, "{text} {columns}");
            assert!(width(&truncate(text, columns)) <= columns);
        }
    }

    #[test]
    fn binary_is_short() {
        assert_eq!(binary(b""), "<0 bytes>");
        assert_eq!(binary(&[10]), "<1 byte: 0a>");
        assert_eq!(binary(&[0xff; 8]), "<8 bytes: ffffffffffffffff>");
        assert_eq!(binary(&[0x1b; 1234]), "<1234 bytes: 1b1b1b1b1b1b1b1b…>");
    }
}
