//! The *pipe*: the queue between one process's callers and its sender thread.
//!
//! For example, `send` locks the mutex, encodes its message into the current datagram of a preallocated pool, and
//! unlocks. Within a [`TICK`], the sender thread takes that datagram out, sends it, and returns it to the pool.
//!
//! A caller makes no system call, except to wake the sender thread: when the thread is asleep, when half of the pool is
//! full, and after a long message. The sender thread polls more often the more traffic there is, and sleeps while there
//! is none. The thread never holds the mutex while it sends.
//!
//! A loop of calls can fill the pool before the sender thread gets a processor. The caller then *pauses* until there is
//! room, for at most [`PAUSING_MAX`]. If the sender thread is waiting for a socket, or for any DNS lookup but a
//! destination's first, the item is dropped at once.
//!
//! Messages and statsd lines each have their own pool, called a [`Lane`]. An [`Encoder`] is a datagram of messages, and
//! [`Lines`] is a datagram of statsd lines. An `Encoder` has one frame for each message, span or result of the mesh. A
//! *draft* is a message or span that borrows its text and is not encoded yet.
mod current;
mod drain;
mod fork;
mod heartbeat;
mod lane;
mod moves;
mod send;

pub(crate) use current::Pipes;
pub(crate) use fork::generation;

use crate::config::Settings;
use crate::origin::{self, Origin};
use crate::outcome::{Outcome, Stats};
use lane::{Datagram, Lane, Lines};
use metlog_wire::short::truncated;
use metlog_wire::v1::{DoesNotFit, Draft, Drops, Encoder, Ping, Probe, SpanDraft};
use send::Blocked;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The longest time between the sender thread's rounds while there is traffic. This is well within the 100 ms after
/// which a queued message must have been sent.
const TICK: Duration = Duration::from_millis(20);
/// How long a caller that finds the pool full sleeps before it tries again.
const PAUSE: Duration = Duration::from_micros(200);
/// Once a call has paused for this long, the sender thread counts as stalled.
const PAUSING_MAX: Duration = Duration::from_millis(200);

/// The stages of a pipe. A stage that is less than `Closed` still has a sender thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd)]
enum Lifecycle {
    Running,
    /// The sender thread sends what is left, then ends.
    Closing,
    Closed,
    /// The sender thread could not start or has died, although the pipe was not closed.
    Failed,
}

/// What callers and the sender thread tell each other.
#[derive(Debug)]
struct Control {
    lifecycle: Lifecycle,
    /// True while the sender thread sleeps until there is traffic. A caller that clears this flag must wake the thread.
    asleep: bool,
    /// True if the sender thread should start its next round at once.
    urgent: bool,
    /// True if a caller has paused in vain. No caller pauses then, until the sender thread has sent something.
    stalled: bool,
    blocked: Blocked,
    /// The number of flushes that callers have requested.
    flush_wanted: u64,
    /// How many of the requested flushes the sender thread has completed.
    flush_done: u64,
    stats: Stats,
    /// How many of the dropped items could not be encoded.
    invalid: u64,
    /// How many of the dropped items were statsd values that a socket refused.
    refused: u64,
}

/// Everything that the pipe's mutex protects.
#[derive(Debug)]
struct State {
    /// `None` if messages have no destination, or the pipe is closed.
    messages: Option<Lane<Encoder>>,
    statsd: Option<Lane<Lines>>,
    control: Control,
}

/// One process's queues and sender thread.
#[derive(Debug)]
pub(crate) struct Pipe {
    /// How many forks lay behind the process that made the pipe. A forked child has a higher count, and so knows that
    /// it must start a pipe of its own.
    generation: u64,
    state: Mutex<State>,
    /// The sender thread sleeps on this condition variable.
    wake: Condvar,
    /// Callers of `flush` and `close` wait on this condition variable, which is notified after each round.
    done: Condvar,
    /// The number of messages that a filter rejected, counted without the mutex.
    filtered: AtomicU64,
}

impl Control {
    fn new(blocked: Blocked) -> Control {
        Control {
            lifecycle: Lifecycle::Running,
            asleep: false,
            urgent: false,
            stalled: false,
            blocked,
            flush_wanted: 0,
            flush_done: 0,
            stats: Stats::default(),
            invalid: 0,
            refused: 0,
        }
    }

    /// The dropped items by cause.
    fn drops(&self) -> Drops {
        let Control { stats, invalid, refused, .. } = *self;
        let queue_full = stats.dropped - stats.oversize - invalid - refused;
        Drops { queue_full, too_large: stats.oversize, invalid, refused }
    }

    /// Whether a caller that found the pool full at `since` should pause again.
    #[cold]
    fn may_pause(&mut self, since: Instant) -> bool {
        self.stalled |= since.elapsed() >= PAUSING_MAX;
        !self.stalled && !self.blocked.is_set()
    }

    /// Counts a dropped item, and returns `outcome`.
    #[cold]
    fn drop_one(&mut self, outcome: Outcome) -> Outcome {
        self.stats.dropped += 1;
        if outcome == Outcome::Oversize {
            self.stats.oversize += 1;
        }
        outcome
    }

