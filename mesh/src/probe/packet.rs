//! The probe datagrams that a prober and a responder exchange. Numbers are little-endian.
//!
//! Each probe of a train gets a reply. After the train, the prober sends a query, and the responder reports which
//! probes have arrived. That gives the direction of each loss: if a probe without a reply has arrived, the reply was
//! lost, and otherwise the probe was.
//!
//! A response is never longer than its request. So an attacker who sends requests with a victim's address as the source
//! cannot make the responder multiply the traffic.
//!
//! | bytes | content |
//! |---|---|
//! | 4 | `MLP1` |
//! | 1 | kind: 1 probe, 2 reply, 3 query, 4 report |
//! | 1 | number of probes in the train, 1 to 64 |
//! | 1 | number of this probe, from 0; 0 in queries and reports |
//! | 1 | 0 |
//! | 8 | the prober's ID, which is random for each process |
//! | 8 | the train's ID, which is random so that only the target can reply |
//! | 8 | in replies and reports: a bit for each probe that the responder has received |
//! | 4 each | the ns from receiving a probe to replying, or all bits set if unknown; one in a reply, all in a report |
use std::time::Duration;

/// The most probes in a train. A reply or report has one bit for each.
pub(crate) const TRAIN_MAX: u8 = 64;
/// The smallest payload of a probe. A reply needs this many bytes, and may not be longer than its probe.
pub(crate) const PAYLOAD_BYTES_MIN: usize = HEADER_BYTES + 8 + 4;

const MAGIC: [u8; 4] = *b"MLP1";
const HEADER_BYTES: usize = 24;
const UNKNOWN: u32 = u32::MAX;

/// The datagram type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PacketKind {
    /// Asks for a reply.
    Probe,
    /// Responds to a probe.
    Reply,
    /// Asks for a report.
    Query,
    /// Reports on a train.
    Report,
}

/// The header of each datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// Whether the datagram is a probe, a reply, a query or a report.
    pub kind: PacketKind,
    /// The number of probes in the train.
    pub count: u8,
    /// This probe's index.
    pub number: u8,
    /// The ID of the probing process, which chooses the ID at random.
    pub prober: u64,
    /// The train's random ID, by which the prober matches responses to the train.
    pub train: u64,
}

/// The body of a reply or a report: which probes of the train have reached the responder, and how long they stayed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heard {
    /// A bit for each probe that the responder has received.
    pub received: u64,
    /// A probe's *stay* is the time from its arrival until its reply leaves; `None` if unknown. A report has the stay
    /// of every probe, and a reply only that of the probe that it answers.
    pub stays: Vec<Option<Duration>>,
}

/// The length of a report on a train of this many probes. A query is padded to the same length, so that the report is
/// no longer than the query.
fn report_bytes(count: u8) -> usize {
    HEADER_BYTES + 8 + 4 * usize::from(count)
}

fn write_head(head: Head, bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.extend_from_slice(&MAGIC);
    let kind = match head.kind {
        PacketKind::Probe => 1,
        PacketKind::Reply => 2,
        PacketKind::Query => 3,
        PacketKind::Report => 4,
    };
    bytes.extend_from_slice(&[kind, head.count, head.number, 0]);
    bytes.extend_from_slice(&head.prober.to_le_bytes());
    bytes.extend_from_slice(&head.train.to_le_bytes());
}

fn write_stay(stay: Option<Duration>, bytes: &mut Vec<u8>) {
    let nanos = stay.map_or(UNKNOWN, |stay| u32::try_from(stay.as_nanos()).unwrap_or(UNKNOWN - 1));
    bytes.extend_from_slice(&nanos.to_le_bytes());
}

/// Writes a probe of this size.
pub(crate) fn write_probe(head: Head, payload_bytes: usize, bytes: &mut Vec<u8>) {
    write_head(Head { kind: PacketKind::Probe, ..head }, bytes);
    bytes.resize(payload_bytes.max(PAYLOAD_BYTES_MIN), 0);
}

/// Writes the reply to a probe, with the same length.
pub(crate) fn write_reply(
    head: Head,
    received: u64,
    stay: Option<Duration>,
    payload_bytes: usize,
    bytes: &mut Vec<u8>,
) {
    write_head(Head { kind: PacketKind::Reply, ..head }, bytes);
    bytes.extend_from_slice(&received.to_le_bytes());
    write_stay(stay, bytes);
    bytes.resize(payload_bytes, 0);
}

