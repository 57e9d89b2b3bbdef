//! Sends a window of datagrams until the server confirms that each sequence number is in its journal, on disk.
//!
//! Older servers only count the distinct and duplicate datagrams of a sender; see [`Delivery::deliver_by_counts`].
use super::{now, paced};
use crate::arguments::ReplayOptions;
use crate::client::arrival::{Arrival, Row};
use crate::client::transport::Transport;
use crate::failure::Failure;
use crate::output::logs;
use metlog_logs::pack::{Origin, Packer};
use metlog_logs::ship::Window;
use metlog_runtime::backoff::Backoff;
use std::time::{Duration, Instant};

/// No further datagram is sent in a round after this many bytes: Linux's default receive buffer holds 208 KiB.
const ROUND_BYTES: usize = 96 << 10;
/// Datagrams in flight are considered lost once the server's response has not changed for this long.
const QUIET: Duration = Duration::from_millis(50);
/// Takes the place of [`QUIET`] when a late datagram could be mistaken for another.
const QUIET_LONG: Duration = Duration::from_millis(300);
/// Rounds without progress after which an older server's count is taken to have started over.
const ROUNDS_IDLE_MAX: usize = 5;
/// Each round starts this many datagrams further into the window, since network loss may follow a pattern.
const TURN: usize = 7;
/// Initial and maximum delay between attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(5));
/// After this long, warn that the server is not accepting anything.
const WARN_AFTER: Duration = Duration::from_secs(5);
/// Unless it is following files, a replay gives up after this long without success.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// The way to the server.
pub struct Delivery<'o> {
    options: &'o ReplayOptions,
    transport: Transport,
    arrival: Arrival,
    sender: u64,
    packer: Packer,
    /// How many batches were sent, including repeats.
    attempts: usize,
}

impl<'o> Delivery<'o> {
    /// Datagrams go through `transport`, and `arrival` confirms them.
    pub fn new(options: &'o ReplayOptions, transport: Transport, arrival: Arrival, origin: &Origin) -> Delivery<'o> {
        Delivery { options, transport, arrival, sender: origin.sender, packer: Packer::new(origin), attempts: 0 }
    }

    /// Returns once the server has the whole window.
    ///
    /// # Errors
    /// If the server accepts nothing for a minute, unless files are being followed.
    pub fn deliver(&mut self, window: &Window) -> Result<(), Failure> {
        let missing_from = |synced: &[u64]| -> Vec<usize> {
            (0..window.batches.len()).filter(|at| !synced.contains(&(window.sequence + *at as u64))).collect()
        };
        let mut retries = Retries::new(self.options);
        let mut synced = self.synced(window)?;
        let mut is_untouched = !window.is_resumed;
        for round in 0.. {
            let Some(missing) = synced.as_deref().map(missing_from) else {
                self.deliver_by_counts(window, is_untouched)?;
                break;
            };
            if missing.is_empty() {
                break;
            }
            let sent = self.send_round(window, &missing, round)?;
            is_untouched = false;
            let has_all = |synced: &Option<Vec<u64>>| {
                synced.as_deref().map(missing_from).is_none_or(|missing| !sent.iter().any(|at| missing.contains(at)))
            };
            let before = std::mem::replace(&mut synced, settle(QUIET, || self.synced(window), has_all)?);
            if synced == before {
                retries.wait(&self.not_receiving())?;
            } else {
                retries = Retries::new(self.options);
            }
        }
        window.unnumbered.iter().for_each(|line| self.send(line.as_bytes()));
        Ok(())
    }

    /// Each sequence number counts once, so the window has arrived when the count has grown by its size. Where that
    /// is not certain, because the server has lost its count, the datagrams are confirmed one at a time.
    fn deliver_by_counts(&mut self, window: &Window, is_untouched: bool) -> Result<(), Failure> {
        let all: Vec<usize> = (0..window.batches.len()).collect();
        let mut has = self.row()?.datagrams;
        let mut idle = 0;
        let due = if is_untouched { has } else { window.sequence } + all.len() as u64;
        for round in 0.. {
            if has == due {
                return Ok(());
            }
            if has > due || has + (all.len() as u64) < due || idle >= ROUNDS_IDLE_MAX {
                break;
            }
            self.send_round(window, &all, round)?;
            let count = settle(QUIET, || Ok(self.row()?.datagrams), |count| *count >= due)?;
            idle = if count == has { idle + 1 } else { 0 };
            has = count;
        }
        let received = |this: &Self| this.row().map(|row| row.datagrams + row.duplicates);
        for at in all {
            let mut retries = Retries::new(self.options);
            loop {
                // Nothing else may be in flight, not even a copy that the network made of the previous datagram.
                let before = settle(QUIET_LONG, || received(self), |_| false)?;
                self.send_round(window, &[at], 0)?;
                if settle(QUIET_LONG, || received(self), |count| *count > before)? > before {
                    break;
                }
                retries.wait(&self.not_receiving())?;
            }
        }
        Ok(())
    }

    /// Sends as many of these batches as a receive buffer holds, and returns which. They are encoded anew each time,
    /// because a listener rejects old signatures.
    fn send_round(&mut self, window: &Window, batches: &[usize], round: usize) -> Result<Vec<usize>, Failure> {
        let mut sent = Vec::new();
        let mut bytes = 0;
        for &at in batches.iter().cycle().skip(round * TURN % batches.len()).take(batches.len()) {
            let datagrams = self.packer.encode(&window.batches[at], window.sequence + at as u64, now());
            let datagrams =
                datagrams.ok_or_else(|| Failure::failed("--state: it holds a message that cannot be sent"))?;
            // The server keeps the fragments that arrive, so each attempt only has to fill the gaps.
            self.attempts += 1;
            for datagram in paced(&datagrams, self.attempts * TURN) {
                self.send(datagram);
                bytes += datagram.len();
            }
            sent.push(at);
            if bytes >= ROUND_BYTES {
                break;
            }
        }
        Ok(sent)
    }

    /// Send errors do not matter: the server says what has arrived.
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

    fn synced(&self, window: &Window) -> Result<Option<Vec<u64>>, Failure> {
        self.retry(|| self.arrival.synced(self.sender, window.sequence))
    }

    fn row(&self) -> Result<Row, Failure> {
        self.retry(|| self.arrival.row(self.sender))
    }

    fn retry<T>(&self, request: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
        let mut retries = Retries::new(self.options);
        loop {
            match request() {
                Ok(response) => return Ok(response),
                Err(failure) => retries.wait(&failure.to_string())?,
            }
        }
    }
}

/// Polls until the response is enough, or has not changed for a while.
fn settle<T: PartialEq>(
    quiet: Duration,
    poll: impl Fn() -> Result<T, Failure>,
    is_enough: impl Fn(&T) -> bool,
) -> Result<T, Failure> {
    let mut last = poll()?;
    let mut changed = Instant::now();
    let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(20));
    while !is_enough(&last) && changed.elapsed() <= quiet {
        std::thread::sleep(backoff.next_wait());
        let response = poll()?;
        if response != last {
            last = response;
            changed = Instant::now();
        }
    }
    Ok(last)
}

/// How long to keep trying without success.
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
