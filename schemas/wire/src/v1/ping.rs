//! The frames in which the mesh sends its results. A `Ping` summarises the probes between a pair of nodes during one
//! interval, and a `Probe` describes a single probe.
//!
//! Both types borrow their strings, so the same types serve for encoding and for decoding.
//!
//! ```text
//! Ping    flags, time, the pair's seven names, 17 numbers, sketch
//! Probe   flags, time, the pair's seven names, outcome, the probe's own flags, 8 numbers
//! ```
//!
//! Numbers are varints. The time is relative to `opened_at`, the time in the datagram's header, and is zigzag-encoded
//! because the difference may be negative. A `Room` is the free space of the datagram that is being written.
use super::encoder::Room;
use super::reader::Reader;
use super::{Frame, Header, Refusal, unzigzag, utf8, zigzag};

/// The frame flag that marks a mesh result, unless the span flag is also set.
pub(super) const FRAME_PING: u8 = 0b1000_0000;
/// The frame flag that marks a [`Probe`] rather than a [`Ping`].
const PING_SINGLE: u8 = 0b0000_0001;
const FLAGS_KNOWN: u8 = FRAME_PING | PING_SINGLE;
/// A probe's flag: the round trip was measured.
const PROBE_RTT: u64 = 1;
/// A probe's flag: one of the hosts delayed the probe.
const PROBE_HOST_LATE: u64 = 2;
const PROBE_FLAGS: u64 = PROBE_RTT | PROBE_HOST_LATE;

/// The probing node, the probed node, and the kind of probe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pair<'a> {
    /// The name of the probing node. Each name in a pair has at most [`NAME_BYTES_MAX`](crate::limits::NAME_BYTES_MAX)
    /// bytes.
    pub source: &'a str,
    /// The source's zone. Zones and racks may be empty.
    pub source_zone: &'a str,
    /// The source's rack.
    pub source_rack: &'a str,
    /// The probed node.
    pub target: &'a str,
    /// The target's zone.
    pub target_zone: &'a str,
    /// The target's rack.
    pub target_rack: &'a str,
    /// The kind of probe: `udp`, `tcp`, …
    pub kind: &'a str,
}

/// A pair's result for one probe kind and interval.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ping<'a> {
    /// Start of the interval, µs since 1970 UTC.
    pub timestamp: i64,
    /// The interval's length, µs.
    pub interval: u64,
    /// The nodes and probe kind.
    pub pair: Pair<'a>,
    /// Probe payload size in bytes.
    pub payload_bytes: u64,
    /// Source port; 0 if there were several or none.
    pub source_port: u64,
    /// Number of the interval since the agent started.
    pub sequence: u64,
    /// Probes sent.
    pub sent: u64,
    /// Probes that got a reply.
    pub received: u64,
    /// Probes (connections, for `tcp`) with a loss on the forward path.
    pub lost_forward: u64,
    /// Probes (connections, for `tcp`) with a loss on the return path.
    pub lost_reverse: u64,
    /// Probes (connections, for `tcp`) with a loss in an unknown direction.
    pub lost_unknown: u64,
    /// Probes that timed out.
    pub timeouts: u64,
    /// Probes that were refused: the host is up, but nothing is listening.
    pub refused: u64,
    /// SYNs that the kernel retransmitted.
    pub syn_retransmits: u64,
    /// Probes delayed by either host itself.
    pub host_late: u64,
    /// Measured round trips, excluding late probes and connections that retransmitted a SYN.
    pub rtt_count: u64,
    /// Shortest round trip, µs. If none was measured, this is 0, as are `rtt_max` and `rtt_sum`.
    pub rtt_min: u64,
    /// Longest round trip, µs.
    pub rtt_max: u64,
    /// Sum of the round trips, µs.
    pub rtt_sum: u64,
    /// A DDSketch (a compact histogram) of the round trips in µs, encoded as in the table `metrics`; empty if there are
    /// none.
    pub sketch: &'a [u8],
}

/// A single probe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Probe<'a> {
    /// When the probe was sent, µs since 1970 UTC.
    pub timestamp: i64,
    /// The nodes and probe kind.
    pub pair: Pair<'a>,
    /// The probe's payload size in bytes.
    pub payload_bytes: u64,
    /// Source port; 0 if the probe has none.
    pub source_port: u64,
    /// The interval that the probe belongs to, as [`Ping::sequence`].
    pub sequence: u64,
    /// The probe's zero-based index among those of its interval.
    pub number: u64,
    /// The probe's outcome: `received`, `lost_forward`, `lost_reverse`, `lost_unknown`, `refused`, `failed`, or
    /// `black_hole` if the target answers only on other source ports.
    pub outcome: &'a str,
    /// Round trip, µs; `None`: not measured.
    pub rtt: Option<u64>,
    /// SYNs that the kernel retransmitted.
    pub syn_retransmits: u64,
    /// True if either host delayed the probe.
    pub host_late: bool,
    /// The delay that the source host caused, in µs.
    pub source_late: u64,
    /// The delay that the target host caused, in µs; 0 if unknown.
    pub target_late: u64,
}

impl Pair<'_> {
    fn put(&self, room: &mut Room<'_>) -> Option<()> {
        let Pair { source, source_zone, source_rack, target, target_zone, target_rack, kind } = *self;
        for name in [source, source_zone, source_rack, target, target_zone, target_rack, kind] {
            room.name(name)?;
        }
        Some(())
    }
}

