//! The sender thread, which takes datagrams out of the pipe, numbers them and sends them.
//!
//! The thread works in *ticks*. Messages and statsd lines each have their own lane. In each tick, the thread does this
//! for both lanes:
//!
//! ```text
//! 1. locked     swap the half-filled datagram for an empty spare, and count the full ones
//! 2. locked     take up to 16 full datagrams, and return those of the previous batch to the pool
//! 3. unlocked   number and send the batch; go back to step 2 until the counted datagrams are sent
//! 4. unlocked   number and send the half-filled datagram, which becomes the next spare
//! ```
//!
//! Then the thread sends a heartbeat if one is due, and sleeps for 1 to 20 ms: the more traffic, the shorter.
//!
//! Each header carries the running total of items that the client has dropped.
//!
//! The [`Sender`] has a [`Drain`] for each lane, which takes the datagrams out. The drain's [`Output`] numbers them,
//! and passes them to an [`Outlet`] for each destination, which owns the socket. An [`Encoder`] is a datagram of
//! messages, and [`Lines`] is a datagram of statsd lines.
use super::heartbeat::{CLOSING_PAUSES, Schedule};
use super::lane::{Datagram, Lane, Lines, restore_pool};
use super::moves::Moves;
use super::send::{Blocked, Outlet};
use super::{Control, Lifecycle, Pipe, State, TICK};
use crate::config::Settings;
use crate::origin::{self, Origin};
use crate::outcome::Stats;
use metlog_wire::v1::{Encoder, Report};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

/// How many datagrams are taken out of a lane each time the lock is held.
const BATCH_DATAGRAMS: usize = 16;
/// Ticks without traffic after which the thread sleeps until it is woken.
const QUIET_TICKS: u32 = 5;
/// The sender thread schedules its next tick for when it expects this fraction of the pool to be full. Callers then
/// rarely have to wake the thread, which on an idle CPU costs as much as sending a thousand messages.
const TARGET_SHARE: f64 = 0.125;
/// The shortest interval between ticks.
const TICK_MIN: Duration = Duration::from_millis(1);

/// A kind of datagram, messages or statsd lines: its lane, its counter in [`Stats`], and how it is sent.
trait Traffic: Datagram + Sized {
    fn lane(state: &mut State) -> &mut Option<Lane<Self>>;
    fn sent(stats: &mut Stats) -> &mut u64;
    fn send(bytes: &[u8], outlet: &mut Outlet) -> bool;
}

impl Traffic for Encoder {
    fn lane(state: &mut State) -> &mut Option<Lane<Encoder>> {
        &mut state.messages
    }

    fn sent(stats: &mut Stats) -> &mut u64 {
        &mut stats.datagrams
    }

    fn send(bytes: &[u8], outlet: &mut Outlet) -> bool {
        outlet.send_messages(bytes)
    }
}

impl Traffic for Lines {
    fn lane(state: &mut State) -> &mut Option<Lane<Lines>> {
        &mut state.statsd
    }

    fn sent(stats: &mut Stats) -> &mut u64 {
        &mut stats.statsd_datagrams
    }

    fn send(bytes: &[u8], outlet: &mut Outlet) -> bool {
        outlet.send_lines(bytes)
    }
}

/// What the sender thread owns.
pub(super) struct Sender {
    messages: Option<Drain<Encoder>>,
    statsd: Option<Drain<Lines>>,
    heartbeats: Schedule,
}

/// Creates the two ends of a pipe: the state that callers write to, and the sender that drains it.
pub(super) fn prepare(settings: &Settings, origin: Origin) -> (State, Sender) {
    let encoder = |bytes| {
        let hostname = &settings.hostname;
        let logger = &settings.logger;
        Encoder::new(bytes, origin.sender, origin.pid, hostname, logger, settings.key.clone())
    };
    let blocked = Blocked::default();
    let mut messages = None;
    let mut message_drain = None;
    if !settings.destinations.is_empty() {
        let (mut lane, spare) = Lane::new(settings.message_datagrams, || encoder(settings.datagram_bytes));
        // `long` is scratch space for a message that is too long for a pooled datagram.
        lane.long = settings.long_datagram_bytes.map(encoder);
        // `Moves` tells a listener which datagrams went elsewhere, when the destination's address changes.
        let outlet = |destination| Outlet::with_moves(destination, Moves::new(encoder(settings.datagram_bytes)));
        messages = Some(lane);
        message_drain = Some(Drain::new(spare, settings.destinations.iter().cloned().map(outlet).collect(), &blocked));
    }
    let mut statsd = None;
    let mut statsd_drain = None;
    if let Some(statsd_settings) = &settings.statsd {
        let (lane, spare) = Lane::new(statsd_settings.datagrams, || Lines::new(statsd_settings.datagram_bytes));
        statsd = Some(lane);
        statsd_drain = Some(Drain::new(spare, vec![Outlet::new(statsd_settings.destination.clone())], &blocked));
    }
    let state = State { messages, statsd, control: Control::new(blocked) };
    (state, Sender { messages: message_drain, statsd: statsd_drain, heartbeats: Schedule::default() })
}