    /// The outcome for an item that has no lane or no running pipe. Only a failed pipe counts the item as dropped.
    #[cold]
    fn refuse(&mut self) -> Outcome {
        if self.lifecycle == Lifecycle::Failed { self.drop_one(Outcome::Dropped) } else { Outcome::Off }
    }

    /// Updates `asleep` and `urgent` for a newly queued item. Returns true if the sender thread must be woken.
    #[inline]
    fn must_wake(&mut self, urgent: bool) -> bool {
        let becomes_urgent = urgent && !self.urgent;
        self.urgent |= urgent;
        let was_asleep = std::mem::take(&mut self.asleep);
        was_asleep || becomes_urgent
    }
}

/// If a span is too large for any datagram, its name and status message are cut to this many bytes.
const CLIPPED_BYTES: usize = 256;

/// Makes an oversized span one step smaller: cuts a long text, or else drops the events, the links or the attributes.
/// Sending a smaller span is better than leaving a hole in its trace. Returns false if nothing is left to cut.
fn shrink(span: &mut SpanDraft<'_>) -> bool {
    for text in [&mut span.status_message, &mut span.name] {
        if text.len() > CLIPPED_BYTES {
            *text = truncated(text, CLIPPED_BYTES);
            return true;
        }
    }
    if span.trace_state.len() > CLIPPED_BYTES {
        span.trace_state = "";
        return true;
    }
    let [dropped_attributes, dropped_events, dropped_links] = &mut span.dropped;
    let parts = [
        (&mut span.events, dropped_events),
        (&mut span.links, dropped_links),
        (&mut span.attributes, dropped_attributes),
    ];
    for (part, dropped) in parts {
        if let Some(left_out) = part.take().filter(|items| !items.is_empty()) {
            *dropped = dropped.saturating_add(left_out.len());
            return true;
        }
    }
    false
}

impl Pipe {
    /// Starts a pipe and its sender thread. If no thread can start, every message is dropped.
    fn start(settings: &Settings, generation: u64) -> Arc<Pipe> {
        let (state, sender) = drain::prepare(settings, Origin::new());
        let pipe = Arc::new(Pipe {
            generation,
            state: Mutex::new(state),
            wake: Condvar::new(),
            done: Condvar::new(),
            filtered: AtomicU64::new(0),
        });
        sender.spawn(pipe.clone());
        pipe
    }

    /// Encodes a message straight into the datagram that will carry it. `timestamp` (µs since 1970) defaults to the
    /// current time. `tokens` and `fields` are functions, because the message is encoded again if the current datagram
    /// is full.
    #[inline]
    pub(crate) fn push<'t, 'f, T, F>(
        &self,
        timestamp: Option<i64>,
        mut draft: Draft<'_>,
        tokens: impl Fn() -> T,
        fields: impl Fn() -> F,
    ) -> Outcome
    where
        T: ExactSizeIterator<Item = &'t str> + Clone,
        F: ExactSizeIterator<Item = (&'f str, &'f str)> + Clone,
    {
        self.push_frame(|encoder, now, _| {
            draft.timestamp = timestamp.unwrap_or(now);
            encoder.push(now, &draft, tokens(), fields())
        })
    }

    /// Queues an ended span, [shrinking](shrink) it if it fits no datagram.
    pub(crate) fn push_span(&self, span: &SpanDraft<'_>) -> Outcome {
        let mut span = *span;
        self.push_frame(|encoder, now, is_largest| {
            loop {
                let pushed = encoder.push_span(now, &span);
                // `never` means that the span would not fit even if the datagram were empty.
                let fits_no_datagram = is_largest && pushed == Err(DoesNotFit { never: true });
                if !fits_no_datagram {
                    return pushed;
                }
                let has_shrunk = shrink(&mut span);
                if !has_shrunk {
                    return pushed;
                }
            }
        })
    }

    /// Queues a mesh result.
    pub(crate) fn push_ping(&self, ping: &Ping<'_>) -> Outcome {
        self.push_frame(|encoder, now, _| encoder.push_ping(now, ping))
    }

    /// Queues a single mesh probe.
    pub(crate) fn push_probe(&self, probe: &Probe<'_>) -> Outcome {
        self.push_frame(|encoder, now, _| encoder.push_probe(now, probe))
    }

    /// Queues the frame that `push` writes. `push` gets the datagram's encoder, the current time in µs, and true if no
    /// larger datagram is available.
    #[inline]
    fn push_frame(&self, mut push: impl FnMut(&mut Encoder, i64, bool) -> Result<(), DoesNotFit>) -> Outcome {
        let now = origin::now(); // the time of the call, however long locking takes
        let write = |encoder: &mut Encoder, is_largest| push(encoder, now, is_largest);
        self.push_to(|state| &mut state.messages, write, |stats| stats.queued += 1)
    }

    /// Queues one statsd value, given in parts: a line, or the two lines of a negative gauge.
    pub(crate) fn push_statsd(&self, parts: &[&str]) -> Outcome {
        self.push_statsd_with(|lines| lines.push(parts))
    }

