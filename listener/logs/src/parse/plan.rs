//! A file's *plan*: the facts that a sample of its lines has shown, but that no single line shows. `survey` makes the
//! plan, the parser follows it, and it is stored with the file's position.
//!
//! For example, `03/04/25` alone is ambiguous. If the sample has `24/04/25 23:59` followed by `25/04/25 00:01`, the
//! plan records that dates begin with the day.
//!
//! A plan only fills gaps. A line in a known layout, or with the usual keys, is read without the plan, so a file may
//! mix both kinds of line.
use super::head::Places;
use super::severity::Scale;
use super::time::Order;
use serde::{Deserialize, Serialize};

/// The decisions for one file. The default plan has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) places: Places,
    /// The keys of the time, for structured lines that lack the usual keys. The first key that a line has is used.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) time_keys: Vec<Choice<String>>,
    /// The keys of the time, for text lines with a `key=TIME` that `places` cannot describe, as in CEF.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) pair_keys: Vec<Choice<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) severity_key: Option<String>,
    /// The likely key of the text. It is only suggested to the user, because as the payload its value would escape the
    /// privacy rules that name the key.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) message_key: Option<String>,
    /// Whether the text of a structured line is itself a whole log line from another program.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) has_inner_lines: bool,
    /// Whether text lines are a header followed by another program's line in JSON.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) has_json_after_header: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) order: Option<Choice<Order>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) scale: Option<Choice<Scale>>,
    /// The first time in a file that begins with a banner of undated lines.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) first_time: Option<i64>,
    /// The checksum of the parser's settings. Only set once the sample was large enough to make the plan final.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) settled_with: Option<u32>,
}

/// A decision, and whether it is a guess. Each line that depends on a guess is counted and reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice<T> {
    pub value: T,
    pub is_guess: bool,
}

impl Plan {
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }

    /// Whether the plan is final, and so is kept as the file grows.
    pub fn is_settled(&self) -> bool {
        self.settled_with.is_some()
    }

    /// Whether the order of day, month and year is a guess, which a later line may correct.
    pub fn guesses_order(&self) -> bool {
        self.order.is_some_and(|order| order.is_guess)
    }

    /// Whether both plans are sure to give the same rows. Never true with an order of dates, which can depend on when
    /// the plan was made.
    pub fn surely_reads_like(&self, other: &Plan) -> bool {
        self.order.is_none() && *self == Plan { settled_with: self.settled_with, ..other.clone() }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
