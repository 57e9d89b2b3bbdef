//! Delivers the journal's sealed segments to the sinks. Each sink has a task of its own, and goes at its own pace.
//!
//! A segment is retried until the sink has it or refuses it permanently, and the journal keeps the segment until then.
//! A segment that is refused or unreadable is set aside with a note of the reason, until an operator runs `metlog
//! recover`.
//!
//! The `Outbox` holds the sealed segments, and knows how many messages were counted in each (`expected`). A task
//! *acknowledges* a segment once it is done with it, and the outbox deletes the segments that all sinks have
//! acknowledged.
//!
//! A sink has one of three roles:
//! - The store writes segments to the warehouse, directly or through gateways.
//! - A *copy sink*, such as HTTP or Kafka, gets the same segments as an extra copy.
//! - A *sink of windows*, such as Graphite, gets statsd's aggregation windows as they close. If the sink has a queue,
//!   it adds the windows to that queue on disk, which sends them on by itself.
mod forward;
mod probe;
mod reports;
mod resume;
pub(crate) mod store;

#[cfg(test)]
pub(crate) use forward::pack;
pub(crate) use reports::Reports;

use crate::config::Config;
use crate::config::scale::replayed_bytes_max;
use crate::journal::set_aside::Note;
use crate::pipeline::{ClosedWindows, Outbox, Queues, Syncer, WindowCursor};
use metlog_model::table::{Table, TableMap};
use metlog_runtime::backoff::Backoff;
use metlog_runtime::budget::Use;
use metlog_runtime::outage::Outage;
use metlog_sink::parquet::Parquet;
use metlog_sink::{AnySink, Batch, Next, Receipt, Role, Sink, SinkError};
use parking_lot::Mutex;
use probe::Probe;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest wait before a failed write is retried.
const WAIT_MIN: Duration = Duration::from_millis(100);
const BACKOFF: Backoff = Backoff::new(WAIT_MIN, Duration::from_secs(30));
/// Delay before the next attempt while `set_aside` has no room.
const SET_ASIDE_FULL_WAIT: Duration = Duration::from_secs(5);
const SET_ASIDE_FULL: &str = "set_aside has used up its half of journal.budget, so delivery waits until there is room";

/// A sink's queue may take 1/n of `journal.budget`, in addition to the budget, so that a queue never takes
/// the journal's room.
const QUEUE_FRACTION: u64 = 4;

/// Held while the note of a set-aside segment is read and replaced.
static NOTE_LOCK: Mutex<()> = Mutex::new(());

/// The state of a sink, as reported to users.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SinkState {
    /// Batches delivered.
    pub batches: u64,
    /// Messages or metrics delivered.
    pub written: u64,
    /// Messages that the sink refused permanently.
    pub set_aside: u64,
    /// Failed attempts.
    pub failures: u64,
    /// Why the last attempt failed; `None` if it succeeded.
    pub failing: Option<String>,
    /// Why the start-up check failed, until it passes.
    pub probe_failure: Option<String>,
    /// Lasts while deliveries or the start-up check fail, so that the log tells of both as one outage.
    outage: Outage,
}

impl SinkState {
    /// Ends the outage of the sink `name`, unless something still fails.
    fn end_outage(&mut self, name: &str) {
        if self.failing.is_none() && self.probe_failure.is_none() {
            self.outage.end(format_args!("{name} is available again"));
        }
    }
}

/// The state of all sinks, by name.
pub(crate) type SinkStates = Arc<Mutex<BTreeMap<&'static str, SinkState>>>;

/// What one step of a sink's task has done.
#[derive(Debug, Clone, Copy)]
enum Delivery {
    /// A segment or some windows were delivered or set aside, and more may be waiting.
    Progressed,
    /// Nothing was waiting.
    Idle,
}

/// Opens the queues of the sinks that have one. The data directory must be locked.
pub(crate) fn open_queues(config: &Config, sinks: &mut [AnySink]) -> std::io::Result<Queues> {
    let mut queues = Queues::new();
    for sink in sinks {
        if let AnySink::Graphite(graphite) = sink {
            let queue = graphite.open_queue(&config.data, config.journal.budget_bytes / QUEUE_FRACTION)?;
            queues.insert(graphite.name(), queue);
        }
    }
    Ok(queues)
}