/// How long to sleep until the pool is [`TARGET_SHARE`] full, given that the fraction `share` of the pool filled in the
/// time `elapsed`. A long idle time counts as only eight times [`TICK`].
fn next_pause(share: f64, elapsed: Duration) -> Duration {
    if share > 0.0 {
        let filling_time = elapsed.min(8 * TICK);
        let until_target = filling_time.mul_f64(TARGET_SHARE / share);
        until_target.clamp(TICK_MIN, TICK)
    } else {
        TICK
    }
}

/// What a tick has done.
enum Tick {
    Sent {
        /// The share of the pool that was full, for messages or statsd lines, whichever is greater.
        share: f64,
    },
    /// Both lanes were empty.
    Nothing,
    /// The pipe is closing, and this tick has sent everything that was left.
    Last,
}

impl Sender {
    /// Starts the sender thread. If no thread can be started, the pipe is marked as failed.
    pub(super) fn spawn(mut self, pipe: Arc<Pipe>) {
        let guard = ExitGuard(pipe);
        // If the thread cannot start, the closure is dropped. That drops `guard`, which marks the pipe as failed.
        drop(std::thread::Builder::new().name("metlog-sender".into()).spawn(move || self.run(&guard)));
    }

    /// The sender thread's loop, which returns when the pipe is closed.
    fn run(&mut self, ExitGuard(pipe): &ExitGuard) {
        let mut quiet_ticks = 0;
        let mut pause = TICK;
        let mut last_tick = Instant::now();
        loop {
            let look_up_in = self.outlets().filter_map(Outlet::follow_name).min();
            let heartbeat_in = self.heartbeats.pause(Instant::now());
            let duty_in = look_up_in.into_iter().chain(heartbeat_in).min();
            pipe.sleep(quiet_ticks >= QUIET_TICKS, pause, duty_in);
            let now = Instant::now();
            let elapsed = now - last_tick;
            last_tick = now;
            pause = TICK;
            match self.tick(pipe) {
                Tick::Sent { share } => {
                    quiet_ticks = 0;
                    pause = next_pause(share, elapsed);
                }
                Tick::Nothing => quiet_ticks += 1,
                Tick::Last => return self.send_closing_heartbeats(pipe),
            }
        }
    }

    /// The outlets of both lanes.
    fn outlets(&mut self) -> impl Iterator<Item = &mut Outlet> {
        let messages = self.messages.iter_mut().flat_map(|drain| &mut drain.output.outlets);
        let statsd = self.statsd.iter_mut().flat_map(|drain| &mut drain.output.outlets);
        messages.chain(statsd)
    }

    /// Sends everything that is queued now. Items that arrive meanwhile wait for the next tick, so that a tick always
    /// ends.
    fn tick(&mut self, pipe: &Pipe) -> Tick {
        let mut state = pipe.lock();
        // Flushes are numbered. This tick completes all flushes that have been requested so far.
        let flush_wanted = state.control.flush_wanted;
        let closing = state.control.lifecycle == Lifecycle::Closing;
        let must_flush = closing || flush_wanted > state.control.flush_done;
        let messages = Waiting::take(&mut state, &mut self.messages);
        let statsd = Waiting::take(&mut state, &mut self.statsd);
        drop(state);
        // statsd lines go first, so that the headers of the messages can report any lines that a socket refused.
        if let Some(drain) = &mut self.statsd {
            drain.send_waiting(pipe, statsd);
        }
        if let Some(drain) = &mut self.messages {
            drain.send_waiting(pipe, messages);
            if must_flush {
                drain.announce_dropped(pipe);
            }
            if drain.has_heartbeats() && !closing {
                // A flush or new messages restart the schedule of heartbeats.
                let now = Instant::now();
                if must_flush {
                    self.heartbeats.after_flush(now);
                } else if messages.has_datagrams() {
                    self.heartbeats.after_traffic(now);
                }
                let is_due = self.heartbeats.take_due(now);
                // Only a heartbeat has the causes of drops, and a busy client may never become idle.
                if is_due || drain.output.announced_dropped > drain.output.reported_dropped {
                    drain.send_heartbeat(pipe);
                }
            }
        }
        pipe.lock().control.flush_done = flush_wanted;
        pipe.done.notify_all();
        if closing {
            Tick::Last
        } else if messages.has_datagrams() || statsd.has_datagrams() {
            Tick::Sent { share: messages.share.max(statsd.share) }
        } else {
            Tick::Nothing
        }
    }

