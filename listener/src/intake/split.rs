//! Finds the messages in an HTTP body, without copying them.
use super::failure::Failure;
use encoding_rs::{Encoding, UTF_8};
use metlog_formats::metlog_json;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Why a body cannot be split into messages.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unsplit {
    #[error("the body is empty")]
    Empty,
    #[error("the body is not a valid JSON array: {0}")]
    InvalidArray(String),
    #[error(
        "the body is not a JSON object, an array of objects or lines of objects; other logs need the parameter `format`"
    )]
    NotJson,
    #[error("a request may contain at most {0} messages")]
    TooMany(usize),
}

impl From<Unsplit> for Failure {
    fn from(unsplit: Unsplit) -> Failure {
        match unsplit {
            Unsplit::TooMany(_) => Failure::TooMany(unsplit.to_string()),
            Unsplit::Empty => Failure::Empty,
            _ => Failure::Invalid(unsplit.to_string()),
        }
    }
}

/// Converts a body to UTF-8 if its byte order mark says that it is UTF-16, as in files that Windows tools write.
pub(crate) fn to_utf8(body: Vec<u8>) -> Vec<u8> {
    match Encoding::for_bom(&body) {
        Some((encoding, _)) if encoding != UTF_8 => encoding.decode_with_bom_removal(&body).0.into_owned().into_bytes(),
        _ => body,
    }
}

/// Text without a leading byte order mark.
pub(crate) fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}

/// Splits an array, one object or lines of objects into at most `items_max` messages.
///
/// # Errors
/// If the body is empty, is not JSON, or has too many messages.
pub(super) fn messages(body: &[u8], items_max: usize) -> Result<Vec<&[u8]>, Unsplit> {
    let text = without_mark(body).trim_ascii();
    let items: Vec<_> = match text.first() {
        None => return Err(Unsplit::Empty),
        // Concatenated files may each start with a byte order mark.
        Some(b'{') => metlog_json::objects(text).map(without_mark).take(items_max + 1).collect(),
        Some(b'[') => metlog_json::first_array_items(text, items_max + 1).map_err(Unsplit::InvalidArray)?,
        Some(_) => return Err(Unsplit::NotJson),
    };
    if items.len() > items_max { Err(Unsplit::TooMany(items_max)) } else { Ok(items) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(body: &str) -> Result<Vec<&str>, Unsplit> {
        Ok(messages(body.as_bytes(), 3)?.into_iter().map(|item| std::str::from_utf8(item).unwrap()).collect())
    }

    #[test]
    fn splits_objects_lines_and_arrays() {
        assert_eq!(texts(r#" {"type":"a"} "#), Ok(vec![r#"{"type":"a"}"#]));
        assert_eq!(texts("{\"type\":\"a\"}\r\n\n{\"b\":1}\n"), Ok(vec![r#"{"type":"a"}"#, r#"{"b":1}"#]));
        assert_eq!(texts(r#"[{"type":"a"}, 3, {"b":[1]}]"#), Ok(vec![r#"{"type":"a"}"#, "3", r#"{"b":[1]}"#]));
        assert_eq!(texts("[]"), Ok(vec![]));
        for bad in ["", " \n", "x", "[1", "\"text\""] {
            assert!(texts(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn stops_at_the_item_limit() {
        assert_eq!(texts("[1,2,3,4,broken"), Err(Unsplit::TooMany(3)));
        assert_eq!(texts("{}\n{}\n{}\n{}"), Err(Unsplit::TooMany(3)));
    }

    #[test]
    fn ignores_byte_order_marks() {
        assert_eq!(texts("\u{feff}[1]"), Ok(vec!["1"]));
        assert_eq!(texts("\u{feff}{}\n\u{feff}{}"), Ok(vec!["{}", "{}"]));
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let body = "\u{feff}{\"é\":\"😀\"}".encode_utf16().flat_map(bytes).collect();
            assert_eq!(to_utf8(body), "{\"é\":\"😀\"}".as_bytes());
        }
    }
}
