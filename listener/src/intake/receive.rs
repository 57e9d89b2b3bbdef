//! The receive loop of a datagram socket: reads datagrams in batches, and passes each batch straight to the pipeline,
//! which writes it to the journal as one or more records.
//!
//! One system call fills a *batch* of buffers, the *slots*. A `FilledSlot` has one datagram, or several that the kernel
//! has coalesced. The filled slots are then grouped into records.
//!
//! A stopping listener signals to the loop through an `Ending`, in two stages:
//!
//! 1. `is_awaited` becomes true: the listener waits until all datagrams that have already arrived are in the journal.
//!    The loop reports that with `caught_up` once it finds the socket empty, and then goes on reading.
//! 2. `is_due` becomes true: the loop reads what is left, and returns.
//!
//! While the process is suspended, datagrams queue up in the socket. The loop then *reads late*: it asks the kernel
//! when each datagram arrived, so that each value gets into the window of that time.
use super::bind::{self, Bound};
use super::ending::Ending;
use super::syslog::Collector;
use crate::config::scale::scaled;
use crate::pipeline::{Ingest, Inlet, Source};
use nix::cmsg_space;
use nix::errno::Errno;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, MultiHeaders, SockaddrStorage, recv, recvmmsg};
use nix::sys::time::{TimeVal, TimeValLike};
use std::io::IoSliceMut;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Datagrams per system call under load. Large batches make long journal writes, which cost the kernel less per byte.
const BATCH: usize = 256;
/// Datagrams per system call when traffic is light. Preparing a datagram's buffer costs as much as receiving it.
const BATCH_AT_REST: usize = 32;
/// Approximate maximum size of a journal record. The journal's budget and the memory for a record's rows need a bound.
const RECORD_BYTES: usize = 128 * 1024;
/// Room for the largest datagram, or for several coalesced by the kernel.
const DATAGRAM_BYTES: usize = 65_536;
/// Distance between buffers: a datagram plus an odd number (33) of 64-byte cache lines. A power of two would map the
/// starts of all buffers to the same cache sets.
const STRIDE_BYTES: usize = DATAGRAM_BYTES + 33 * 64;

/// Pause after a small batch, so that the next is larger: a system call, a record and a wake-up per datagram cost more
/// than all its other processing.
const PAUSE: Duration = Duration::from_millis(1);

/// The longest that a socket is drained at shutdown.
const DRAIN_TIME: Duration = Duration::from_millis(500);
/// The read timeout during a stop. With a long timeout, an idle socket would keep the process running after the other
/// sockets are closed.
const STOPPING_TIMEOUT: Duration = Duration::from_millis(2);

/// After the process was suspended, datagrams that arrived within the same step of this many µs share a record, and so
/// a statsd window.
const ARRIVAL_STEP: i64 = 10_000;

/// The state of a receiving socket.
#[derive(Debug)]
pub(crate) struct SocketState {
    /// The bound address, as text.
    pub address: String,
    /// Bytes of receive buffer that the kernel granted.
    pub receive_buffer: usize,
    /// The number of datagrams that the kernel dropped at this socket.
    pub kernel_dropped: AtomicU64,
}

/// One part of a batch: a single datagram, or several of one sender that the kernel has coalesced (UDP GRO).
struct FilledSlot {
    /// The index of the buffer of [`DATAGRAM_BYTES`] that holds the datagrams.
    slot: usize,
    /// The part's length.
    bytes: usize,
    /// The length of each coalesced datagram except the last; 0 for a single datagram.
    segment: usize,
    source: Source,
    /// True if the kernel truncated the datagram.
    is_truncated: bool,
    /// The arrival time in µs since 1970, if the kernel reported it.
    arrived_at: Option<i64>,
    /// The number of datagrams that the kernel dropped just before this part.
    dropped_before: u64,
}

impl FilledSlot {
    /// The received bytes, within the `memory` that holds all slots.
    fn content<'m>(&self, memory: &'m [u8]) -> &'m [u8] {
        let start = self.slot * STRIDE_BYTES;
        &memory[start..start + self.bytes]
    }

    /// The part's datagrams, each with its sender.
    fn datagrams<'m>(&self, memory: &'m [u8]) -> impl Iterator<Item = (&'m [u8], Source)> {
        let source = self.source;
        split(self.content(memory), self.segment).map(move |datagram| (datagram, source))
    }

    /// The number of the [`ARRIVAL_STEP`] in which the part arrived, if the kernel reported the time.
    fn arrival_step(&self) -> Option<i64> {
        self.arrived_at.map(|at| at / ARRIVAL_STEP)
    }
}

