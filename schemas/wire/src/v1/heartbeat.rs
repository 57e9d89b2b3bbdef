//! The heartbeat: a datagram without messages in which a silent sender repeats how many datagrams it has sent.
//!
//! Suppose that a sender sends datagrams 0 to 4 and falls silent, and that 3 and 4 are lost. No later datagram shows
//! the gap, but a heartbeat with `next = 5` does.
//!
//! A heartbeat has no sequence number of its own, so it may be sent and lost any number of times. The heartbeat's three
//! values follow the ordinary header, where older readers skip them. Such a reader sees an empty datagram 0 from sender
//! [`HEARTBEAT_SENDER`], and counts no message, no loss and nothing rejected.
use super::Header;
use super::reader::Reader;

/// The placeholder sender in a heartbeat's header, used with sequence number 0.
pub const HEARTBEAT_SENDER: u64 = 0;

/// What a heartbeat reports about its sender. The hostname, logger, pid and key id are in the [`Header`], as in any
/// datagram. The header's `opened_at` is when the heartbeat was created.
///
/// A listener must treat a heartbeat as follows:
///
/// - Check [`Datagram::heartbeat`](super::Datagram::heartbeat) before using the header's sequence number, which in a
///   heartbeat is a placeholder.
/// - Count each missing sequence number below `next` as lost, until that datagram arrives late. The exception is the
///   notice of a move, whose header has `left_at + 1` as `dropped`: the numbers from `left_at` on went elsewhere.
/// - Never rewind the sender's sequence, and never count a heartbeat as a duplicate. A heartbeat may be repeated, may
///   be late, or may overtake the datagrams that it counts.
/// - As for any datagram, first refuse the heartbeat if a required signature is wrong, and apply the replay window if
///   the sender is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// The sender's identity, as in the headers of its ordinary datagrams.
    pub sender: u64,
    /// The sequence number of the sender's next datagram, which is the number of datagrams sent so far.
    pub next: u64,
    /// Messages and statsd values that the sender has dropped since it started, as [`Header::dropped`].
    pub dropped: u64,
}

impl Heartbeat {
    /// Reads what follows the last value of a header; `None` if the datagram is an ordinary one.
    pub(super) fn read(header: &Header<'_>, rest: &mut Reader<'_>, frames: &[u8]) -> Option<Heartbeat> {
        if header.sender != HEARTBEAT_SENDER || header.sequence != 0 || !frames.is_empty() {
            return None;
        }
        let sender = rest.u64().ok()?;
        let next = rest.u64().ok()?;
        let dropped = rest.u64().ok()?;
        Some(Heartbeat { sender, next, dropped })
    }

    /// Appends the heartbeat's three values to a header.
    pub(super) fn write(self, header: &mut Vec<u8>) {
        for value in [self.sender, self.next, self.dropped] {
            header.extend_from_slice(&value.to_le_bytes());
        }
    }
}

/// What a client adds to a [`Heartbeat`], so that a listener can give each loss its cause. Older readers skip it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Report {
    /// When the sender sent its datagram 0, in µs since 1970 UTC by the same clock as the header's `opened_at`.
    pub first_sent_at: i64,
    /// The parts of [`Heartbeat::dropped`].
    pub drops: Drops,
}

/// The messages and statsd values that a sender has dropped since it started, by cause.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Drops {
    /// The queue had no room.
    pub queue_full: u64,
    /// They fit no datagram.
    pub too_large: u64,
    /// They could not be encoded, like a timing that is no number.
    pub invalid: u64,
    /// They were statsd values in a datagram that the socket refused.
    pub refused: u64,
}

impl Drops {
    /// The names of the causes, in the order of [`Drops::counts`].
    pub const CAUSES: [&str; 4] = ["queue_full", "too_large", "invalid", "refused"];

    /// The counts, in their order on the wire.
    pub const fn counts(self) -> [u64; 4] {
        [self.queue_full, self.too_large, self.invalid, self.refused]
    }

    /// The sum of all causes.
    pub fn total(self) -> u64 {
        self.counts().into_iter().fold(0, u64::saturating_add)
    }
}

impl Report {
    /// Reads what follows a heartbeat's three values; `None` if the sender makes no report.
    pub(super) fn read(mut rest: Reader<'_>) -> Option<Report> {
        let mut next = || rest.u64().ok();
        let first_sent_at = next()? as i64;
        let drops = Drops { queue_full: next()?, too_large: next()?, invalid: next()?, refused: next()? };
        Some(Report { first_sent_at, drops })
    }

    /// Appends the report to the header of a heartbeat.
    pub(super) fn write(self, header: &mut Vec<u8>) {
        header.extend_from_slice(&self.first_sent_at.to_le_bytes());
        for count in self.drops.counts() {
            header.extend_from_slice(&count.to_le_bytes());
        }
    }
}
