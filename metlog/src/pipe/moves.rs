//! Tells a listener which datagrams went elsewhere, when a destination's hostname starts resolving to that listener.
//!
//! Suppose that datagrams 0 to 9 went to listener A, and DNS now points to listener B. Without a notice, B would see
//! datagram 10 first, and count ten as lost.
use crate::origin;
use metlog_wire::v1::Encoder;
use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};

/// The most former addresses that are remembered. At this limit, all of them are forgotten.
const ADDRESSES_MAX: usize = 256;
/// How many copies of a notice are sent, because a datagram may be lost.
const REPEATS: usize = 3;

/// The addresses that one destination has had.
#[derive(Debug)]
pub(super) struct Moves {
    encoder: Encoder,
    /// The sequence number of the next datagram.
    pub sequence: u64,
    /// For each former address, the first sequence number that was not sent there.
    left_at: HashMap<SocketAddr, u64>,
}

impl Moves {
    pub(super) fn new(encoder: Encoder) -> Moves {
        Moves { encoder, sequence: 0, left_at: HashMap::new() }
    }

    /// If the `new` socket has a different peer than the `old` one, tells the new peer which datagrams went elsewhere.
    pub(super) fn announce(&mut self, old: &UdpSocket, new: &UdpSocket) {
        let (Ok(from), Ok(to)) = (old.peer_addr(), new.peer_addr()) else { return };
        if from == to || self.sequence == 0 {
            return;
        }
        // The new peer has missed the datagrams since it was last used, or all of them if it never was.
        let left_at = self.left_at.remove(&to).unwrap_or(0);
        if self.left_at.len() >= ADDRESSES_MAX {
            self.left_at.clear();
        }
        self.left_at.insert(from, self.sequence);
        let notice = self.encoder.move_notice(origin::now(), self.sequence, left_at);
        for _ in 0..REPEATS {
            let _ = new.send(&notice);
        }
    }
}
