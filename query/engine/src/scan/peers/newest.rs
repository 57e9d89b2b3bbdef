//! Asks peers only for their newest rows. The rest is requested only if the newest turn out to be too few.
//!
//! Suppose that a query wants the `n` newest rows, so each peer sends its `n` newest. A peer applies only some of the
//! query's conditions, so the query may discard some of these rows, and then need rows that a peer has held back.
//!
//! Take the time of the `n`th newest row received from all peers together. No row that is held back is newer, because
//! its peer has sent `n` rows that are at least as new. So if the query has kept `n` rows from that time on, no other
//! rows are needed. With `n` = 2, and rows received for 10:03, 10:02 and 10:01:
//!
//! | the query keeps | second request |
//! |---|---|
//! | 10:03, 10:02 | none |
//! | 10:03, 10:01 | the rest, from 10:01 on |
//! | 10:03 | all the rest |
use super::{Limit, Portion};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Says whether a scan reads the peers' newest rows or the rest. It reaches the scan as an extension of DataFusion's
/// session.
#[derive(Debug)]
pub(crate) struct PeerPortion {
    pub(super) portion: Portion,
    /// Rows before this time, in µs, are not needed.
    pub(super) since: i64,
    time_column: &'static str,
    /// A min-heap with the times of the newest rows received, at most as many as the limit.
    received: Mutex<BinaryHeap<Reverse<i64>>>,
}

impl PeerPortion {
    /// Selects the newest rows of each peer, up to `limit`.
    pub(crate) fn new(time_column: &'static str, limit: Limit) -> PeerPortion {
        PeerPortion { portion: Portion::Newest(limit), since: i64::MIN, time_column, received: Mutex::default() }
    }

    /// Records the times of rows that a peer has sent.
    pub(super) fn receive(&self, rows: &RecordBatch) {
        let Portion::Newest(limit) = self.portion else { return };
        let Some(times) = rows.column_by_name(self.time_column) else { return };
        let mut received = self.received.lock();
        // The newest rows usually come last, so going backwards causes the fewest heap updates.
        for &time in times.as_primitive::<TimestampMicrosecondType>().values().iter().rev() {
            if received.len() < limit.rows {
                received.push(Reverse(time));
            } else if let Some(mut oldest) = received.peek_mut().filter(|oldest| oldest.0 < time) {
                *oldest = Reverse(time);
            }
        }
    }

    /// Returns the portion that must still be read, or `None` if the result is complete. `kept` has the times of the
    /// rows that the sort has kept.
    pub(crate) fn rest(&self, kept: &[i64]) -> Option<PeerPortion> {
        let Portion::Newest(limit) = self.portion else { return None };
        let received = self.received.lock();
        // If fewer rows than the limit have arrived in all, no peer has held any back.
        let Reverse(newest_held_back) = *received.peek().filter(|_| received.len() == limit.rows)?;
        // Once the sort has enough rows, only rows newer than its oldest can change the result.
        let since = kept.iter().copied().min().filter(|_| kept.len() >= limit.rows).unwrap_or(i64::MIN);
        let rest = PeerPortion { portion: Portion::Rest(limit), since, ..PeerPortion::new(self.time_column, limit) };
        (since < newest_held_back).then_some(rest)
    }
}
