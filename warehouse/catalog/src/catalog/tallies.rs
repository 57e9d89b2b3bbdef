//! What a day's manifest records about [tallies](crate::tally).
//!
//! **Invariant.** A tally stays in the manifest only while each of its hours is sealed, with exactly the objects that
//! were counted.
//!
//! A tally's file is named like a daily object (see `daily`). So the code that deletes outdated daily objects deletes
//! outdated tallies too, and does so at once when rows have been erased.
use crate::layout::{Day, MergedId};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};

/// A tally as the manifest records it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredTally {
    /// The ID in the tally's file name.
    pub id: MergedId,
    /// When the tally was built, in µs.
    pub created_at: i64,
    /// The file's size in bytes.
    pub size: u64,
    /// The hours whose messages were counted, in order.
    pub hours: Vec<TalliedHour>,
    /// The numbers of the [groupings](crate::tally::Grouping) that were stored, such as by minute or by host. A
    /// grouping with too many groups is left out.
    pub groupings: Vec<i32>,
}

/// An hour as it was when its messages were counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TalliedHour {
    hour: i64,
    /// A hash of the objects that were counted, from [`super::HourTotals::digest`].
    pub digest: u64,
}

impl TalliedHour {
    /// Records an hour together with the digest of its totals.
    pub fn new(hour: Hour, digest: u64) -> TalliedHour {
        TalliedHour { hour: hour.0, digest }
    }

    /// The hour that was counted.
    pub fn hour(self) -> Hour {
        Hour(self.hour)
    }
}

impl StoredTally {
    /// The key of the tally's file.
    pub fn key(&self, day: Day) -> String {
        self.id.daily_key(Table::Messages, day, None)
    }
}