/// Writes the query about a train.
pub(crate) fn write_query(head: Head, bytes: &mut Vec<u8>) {
    write_head(Head { kind: PacketKind::Query, number: 0, ..head }, bytes);
    bytes.resize(report_bytes(head.count), 0);
}

/// Writes a report.
pub(crate) fn write_report(head: Head, heard: &Heard, bytes: &mut Vec<u8>) {
    write_head(Head { kind: PacketKind::Report, number: 0, ..head }, bytes);
    bytes.extend_from_slice(&heard.received.to_le_bytes());
    for at in 0..usize::from(head.count) {
        write_stay(heard.stays.get(at).copied().flatten(), bytes);
    }
}

/// Reads the header; `None` if the datagram is not of this protocol, is too short, or has an invalid header.
pub(crate) fn read_head(bytes: &[u8]) -> Option<Head> {
    let head = bytes.get(..HEADER_BYTES).filter(|head| head.starts_with(&MAGIC))?;
    let count = head[5];
    let number = head[6];
    let (kind, least) = match head[4] {
        1 => (PacketKind::Probe, PAYLOAD_BYTES_MIN),
        2 => (PacketKind::Reply, PAYLOAD_BYTES_MIN),
        3 => (PacketKind::Query, report_bytes(count)),
        4 => (PacketKind::Report, report_bytes(count)),
        _ => return None,
    };
    let is_whole = bytes.len() >= least && (1..=TRAIN_MAX).contains(&count) && number < count;
    let number_of = |at: usize| head.get(at..at + 8).and_then(|part| part.try_into().ok()).map(u64::from_le_bytes);
    is_whole.then_some(Head { kind, count, number, prober: number_of(8)?, train: number_of(16)? })
}

/// Reads the body of a reply or report, given its header.
pub(crate) fn read_heard(head: Head, bytes: &[u8]) -> Option<Heard> {
    let rest = bytes.get(HEADER_BYTES..)?;
    let (received, rest) = rest.split_first_chunk::<8>()?;
    let stays = if head.kind == PacketKind::Report { usize::from(head.count) } else { 1 };
    let stay = |bytes: &[u8; 4]| {
        let nanos = u32::from_le_bytes(*bytes);
        (nanos != UNKNOWN).then(|| Duration::from_nanos(nanos.into()))
    };
    Some(Heard {
        received: u64::from_le_bytes(*received),
        stays: rest.as_chunks::<4>().0.iter().take(stays).map(stay).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Packets decode to what was encoded, and a response is never longer than its request.
        #[test]
        fn what_is_written_is_read(
            count in 1..=TRAIN_MAX, number in any::<u8>(), prober in any::<u64>(), train in any::<u64>(),
            received in any::<u64>(), payload in 0..1_400_usize,
            stays in prop::collection::vec(prop::option::of(0..u32::MAX), 64),
        ) {
            let head = Head { kind: PacketKind::Probe, count, number: number % count, prober, train };
            let stays: Vec<_> = stays.iter().map(|stay| stay.map(|nanos| Duration::from_nanos(nanos.into()))).collect();
            let mut asked = Vec::new();
            let mut said = Vec::new();
            write_probe(head, payload, &mut asked);
            prop_assert_eq!(read_head(&asked), Some(head));
            write_reply(head, received, stays[0], asked.len(), &mut said);
            prop_assert_eq!(said.len(), asked.len());
            let reply = read_head(&said).unwrap();
            prop_assert_eq!(reply, Head { kind: PacketKind::Reply, ..head });
            prop_assert_eq!(read_heard(reply, &said), Some(Heard { received, stays: stays[..1].to_vec() }));
            write_query(head, &mut asked);
            let heard = Heard { received, stays: stays[..usize::from(count)].to_vec() };
            write_report(read_head(&asked).unwrap(), &heard, &mut said);
            prop_assert_eq!(said.len(), asked.len());
            prop_assert_eq!(read_heard(read_head(&said).unwrap(), &said), Some(heard));
        }

        #[test]
        fn any_bytes_are_read_without_harm(bytes in prop::collection::vec(any::<u8>(), 0..400), kind in 0..6_u8) {
            let mut bytes = bytes;
            if bytes.len() > 5 {
                bytes[..4].copy_from_slice(&MAGIC);
                bytes[4] = kind;
            }
            if let Some(head) = read_head(&bytes) {
                read_heard(head, &bytes);
            }
        }
    }
}