impl Ping<'_> {
    /// Writes the result's frame, without the length in front. Returns `None` if the frame does not fit.
    pub(super) fn put(&self, opened_at: i64, room: &mut Room<'_>) -> Option<()> {
        room.byte(FRAME_PING)?;
        room.varint(zigzag(self.timestamp.saturating_sub(opened_at)))?;
        self.pair.put(room)?;
        let numbers = [
            self.interval,
            self.payload_bytes,
            self.source_port,
            self.sequence,
            self.sent,
            self.received,
            self.lost_forward,
            self.lost_reverse,
            self.lost_unknown,
            self.timeouts,
            self.refused,
            self.syn_retransmits,
            self.host_late,
            self.rtt_count,
            self.rtt_min,
            self.rtt_max,
            self.rtt_sum,
            self.sketch.len() as u64,
        ];
        room.varints(&numbers)?;
        room.bytes(self.sketch)
    }
}

impl Probe<'_> {
    /// Writes the probe's frame, without the length in front. Returns `None` if the frame does not fit.
    pub(super) fn put(&self, opened_at: i64, room: &mut Room<'_>) -> Option<()> {
        room.byte(FRAME_PING | PING_SINGLE)?;
        room.varint(zigzag(self.timestamp.saturating_sub(opened_at)))?;
        self.pair.put(room)?;
        room.name(self.outcome)?;
        let flag = |present: bool, flag: u64| if present { flag } else { 0 };
        let flags = flag(self.rtt.is_some(), PROBE_RTT) | flag(self.host_late, PROBE_HOST_LATE);
        room.varints(&[flags, self.payload_bytes, self.source_port, self.sequence, self.number])?;
        room.varints(&[self.rtt.unwrap_or_default(), self.syn_retransmits, self.source_late, self.target_late])
    }
}

/// Reads a frame with the [`FRAME_PING`] bit. Bytes after the frame's last value are ignored.
pub(super) fn read<'a>(body: &'a [u8], header: &Header<'a>) -> Result<Frame<'a>, Refusal> {
    let mut reader = Reader::new(body);
    let flags = reader.byte()?;
    if flags & !FLAGS_KNOWN != 0 {
        return Err(Refusal::UnknownVersion);
    }
    let timestamp = header.opened_at.saturating_add(unzigzag(reader.varint()?));
    let mut names = PairNames::default();
    for name in &mut names {
        *name = reader.name()?;
    }
    if flags & PING_SINGLE == 0 {
        read_ping(&mut reader, timestamp, names).map(Frame::Ping)
    } else {
        read_probe(&mut reader, timestamp, names).map(Frame::Probe)
    }
}

/// The fields of a [`Pair`], before they are checked to be UTF-8. That check comes after the whole frame has been read,
/// so that a truncated frame is always refused as truncated.
type PairNames<'a> = [&'a [u8]; 7];

fn checked_pair(names: PairNames<'_>) -> Result<Pair<'_>, Refusal> {
    let [source, source_zone, source_rack, target, target_zone, target_rack, kind] = names;
    Ok(Pair {
        source: utf8(source)?,
        source_zone: utf8(source_zone)?,
        source_rack: utf8(source_rack)?,
        target: utf8(target)?,
        target_zone: utf8(target_zone)?,
        target_rack: utf8(target_rack)?,
        kind: utf8(kind)?,
    })
}

fn read_varints<const N: usize>(reader: &mut Reader<'_>) -> Result<[u64; N], Refusal> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = reader.varint()?;
    }
    Ok(numbers)
}

fn read_ping<'a>(reader: &mut Reader<'a>, timestamp: i64, names: PairNames<'a>) -> Result<Ping<'a>, Refusal> {
    let [interval, payload_bytes, source_port, sequence] = read_varints(reader)?;
    let [sent, received, lost_forward, lost_reverse, lost_unknown] = read_varints(reader)?;
    let [timeouts, refused, syn_retransmits, host_late] = read_varints(reader)?;
    let [rtt_count, rtt_min, rtt_max, rtt_sum] = read_varints(reader)?;
    // `text` reads a length and that many bytes, which need not be UTF-8.
    let sketch = reader.text()?;
    Ok(Ping {
        timestamp,
        interval,
        pair: checked_pair(names)?,
        payload_bytes,
        source_port,
        sequence,
        sent,
        received,
        lost_forward,
        lost_reverse,
        lost_unknown,
        timeouts,
        refused,
        syn_retransmits,
        host_late,
        rtt_count,
        rtt_min,
        rtt_max,
        rtt_sum,
        sketch,
    })
}

fn read_probe<'a>(reader: &mut Reader<'a>, timestamp: i64, names: PairNames<'a>) -> Result<Probe<'a>, Refusal> {
    let outcome = reader.name()?;
    let [flags, payload_bytes, source_port, sequence, number] = read_varints(reader)?;
    let [rtt, syn_retransmits, source_late, target_late] = read_varints(reader)?;
    if flags & !PROBE_FLAGS != 0 {
        return Err(Refusal::UnknownVersion);
    }
    Ok(Probe {
        timestamp,
        pair: checked_pair(names)?,
        payload_bytes,
        source_port,
        sequence,
        number,
        outcome: utf8(outcome)?,
        rtt: (flags & PROBE_RTT != 0).then_some(rtt),
        syn_retransmits,
        host_late: flags & PROBE_HOST_LATE != 0,
        source_late,
        target_late,
    })
}
