//! Recovers the error of a WHERE condition that was evaluated inside the Parquet reader.
//!
//! The reader keeps only the `Debug` text of such an error, and reports a failure to read the file. Without this
//! module, a mistake in the SQL would look like an outage of the store.
use crate::error::{Error, ErrorKind};
use arrow::error::ArrowError;
use datafusion_common::DataFusionError;

/// The error that the condition would have raised outside the reader; `None` for any other error.
pub fn recover(root: &DataFusionError) -> Option<DataFusionError> {
    let DataFusionError::ParquetError(error) = root else { return None };
    let text = error.to_string();
    let (_, debug) = text.split_once("Error evaluating filter predicate: ")?;
    let (variants, quoted) = debug.split_once('"').unwrap_or((debug, debug));
    let message = unescape(quoted);
    let known = variants.split(['(', ',']).find_map(|variant| {
        Some(match variant {
            "DivideByZero" => ArrowError::DivideByZero.into(),
            "CastError" | "ParseError" => ArrowError::CastError(message.clone()).into(),
            "ArithmeticOverflow" => ArrowError::ArithmeticOverflow(message.clone()).into(),
            "ResourcesExhausted" => DataFusionError::ResourcesExhausted(message.clone()),
            "External" if variants.contains("kind: Limit") => Error::new(ErrorKind::Limit, message.clone()).into(),
            "Internal" => DataFusionError::Internal(message.clone()),
            _ => return None,
        })
    });
    Some(known.unwrap_or(DataFusionError::Execution(message)))
}

/// Reads a string in `Debug` notation, up to its closing quote.
fn unescape(quoted: &str) -> String {
    let mut chars = quoted.chars();
    let next = || match chars.next()? {
        '"' => None,
        '\\' => match chars.next()? {
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            '0' => Some('\0'),
            'u' => {
                let digits: String = chars.by_ref().skip(1).take_while(|c| *c != '}').collect();
                char::from_u32(u32::from_str_radix(&digits, 16).ok()?)
            }
            other => Some(other),
        },
        other => Some(other),
    };
    std::iter::from_fn(next).collect()
}
