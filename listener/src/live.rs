//! Broadcasts rows to live readers, such as a live tail, as the rows arrive. A slow reader misses some rows, and is
//! told how many per table.
use arrow::array::RecordBatch;
use metlog_model::streams::{Measured, Meter, expand};
use metlog_model::table::{Table, TableMap};
use metlog_runtime::budget::{Budget, Reservation, Use};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

/// Batches buffered for a live reader; one that falls further behind misses some.
const LIVE_BATCHES: usize = 64;

/// Newly arrived rows of a table.
#[derive(Debug, Clone)]
pub struct LiveRows {
    /// The table that the rows belong to.
    pub table: Table,
    /// The rows, with the table's full schema.
    pub batch: RecordBatch,
}

/// An event for a live reader.
#[derive(Debug, Clone)]
pub enum LiveEvent {
    /// New rows have arrived.
    Rows(LiveRows),
    /// The reader was too slow, and has missed rows.
    Missed {
        /// The number of missed batches, across all tables.
        batches: u64,
        /// The number of missed rows in each table.
        rows: TableMap<u64>,
    },
}

/// Sends rows to all readers.
#[derive(Debug)]
pub(crate) struct Broadcast {
    sender: broadcast::Sender<Sent>,
    /// The number of rows per table that arrived while there was a subscriber.
    rows: TableMap<AtomicU64>,
    /// The number of batches that arrived while there was a subscriber.
    batches: AtomicU64,
    budget: Budget,
}

/// A batch in the channel, with the counts from which a reader works out what it has missed.
#[derive(Debug, Clone)]
struct Sent {
    rows: LiveRows,
    /// Rows per table sent before this batch.
    rows_before: TableMap<u64>,
    /// The number of batches sent before this batch.
    batches_before: u64,
    /// The rows' memory reservation, kept until the last reader has taken them.
    _reservation: Arc<Reservation>,
}

impl Broadcast {
    pub(crate) fn new(budget: Budget) -> Broadcast {
        let sender = broadcast::Sender::new(LIVE_BATCHES);
        Broadcast { sender, rows: TableMap::default(), batches: 0.into(), budget }
    }

    pub(crate) fn has_readers(&self) -> bool {
        self.sender.receiver_count() > 0
    }

    /// Sends a batch to all readers. Calls must not overlap, so that the counts are in the same order as the batches.
    pub(crate) fn send(&self, table: Table, batch: &RecordBatch) {
        if self.has_readers() {
            let rows_before = self.counts();
            self.rows[table].fetch_add(batch.num_rows() as u64, Ordering::Relaxed);
            let batches_before = self.batches.fetch_add(1, Ordering::Relaxed);
            // If there is no memory for a batch, all readers miss it, and the next batch reports that.
            let Measured { held, shared } = Meter::default().add(batch);
            let Some(reservation) = self.budget.reserve(Use::Live, (held + shared) as u64) else { return };
            let Ok(batch) = expand(batch) else { return };
            let rows = LiveRows { table, batch };
            let _ = self.sender.send(Sent { rows, rows_before, batches_before, _reservation: Arc::new(reservation) });
        }
    }

    pub(crate) fn subscribe(&self) -> Live {
        let receiver = self.sender.subscribe();
        let batches_seen = self.batches.load(Ordering::Relaxed);
        Live { receiver, rows_seen: self.counts(), batches_seen, pending: None }
    }

    fn counts(&self) -> TableMap<u64> {
        TableMap::of(|table| self.rows[table].load(Ordering::Relaxed))
    }
}

/// A reader of live rows.
#[derive(Debug)]
pub struct Live {
    receiver: broadcast::Receiver<Sent>,
    /// The number of rows per table that were sent up to the reader's position.
    rows_seen: TableMap<u64>,
    /// The number of batches that were sent up to the reader's position.
    batches_seen: u64,
    /// The rows that follow a [`LiveEvent::Missed`], which the next call returns.
    pending: Option<LiveRows>,
}

impl Live {
    /// The next rows, or what was missed before them; `None` once the listener has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<LiveEvent> {
        if let Some(rows) = self.pending.take() {
            return Some(LiveEvent::Rows(rows));
        }
        loop {
            match self.receiver.recv().await {
                Ok(Sent { rows, rows_before, batches_before, .. }) => {
                    let rows_seen = self.rows_seen;
                    let missed_batches = batches_before.saturating_sub(self.batches_seen);
                    self.batches_seen = batches_before + 1;
                    self.rows_seen = rows_before;
                    self.rows_seen[rows.table] += rows.batch.num_rows() as u64;
                    if missed_batches == 0 {
                        return Some(LiveEvent::Rows(rows));
                    }
                    self.pending = Some(rows);
                    let missed = TableMap::of(|table| rows_before[table].saturating_sub(rows_seen[table]));
                    return Some(LiveEvent::Missed { batches: missed_batches, rows: missed });
                }
                // The counts in the next batch show how many were missed.
                Err(RecvError::Lagged(_)) => (),
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::rows::MessageRows;
    use metlog_model::wire::Message;

    fn messages(count: usize) -> RecordBatch {
        let mut rows = MessageRows::default();
        (0..count).for_each(|_| rows.push_message(&Message::default(), 0));
        rows.finish().unwrap()
    }

    #[tokio::test]
    async fn a_slow_reader_learns_how_many_rows_it_missed() {
        let broadcast = Broadcast::new(Budget::default());
        broadcast.send(Table::Messages, &messages(1_000));
        assert!(!broadcast.has_readers());
        let mut slow = broadcast.subscribe();
        let mut fast = broadcast.subscribe();
        let empty = RecordBatch::new_empty(Table::Metrics.schema());
        for at in 0..LIVE_BATCHES + 10 {
            broadcast.send(Table::Messages, &messages(at));
            broadcast.send(Table::Metrics, &empty);
            let Some(LiveEvent::Rows(rows)) = fast.next().await else { panic!("nothing is missed") };
            assert_eq!(rows.batch.num_rows(), at);
            assert!(matches!(fast.next().await, Some(LiveEvent::Rows(rows)) if rows.table == Table::Metrics));
        }
        let Some(LiveEvent::Missed { batches, rows }) = slow.next().await else { panic!("it is too slow") };
        let kept = LIVE_BATCHES / 2;
        let missed = LIVE_BATCHES + 10 - kept;
        assert_eq!(batches as usize, 2 * missed);
        assert_eq!(rows[Table::Messages] as usize, (0..missed).sum::<usize>());
        assert_eq!(rows[Table::Metrics], 0);
        let mut left = 0;
        while let Ok(Some(event)) = tokio::time::timeout(std::time::Duration::ZERO, slow.next()).await {
            let LiveEvent::Rows(rows) = event else { panic!("nothing more is missed") };
            left += rows.batch.num_rows();
        }
        assert_eq!(left, (missed..LIVE_BATCHES + 10).sum::<usize>());
        drop(broadcast);
        assert!(slow.next().await.is_none());
    }
}
