//! The metrics that the listener exposes about itself at `/metrics`, each documented on its variant of `Metric`.
use metlog_runtime::exposition;

/// A metric at `/metrics`. Those ending in `_total` count from the data folder's creation, unless stated otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Metric {
    /// Messages received, valid or not; a statsd value is one.
    Received,
    /// Messages refused permanently, by `reason`.
    Rejected,
    /// Messages refused because the disk or its budget was full. Should be zero; alert on it.
    Dropped,
    /// Messages in the store, acknowledged.
    Stored,
    /// Messages on disk in `set_aside`, for an operator. Should be zero; alert on it.
    SetAside,
    /// Messages set aside that were journaled but whose files are gone. Should be zero; alert on it.
    Missing,
    /// Messages in the journal, on the way to the store.
    Held,
    /// Datagrams that never arrived, according to the senders' sequence numbers. Should be zero.
    Lost,
    /// Messages that clients dropped before sending. Should be zero.
    DroppedByClients,
    /// Datagrams that the kernel dropped at a `socket` since the process started. Should be zero.
    KernelDropped,
    /// Bytes of receive buffer that the kernel granted to a `socket`.
    ReceiveBuffer,
    /// Journal size on disk, in bytes.
    JournalBytes,
    /// Journal segments, including the one being written.
    JournalSegments,
    /// 1 while the disk or its budget refuses messages, else 0.
    JournalFailing,
    /// Partly written records found at the end of the journal at this start-up.
    TornTails,
    /// Unreadable journal records since the data folder was created. Should be zero.
    CorruptRecords,
    /// Completely unreadable journal segments found at this start-up. Should be zero.
    UnreadableSegments,
    /// Series in memory.
    Series,
    /// Values refused because there were too many series or tags, by `name`; `*` stands for the rest.
    SeriesOverflow,
    /// Senders of wire datagrams in memory.
    Senders,
    /// Batches delivered to a `sink` since the process started.
    SinkBatches,
    /// Messages or metrics delivered to a `sink` since the process started.
    SinkWritten,
    /// Messages that a `sink` refused permanently since the process started. Should be zero.
    SinkSetAside,
    /// Failed attempts by a `sink` since the process started.
    SinkFailures,
    /// 1 while a `sink` is failing, else 0. Alert if it persists.
    SinkFailing,
    /// The memory budget, `limits.memory`, in bytes.
    MemoryBudget,
    /// Bytes of the memory budget that are in use, by `use`.
    MemoryUsed,
    /// Refusals due to an exhausted memory budget since the process started, by `use`. Should be zero.
    MemoryRefused,
}

impl Metric {
    /// All metrics.
    pub const ALL: [Metric; 28] = [
        Metric::Received,
        Metric::Rejected,
        Metric::Dropped,
        Metric::Stored,
        Metric::SetAside,
        Metric::Missing,
        Metric::Held,
        Metric::Lost,
        Metric::DroppedByClients,
        Metric::KernelDropped,
        Metric::ReceiveBuffer,
        Metric::JournalBytes,
        Metric::JournalSegments,
        Metric::JournalFailing,
        Metric::TornTails,
        Metric::CorruptRecords,
        Metric::UnreadableSegments,
        Metric::Series,
        Metric::SeriesOverflow,
        Metric::Senders,
        Metric::SinkBatches,
        Metric::SinkWritten,
        Metric::SinkSetAside,
        Metric::SinkFailures,
        Metric::SinkFailing,
        Metric::MemoryBudget,
        Metric::MemoryUsed,
        Metric::MemoryRefused,
    ];

    /// The metric's name, which is a stable API.
    pub const fn name(self) -> &'static str {
        match self {
            Metric::Received => "metlog_messages_received_total",
            Metric::Rejected => "metlog_messages_rejected_total",
            Metric::Dropped => "metlog_messages_dropped_total",
            Metric::Stored => "metlog_messages_stored_total",
            Metric::SetAside => "metlog_messages_set_aside_total",
            Metric::Missing => "metlog_messages_missing_total",
            Metric::Held => "metlog_messages_held",
            Metric::Lost => "metlog_datagrams_lost_total",
            Metric::DroppedByClients => "metlog_messages_dropped_by_clients_total",
            Metric::KernelDropped => "metlog_socket_dropped_total",
            Metric::ReceiveBuffer => "metlog_socket_receive_buffer_bytes",
            Metric::JournalBytes => "metlog_journal_bytes",
            Metric::JournalSegments => "metlog_journal_segments",
            Metric::JournalFailing => "metlog_journal_failing",
            Metric::TornTails => "metlog_journal_torn_tails",
            Metric::CorruptRecords => "metlog_journal_corrupt_records_total",
            Metric::UnreadableSegments => "metlog_journal_unreadable_segments",
            Metric::Series => "metlog_series",
            Metric::SeriesOverflow => "metlog_series_overflow_total",
            Metric::Senders => "metlog_senders",
            Metric::SinkBatches => "metlog_sink_batches_total",
            Metric::SinkWritten => "metlog_sink_written_total",
            Metric::SinkSetAside => "metlog_sink_set_aside_total",
            Metric::SinkFailures => "metlog_sink_failures_total",
            Metric::SinkFailing => "metlog_sink_failing",
            Metric::MemoryBudget => "metlog_memory_budget_bytes",
            Metric::MemoryUsed => "metlog_memory_used_bytes",
            Metric::MemoryRefused => "metlog_memory_refused_total",
        }
    }
}

/// The metric that counts the messages that rules have dropped, by `rule`.
pub(crate) const FILTERED: &str = "metlog_messages_filtered_total";

/// The metric that counts the requests that were refused since the process started, by `reason`.
pub(crate) const REQUESTS_REFUSED: &str = "metlog_requests_refused_total";

/// The metric that counts the idle gauges whose value was forgotten for lack of room.
pub(crate) const GAUGES_FORGOTTEN: &str = "metlog_gauges_forgotten_total";

/// Builds a page of metrics in Prometheus's text format, version 0.0.4.
#[derive(Debug, Default)]
pub struct Exposition(pub(crate) exposition::Exposition);

impl Exposition {
    /// Adds a metric's values, each with a label if the metric has one.
    pub fn metric(&mut self, metric: Metric, values: impl IntoIterator<Item = (Option<(&'static str, String)>, u64)>) {
        self.0.metric(metric.name(), values);
    }

    /// Adds one metric with one value.
    pub fn value(&mut self, metric: Metric, value: u64) {
        self.metric(metric, [(None, value)]);
    }

    /// Returns the text of the page.
    pub fn finish(self) -> String {
        self.0.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_its_line_in_the_manual() {
        let manual = std::fs::read_to_string("../docs/reference/monitoring.md").unwrap();
        for name in Metric::ALL.map(Metric::name).into_iter().chain([FILTERED, GAUGES_FORGOTTEN, REQUESTS_REFUSED]) {
            // Match the whole name, with or without labels: some names are prefixes of others.
            let is_documented = manual.contains(&format!("`{name}`")) || manual.contains(&format!("`{name}{{"));
            assert!(is_documented, "{name} is not in docs/reference/monitoring.md");
        }
    }
}
