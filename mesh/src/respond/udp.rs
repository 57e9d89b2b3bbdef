//! The responder's UDP port, which replies to each probe of a train, and reports on request which probes have arrived.
//!
//! A reply can carry only an estimate of the probe's stay, since the kernel's send timestamp exists only after the
//! reply has left. So the responder remembers the timestamps of recent trains, and puts the exact stays in the report.
//! The prober subtracts the stays from its round-trip times.
use crate::probe::packet::{self, Head, Heard, PacketKind};
use crate::probe::socket::{Event, Stamped, wall_nanos};
use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The most trains that are remembered for a report. The oldest is forgotten first.
const TRAINS_MAX: usize = 8_192;
/// The most probes in all remembered trains together, so that long trains cannot take more than 1.3 MB.
const PROBES_MAX: usize = 10 * TRAINS_MAX;
/// The most sent datagrams that are remembered until their send timestamps arrive.
const UNSTAMPED_MAX: usize = 4_096;

/// Identifies a train by the prober's address, the prober's ID, and the train's ID.
type Key = (IpAddr, u64, u64);

/// What has been received of a train so far.
#[derive(Debug)]
struct Seen {
    /// A bit for each probe that has arrived.
    received: u64,
    /// For each probe, when it arrived and when its reply left, in ns since 1970 UTC. An unknown time is 0.
    times: Vec<(u64, u64)>,
}

/// The recent trains that a responder remembers for its reports.
#[derive(Debug, Default)]
pub(crate) struct Trains {
    seen: HashMap<Key, Seen>,
    /// The keys of `seen`, oldest first.
    order: VecDeque<Key>,
    /// The total length of the trains in `seen`, including probes that have not arrived. Each probe's header gives the
    /// length of its train.
    probes: usize,
    /// The kernel's number for the first datagram in `unstamped`. The kernel numbers sent datagrams from 0, and labels
    /// each send timestamp with that number.
    first: u32,
    /// The sent datagrams that await their timestamps: a reply's train and probe number. An entry is `None` for a
    /// report, and for a reply whose timestamp has come.
    unstamped: VecDeque<Option<(Key, u8)>>,
    /// The response that was written last, for the caller to send.
    bytes: Vec<u8>,
}

impl Trains {
    /// Handles a socket event and returns the response to send, if any.
    fn take(&mut self, event: Event<'_>) -> Option<(SocketAddr, &[u8])> {
        match event {
            Event::Sent(number, stamp) => {
                self.sent(number, stamp);
                None
            }
            Event::Received(bytes, from, stamp) => {
                let head = packet::read_head(bytes)?;
                let key = (from.ip(), head.prober, head.train);
                match head.kind {
                    PacketKind::Probe => self.probe(head, key, stamp, bytes.len())?,
                    PacketKind::Query => self.query(head, key),
                    PacketKind::Reply | PacketKind::Report => return None,
                }
                Some((from, &self.bytes))
            }
        }
    }

    /// Records a probe, and writes the reply. Returns `None` for a duplicate, because a second reply would be matched
    /// with the timestamps of the first.
    fn probe(&mut self, head: Head, key: Key, stamp: Option<u64>, payload_bytes: usize) -> Option<()> {
        let seen = self.seen.entry(key).or_insert_with(|| {
            self.order.push_back(key);
            self.probes += usize::from(head.count);
            Seen { received: 0, times: vec![(0, 0); usize::from(head.count)] }
        });
        if seen.received >> head.number & 1 == 1 {
            return None;
        }
        seen.received |= 1 << head.number;
        let now = wall_nanos();
        let came = stamp.unwrap_or(now);
        if let Some(times) = seen.times.get_mut(usize::from(head.number)) {
            *times = (came, 0);
        }
        let stay = Duration::from_nanos(now.saturating_sub(came));
        packet::write_reply(head, seen.received, Some(stay), payload_bytes, &mut self.bytes);
        self.expect(Some((key, head.number)));
        while (self.order.len() > TRAINS_MAX || self.probes > PROBES_MAX)
            && let Some(oldest) = self.order.pop_front()
        {
            self.probes -= self.seen.remove(&oldest).map_or(0, |seen| seen.times.len());
        }
        Some(())
    }

    fn query(&mut self, head: Head, key: Key) {
        let stay = |(came, left): &(u64, u64)| {
            left.checked_sub(*came).filter(|_| *came > 0 && *left > 0).map(Duration::from_nanos)
        };
        let heard = self.seen.get(&key).map_or(Heard { received: 0, stays: Vec::new() }, |seen| Heard {
            received: seen.received,
            stays: seen.times.iter().map(stay).collect(),
        });
        packet::write_report(head, &heard, &mut self.bytes);
        self.expect(None);
    }

