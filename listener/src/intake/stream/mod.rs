//! Lines and syslog messages over TCP and Unix stream sockets, for senders that cannot afford loss: if the journal is
//! full, reading pauses and the senders wait.
//!
//! A port has one of two modes. In *line mode*, a `LineFramer` finds runs of whole lines, each journaled as one piece.
//! In *syslog mode*, a `Framer` splits the input into single messages, and the port's `Collector` parses them
//! into batches. The pipeline (`Ingest`) calls each such piece a *datagram*.
//!
//! A stopping listener signals to each thread through an `Ending`, in two stages:
//!
//! 1. `is_awaited` becomes true: the listener waits until all input that has already arrived is in the journal. A
//!    thread reports that with `caught_up` once it finds its socket empty, and then goes on reading.
//! 2. `is_due` becomes true: the thread reads what is left, and closes its socket.
//!
//! A thread checks both flags *before* it reads. Only a read that began after the signal proves, by finding nothing,
//! that no earlier input is left.
mod lines;

use super::ending::Ending;
use super::submit::TOO_LONG;
use super::syslog::Collector;
use crate::pipeline::{Ingest, IngestOutcome, Inlet, Source, Trust};
use lines::{LINE_BYTES_MAX, LineFramer};
use metlog_formats::syslog::{Flow, Frame, Framer};
use metlog_net::{Limits, Tls, TurnedAway};
use metlog_runtime::budget::{Reservation, Use};
use parking_lot::Mutex;
use socket2::Socket;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// A connection that sends nothing for this long is closed. Syslog connections are exempt, since syslog senders are
/// often quiet and some never reconnect.
const IDLE: Duration = Duration::from_secs(600);
/// The idle timeout for all connections, including syslog, while more than half of the allowed number are open.
const IDLE_WHEN_MANY: Duration = Duration::from_secs(30);
/// The initial size of the read buffer. Under heavy traffic, the buffer grows to twice the maximum line length.
const BUFFER_BYTES_MIN: usize = 4 * 1024;
/// The stack size of a connection's thread. Privacy rules recurse into JSON using at most half of the stack: see
/// `metlog_json::nested`.
const STACK_BYTES: usize = 1 << 20;
/// Memory per connection: its buffer and the used part of its stack.
const CONNECTION_BYTES: u64 = 2 * LINE_BYTES_MAX as u64 + (64 << 10);
/// Syslog messages are journaled in batches of about this size. The batch adds to the memory of a connection.
const BATCH_BYTES: usize = 64 * 1024;
/// This many connections are not charged to the memory budget, so that a flood on the HTTP ports, which share the
/// budget, does not lock senders out.
const GUARANTEED: usize = 64;
/// The reasons for rejecting a line.
const LINE_TOO_LONG: &str = "line_too_long";
const CUT_OFF: &str = "line_cut_off";
const READ_TIMEOUT: Duration = Duration::from_millis(100);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// At shutdown, data the kernel has already received is still read, for at most this long if the sender never pauses.
const DRAIN_TIME: Duration = Duration::from_millis(500);
/// How often the socket is checked for new connections.
const ACCEPT_POLL: Duration = Duration::from_millis(10);
/// Failed TLS handshakes are logged at most this often.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// Accepts connections until asked to stop, then waits for the open connections to end. Each connection has its own
/// thread, and all share one worker of the pipeline.
///
/// `socket` describes the input and its format, and `listener` is the bound socket. `collector` is set in syslog
/// mode.
pub(super) fn accept(
    ingest: &Arc<Ingest>,
    worker: usize,
    socket: &metlog_formats::Socket,
    listener: Socket,
    mut end: Ending,
    tls: Option<&Tls>,
    collector: Option<Collector>,
) -> io::Result<()> {
    let connection_bytes = CONNECTION_BYTES + if collector.is_some() { 2 * BATCH_BYTES as u64 } else { 0 };
    listener.set_nonblocking(true)?;
    let port = Arc::new(Port {
        ingest: Arc::clone(ingest),
        inlet: Inlet::for_input(worker, socket.key),
        code: socket.code,
        name: socket.name,
        tls: tls.cloned(),
        collector: collector.map(Mutex::new),
        open: AtomicUsize::new(0),
        connections_max: Limits::default().connections,
        warned_at: Mutex::new(None),
    });
    let turned_away = TurnedAway::default();
    while !end.is_due() {
        let must_catch_up = end.is_awaited();
        match listener.accept() {
            Ok((stream, peer)) if port.open_connections() < port.connections_max => {
                let bytes = if port.open_connections() < GUARANTEED { 0 } else { connection_bytes };
                match ingest.budget().reserve(Use::Intake, bytes) {
                    Some(memory) => port.spawn_reader(stream, peer.as_socket(), end.clone(), memory),
                    None => turned_away.note(port.name, peer.as_socket()),
                }
            }
            Ok((_, peer)) => turned_away.note(port.name, peer.as_socket()),
            // The socket does not block, so an error usually means that no connection is waiting. Each accepted
            // connection has a clone of `end`, and so catches up by itself.
            Err(_) if must_catch_up => end.caught_up(),
            Err(_) => std::thread::sleep(ACCEPT_POLL),
        }
    }
    // A sender must not get a connection that nobody will read.
    drop(listener);
    while port.open_connections() > 0 {
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// The state that the connections of one listening socket share.
struct Port {
    ingest: Arc<Ingest>,
    /// Selects the pipeline's worker, and the configured fields that the port's rows get.
    inlet: Inlet<'static>,
    /// The journal's record code for the socket's format.
    code: u8,
    name: &'static str,
    tls: Option<Tls>,
    /// Set in syslog mode. A connection holds the lock while it fills a batch, so that idle ones need no buffers.
    collector: Option<Mutex<Collector>>,
    /// The number of open connections.
    open: AtomicUsize,
    connections_max: usize,
    /// When a failed handshake was last logged.
    warned_at: Mutex<Option<Instant>>,
}

impl Port {
    fn open_connections(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// True if a connection that has been `idle` for so long must be closed.
    fn has_timed_out(&self, idle: Duration) -> bool {
        let is_syslog = self.collector.is_some();
        (idle >= IDLE && !is_syslog) || (idle >= IDLE_WHEN_MANY && self.open_connections() > self.connections_max / 2)
    }

    /// Starts the thread that reads a connection. The thread holds `memory` until the connection has ended.
    fn spawn_reader(self: &Arc<Self>, stream: Socket, peer: Source, end: Ending, memory: Reservation) {
        self.open.fetch_add(1, Ordering::Relaxed);
        let port = Arc::clone(self);
        let thread = std::thread::Builder::new().name(self.name.into()).stack_size(STACK_BYTES);
        let spawned = thread.spawn(move || {
            let _memory = memory;
            port.read_connection(stream, peer, end);
        });
        if spawned.is_err() {
            self.open.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// The body of a connection's thread: reads until the connection ends, and then counts it as closed.
    fn read_connection(&self, stream: Socket, peer: Source, end: Ending) {
        let mut connection = Connection { port: self, source: peer, end };
        if let Err(error) = connection.serve(stream) {
            tracing::debug!("{} from {peer:?}: {error}", self.name);
        }
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A connection's framer, and in syslog mode the port's collector.
enum Mode<'p> {
    Lines(LineFramer),
    Syslog(Framer, &'p Mutex<Collector>),
}

/// True if a pause of length `idle` ends the syslog message in `pending`. A message may have several lines, so a
/// newline alone need not end it. A pause can do so only after a newline: in the middle of a line, more input is sure
/// to come.
fn pause_ends_message(mode: &Mode<'_>, idle: Duration, pending: &[u8]) -> bool {
    let Mode::Syslog(framer, _) = mode else { return false };
    idle >= framer.pause() && pending.ends_with(b"\n")
}

/// The read buffer of a connection.
struct Buffer {
    bytes: Vec<u8>,
    /// The number of bytes at the start of `bytes` that are read and not yet journaled.
    filled: usize,
}

impl Buffer {
    fn new() -> Buffer {
        Buffer { bytes: vec![0; BUFFER_BYTES_MIN], filled: 0 }
    }

    /// The input that is read and not yet journaled.
    fn pending(&self) -> &[u8] {
        &self.bytes[..self.filled]
    }

    /// Reads from `stream` once, and returns the number of new bytes. A full buffer grows first.
    fn read_from(&mut self, stream: &mut impl Read) -> io::Result<usize> {
        if self.filled == self.bytes.len() {
            self.bytes.resize(2 * self.filled, 0);
        }
        let count = stream.read(&mut self.bytes[self.filled..])?;
        self.filled += count;
        Ok(count)
    }

    /// Removes the first `count` bytes of the pending input.
    fn consume(&mut self, count: usize) {
        self.bytes.copy_within(count..self.filled, 0);
        let was_full = self.filled == self.bytes.len();
        self.filled -= count;
        // Busy connections get larger reads; idle ones keep a small buffer.
        if was_full && self.bytes.len() < 2 * LINE_BYTES_MAX {
            self.bytes.resize(2 * self.bytes.len(), 0);
        }
    }
}

/// The reader of one connection. `source` is the address of the sender, and `end` has the signals of a stop.
struct Connection<'p> {
    port: &'p Port,
    source: Source,
    end: Ending,
}

impl Connection<'_> {
    /// Reads a connection until it ends, over TLS if configured.
    fn serve(&mut self, stream: Socket) -> io::Result<()> {
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        stream.set_keepalive(true)?;
        // The handshake writes to a peer that might not read.
        stream.set_write_timeout(Some(WRITE_TIMEOUT))?;
        let Some(tls) = &self.port.tls else { return self.read(stream) };
        let mut stream = tls.blocking(stream)?;
        let outcome = self.read(&mut stream);
        if let Err(error) = &outcome
            && error.kind() == io::ErrorKind::InvalidData
            && stream.conn.is_handshaking()
        {
            let reason = format!("the port requires TLS, and the handshake failed: {error}");
            // Count the failure for syslog, whose senders never read and so do not notice it.
            if self.port.collector.is_some() {
                self.port.ingest.reject("tls_handshake_failed", 1, self.source, reason.as_bytes());
            }
            let mut warned_at = self.port.warned_at.lock();
            if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                *warned_at = Some(Instant::now());
                let peer = self.source.map(|peer| format!(" from {peer}")).unwrap_or_default();
                tracing::warn!("{}{peer}: {reason}", self.port.name);
            }
        }
        outcome
    }

    /// Journals complete lines, plus an unterminated last line if the sender closes the connection. If the listener or
    /// an error ends the connection, the remainder may be half a line and is rejected, since it could parse as a
    /// different value. Lines that the journal does not accept are retried before anything more is read.
    fn read(&mut self, mut stream: impl Read) -> io::Result<()> {
        let port = self.port;
        let mut mode = match &port.collector {
            Some(collector) => Mode::Syslog(Framer::default(), collector),
            None => Mode::Lines(LineFramer::default()),
        };
        let mut buffer = Buffer::new();
        let mut give_up_at = None;
        let mut last_read = Instant::now();
        loop {
            // Check for a stop. A sender that never pauses gets `DRAIN_TIME` before it is cut off.
            let must_close = self.end.is_due();
            let must_catch_up = self.end.is_awaited();
            if must_close && give_up_at.is_none() {
                give_up_at = Some(Instant::now() + DRAIN_TIME);
            }
            let is_past_deadline = must_close && give_up_at.is_some_and(|deadline| Instant::now() >= deadline);
            // Read once. `flow` says what ends the last pending message: with `Running`, more of it may follow; with
            // `Paused`, a final newline ends it; with `Closed`, it is complete even without a newline.
            let flow = match buffer.read_from(&mut stream) {
                Ok(0) => return self.finish(buffer.pending(), &mut mode, Flow::Closed),
                Ok(_) => Flow::Running,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    // Nothing arrived within `READ_TIMEOUT`, so the socket is empty. That may end the connection, or a
                    // syslog message, or neither.
                    if must_catch_up {
                        self.end.caught_up();
                    }
                    let idle = last_read.elapsed();
                    if must_close || port.has_timed_out(idle) {
                        return self.finish(buffer.pending(), &mut mode, Flow::Paused);
                    }
                    if !pause_ends_message(&mode, idle, buffer.pending()) {
                        continue;
                    }
                    Flow::Paused
                }
                Err(error) => {
                    // The error may have cut a line short, so use `Paused`, which accepts only whole lines.
                    self.finish(buffer.pending(), &mut mode, Flow::Paused)?;
                    return Err(error);
                }
            };
            // Journal what is complete, and keep the rest for the next read.
            let consumed = self.journal_complete_lines(buffer.pending(), &mut mode, flow);
            if flow == Flow::Running {
                // Restart the idle timer after journaling, since waiting for a full journal is not the sender's
                // idleness.
                last_read = Instant::now();
            }
            buffer.consume(consumed);
            if is_past_deadline {
                return self.finish(buffer.pending(), &mut mode, Flow::Paused);
            }
        }
    }

    /// At the end of a connection, journals the complete lines or messages, and rejects the rest. `flow` is `Closed` if
    /// the sender closed the connection, and `Paused` for any other end: a stop, idleness or an error.
    fn finish(&self, bytes: &[u8], mode: &mut Mode<'_>, flow: Flow) -> io::Result<()> {
        let rest = &bytes[self.journal_complete_lines(bytes, mode, flow)..];
        if rest.is_empty() {
            return Ok(());
        }
        self.port.ingest.reject(CUT_OFF, 1, self.source, rest);
        Err(io::Error::new(io::ErrorKind::InvalidData, CUT_OFF))
    }

    /// Journals the complete lines or messages at the start of `bytes`, and returns their length. That includes what is
    /// skipped as too long.
    fn journal_complete_lines(&self, bytes: &[u8], mode: &mut Mode<'_>, flow: Flow) -> usize {
        let mut rest = bytes;
        match mode {
            Mode::Lines(framer) => self.journal_lines(framer, &mut rest, flow),
            Mode::Syslog(framer, collector) => self.journal_syslog(framer, collector, &mut rest, flow),
        }
        bytes.len() - rest.len()
    }

    /// Journals each run of lines as a datagram, and removes it from the start of `rest`.
    fn journal_lines(&self, framer: &mut LineFramer, rest: &mut &[u8], flow: Flow) {
        let Port { ingest, inlet, code, .. } = self.port;
        while let Some(frame) = framer.take(rest, flow) {
            match frame {
                Frame::Message(lines) => {
                    let datagram = || std::iter::once((lines, self.source));
                    if !self.offer_until_stop(|| ingest.offer(*inlet, *code, datagram(), Trust::Signature)) {
                        ingest.take(*inlet, *code, datagram());
                    }
                }
                Frame::TooLong(start) => ingest.reject(LINE_TOO_LONG, 1, self.source, start),
                Frame::Skipped => (),
            }
        }
    }

    /// Fills and journals batches until no complete message is left at the start of `rest`.
    fn journal_syslog(&self, framer: &mut Framer, collector: &Mutex<Collector>, rest: &mut &[u8], flow: Flow) {
        let now = crate::clock::wall();
        loop {
            let mut collector = collector.lock();
            while collector.bytes() < BATCH_BYTES
                && let Some(frame) = framer.take(rest, flow)
            {
                match frame {
                    Frame::Message(message) => collector.push(message, self.source, now, &self.port.ingest),
                    Frame::TooLong(start) => self.port.ingest.reject(TOO_LONG, 1, self.source, start),
                    Frame::Skipped => (),
                }
            }
            let Some(batch) = collector.take(self.source) else { return };
            drop(collector);
            if !self.offer_until_stop(|| batch.offer(&self.port.ingest, self.port.inlet)) {
                batch.journal_or_drop(&self.port.ingest, self.port.inlet);
            }
        }
    }

    /// Repeats an offer until the journal accepts it. Returns false if the listener stops first. A refused offer counts
    /// nothing, so the caller must then make a last attempt that counts a refusal as dropped.
    fn offer_until_stop(&self, offer: impl Fn() -> IngestOutcome) -> bool {
        while offer() == IngestOutcome::TryAgain {
            if self.end.is_due() {
                return false;
            }
            std::thread::sleep(READ_TIMEOUT);
        }
        true
    }
}
