//! What a client reports: the outcome of one call, and its running totals.

/// The result of a call. Safe to ignore, because losses are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The item is queued, and is sent within 100 ms, plus up to 20 ms for a full socket or 1 s for a DNS lookup.
    Queued,
    /// A configured filter rejected the message.
    Filtered,
    /// Sampling left this value or span out.
    SampledOut,
    /// The queue was full, or the value was not finite. Counted as dropped.
    Dropped,
    /// The item is larger than a datagram may be. Counted as dropped.
    Oversize,
    /// Sending is turned off: no [`init`](crate::init), `statsd = false` or a disabled timer.
    Off,
}

/// One client's running totals in this process. A forked child starts again at zero.
///
/// Each message counted in `queued` either was sent in one of the `datagrams`, or is still in the queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Messages that entered the queue.
    pub queued: u64,
    /// statsd values that entered the queue.
    pub statsd_queued: u64,
    /// Messages that a filter rejected.
    pub filtered: u64,
    /// Messages that never reached a datagram, and statsd values that were never sent. Each datagram's header reports
    /// this count to the listener. Messages in a datagram that a socket refused are not included, because the listener
    /// sees that loss as a gap in the sequence numbers.
    pub dropped: u64,
    /// How many of `dropped` were too large for a datagram.
    pub oversize: u64,
    /// Datagrams of messages that left the queue; each goes to every destination.
    pub datagrams: u64,
    /// Datagrams of statsd lines that left the queue.
    pub statsd_datagrams: u64,
    /// Datagrams that a destination's socket refused, counted per destination.
    pub send_errors: u64,
}
