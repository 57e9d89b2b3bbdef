//! A log's *plan*: how to read the lines that do not explain themselves. `survey` makes the plan from samples of the
//! log's lines, the parser follows it, and it is stored with the position in each of the log's files.
//!
//! For example, `03/04/25` alone is ambiguous. If a sample has `24/04/25 23:59` followed by `25/04/25 00:01`, the
//! plan records that dates begin with the day.
//!
//! A plan only fills gaps. A line in a known layout, or with the usual keys, is read without the plan, so a file may
//! mix both kinds of line.
mod progress;

pub(crate) use progress::Progress;

use super::head::Places;
use super::severity::Scale;
use super::time::{Order, Unordered};
use serde::{Deserialize, Deserializer, Serialize};

/// The decisions for one log. The default plan has none, and only decisions that have been made are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Plan {
    /// The positions of the time and the level in text lines, as in `web1 cart TIME W slow`.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) places: Places,
    /// The keys that hold the time, such as `log_timestamp`, for structured lines that lack the usual keys. The first
    /// of these keys that gives a line a time is used.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) time_keys: Vec<Choice<String>>,
    /// The keys that hold the time in text lines whose `key=TIME` pairs come in any order, such as `rt` in CEF.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) pair_keys: Vec<Choice<String>>,
    /// The keys that hold the level, such as `sev`, for structured lines that lack the usual keys.
    #[serde(skip_serializing_if = "is_default", alias = "severity_key", deserialize_with = "one_or_many")]
    pub(super) severity_keys: Vec<String>,
    /// The key that probably holds the text, such as `summary`. The parser does not use this key, which is only
    /// suggested to the user: as the payload, the value would escape the privacy rules that name the key.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) message_key: Option<String>,
    /// Whether the text of a structured line is another program's whole line, as in `{"msg":"TIME WARN slow"}`.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) has_inner_lines: bool,
    /// Whether text lines are a header followed by another program's JSON, as in `web1 cart {"level":"warn"}`.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) has_json_after_header: bool,
    /// Whether messages have a time of day without a date. If not, a text such as `00:00:05` is taken for a duration.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) has_clocks: bool,
    /// Whether a date such as `03/04/25` begins with the month, the day or the year.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) order: Option<Choice<Order>>,
    /// The last date of the latest sample, kept while `order` is a guess. If the next sample has the following day, the
    /// number that has changed shows which one is the day.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) last_date: Option<Unordered>,
    /// The scale of levels that are numbers. For example, 30 is a warning in Python, but information in pino.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) scale: Option<Choice<Scale>>,
    /// The first time in the current file, if lines without a time precede it. Those lines are given this time.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) first_time: Option<i64>,
    /// The checksum of the parser's settings when the plan was made. A plan is dropped if the settings have changed.
    #[serde(skip_serializing_if = "is_default", alias = "settled_with")]
    pub(super) settings: Option<u32>,
    /// The plan and its assumptions, described for the user.
    #[serde(skip_serializing_if = "is_default")]
    pub description: Vec<String>,
}

/// A decision, and whether it is a guess. Each line that depends on a guess is counted and reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Choice<T> {
    pub value: T,
    pub is_guess: bool,
}

impl Plan {
    pub(crate) fn is_empty(&self) -> bool {
        is_default(self)
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads a stored list of keys. Older plans have a single key instead.
fn one_or_many<'d, D: Deserializer<'d>>(stored: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        One(String),
        Many(Vec<String>),
    }
    Ok(match Stored::deserialize(stored)? {
        Stored::One(key) => vec![key],
        Stored::Many(keys) => keys,
    })
}
