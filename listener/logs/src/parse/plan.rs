//! A log's *plan*: the facts that samples of its lines have shown, but that no single line shows. `survey` makes the
//! plan, the parser follows it, and it is stored with the position in each of the log's files.
//!
//! For example, `03/04/25` alone is ambiguous. If a sample has `24/04/25 23:59` followed by `25/04/25 00:01`, the
//! plan records that dates begin with the day.
//!
//! A plan only fills gaps. A line in a known layout, or with the usual keys, is read without the plan, so a file may
//! mix both kinds of line.
use super::head::Places;
use super::severity::Scale;
use super::time::{Order, Unordered};
use serde::{Deserialize, Deserializer, Serialize};

/// The most clues that lead to surveys until a file has grown by [`GROWTH_FACTOR`].
const CLUES_MAX: usize = 32;
/// Once a file has grown by this factor, and to at least [`RETRY_BYTES_MIN`], its clues are surveyed again.
const GROWTH_FACTOR: u64 = 4;
const RETRY_BYTES_MIN: u64 = 64 << 10;
/// The most samples that wait for more lines. Each of them is surveyed again whenever the file grows.
const OPEN_SAMPLES_MAX: usize = 8;

/// The decisions for one log. The default plan has none.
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
    /// The keys of the level, for structured lines that lack the usual keys.
    #[serde(skip_serializing_if = "is_default", alias = "severity_key", deserialize_with = "one_or_many")]
    pub(super) severity_keys: Vec<String>,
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
    /// Whether messages have a time of day without a date. In other logs, such a text is more likely a duration.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) has_clocks: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) order: Option<Choice<Order>>,
    /// The last date that was surveyed, while `order` is a guess. The step to the next date may correct the guess.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) last_date: Option<Unordered>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) scale: Option<Choice<Scale>>,
    /// The first time in the current file, if that begins with a banner of undated lines.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) first_time: Option<i64>,
    /// The checksum of the parser's settings for which the plan was made.
    #[serde(skip_serializing_if = "is_default", alias = "settled_with")]
    pub(super) settings: Option<u32>,
    /// The plan and its assumptions, described for the user.
    #[serde(skip_serializing_if = "is_default")]
    pub description: Vec<String>,
}

/// A decision, and whether it is a guess. Each line that depends on a guess is counted and reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice<T> {
    pub value: T,
    pub is_guess: bool,
}

/// How far the planning of one file has come. By default, only the sample of the file's first lines has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The offsets at which the *open* samples start: those that still lack lines. The oldest comes first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) open: Vec<u64>,
    /// How many of the open samples the plan includes, as far as they go.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) included: usize,
    /// The plan without the open samples, if it includes any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) base: Option<Box<Plan>>,
    /// The end of the last line that a survey has seen.
    #[serde(default)]
    pub(super) surveyed_until: u64,
    /// The clues that have led to a survey, and do not lead to another before the offset `retry_at`.
    #[serde(default, skip_serializing_if = "is_default")]
    tried: Vec<u32>,
    #[serde(default, skip_serializing_if = "is_default")]
    retry_at: u64,
}

impl Default for Progress {
    fn default() -> Progress {
        Progress { open: vec![0], included: 0, base: None, surveyed_until: 0, tried: Vec::new(), retry_at: 0 }
    }
}

impl Progress {
    /// Whether the message that ends at `offset` with this clue calls for a survey.
    pub(super) fn is_due(&self, clue: u32, offset: u64) -> bool {
        let is_new = self.tried.len() < CLUES_MAX && !self.tried.contains(&clue);
        (is_new || offset >= self.retry_at) && self.open.len() < OPEN_SAMPLES_MAX
    }

    /// Notes that the message that ends at `offset` with this clue has had its survey.
    pub(super) fn add_tried(&mut self, clue: u32, offset: u64) {
        if offset >= self.retry_at {
            self.tried.clear();
            self.retry_at = offset.saturating_mul(GROWTH_FACTOR).max(RETRY_BYTES_MIN);
        }
        self.tried.push(clue);
    }
}

impl Plan {
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads a list of keys, or the single key that plans used to store.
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
