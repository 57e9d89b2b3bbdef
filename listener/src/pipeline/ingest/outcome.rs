//! The outcome of ingesting a batch, from which an input builds its response.
use crate::ledger::Totals;

/// The outcome of ingesting a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IngestOutcome {
    /// At least a part of the batch is in the journal, and all of its messages are counted.
    Journaled {
        /// The journal position at which the batch ends: see [`Syncer::synced`](crate::pipeline::Syncer::synced).
        position: u64,
        contents: Contents,
    },
    /// The batch was rejected for its content and counted, or it has only fragments of datagrams.
    NothingToJournal(Contents),
    /// The journal refused messages, which are counted as dropped. For a sender that can retry, this happens only if
    /// the journal had already accepted an earlier part of the batch.
    Dropped,
    /// The journal refused the batch, and nothing is counted. The sender has to offer the batch again.
    TryAgain,
}

/// What a batch contained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Contents {
    /// The serial number of the statsd window that may hold values from the batch.
    pub window: Option<u64>,
    pub counts: Totals,
    /// The index and reason of each rejected item. Only [`Ingest::offer_items`](super::Ingest::offer_items) fills this.
    pub rejected: Vec<(usize, &'static str)>,
}