    /// Queues the statsd value that `write` appends to a datagram. `write` runs under the queue's lock, and runs a
    /// second time if the current datagram is full.
    #[inline]
    pub(crate) fn push_statsd_with(&self, write: impl Fn(&mut Lines) -> Result<(), DoesNotFit>) -> Outcome {
        self.push_to(|state| &mut state.statsd, |lines, _| write(lines), |stats| stats.statsd_queued += 1)
    }

    /// Adds an item to a lane, counts the outcome, and wakes the sender thread if needed. `count` increments the
    /// counter for a queued item.
    #[inline]
    fn push_to<D: Datagram>(
        &self,
        lane: impl Fn(&mut State) -> &mut Option<Lane<D>>,
        mut write: impl FnMut(&mut D, bool) -> Result<(), DoesNotFit>,
        count: impl Fn(&mut Stats),
    ) -> Outcome {
        let mut guard = self.lock();
        let mut full_since = None;
        let (outcome, urgent) = loop {
            let lifecycle = guard.control.lifecycle;
            let (Some(lane), Lifecycle::Running) = (lane(&mut guard), lifecycle) else { return guard.control.refuse() };
            let (outcome, urgent) = lane.push(&mut write);
            let lacks_room = outcome == Outcome::Dropped && urgent;
            if !lacks_room || !guard.control.may_pause(*full_since.get_or_insert_with(Instant::now)) {
                break (outcome, urgent);
            }
            guard = self.pause(guard);
        };
        let control = &mut guard.control;
        if outcome == Outcome::Queued {
            count(&mut control.stats);
        } else {
            control.drop_one(outcome);
        }
        let wake = control.must_wake(urgent);
        drop(guard);
        if wake {
            self.wake.notify_one();
        }
        outcome
    }

    /// Leaves the queue and the processor to the sender thread for a moment.
    #[cold]
    fn pause<'s>(&'s self, mut state: MutexGuard<'s, State>) -> MutexGuard<'s, State> {
        self.wake_urgently(&mut state.control);
        drop(state);
        std::thread::sleep(PAUSE);
        self.lock()
    }

    /// Counts a message that a filter rejected.
    pub(crate) fn count_filtered(&self) {
        self.filtered.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts an item as dropped before it reached the queue, such as a number that statsd cannot represent.
    pub(crate) fn count_dropped(&self) -> Outcome {
        let control = &mut self.lock().control;
        control.invalid += 1;
        control.drop_one(Outcome::Dropped)
    }

    pub(crate) fn stats(&self) -> Stats {
        Stats { filtered: self.filtered.load(Ordering::Relaxed), ..self.lock().control.stats }
    }

    /// Waits up to `limit` for everything queued so far to be sent. Returns false on timeout.
    pub(crate) fn flush(&self, limit: Duration) -> bool {
        let mut state = self.lock();
        if state.control.lifecycle != Lifecycle::Running {
            return state.control.lifecycle == Lifecycle::Closed;
        }
        state.control.flush_wanted += 1;
        let wanted = state.control.flush_wanted;
        self.wake_urgently(&mut state.control);
        let waiting = |control: &Control| control.flush_done < wanted && control.lifecycle < Lifecycle::Closed;
        let state = self.wait(state, limit, waiting);
        state.control.flush_done >= wanted
    }

    /// Stops accepting items, and waits up to `limit` for the rest to be sent. Returns false on timeout.
    pub(crate) fn close(&self, limit: Duration) -> bool {
        let mut state = self.lock();
        if state.control.lifecycle == Lifecycle::Running {
            state.control.lifecycle = Lifecycle::Closing;
        }
        self.wake_urgently(&mut state.control);
        let state = self.wait(state, limit, |control| control.lifecycle == Lifecycle::Closing);
        state.control.lifecycle == Lifecycle::Closed
    }

    /// Waits up to `limit` while `waiting` returns true. `Condvar::wait_timeout_while` is not used, because it returns
    /// at the first wake-up once the mutex is poisoned.
    fn wait<'s>(
        &'s self,
        mut state: MutexGuard<'s, State>,
        limit: Duration,
        waiting: impl Fn(&Control) -> bool,
    ) -> MutexGuard<'s, State> {
        let started = Instant::now();
        while waiting(&state.control) {
            let remaining = limit.saturating_sub(started.elapsed());
            if remaining.is_zero() {
                break;
            }
            (state, _) = self.done.wait_timeout(state, remaining).unwrap_or_else(PoisonError::into_inner);
        }
        state
    }

    fn wake_urgently(&self, control: &mut Control) {
        control.urgent = true;
        control.asleep = false;
        self.wake.notify_one();
    }

    /// Locks the state, ignoring poisoning. A caller may panic under the lock, for example in its `AsRef`. That leaves
    /// no partial message, because the encoder commits a message only after writing all of it.
    #[inline]
    fn lock(&self) -> MutexGuard<'_, State> {
        crate::lock::lock(&self.state)
    }
}

#[cfg(test)]
mod tests;
