//! Sends a window of messages until the server confirms that it has *synced* them to its disk.
//!
//! Delivery works in *bursts*. Each burst sends as many unconfirmed batches as the server's socket buffer holds, and
//! then asks the server over HTTP which sequence numbers are synced. The next burst repeats the batches that are still
//! missing.
use super::{now, paced};
use crate::arguments::ReplayOptions;
use crate::client::arrival::Arrival;
use crate::client::transport::Transport;
use crate::failure::Failure;
use crate::output::logs;
use metlog_logs::pack::{Origin, Packer};
use metlog_logs::ship::Window;
use metlog_runtime::backoff::Backoff;
use std::time::{Duration, Instant};

/// No further batch is begun in a burst after this many bytes: Linux's default receive buffer holds 208 KiB.
const BURST_BYTES: usize = 96 << 10;
/// A burst may instead have the size of a known receive buffer divided by this number. The kernel counts a datagram as
/// up to twice its size, and other senders need room too.
const BUFFER_FRACTION: usize = 8;
/// Datagrams in flight are considered lost once the server's response has not changed for this long.
const QUIET: Duration = Duration::from_millis(50);
/// Each burst starts this many places further into the list of missing batches. If the order stayed the same, a network
/// that loses, say, every fifth datagram could lose the same batches in every burst.
const TURN: usize = 7;
/// The delay between failed attempts, which grows from the first value to the second.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(5));
/// After this long, warn that the server is not accepting anything.
const WARN_AFTER: Duration = Duration::from_secs(5);
/// Unless it is following files, a replay gives up after this long without success.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// Sends windows to one server, and retries until the server confirms them.
pub(super) struct Delivery<'o> {
    options: &'o ReplayOptions,
    transport: Transport,
    /// Asks the server over HTTP what it has received.
    arrival: Arrival,
    sender: u64,
    packer: Packer,
    /// How many batches were sent, including repeats.
    attempts: usize,
    burst_bytes: usize,
}

