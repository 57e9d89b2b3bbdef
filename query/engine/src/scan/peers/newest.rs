//! Asks peers only for their newest rows, and for the rest if those turn out to be too few.
//!
//! A peer applies only some of a query's conditions, so the query may discard rows that it sends. But none of the rows
//! that it holds back is newer than the `n`th newest of all that were received. If the query has kept `n` rows from
//! that time on, it needs no others.
use super::{Limit, Portion};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// As an extension of the session, the portion of the peers' rows that a scan reads.
#[derive(Debug)]
pub(crate) struct PeerPortion {
    pub(super) portion: Portion,
    /// Older rows are not needed.
    pub(super) since: i64,
    time_column: &'static str,
    /// The times of the newest rows that have been received, up to the limit.
    received: Mutex<BinaryHeap<Reverse<i64>>>,
}

impl PeerPortion {
    /// The newest rows of each peer.
    pub(crate) fn new(time_column: &'static str, limit: Limit) -> PeerPortion {
        PeerPortion { portion: Portion::Newest(limit), since: i64::MIN, time_column, received: Mutex::default() }
    }

    /// Takes note of rows that a peer has sent.
    pub(super) fn receive(&self, rows: &RecordBatch) {
        let Portion::Newest(limit) = self.portion else { return };
        let Some(times) = rows.column_by_name(self.time_column) else { return };
        let mut received = self.received.lock();
        // The newest rows usually come last.
        for &time in times.as_primitive::<TimestampMicrosecondType>().values().iter().rev() {
            if received.len() < limit.rows {
                received.push(Reverse(time));
            } else if let Some(mut oldest) = received.peek_mut().filter(|oldest| oldest.0 < time) {
                *oldest = Reverse(time);
            }
        }
    }

    /// What must be read as well, given the times of the rows that the sort has kept.
    pub(crate) fn rest(&self, kept: &[i64]) -> Option<PeerPortion> {
        let Portion::Newest(limit) = self.portion else { return None };
        let received = self.received.lock();
        let Reverse(newest_held_back) = *received.peek().filter(|_| received.len() == limit.rows)?;
        let since = kept.iter().copied().min().filter(|_| kept.len() >= limit.rows).unwrap_or(i64::MIN);
        let rest = PeerPortion { portion: Portion::Rest(limit), since, ..PeerPortion::new(self.time_column, limit) };
        (since < newest_held_back).then_some(rest)
    }
}
