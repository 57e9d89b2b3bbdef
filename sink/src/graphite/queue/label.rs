//! What is known of a part of the queue without reading it, and the file name that says so.
use metlog_model::time::{SECOND, rfc3339};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The version of the files: carbon's plaintext lines, compressed with zstd.
const EXTENSION: &str = ".v1.zst";

/// The times of some points, in seconds since 1970 UTC. Both ends are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Times {
    pub first: i64,
    pub last: i64,
}

impl Times {
    /// From the earliest of these seconds to the latest.
    pub fn from_seconds(seconds: impl IntoIterator<Item = i64>) -> Option<Times> {
        seconds.into_iter().map(|at| Times { first: at, last: at }).reduce(Times::join)
    }

    pub fn join(self, other: Times) -> Times {
        Times { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |seconds: i64| rfc3339(seconds.saturating_mul(SECOND)).replace(".000000", "");
        write!(f, "from {} to {}", text(self.first), text(self.last))
    }
}

/// How far a part has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// This process has not sent it.
    Unsent,
    /// It was sent, and carbon may not have read it.
    Sent,
    /// It was sent to a receiver that confirms nothing. It is kept in case that turns out to have been an outage.
    Written,
    /// Carbon has read it.
    Read,
    /// Carbon has read it, but may have crashed since. It is delivered once more, and then removed.
    Repeat,
}

impl Stage {
    fn word(self) -> &'static str {
        match self {
            Stage::Unsent | Stage::Sent => "waiting",
            Stage::Written => "written",
            Stage::Read => "read",
            Stage::Repeat => "repeat",
        }
    }
}

/// Describes a part: the lines of a window, or some of a large one's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Label {
    /// The journal segment that it came from.
    pub segment: u64,
    pub times: Times,
    /// The size of its lines.
    pub bytes: u64,
    /// The statsd values that count as delivered with it.
    pub values: u64,
}

impl Label {
    pub fn file_name(&self, id: u64, stage: Stage) -> String {
        let Label { segment, times: Times { first, last }, bytes, values } = self;
        let state = stage.word();
        format!("{state}_{id}_{segment}_{first}_{last}_{bytes}_{values}{EXTENSION}")
    }

    /// The label, the part's ID, and its stage; `None` for any other file.
    pub fn from_file_name(name: &str) -> Option<(Label, u64, Stage)> {
        let fields: Vec<&str> = name.strip_suffix(EXTENSION)?.split('_').collect();
        let [state, id, segment, first, last, bytes, values] = fields[..] else { return None };
        let stages = [Stage::Unsent, Stage::Written, Stage::Read, Stage::Repeat];
        let stage = stages.into_iter().find(|stage| stage.word() == state)?;
        let label = Label {
            segment: segment.parse().ok()?,
            times: Times { first: first.parse().ok()?, last: last.parse().ok()? },
            bytes: bytes.parse().ok()?,
            values: values.parse().ok()?,
        };
        Some((label, id.parse().ok()?, stage))
    }
}