/// Serves a sink until its task is aborted: feeds it from the journal and, if it has a queue, sends what is queued.
/// `syncer` syncs the journal to disk.
pub(crate) async fn deliver(outbox: Arc<Outbox>, syncer: Arc<Syncer>, sink: AnySink, states: SinkStates) {
    let name = sink.name();
    let from_queue = async {
        if let Some(queue) = outbox.queue(name) {
            queue.deliver(|result| record_attempt(&states, name, &result)).await;
        }
    };
    tokio::join!(from_journal(outbox.clone(), syncer, sink, states.clone()), from_queue);
}

/// Delivers the journal's segments or windows to one sink, and waits whenever there are none.
async fn from_journal(outbox: Arc<Outbox>, syncer: Arc<Syncer>, mut sink: AnySink, states: SinkStates) {
    let mut progress = outbox.watch();
    let mut cursor = WindowCursor::default();
    let mut origins = store::Origins::new(syncer.clone());
    let mut probe = Probe::new();
    let mut disk_outage = Outage::default();
    // An idle store regularly looks for a twin: see `store`.
    let twin_check_interval = match &sink {
        AnySink::Parquet(store) => Some(store::twin_check_interval(store)),
        AnySink::Gateways(_) | AnySink::Graphite(_) | AnySink::Other(_) => None,
    };
    let mut twin_check_at = Instant::now();

    // Before the first write, find out whether the data directory or the warehouse was restored from a backup.
    if sink.role() == Role::Store {
        resume::compare_with_store(&outbox, &mut sink).await;
    }

    loop {
        // The probe is the start-up check of the destination, which is repeated until it passes.
        probe.run(&mut sink, &states).await;

        // Mark the signal as seen before looking for work, so that work which arrives later ends the wait below.
        progress.borrow_and_update();
        let delivery = deliver_next(&outbox, &syncer, &mut sink, &states, &mut cursor, &mut origins).await;
        if delivery.is_ok() {
            disk_outage.end(format_args!("{}: the data directory works again", sink.name()));
        }

        match delivery {
            Ok(Delivery::Progressed) => (),
            // Wait for new work, the next probe or the next look for a twin.
            Ok(Delivery::Idle) => tokio::select! {
                changed = progress.changed() => if changed.is_err() { return },
                () = probe.due() => (),
                () = tokio::time::sleep_until(twin_check_at), if twin_check_interval.is_some() => {
                    if let AnySink::Parquet(store) = &mut sink
                        && outbox.next_segment(store.name()).is_none()
                    {
                        store::look_for_twin(&outbox, store).await;
                    }
                    twin_check_at = Instant::now() + twin_check_interval.unwrap_or_default();
                }
            },
            // `require_capacity` returns this error if a segment must be set aside, and does not fit.
            Err(error) if error.kind() == std::io::ErrorKind::QuotaExceeded => pause(sink.name(), &states, error).await,
            Err(error) => {
                disk_outage.fail(format_args!("{}: {error}", sink.name()));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

/// Delivers the next segment or windows, in the form that the sink takes.
async fn deliver_next(
    outbox: &Arc<Outbox>,
    syncer: &Arc<Syncer>,
    sink: &mut AnySink,
    states: &SinkStates,
    cursor: &mut WindowCursor,
    origins: &mut store::Origins,
) -> std::io::Result<Delivery> {
    let name = sink.name();
    let role = sink.role();
    let segments = Segments { outbox, states, name, role, needs_copies: sink.needs_copies() };
    match sink {
        AnySink::Gateways(gateways) => forward::segment(outbox, syncer, gateways, states).await,
        AnySink::Graphite(graphite) => deliver_windows(outbox, &mut **graphite, states, cursor).await,
        AnySink::Other(other) if role == Role::Windows => deliver_windows(outbox, &mut **other, states, cursor).await,
        AnySink::Other(other) => deliver_segment(segments, Writer::Batches(&mut **other)).await,
        AnySink::Parquet(store) => deliver_segment(segments, Writer::Warehouse(store, origins)).await,
    }
}

/// The segments that wait for one sink, and how that sink takes them.
struct Segments<'s> {
    outbox: &'s Arc<Outbox>,
    states: &'s SinkStates,
    name: &'static str,
    role: Role,
    needs_copies: bool,
}

/// What takes a segment's rows.
enum Writer<'w> {
    Warehouse(&'w mut Parquet, &'w mut store::Origins),
    Batches(&'w mut dyn Sink),
}

/// Delivers the next sealed segment as rows.
async fn deliver_segment(segments: Segments<'_>, writer: Writer<'_>) -> std::io::Result<Delivery> {
    let Segments { outbox, states, name, role, needs_copies } = segments;
    let Some(number) = outbox.next_segment(name) else { return Ok(Delivery::Idle) };

    // A copy sink (HTTP or Kafka) identifies what it has already delivered by content or position, so each attempt must
    // give it the rows in the same order.
    let in_order = role == Role::Copy;
    let read = if needs_copies { Outbox::batch } else { Outbox::compact_batch };
    let batch = match blocking(outbox, move |outbox| read(outbox, number, in_order)).await {
        Ok(batch) => batch,
        Err(error) => return handle_read_error(outbox, name, number, error).await,
    };

    // Messages that were counted on arrival, but are not in the batch, were in damaged records. In the batch, a message
    // is either a row (`fact_rows`) or a value in a window (`value_count`).
    let unreadable = outbox.expected(number).saturating_sub(batch.fact_rows() + batch.value_count());
    set_aside_unreadable(outbox, number, name, unreadable, states)?;

    // Count the rows against the memory budget for as long as the write takes, with all its retries.
    let bytes = metlog_model::streams::memory_bytes(batch.rows.iter().flat_map(|(_, rows)| rows)) as u64;
    let charged = outbox.config().budget.charge(Use::Sinks, bytes);
    let began = Instant::now();
    let written = match writer {
        Writer::Warehouse(store, origins) => {
            let origin = origins.of(outbox, &batch).await?;
            store::write(outbox, store, &batch, origin, states).await
        }
        Writer::Batches(sink) => write(sink, &batch, states).await,
    };
    if let Ok(Receipt { written, set_aside }) = &written {
        let took = began.elapsed();
        tracing::info!(sink = name, segment = number, written, set_aside, rows = ?rows_by_table(&batch), ?took, "delivered");
    }
    drop((batch, charged));

    if let Err(error) = &written {
        let messages = outbox.expected(number);
        set_aside(outbox, number, name, messages, &format!("{name} refused it: {error}"))?;
    }
    let has_set_messages_aside = written.as_ref().is_ok_and(|receipt| receipt.set_aside > 0) && role == Role::Copy;
    blocking(outbox, move |outbox| outbox.acknowledge(name, number, written.is_err(), unreadable)).await?;

    // A copy sink writes refused messages into `set_aside` by itself, and might write more for the next segment. So
    // wait until that directory has room.
    if has_set_messages_aside {
        wait_for_capacity(outbox, name, states).await?;
    }
    Ok(Delivery::Progressed)
}

fn rows_by_table(batch: &Batch) -> BTreeMap<&'static str, u64> {
    let counts = Table::ALL.into_iter().map(|table| (table.name(), batch.row_count(table)));
    counts.filter(|(_, rows)| *rows > 0).collect()
}

/// Pauses a sink until the directory `set_aside` has room.
async fn wait_for_capacity(outbox: &Arc<Outbox>, sink: &'static str, states: &SinkStates) -> std::io::Result<()> {
    let mut has_paused = false;
    // Asking for 0 further bytes tells whether the directory is within its quota now.
    let has_room = |outbox: &Outbox| -> std::io::Result<bool> { Ok(outbox.quota.has_room(0)) };
    while !blocking(outbox, has_room).await? {
        pause(sink, states, SET_ASIDE_FULL).await;
        has_paused = true;
    }
    if has_paused {
        let mut states = states.lock();
        let state = states.entry(sink).or_default();
        state.failing = None;
        state.end_outage(sink);
    }
    Ok(())
}

/// Delivers the windows that have closed since the last call.
async fn deliver_windows(
    outbox: &Arc<Outbox>,
    sink: &mut dyn Sink,
    states: &SinkStates,
    cursor: &mut WindowCursor,
) -> std::io::Result<Delivery> {
    let name = sink.name();
    let mut advanced = *cursor;
    // The cursor is returned even on error, because it identifies the segment that cannot be read.
    let read = move |outbox: &Outbox| -> std::io::Result<_> {
        let next = outbox.next_windows(name, &mut advanced);
        Ok((next, advanced))
    };
    let (next, advanced) = blocking(outbox, read).await?;
    // `last` is true for the last windows of a sealed segment. Only those come with `metrics`, the statsd values that
    // have their own timestamp.
    let ClosedWindows { segment, windows, metrics, last } = match next {
        Ok(Some(next)) => next,
        Ok(None) => return Ok(Delivery::Idle),
        Err(error) => return handle_read_error(outbox, name, advanced.segment, error).await,
    };

    if !windows.is_empty() || !metrics.is_empty() {
        let listener = outbox.config().name.as_str().into();
        let mut batch = Batch { listener, segment, rows: TableMap::default(), windows };
        batch.rows[Table::Metrics] = metrics;
        if outbox.queue(name).is_some() {
            // This write only adds to the sink's queue, so the sink's state is not updated here. The queue reports
            // whether the destination works.
            sink.write(&batch).await.map_err(std::io::Error::other)?;
        } else if let Err(error) = write(sink, &batch, states).await {
            tracing::error!("{name} permanently refused metric windows: {error}");
        }
    }

    *cursor = advanced;
    if last {
        let is_set_aside = false;
        let unreadable = 0;
        blocking(outbox, move |outbox| outbox.acknowledge(name, segment, is_set_aside, unreadable)).await?;
    }
    Ok(Delivery::Progressed)
}

/// Handles an `error` in reading a segment back. A corrupt or missing segment is set aside, since it would block all
/// later ones; that counts as progress. Other errors may be temporary, and are returned.
async fn handle_read_error(
    outbox: &Arc<Outbox>,
    sink: &'static str,
    number: u64,
    error: std::io::Error,
) -> std::io::Result<Delivery> {
    if !is_damage(&error) {
        return Err(error);
    }
    let work = move |outbox: &Outbox| {
        let messages = outbox.expected(number);
        set_aside(outbox, number, sink, messages, &format!("it cannot be read back: {error}"))?;
        let is_set_aside = true;
        outbox.acknowledge(sink, number, is_set_aside, 0)
    };
    blocking(outbox, work).await?;
    Ok(Delivery::Progressed)
}

/// Whether an error in reading a segment means that its file is corrupt or missing, so that waiting does not help.
fn is_damage(error: &std::io::Error) -> bool {
    matches!(error.kind(), std::io::ErrorKind::InvalidData | std::io::ErrorKind::NotFound)
}

/// Fails if a segment that is not in `set_aside` yet does not fit there.
fn require_capacity(outbox: &Outbox, number: u64, why: &str) -> std::io::Result<()> {
    let is_there = Note::read(&outbox.config().data.join("set_aside"), number).is_some();
    if is_there || outbox.quota.has_room(outbox.bytes(number)) {
        return Ok(());
    }
    let stays = format!("{SET_ASIDE_FULL}; segment {number} stays in the journal: {why}");
    Err(std::io::Error::new(std::io::ErrorKind::QuotaExceeded, stays))
}

/// Reports why delivery to a sink is paused, and waits before the next attempt.
async fn pause(sink: &'static str, states: &SinkStates, why: impl ToString) {
    let why = why.to_string();
    {
        let mut states = states.lock();
        let state = states.entry(sink).or_default();
        state.outage.fail(format_args!("{sink}: {why}"));
        state.failing = Some(why);
    }
    tokio::time::sleep(SET_ASIDE_FULL_WAIT).await;
}

/// Retries a batch until the sink has it; an error means a permanent refusal.
async fn write(sink: &mut dyn Sink, batch: &Batch, states: &SinkStates) -> Result<Receipt, SinkError> {
    let mut backoff = BACKOFF;
    loop {
        let result = sink.write(batch).await;
        record_attempt(states, sink.name(), &result);
        match result {
            Ok(receipt) => return Ok(receipt),
            Err(error) if error.next == Next::SetAside => return Err(error),
            Err(error) => wait(&mut backoff, &error).await,
        }
    }
}

/// Waits before the next attempt.
async fn wait(backoff: &mut Backoff, error: &SinkError) {
    let requested = if let Next::Retry(after) = error.next { after } else { None };
    // Jittered, so that many listeners do not retry at once; never before the time requested.
    tokio::time::sleep(requested.unwrap_or(WAIT_MIN) + backoff.next_wait().mul_f64(rand::random())).await;
}

/// Updates a sink's state with the result of an attempt, and logs its outages.
fn record_attempt(states: &SinkStates, name: &'static str, result: &Result<Receipt, SinkError>) {
    let mut states = states.lock();
    let state = states.entry(name).or_default();
    match result {
        Ok(receipt) => {
            state.batches += 1;
            state.written += receipt.written;
            state.set_aside += receipt.set_aside;
            state.failing = None;
            state.end_outage(name);
        }
        Err(error) => {
            // A permanent refusal is logged when the data is set aside.
            if error.next != Next::SetAside {
                state.outage.fail(format_args!("{name} is not available and will be retried: {error}"));
            }
            state.failures += 1;
            state.failing = Some(error.message.clone());
        }
    }
}

/// Sets a segment aside if some of its messages cannot be read back. `messages` is the number of unreadable messages.
fn set_aside_unreadable(
    outbox: &Outbox,
    number: u64,
    sink: &'static str,
    messages: u64,
    states: &SinkStates,
) -> std::io::Result<()> {
    if messages > 0 {
        let why = "some of its records cannot be read back: they are damaged, or too large for `limits.memory`";
        set_aside(outbox, number, sink, messages, why)?;
        states.lock().entry(sink).or_default().set_aside += messages;
    }
    Ok(())
}

/// Keeps an undeliverable segment where an operator can find it, even on a full disk. `messages` is the number of its
/// messages that `sink` does not get. If `set_aside` has no room, this returns an error, and the segment stays in the
/// journal.
fn set_aside(outbox: &Outbox, number: u64, sink: &str, messages: u64, why: &str) -> std::io::Result<()> {
    require_capacity(outbox, number, why)?;
    let Some(sealed) = outbox.sealed(number) else { return Ok(()) };
    let folder = outbox.config().data.join("set_aside");
    tracing::error!(
        "segment {number} is set aside in {}: {why}; `metlog recover` retries it for {sink}",
        folder.display()
    );
    let stored = outbox.expected(number).saturating_sub(messages);
    let listener = Some(outbox.stored_name().to_string());
    let note = Note {
        sink: sink.to_owned(),
        messages,
        stored,
        sealed,
        why: why.to_owned(),
        other_sinks: Vec::new(),
        listener,
    };
    // Several sinks can fail on an unreadable segment at the same moment, and they all update the same note.
    let _note_lock = NOTE_LOCK.lock();
    let note = note.merge(Note::read(&folder, number), outbox.is_store(sink));
    note.keep(&outbox.config().data, number, Some(replayed_bytes_max(&outbox.config().budget)))
}

/// Runs disk work on a blocking thread. A stop waits for the work, even if the calling task has been aborted.
async fn blocking<T: Send + 'static>(
    outbox: &Arc<Outbox>,
    work: impl FnOnce(&Outbox) -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    let outbox = outbox.clone();
    let delivering = outbox.delivering.clone().read_owned().await;
    let guarded = move || {
        let _delivering = delivering;
        work(&outbox)
    };
    tokio::task::spawn_blocking(guarded).await.map_err(std::io::Error::other)?
}