    /// Sends the closing heartbeats, after the queue has been emptied.
    fn send_closing_heartbeats(&mut self, pipe: &Pipe) {
        let Some(drain) = &mut self.messages else { return };
        if !drain.has_heartbeats() {
            return;
        }
        for pause in CLOSING_PAUSES {
            std::thread::sleep(*pause);
            drain.send_heartbeat(pipe);
        }
    }
}

/// What a lane held when the tick began.
#[derive(Clone, Copy, Default)]
struct Waiting {
    /// The number of full datagrams.
    full: usize,
    /// The share of the pool that was full.
    share: f64,
    /// True if the datagram that was being written has been swapped into [`Drain::spare`].
    has_partial: bool,
}

impl Waiting {
    /// Counts a lane's full datagrams, and swaps its half-filled datagram for the drain's empty spare.
    fn take<D: Traffic>(state: &mut State, drain: &mut Option<Drain<D>>) -> Waiting {
        let (Some(lane), Some(drain)) = (D::lane(state), drain) else { return Waiting::default() };
        let has_partial = !lane.current.is_empty();
        if has_partial {
            std::mem::swap(&mut lane.current, &mut drain.spare);
        }
        Waiting { full: lane.full.len(), share: lane.share(), has_partial }
    }

    fn has_datagrams(self) -> bool {
        self.full > 0 || self.has_partial
    }
}

/// One kind of datagram, as the sender thread sees it.
struct Drain<D> {
    /// An empty datagram that is swapped for the one that callers are filling. The sender thread can then take that
    /// datagram even if the pool has no free one.
    spare: D,
    /// The full datagrams that have been taken out of the lane for sending.
    batch: Vec<D>,
    output: Output,
}

/// Numbers datagrams and hands them to each destination.
#[derive(Default)]
struct Output {
    outlets: Vec<Outlet>,
    /// The sequence number of the next datagram.
    sequence: u64,
    /// The count of dropped messages that the last datagram carried.
    announced_dropped: u64,
    /// The count of dropped messages whose causes the last heartbeat gave.
    reported_dropped: u64,
    /// When the first datagram was sent, in µs since 1970 UTC.
    first_sent_at: i64,
    /// Refused sends that have not yet been added to the pipe's [`Stats`].
    send_errors: u64,
    /// How many statsd values were in datagrams that a socket refused. Those datagrams have no sequence number that
    /// would show the loss to the listener, so the values are added to the count of dropped items.
    refused_values: u64,
}

impl Output {
    /// Numbers a datagram, sends it to every outlet, and empties it. `dropped` is the drop count for its header.
    fn send<D: Traffic>(&mut self, datagram: &mut D, dropped: u64) {
        if self.sequence == 0 {
            self.first_sent_at = origin::now();
        }
        let bytes = datagram.seal(self.sequence, dropped);
        let mut refused = 0;
        for outlet in &mut self.outlets {
            if !D::send(bytes, outlet) {
                refused += 1;
            }
        }
        self.send_errors += refused;
        self.refused_values += refused * datagram.unnumbered();
        datagram.clear();
        self.sequence += 1;
        self.announced_dropped = dropped;
    }
}

impl<D: Traffic> Drain<D> {
    fn new(spare: D, mut outlets: Vec<Outlet>, blocked: &Blocked) -> Drain<D> {
        for outlet in &mut outlets {
            outlet.blocked = blocked.clone();
        }
        let output = Output { outlets, ..Output::default() };
        Drain { spare, batch: Vec::with_capacity(BATCH_DATAGRAMS), output }
    }

    /// Sends the waiting datagrams, oldest first, and returns them to the pool.
    fn send_waiting(&mut self, pipe: &Pipe, waiting: Waiting) {
        let mut remaining = waiting.full;
        let mut taken = 0;
        // The last iteration takes nothing, and only returns the last batch to the pool.
        while remaining > 0 || taken > 0 {
            // One lock per batch returns the sent datagrams to the pool, and takes the next ones.
            let mut state = pipe.lock();
            self.update_stats(&mut state, taken);
            state.control.stalled = false;
            let dropped = state.control.stats.dropped;
            let Some(lane) = D::lane(&mut state) else { return };
            lane.free.append(&mut self.batch);
            taken = remaining.min(BATCH_DATAGRAMS).min(lane.full.len());
            self.batch.extend(lane.full.drain(..taken));
            drop(state);
            for datagram in &mut self.batch {
                self.output.send(datagram, dropped);
            }
            restore_pool(&mut self.batch, &self.spare);
            // A lane that had nothing to take ends the loop, even if more datagrams were counted.
            remaining = if taken == 0 { 0 } else { remaining - taken };
        }
        if waiting.has_partial {
            self.send_spare(pipe);
        }
    }