/// Puts the statsd values that waited in a socket while the process was suspended into the windows in which they
/// arrived, instead of the current window.
struct LateReading {
    /// The number by which the pipeline knows this socket's thread.
    reader: usize,
    /// True while the thread reads late, and so the kernel reports arrival times.
    is_on: bool,
}

impl LateReading {
    fn new(ingest: &Ingest, bound: &Bound) -> LateReading {
        let is_on = false;
        bind::report_arrivals(bound, is_on);
        LateReading { reader: ingest.active.add_timed_reader(), is_on }
    }

    /// Switches arrival timestamps on or off as needed. Returns the reader's number if the next batch must be assigned
    /// to windows by arrival time.
    fn check(&mut self, ingest: &Ingest, bound: &Bound) -> Option<usize> {
        if self.is_on != ingest.active.is_catching_up(self.reader) {
            self.is_on = !self.is_on;
            bind::report_arrivals(bound, self.is_on);
        }
        self.is_on.then_some(self.reader)
    }
}

/// Receives datagrams from one socket into the pipeline (`ingest`), until asked to stop.
///
/// `inlet` selects the pipeline's worker and the configured fields of the rows, and `code` is the format's code in the
/// journal. `syslog` is set for a socket of syslog.
pub(super) fn receive(
    ingest: &Ingest,
    inlet: Inlet<'static>,
    code: u8,
    bound: &Bound,
    state: &SocketState,
    mut end: Ending,
    mut syslog: Option<Collector>,
) {
    crate::scheduling::Urgency::Urgent.apply();
    // Only the pages that datagrams reach become resident.
    let mut memory = vec![0u8; BATCH * STRIDE_BYTES];
    let batch = scaled(ingest.budget(), BATCH);
    let mut parts = Vec::with_capacity(BATCH);
    let mut give_up_at = None;
    let mut late_reading = (metlog_formats::name(code) == Some("statsd")).then(|| LateReading::new(ingest, bound));
    loop {
        // Check for a stop before reading: only a read that began after the signal proves, by finding nothing, that no
        // earlier datagram is left. At shutdown, drain the socket, but do not let a flood keep it open.
        let must_close = end.is_due();
        let must_catch_up = end.is_awaited();
        if must_close {
            let deadline = *give_up_at.get_or_insert_with(|| Instant::now() + DRAIN_TIME);
            if Instant::now() >= deadline {
                return;
            }
        }
        // `parts` still holds the last batch, whose size shows the load.
        let slots = if parts.len() < BATCH_AT_REST { BATCH_AT_REST } else { batch };
        parts.clear();
        // `late_reader` is set only while the thread reads statsd datagrams that arrived during a suspension.
        let late_reader = late_reading.as_mut().and_then(|late_reading| late_reading.check(ingest, bound));
        let must_not_block = must_close || must_catch_up || late_reader.is_some();
        match fill(bound, &mut memory[..slots * STRIDE_BYTES], &mut parts, state, must_not_block) {
            Ok(()) => (),
            // The socket is empty.
            Err(Errno::EAGAIN) => {
                count_trailing_drops(ingest, code, bound, state);
                wait_for_window(ingest, late_reader, None);
                if must_close {
                    return;
                }
                if must_catch_up {
                    end.caught_up();
                    let _ = bound.socket.set_read_timeout(Some(STOPPING_TIMEOUT));
                }
                continue;
            }
            Err(Errno::EINTR) => continue,
            Err(error) => {
                tracing::error!("receiving on {}: {error}", state.address);
                std::thread::sleep(bind::RECEIVE_TIMEOUT);
                continue;
            }
        }
        reject_truncated(ingest, code, &mut parts, &memory, state);
        ingest.watch_for_unnumbered(code, bound.is_inherited, parts.iter().map(|part| part.content(&memory)));
        // The kernel's drops are journaled in their place between the datagrams, to be matched with their gaps.
        let may_share_record = |a: &FilledSlot, b: &FilledSlot| {
            b.dropped_before == 0 && (late_reader.is_none() || a.arrival_step() == b.arrival_step())
        };
        for record in parts.chunk_by(may_share_record).flat_map(records) {
            ingest.kernel_dropped(&state.address, code, record[0].dropped_before);
            wait_for_window(ingest, late_reader, record[0].arrived_at);
            journal_record(ingest, inlet, code, record, &memory, syslog.as_mut());
        }
        // With little traffic, let datagrams accumulate. `is_patient` means that the socket can buffer them.
        if parts.len() < BATCH_AT_REST && bound.is_patient && !must_not_block {
            std::thread::sleep(PAUSE);
        }
    }
}

