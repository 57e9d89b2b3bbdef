//! What a sample has shown about a file, beyond what each line says by itself. `survey` makes a plan, the parser
//! follows it, and it is stored with the file's position.
//!
//! A plan only fills gaps. A line in a known layout, or with the usual keys, is read by those, so a file may mix them.
use super::head::Places;
use super::severity::Scale;
use super::time::Order;
use serde::{Deserialize, Serialize};

/// The default knows nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) places: Places,
    /// The keys of structured lines that lack the usual ones. The first that a line has counts.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) time_keys: Vec<Choice<String>>,
    /// Likewise for lines of text with a `key=TIME` beyond the reach of the places, as in CEF.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) pair_keys: Vec<Choice<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) severity_key: Option<String>,
    /// It is only suggested: as the payload, its value would escape the privacy rules that name it.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) message_key: Option<String>,
    /// The text of a structured line is another program's whole line.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) has_inner_lines: bool,
    /// Lines of text end with such a line in JSON.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) has_json_after_header: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) order: Option<Choice<Order>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) scale: Option<Choice<Scale>>,
    /// The first time in a file that begins with a banner.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) first_time: Option<i64>,
    /// The checksum of the parser's settings, once the sample has been large enough.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) settled_with: Option<u32>,
}

/// A decision. Each line that depends on a guess is counted, and reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice<T> {
    pub value: T,
    pub is_guess: bool,
}

impl Plan {
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }

    /// True if it is kept as the file grows.
    pub fn is_settled(&self) -> bool {
        self.settled_with.is_some()
    }

    /// True if any further line may show the order of dates.
    pub fn guesses_order(&self) -> bool {
        self.order.is_some_and(|order| order.is_guess)
    }

    /// True if both give the same rows, whenever they were made. The order of dates can depend on that.
    pub fn surely_reads_like(&self, other: &Plan) -> bool {
        self.order.is_none() && *self == Plan { settled_with: self.settled_with, ..other.clone() }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
