//! Why one value of the configuration is invalid.
use metlog_document::value::{ValueError, suggestion};
use metlog_model::object_path::LISTENER_BYTES_MAX;
use metlog_model::table::Table;
use metlog_store::StoreError;

/// An invalid value of a type that only the configuration uses. `ValueError` covers the general types.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidSetting {
    #[error("is not a valid regular expression: {}", last_line(.0))]
    Regex(regex::Error),
    #[error("cannot be anchored: {}", last_line(.0))]
    Unanchorable(regex::Error),
    #[error("`{pattern}`: {reason}")]
    Glob { pattern: String, reason: &'static str },
    #[error("percentiles must be from -100 to 100 and non-zero, not {0}")]
    Percentile(f64),
    #[error("may only contain \"udp\", \"tcp\", \"http\", \"grpc\" and \"icmp\", not `{0}`")]
    UnknownProbeKind(String),
    #[error("is not a table; expected one of: {}", Table::ALL.map(Table::name).join(", "))]
    UnknownTable,
    #[error("{cause}{}", suggestion(.meant.as_deref()))]
    UnknownStoreOption { cause: Box<StoreError>, meant: Option<String> },
    #[error(
        "must be 1 to {} characters from a-z A-Z 0-9 _ . (it is used in paths), such as `{valid}`",
        LISTENER_BYTES_MAX
    )]
    ListenerName { valid: String },
}

/// An environment variable with an invalid value.
#[derive(Debug, thiserror::Error)]
#[error("{name}: {cause}")]
pub struct VariableError {
    pub(in crate::config) name: &'static str,
    pub(in crate::config) cause: ValueError,
}

/// Returns only the cause of a regex error. The earlier lines of the message repeat the expression and mark a position.
fn last_line(error: &regex::Error) -> String {
    error.to_string().lines().last().unwrap_or_default().trim().trim_start_matches("error: ").to_owned()
}