/// If the thread reads late, waits until the statsd window of the time `arrived_at` is open. `None` stands for now, and
/// is passed once the socket is empty. `late_reader` is the result of [`LateReading::check`].
fn wait_for_window(ingest: &Ingest, late_reader: Option<usize>, arrived_at: Option<i64>) {
    if let Some(reader) = late_reader {
        ingest.active.wait_for_window(reader, arrived_at.unwrap_or_else(crate::clock::wall));
    }
}

/// Counts the datagrams that the kernel dropped after the last one that was received. Unless it is asked, the kernel
/// reports drops only along with the next datagram.
fn count_trailing_drops(ingest: &Ingest, code: u8, bound: &Bound, state: &SocketState) {
    // Datagrams that have arrived meanwhile may precede the drops, and must be journaled first.
    let is_empty = || recv(bound.socket.as_raw_fd(), &mut [], MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT).is_err();
    if let Some(total) = bind::kernel_drops(&bound.socket).filter(|_| is_empty()) {
        ingest.kernel_dropped(&state.address, code, newly_dropped(bound, state, total));
    }
}

/// Counts the messages of truncated datagrams as rejected, and removes those datagrams from `parts`.
fn reject_truncated(ingest: &Ingest, code: u8, parts: &mut Vec<FilledSlot>, memory: &[u8], state: &SocketState) {
    for part in parts.iter().filter(|part| part.is_truncated) {
        ingest.kernel_dropped(&state.address, code, part.dropped_before);
        let bytes = part.content(memory);
        ingest.reject("datagram_too_long", metlog_formats::count(code, bytes), part.source, bytes);
    }
    parts.retain(|part| !part.is_truncated);
}

/// Passes the datagrams of one record to the pipeline. Those of `syslog` are parsed first.
fn journal_record(
    ingest: &Ingest,
    inlet: Inlet<'static>,
    code: u8,
    record: &[FilledSlot],
    memory: &[u8],
    syslog: Option<&mut Collector>,
) {
    let datagrams = record.iter().flat_map(|part| part.datagrams(memory));
    let Some(collector) = syslog else {
        ingest.take(inlet, code, datagrams);
        return;
    };
    let now = crate::clock::wall();
    for (message, source) in datagrams {
        collector.push(message, source, now, ingest);
    }
    let only_source = record[0].source.filter(|first| record.iter().all(|part| part.source == Some(*first)));
    if let Some(batch) = collector.take(only_source) {
        batch.journal_or_drop(ingest, inlet);
    }
}

/// Receives one batch with one system call, into the slots of `memory`, and adds a part to `parts` for each filled
/// slot.
fn fill(
    bound: &Bound,
    memory: &mut [u8],
    parts: &mut Vec<FilledSlot>,
    state: &SocketState,
    must_not_block: bool,
) -> Result<(), Errno> {
    let mut slices: Vec<[IoSliceMut<'_>; 1]> =
        memory.chunks_mut(STRIDE_BYTES).map(|chunk| [IoSliceMut::new(&mut chunk[..DATAGRAM_BYTES])]).collect();
    // The headers are rebuilt for each call, since the kernel shortens the control buffers to what it wrote. Each
    // buffer has room for the drop count (`u32`), the segment size (`i32`) and the arrival time.
    let mut headers = MultiHeaders::<SockaddrStorage>::preallocate(slices.len(), Some(cmsg_space!(u32, i32, TimeVal)));
    let flags = if must_not_block { MsgFlags::MSG_DONTWAIT } else { MsgFlags::MSG_WAITFORONE };
    let received = recvmmsg(bound.socket.as_raw_fd(), &mut headers, slices.iter_mut(), flags, None)?;
    for (slot, message) in received.enumerate() {
        let mut dropped_before = 0;
        let mut segment = 0;
        let mut arrived_at = None;
        for control in message.cmsgs()? {
            match control {
                ControlMessageOwned::RxqOvfl(total) => dropped_before = newly_dropped(bound, state, total),
                ControlMessageOwned::UdpGroSegments(bytes) => segment = usize::try_from(bytes).unwrap_or_default(),
                ControlMessageOwned::ScmTimestamp(time) => arrived_at = Some(time.num_microseconds()),
                _ => (),
            }
        }
        let is_truncated = message.flags.contains(MsgFlags::MSG_TRUNC);
        let source = message.address.as_ref().and_then(socket_address);
        parts.push(FilledSlot {
            slot,
            bytes: message.bytes.min(DATAGRAM_BYTES),
            segment,
            source,
            is_truncated,
            arrived_at,
            dropped_before,
        });
    }
    Ok(())
}

fn socket_address(address: &SockaddrStorage) -> Source {
    let v4 = address.as_sockaddr_in().map(|address| SocketAddr::V4((*address).into()));
    // An inherited IPv6 socket may receive IPv4 datagrams too.
    v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::new(address.ip().to_canonical(), address.port())))
}

