//! What a manifest says about its day's [tallies](crate::tally).
//!
//! **Invariant.** A tally stays in the manifest only while each of its hours is sealed with the objects that were
//! counted. Its file is named like a daily object's, so it is deleted like one, at once after an erasure.
use crate::layout::{Day, MergedId};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};

/// A tally as the manifest records it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredTally {
    /// Names its file.
    pub id: MergedId,
    /// When it was built, in µs.
    pub created_at: i64,
    /// In bytes.
    pub size: u64,
    /// The hours whose messages it counts, in order.
    pub hours: Vec<TalliedHour>,
    /// The numbers of the groupings that it has. The others had too many groups.
    pub groupings: Vec<i32>,
}

/// An hour as it was when its messages were counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TalliedHour {
    hour: i64,
    /// Identifies its objects and their versions.
    pub digest: u64,
}

impl TalliedHour {
    /// An hour whose totals have this digest.
    pub fn new(hour: Hour, digest: u64) -> TalliedHour {
        TalliedHour { hour: hour.0, digest }
    }

    /// Which hour it is.
    pub fn hour(self) -> Hour {
        Hour(self.hour)
    }
}

impl StoredTally {
    /// The key of its file.
    pub fn key(&self, day: Day) -> String {
        self.id.daily_key(Table::Messages, day, None)
    }
}
