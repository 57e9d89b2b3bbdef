//! Tells for which times rows have arrived, by comparing counts of each table's rows.
//!
//! A row's `received_at` would not do. Some tables lack it, and the rows of a forwarding host, or of a listener that
//! returns, become visible long after it.
//!
//! Rows are counted by *bucket*: by the second for the last minutes, and by the minute before. Each count has a serial
//! number, and a bucket has the number of the last count in which it grew.
use metlog_model::time::{DAY, MINUTE, SECOND};
use metlog_reports::range::Micros;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tallies {
    /// The number of the latest count of any table.
    pub serial: u64,
    tables: BTreeMap<String, Tally>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Tally {
    /// From this time on, a bucket is a second.
    seconds_from: Micros,
    buckets: BTreeMap<Micros, Bucket>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Bucket {
    /// The rows in the latest count.
    rows: u64,
    /// The rows in the latest count that was not partial. Rows that an outage has only hidden are not new.
    whole: u64,
    /// The serial number of the last count that found new rows.
    grew: u64,
}

/// The rows of one table, counted once.
pub(crate) struct Count {
    /// From this time on, which is a whole minute, a bucket is a second.
    pub seconds_from: Micros,
    /// The rows by the start of their bucket.
    pub rows: BTreeMap<Micros, u64>,
    pub is_partial: bool,
}

impl Tallies {
    pub(crate) fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Compares a table's count with the one before. In the first count, no row is new.
    pub(crate) fn update(&mut self, table: &str, Count { seconds_from, rows, is_partial }: Count) {
        self.serial += 1;
        let earlier = self.tables.remove(table);
        let serial = if earlier.is_some() { self.serial } else { 0 };

        let mut buckets = BTreeMap::from_iter(rows.keys().map(|start| (*start, Bucket::default())));
        for (start, old) in earlier.unwrap_or_default().buckets {
            let start = if start < seconds_from { start - start.rem_euclid(MINUTE) } else { start };
            let bucket = buckets.entry(start).or_default();
            bucket.rows += old.rows;
            bucket.whole += old.whole;
            bucket.grew = bucket.grew.max(old.grew);
        }

        buckets.retain(|start, bucket| {
            let rows = rows.get(start).copied().unwrap_or(0);
            if rows > bucket.rows && rows != bucket.whole {
                bucket.grew = serial;
            }
            bucket.rows = rows;
            if !is_partial {
                bucket.whole = rows;
            }
            bucket.rows.max(bucket.whole) > 0 && seconds_from - start < 2 * DAY
        });

        // A table that no rule reads any more is no longer counted.
        self.tables.retain(|_, tally| seconds_from - tally.seconds_from < 2 * DAY);
        self.tables.insert(table.to_owned(), Tally { seconds_from, buckets });
    }

    /// Returns the times for which rows of the table have arrived after the count with this serial number.
    pub(crate) fn grown_since(&self, table: &str, serial: u64) -> Vec<Range<Micros>> {
        let Some(Tally { seconds_from, buckets }) = self.tables.get(table) else { return Vec::new() };
        let grown = buckets.iter().filter(|(_, bucket)| bucket.grew > serial);
        grown.map(|(&start, _)| start..start + if start < *seconds_from { MINUTE } else { SECOND }).collect()
    }
}