impl<'o> Delivery<'o> {
    /// Creates a delivery that sends through `transport`, and asks `arrival` for confirmation. `receive_buffer` is the
    /// size of the server's, if nothing else on the way can overflow.
    pub(super) fn new(
        options: &'o ReplayOptions,
        transport: Transport,
        arrival: Arrival,
        origin: &Origin,
        receive_buffer: Option<usize>,
    ) -> Delivery<'o> {
        let burst_bytes = BURST_BYTES.max(receive_buffer.unwrap_or(0) / BUFFER_FRACTION);
        let packer = Packer::new(origin);
        Delivery { options, transport, arrival, sender: origin.sender, packer, attempts: 0, burst_bytes }
    }

    /// Returns once the server has all batches of the window. The window's counters and timers have no sequence number,
    /// so they are sent once at the end, without confirmation.
    ///
    /// # Errors
    /// If the server accepts nothing for a minute, unless files are being followed.
    pub(super) fn deliver(&mut self, window: &Window) -> Result<(), Failure> {
        let missing_from = |synced: &[u64]| -> Vec<usize> {
            (0..window.batches.len()).filter(|at| !synced.contains(&(window.sequence + *at as u64))).collect()
        };
        let mut retries = Retries::new(self.options);
        // Only the first window can have been sent before, by an earlier process.
        let mut synced = if self.attempts == 0 { self.synced(window)? } else { Vec::new() };
        for burst in 0.. {
            let missing = missing_from(&synced);
            if missing.is_empty() {
                break;
            }
            let sent = self.send_burst(window, &missing, burst)?;
            let has_all = |synced: &[u64]| missing_from(synced).iter().all(|at| !sent.contains(at));
            let before = std::mem::replace(&mut synced, self.settle(window, has_all)?);
            if synced == before {
                retries.wait(&self.not_receiving())?;
            } else {
                retries = Retries::new(self.options);
            }
        }
        window.unnumbered.iter().for_each(|line| self.send(line.as_bytes()));
        Ok(())
    }

    /// Sends as many of `batches` as a receive buffer holds, and returns the indexes of the batches sent. A batch is
    /// encoded anew for each attempt, because a signed datagram carries its send time, and the server rejects one that
    /// is too old.
    fn send_burst(&mut self, window: &Window, batches: &[usize], burst: usize) -> Result<Vec<usize>, Failure> {
        let mut sent = Vec::new();
        let mut bytes = 0;
        for &at in batches.iter().cycle().skip(burst * TURN % batches.len()).take(batches.len()) {
            let datagrams = self.packer.encode(&window.batches[at], window.sequence + at as u64, now());
            let datagrams =
                datagrams.ok_or_else(|| Failure::failed("--state: it holds a message that cannot be sent"))?;
            // The server keeps the fragments of a long message that arrive. Each attempt starts at another fragment, so
            // that a repeating pattern of loss does not drop the same fragments again.
            self.attempts += 1;
            for datagram in paced(&datagrams, self.attempts * TURN) {
                self.send(datagram);
                bytes += datagram.len();
            }
            sent.push(at);
            if bytes >= self.burst_bytes {
                break;
            }
        }
        Ok(sent)
    }

    /// Sends a datagram, and reopens the socket once if that fails. Errors are ignored, since lost data is sent again.
    fn send(&mut self, datagram: &[u8]) {
        if self.transport.send(datagram).is_err()
            && let Ok(transport) = Transport::open(&self.options.to)
        {
            self.transport = transport;
            let _ = self.transport.send(datagram);
        }
    }

    fn not_receiving(&self) -> String {
        let address = self.arrival.address();
        let to = &self.options.to;
        format!(
            "{address} is not receiving the data sent to {to}: check that it listens there and that the signing keys match"
        )
    }

    /// Asks the server which of the window's sequence numbers are on its disk, and retries if there is no response.
    fn synced(&self, window: &Window) -> Result<Vec<u64>, Failure> {
        let mut retries = Retries::new(self.options);
        loop {
            match self.arrival.synced(self.sender, window.sequence) {
                Ok(synced) => return Ok(synced),
                Err(failure) => retries.wait(&failure.to_string())?,
            }
        }
    }

    /// Polls the synced sequence numbers until `is_enough` accepts them, or until they have not changed for `QUIET`.
    fn settle(&self, window: &Window, is_enough: impl Fn(&[u64]) -> bool) -> Result<Vec<u64>, Failure> {
        let mut last = self.synced(window)?;
        let mut changed = Instant::now();
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(20));
        while !is_enough(&last) && changed.elapsed() <= QUIET {
            std::thread::sleep(backoff.next_wait());
            let response = self.synced(window)?;
            if response != last {
                last = response;
                changed = Instant::now();
            }
        }
        Ok(last)
    }
}

/// Tracks a run of failed attempts: how long to wait, when to warn, and when to give up.
struct Retries {
    gives_up: bool,
    has_state: bool,
    began: Instant,
    backoff: Backoff,
    has_warned: bool,
}

impl Retries {
    fn new(options: &ReplayOptions) -> Retries {
        let has_state = options.state.is_some();
        Retries { gives_up: !options.follow, has_state, began: Instant::now(), backoff: BACKOFF, has_warned: false }
    }

    fn wait(&mut self, reason: &str) -> Result<(), Failure> {
        let elapsed = self.began.elapsed();
        if self.gives_up && elapsed > GIVE_UP_AFTER {
            let hint = match self.has_state {
                true => "progress is saved in the state file; run the same command to resume",
                false => "some lines may have arrived; with --state, an import can be resumed without repeating them",
            };
            return Err(Failure::failed(format!("{reason}; {hint}")));
        }
        if elapsed > WARN_AFTER && !self.has_warned {
            self.has_warned = true;
            logs::say(&format!("{reason}; retrying"));
        }
        std::thread::sleep(self.backoff.next_wait());
        Ok(())
    }
}