    /// Queues the datagram that is about to be sent, to be matched with its send timestamp. `None` stands for a report.
    fn expect(&mut self, reply: Option<(Key, u8)>) {
        self.unstamped.push_back(reply);
        if self.unstamped.len() > UNSTAMPED_MAX {
            self.unstamped.pop_front();
            self.first = self.first.wrapping_add(1);
        }
    }

    /// Records when a reply left, given the kernel's number for the datagram and its send timestamp.
    fn sent(&mut self, number: u32, stamp: u64) {
        let at = number.wrapping_sub(self.first) as usize;
        let Some(reply) = self.unstamped.get_mut(at) else { return };
        let reply = reply.take();
        while self.unstamped.front().is_some_and(Option::is_none) {
            self.unstamped.pop_front();
            self.first = self.first.wrapping_add(1);
        }
        let times = reply.and_then(|(key, number)| self.seen.get_mut(&key)?.times.get_mut(usize::from(number)));
        if let Some((_, left)) = times {
            *left = stamp;
        }
    }

    /// Forgets the datagrams that await timestamps. Called after a failed send, which restarts the kernel's numbering
    /// at 0.
    fn forget_stamps(&mut self) {
        self.unstamped.clear();
        self.first = 0;
    }
}

/// Answers probes and queries for ever.
///
/// # Errors
/// If the socket cannot be waited for.
pub async fn respond(socket: &Stamped) -> std::io::Result<()> {
    let mut trains = Trains::default();
    let watched = socket.watch()?;
    loop {
        // Send each response before reading the next datagram. The wait does not distort that datagram's measurement,
        // because the kernel has already timestamped its arrival.
        let heard = watched.events(|event| {
            if is_query(&event) {
                // The report needs the timestamps of the replies that have just left.
                socket.stamps(|sent| _ = trains.take(sent));
            }
            if trains.take(event).is_some_and(|(to, bytes)| socket.send(bytes, to).is_err()) {
                trains.forget_stamps();
            }
        });
        heard.await?;
    }
}

fn is_query(event: &Event<'_>) -> bool {
    matches!(event, Event::Received(bytes, ..) if packet::read_head(bytes).is_some_and(|head| head.kind == PacketKind::Query))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(kind: PacketKind, train: u64, number: u8) -> Head {
        Head { kind, count: 3, number, prober: 7, train }
    }

    fn asked(trains: &mut Trains, head: Head, at: u64) -> (Head, Heard) {
        let mut bytes = Vec::new();
        match head.kind {
            PacketKind::Probe => packet::write_probe(head, 64, &mut bytes),
            _ => packet::write_query(head, &mut bytes),
        }
        let from = ([127, 0, 0, 1], 9).into();
        let (_, response) = trains.take(Event::Received(&bytes, from, Some(at))).unwrap();
        let head = packet::read_head(response).unwrap();
        (head, packet::read_heard(head, response).unwrap())
    }

    /// A report lists which probes arrived, and how long each stayed according to the kernel's timestamps.
    #[test]
    fn a_report_says_what_came_and_how_long_it_stayed() {
        let mut trains = Trains::default();
        asked(&mut trains, head(PacketKind::Probe, 1, 0), 1_000);
        let (reply, heard) = asked(&mut trains, head(PacketKind::Probe, 1, 2), 2_000);
        assert_eq!((reply.kind, reply.number, heard.received), (PacketKind::Reply, 2, 0b101));
        trains.take(Event::Sent(1, 2_700));
        let (_, heard) = asked(&mut trains, head(PacketKind::Query, 1, 0), 3_000);
        assert_eq!(heard, Heard { received: 0b101, stays: vec![None, None, Some(Duration::from_nanos(700))] });
        trains.take(Event::Sent(0, 1_050));
        let (_, heard) = asked(&mut trains, head(PacketKind::Query, 1, 0), 3_000);
        assert_eq!(heard.stays[0], Some(Duration::from_nanos(50)));
        let (_, heard) = asked(&mut trains, head(PacketKind::Query, 2, 0), 3_000);
        assert_eq!(heard.received, 0, "of a train that never came");
    }

    /// Whatever strangers send, the number of remembered trains is bounded.
    #[test]
    fn what_is_remembered_is_bounded() {
        let mut trains = Trains::default();
        for train in 0..TRAINS_MAX as u64 + 10 {
            asked(&mut trains, head(PacketKind::Probe, train, 0), 1);
        }
        assert_eq!((trains.seen.len(), trains.order.len()), (TRAINS_MAX, TRAINS_MAX));
        assert_eq!(trains.unstamped.len(), UNSTAMPED_MAX);
        let (_, heard) = asked(&mut trains, head(PacketKind::Query, 0, 0), 1);
        assert_eq!(heard.received, 0);
        for train in 0..TRAINS_MAX as u64 {
            asked(&mut trains, Head { count: 64, prober: 8, ..head(PacketKind::Probe, train, 0) }, 1);
        }
        assert_eq!(trains.seen.len(), PROBES_MAX / 64);
    }
}