    /// Sends an empty datagram if the count of dropped items has changed since the last datagram, whose header reported
    /// it.
    fn announce_dropped(&mut self, pipe: &Pipe) {
        let dropped = pipe.lock().control.stats.dropped;
        if dropped != self.output.announced_dropped {
            self.send_spare(pipe);
        }
    }

    /// Sends the spare. That is the half-filled datagram of this tick, or else an empty datagram, whose header still
    /// reports the count of dropped items.
    fn send_spare(&mut self, pipe: &Pipe) {
        let dropped = pipe.lock().control.stats.dropped;
        self.output.send(&mut self.spare, dropped);
        self.update_stats(&mut pipe.lock(), 1);
    }

    /// Adds the sent datagrams, and the failures since the last call, to the pipe's [`Stats`].
    fn update_stats(&mut self, state: &mut State, datagrams: usize) {
        let stats = &mut state.control.stats;
        *D::sent(stats) += datagrams as u64;
        stats.send_errors += std::mem::take(&mut self.output.send_errors);
        let refused = std::mem::take(&mut self.output.refused_values);
        stats.dropped += refused;
        state.control.refused += refused;
    }
}

impl Drain<Encoder> {
    /// True if heartbeats are needed, which is once a datagram has been sent to a socket, where it may have been lost.
    fn has_heartbeats(&self) -> bool {
        self.output.sequence > 0 && self.output.outlets.iter().any(Outlet::is_network)
    }

    /// Sends a heartbeat to every destination. Heartbeats count as neither datagrams nor send errors.
    fn send_heartbeat(&mut self, pipe: &Pipe) {
        let report = Report { first_sent_at: self.output.first_sent_at, drops: pipe.lock().control.drops() };
        self.output.reported_dropped = report.drops.total();
        let bytes = self.spare.report(origin::now(), self.output.sequence, report);
        for outlet in &mut self.output.outlets {
            outlet.send_heartbeat(&bytes);
        }
    }
}

impl Pipe {
    /// Sleeps for `pause`, but no longer than until a heartbeat or a lookup is due, or a caller reports urgency.
    ///
    /// If `is_quiet`, the thread first sleeps until a caller queues something. It then still sleeps for `pause`, so
    /// that a burst of messages shares one datagram.
    fn sleep(&self, is_quiet: bool, pause: Duration, duty_in: Option<Duration>) {
        let mut state = self.lock();
        if is_quiet && state.is_idle() {
            state.control.asleep = true;
            let asleep = |state: &mut State| state.control.asleep;
            state = match duty_in {
                None => self.wake.wait_while(state, asleep).unwrap_or_else(PoisonError::into_inner),
                Some(limit) => {
                    let waited = self.wake.wait_timeout_while(state, limit, asleep);
                    let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
                    state
                }
            };
            if state.control.asleep {
                state.control.asleep = false;
                return; // no caller woke the thread, so a heartbeat or a lookup is due
            }
        }
        let limit = duty_in.map_or(pause, |limit| limit.min(pause));
        let waited = self.wake.wait_timeout_while(state, limit, |state| !state.control.urgent);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.control.urgent = false;
    }

    /// Records that the sender thread has ended or could not start, and frees the queues.
    pub(super) fn ended(&self) {
        let mut state = self.lock();
        let closed = state.control.lifecycle == Lifecycle::Closing;
        state.control.lifecycle = if closed { Lifecycle::Closed } else { Lifecycle::Failed };
        // The lanes are freed only after the lock is released.
        let freed = (state.messages.take(), state.statsd.take());
        drop(state);
        drop(freed);
        self.done.notify_all();
    }
}

impl State {
    /// True if the sender thread has nothing to do: nothing is queued, no flush waits, and the pipe is not closing.
    fn is_idle(&self) -> bool {
        let empty =
            self.messages.as_ref().is_none_or(Lane::is_empty) && self.statsd.as_ref().is_none_or(Lane::is_empty);
        empty && self.control.lifecycle == Lifecycle::Running && self.control.flush_done == self.control.flush_wanted
    }
}

/// A guard that marks the pipe as closed or failed when the sender thread ends, even by a panic.
struct ExitGuard(Arc<Pipe>);

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.0.ended();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_is_full_the_sooner_it_comes() {
        let ms = Duration::from_millis;
        assert_eq!(next_pause(0.0, TICK), TICK, "only the datagram that is being written");
        assert_eq!(next_pause(0.01, TICK), TICK);
        assert_eq!(next_pause(0.25, TICK), ms(10));
        assert_eq!(next_pause(0.125, ms(10)), ms(10), "steady traffic");
        assert_eq!(next_pause(1.0, ms(1)), TICK_MIN);
        assert_eq!(next_pause(1e-9, Duration::MAX), TICK);
    }
}
