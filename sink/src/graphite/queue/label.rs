//! The file names of the Graphite queue. A parcel's name has all that the queue needs to know without reading the file:
//!
//! ```text
//! <stage>_<ID>_<segment>_<first time>_<last time>_<bytes>_<values>.v1.zst
//! waiting_12_7_1767322810_1767322810_5300_24.v1.zst
//! ```
use metlog_model::time::{SECOND, rfc3339};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The extension, with the version of the files' format: carbon's plaintext lines, compressed with zstd.
const EXTENSION: &str = ".v1.zst";

/// The time range of a set of points, in seconds since 1970 UTC. Both ends are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Times {
    pub first: i64,
    pub last: i64,
}

impl Times {
    /// The range from the earliest to the latest of the given times; `None` if there are no times.
    pub(crate) fn from_seconds(seconds: impl IntoIterator<Item = i64>) -> Option<Times> {
        seconds.into_iter().map(|at| Times { first: at, last: at }).reduce(Times::join)
    }

    pub(super) fn join(self, other: Times) -> Times {
        Times { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} to {}", rfc3339_seconds(self.first), rfc3339_seconds(self.last))
    }
}

/// Formats seconds since 1970 UTC without a fraction.
pub(crate) fn rfc3339_seconds(seconds: i64) -> String {
    rfc3339(seconds.saturating_mul(SECOND)).replace(".000000", "")
}

/// The delivery status of a parcel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The parcel is to be sent, for the first time or again.
    Waiting,
    /// The parcel is in the current batch.
    Sending,
    /// The parcel was sent to a receiver that never closes. The parcel counts as delivered, with a warning that carbon
    /// may lack it, and is sent again if the receiver ever confirms a batch.
    Written,
    /// Carbon has read the parcel, or the parcel is noted as in doubt. The file is kept only while a restart could
    /// replay the parcel's window from the journal, so that the window is not queued twice.
    Read,
}

impl Stage {
    /// Whether the parcel does not count as delivered yet.
    pub(super) fn is_waiting(self) -> bool {
        matches!(self, Stage::Waiting | Stage::Sending)
    }
}

/// The description of a parcel that is kept in its file name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Label {
    /// The journal segment that the parcel came from.
    pub segment: u64,
    pub times: Times,
    /// The size of the parcel's lines.
    pub bytes: u64,
    /// The number of statsd values that count as delivered once the parcel is delivered.
    pub values: u64,
}

impl Label {
    pub(super) fn file_name(&self, id: u64, stage: Stage) -> String {
        let Label { segment, times: Times { first, last }, bytes, values } = self;
        let state = match stage {
            Stage::Waiting => "waiting",
            Stage::Sending => "sending",
            Stage::Written => "written",
            Stage::Read => "read",
        };
        format!("{state}_{id}_{segment}_{first}_{last}_{bytes}_{values}{EXTENSION}")
    }

    /// Parses a file name into the label, the parcel's ID and its stage. Returns `None` for a file that is not a
    /// parcel.
    pub(crate) fn from_file_name(name: &str) -> Option<(Label, u64, Stage)> {
        let fields: Vec<&str> = name.strip_suffix(EXTENSION)?.split('_').collect();
        let [state, id, segment, first, last, bytes, values] = fields[..] else { return None };
        let stage = match state {
            "waiting" => Stage::Waiting,
            "sending" => Stage::Sending,
            // `repeat` marks a parcel that carbon read shortly before a connection broke.
            "written" | "repeat" => Stage::Written,
            "read" => Stage::Read,
            _ => return None,
        };
        let label = Label {
            segment: segment.parse().ok()?,
            times: Times { first: first.parse().ok()?, last: last.parse().ok()? },
            bytes: bytes.parse().ok()?,
            values: values.parse().ok()?,
        };
        Some((label, id.parse().ok()?, stage))
    }
}