/// Splits a batch's parts into groups of about [`RECORD_BYTES`], or of a single part.
fn records(mut parts: &[FilledSlot]) -> impl Iterator<Item = &[FilledSlot]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let mut count = 0;
        for part in parts {
            bytes += part.bytes;
            // A record has at least one part, however large.
            if count > 0 && bytes > RECORD_BYTES {
                break;
            }
            count += 1;
        }
        if count == 0 {
            return None;
        }
        let (record, rest) = parts.split_at_checked(count)?;
        parts = rest;
        Some(record)
    })
}

/// The number of drops that are new in the kernel's counter `total`. The counter is 32 bits wide and counts from the
/// socket's creation, which may be before this process started.
fn newly_dropped(bound: &Bound, state: &SocketState, total: u32) -> u64 {
    let before = state.kernel_dropped.load(Ordering::Relaxed);
    // Subtract the drops that earlier processes have counted, and those that this process has counted.
    let new_drops = total.wrapping_sub(bound.counted_drops).wrapping_sub(before as u32);
    // A datagram that was queued before the last check carries an older count. The subtraction then wraps around, which
    // must not count as four billion drops.
    if new_drops == 0 || new_drops > u32::MAX / 2 {
        return 0;
    }
    bind::note_counted(&bound.socket, total);
    state.kernel_dropped.store(before + u64::from(new_drops), Ordering::Relaxed);
    u64::from(new_drops)
}

/// Splits datagrams coalesced by the kernel: all but the last have `segment` bytes. An empty datagram counts too.
fn split(bytes: &[u8], segment: usize) -> impl Iterator<Item = &[u8]> {
    let segment = if segment == 0 { bytes.len().max(1) } else { segment };
    // `chunks` yields nothing for an empty datagram.
    let empty = bytes.is_empty().then_some(bytes);
    bytes.chunks(segment).chain(empty)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(bytes: &str, segment: usize) -> Vec<&str> {
        split(bytes.as_bytes(), segment).map(|part| std::str::from_utf8(part).unwrap()).collect()
    }

    #[test]
    fn what_the_kernel_joined_is_cut_where_it_was_joined() {
        assert_eq!(parts("aabbcc", 2), ["aa", "bb", "cc"]);
        assert_eq!(parts("aabbc", 2), ["aa", "bb", "c"], "the last one may be shorter");
        assert_eq!(parts("aa", 2), ["aa"]);
        assert_eq!(parts("a", 2), ["a"]);
    }

    #[test]
    fn a_batch_is_cut_into_records() {
        let cut = |bytes: &[usize]| -> Vec<usize> {
            let parts: Vec<FilledSlot> = bytes
                .iter()
                .map(|&bytes| FilledSlot {
                    slot: 0,
                    bytes,
                    segment: 0,
                    source: None,
                    is_truncated: false,
                    arrived_at: None,
                    dropped_before: 0,
                })
                .collect();
            records(&parts).map(<[FilledSlot]>::len).collect()
        };
        assert_eq!(cut(&[]), [0; 0]);
        assert_eq!(cut(&[300; 256]), [256]);
        assert_eq!(cut(&[1_432; 256]), [91, 91, 74]);
        assert_eq!(cut(&[DATAGRAM_BYTES; 5]), [2, 2, 1]);
        assert_eq!(cut(&[RECORD_BYTES + 1, 1, 0]), [1, 2], "no part is too large for a record of its own");
    }

    #[test]
    fn what_was_not_joined_is_one_datagram() {
        assert_eq!(parts("aabbc", 0), ["aabbc"]);
        assert_eq!(parts("", 0), [""], "an empty datagram is counted, so it must be told");
        assert_eq!(parts("", 2), [""]);
    }
}
