//! Start-up recovery: locks the data folder, reads the sinks' receipts and the journal's segments, replays the last
//! segment and starts a new one. Older segments are left as they are.
//!
//! Anything missing or damaged is logged with its name and count, and never prevents start-up. Messages that were
//! counted but cannot be found on disk appear as *missing* in the ledger.
//!
//! - A segment's *first record* (`Begin`, and `Head` once read) holds the counts of everything before the segment, and
//!   describes the statsd window that was open then. So the record also says how the previous segment was sealed.
//! - A segment's start state (`StateAt`) holds the series and the senders, and is in a file of its own.
//! - A record is *torn* if its write was cut short. A segment is *healed* if its unreadable first record is rebuilt.
//! - `reserve.with` deletes the reserve if a write finds the disk full.
mod damage;
mod hostnames;
mod redeliver;
mod watch;

pub(crate) use damage::Damage;
pub use hostnames::{former_hostnames, note_hostname};
pub use redeliver::{Redelivered, redeliver};

use crate::aggregate::{Aggregator, Closer};
use crate::config::scale::replayed_bytes_max;
use crate::config::{Config, Options};
use crate::journal::begin::{Begin, Context};
use crate::journal::ordered::Ordered;
use crate::journal::reader::{Entry, Reader};
use crate::journal::receipts::{self, write_receipts};
use crate::journal::record::length_of;
use crate::journal::replay::{self, Discard, Head, MissingState, Replayed, Sealed};
use crate::journal::reserve::Reserve;
use crate::journal::segment::{Bounded, Content, Segment, Segments};
use crate::journal::state_file::{self, StateAt};
use crate::journal::{self, Journal, Spare};
use crate::ledger::{Receipts, Totals};
use metlog_runtime::atomic_file::{self, Readers};
use std::collections::VecDeque;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use watch::Watched;

/// The size of a spare, which has a header but no records.
const SPARE_BYTES: u64 = 16;

/// Locks the data folder for as long as the returned file is open.
///
/// # Errors
/// If another process has the lock, or the folder cannot be created.
pub fn lock(data: &Path) -> io::Result<File> {
    for folder in ["journal", "set_aside"] {
        atomic_file::create_directory(&data.join(folder))?;
    }
    let file = File::create(data.join("lock"))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            let message = format!("{} is in use by another metlog; give each its own `data`", data.display());
            Err(io::Error::new(io::ErrorKind::AddrInUse, message))
        }
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// The state that recovery rebuilt from the disk, from which the pipeline starts.
#[derive(Debug)]
pub(crate) struct Recovered {
    /// The journal, open for writing.
    pub journal: Journal,
    /// The senders and the open window at the start of the new segment.
    pub ordered: Ordered,
    /// Builds the rows of closed windows.
    pub closer: Closer,
    /// The counts of everything before the new segment.
    pub totals: Totals,
    /// Older segments and the new one.
    pub segments: Segments,
    /// Space released when the disk is full.
    pub reserve: Reserve,
}

/// When the newest readable segment of a data folder began, in µs since 1970 UTC. Every start begins a segment.
pub fn last_used(data: &Path) -> Option<i64> {
    newest_head(data).map(|head| head.begun_at)
}

fn newest_head(data: &Path) -> Option<Head> {
    let folder = data.join("journal");
    let head = |number| replay::head(&journal::path(&folder, number)).ok()?;
    journal::segments(&folder).ok()?.iter().rev().find_map(|(number, _)| head(*number))
}

/// The number of the newest segment in a locked data folder; `None` if no listener has run there.
///
/// # Errors
/// On a disk error.
pub fn last_segment(data: &Path) -> io::Result<Option<u64>> {
    let segments = journal::segments(&data.join("journal"))?;
    // Skip a spare file, which has no records yet: its number will be used again. If there are only
    // spare files, take the last one.
    let last = segments.iter().rfind(|(_, bytes)| *bytes > SPARE_BYTES).or(segments.last());
    Ok(last.map(|(number, _)| *number))
}

/// A segment as found on disk.
struct OnDisk {
    number: u64,
    /// Size of the file and its state.
    bytes: u64,
    path: PathBuf,
    head: Head,
    /// True if the first record was rebuilt, so its counts are not reliable.
    healed: bool,
    has_state: bool,
}

/// Reads the data folder and starts a new segment. `sinks` names the sinks that must receive each segment; `store` is
/// the sink whose receipt marks a message as stored.
///
/// # Errors
/// On a disk error. Damage is not an error.
pub(crate) fn open(
    config: &Config,
    options: &Options,
    sinks: &[&'static str],
    store: &'static str,
    now: i64,
) -> io::Result<(Recovered, Damage)> {
    let folder = config.data.join("journal");
    let mut damage = Damage::default();
    let reserve = Reserve::new(&config.data);
    let saved_receipts = receipts::read_receipts(&config.data)?;
    // Find the segments on disk, and which of them each sink already has.
    let list = scan_segments(config, &folder, &saved_receipts, store, &reserve, &mut damage)?;
    // Unreadable receipts and segments have been moved there.
    atomic_file::sync_directory(&config.data.join("set_aside"))?;
    let oldest_number = list.front().map(|segment| segment.number);
    let oldest_begin = list.front().map(|segment| &segment.head.begin);
    let receipts = receipts::for_sinks(saved_receipts, sinks, store, oldest_number, oldest_begin, now);
    // The new segment's number is above every number in the journal and in the receipts.
    let known = list.iter().map(|segment| segment.number).chain(receipts.sinks.values().copied());
    let number = known.max().unwrap_or_default() + 1;
    damage::log_gaps(&list.iter().map(|segment| segment.number).collect::<Vec<_>>(), &receipts, store);
    let mut segments = Segments { list: VecDeque::new(), receipts, store };
    // This empty state is used only if the journal has no segment.
    let mut start_state = StartState::new(config, options, StateAt::default(), Totals::default(), now);
    // Go from the newest segment to the oldest, since the first record of a segment says how the previous one ended.
    // `following` holds that record and the number of its segment.
    let mut following: Option<(Begin, u64)> = None;
    for found in list.into_iter().rev() {
        let begin_and_number = (found.head.begin.clone(), found.number);
        let is_delivered = segments.receipts.sinks.values().any(|last| *last >= found.number);
        let segment = match &following {
            Some((next, next_number)) => load_older_segment(config, &folder, found, next, *next_number)?,
            None => {
                let (segment, end) =
                    replay_newest_segment(config, options, &folder, found, is_delivered, now, &mut damage)?;
                start_state = end;
                segment
            }
        };
        // A killed process may have left any segment unsynced, also a sealed one. A power cut must not lose records
        // that the new segment's counts include, or whose retries are acknowledged as duplicates.
        File::open(&segment.path)?.sync_all()?;
        segments.list.push_front(segment);
        following = Some(begin_and_number);
    }
    // Make the ledger balance: count the messages that were not found as missing, and add those that were found but
    // never counted.
    let open_values = start_state.ordered.aggregator.open_values();
    damage::reconcile(&mut start_state.totals, open_values, damage.healed, &mut segments);
    let recovered = begin_segment(config, &folder, number, segments, start_state, reserve, now)?;
    Ok((recovered, damage))
}

/// The new segment's start state, in the form that the pipeline continues from: the senders and the open window
/// (`ordered`), the builder of closed windows' rows (`closer`), and the counts so far.
struct StartState {
    ordered: Ordered,
    closer: Closer,
    totals: Totals,
}

impl StartState {
    /// Resumes from `state` with the current configuration. An open window with values keeps its original settings.
    fn new(config: &Config, options: &Options, mut state: StateAt, totals: Totals, now: i64) -> StartState {
        state.senders.start(now);
        state.aggregate.gauges.repeats = options.repeats_gauges;
        let context = Context::new(config);
        state.aggregate.rename_empty_window(&context.hostname);
        let (aggregator, closer) =
            Aggregator::new(context.windows.clone(), context.hostname.clone(), state.aggregate, now);
        StartState { ordered: Ordered { senders: state.senders, aggregator, context, is_v1: false }, closer, totals }
    }
}

/// Writes the state and the first record of the new segment, and removes the segments that every sink has.
fn begin_segment(
    config: &Config,
    folder: &Path,
    number: u64,
    mut segments: Segments,
    StartState { mut ordered, closer, totals }: StartState,
    reserve: Reserve,
    now: i64,
) -> io::Result<Recovered> {
    ordered.senders.requests.resume(now);
    // `cut` takes a snapshot of the open window.
    let state = StateAt { aggregate: closer.state(&ordered.aggregator.cut()), senders: ordered.senders.clone() };
    // Write the state first, so that it exists whenever the segment's file does.
    let state_bytes = reserve.with(|| state_file::write(folder, number, &state))?;
    // `by_start` notes that the record is written at start-up, and not by a running listener.
    let record = Begin { by_start: true, ..ordered.first_record(totals.clone(), segments.receipts.clone()) };
    let other_bytes = segments.list.iter().map(|segment| segment.bytes).sum::<u64>() + state_bytes;
    let start = || {
        let spare = Spare::new(folder, number)?;
        Journal::begin(config.journal.clone(), spare, other_bytes, &record, now)
    };
    let mut journal = reserve.with(start)?;
    let mut active = Segment::new(number, journal::path(folder, number));
    active.has_state = true;
    active.bytes = state_bytes;
    segments.list.push_back(active);
    reserve.with(|| write_receipts(&config.data, &segments.receipts))?;
    for retired in segments.take_retired() {
        retired.remove_files(folder);
        journal.removed(retired.bytes);
    }
    Ok(Recovered { journal, ordered, closer, totals, segments, reserve })
}

/// The readable segments, oldest first. Files that never became segments are removed; completely unreadable ones are
/// set aside.
fn scan_segments(
    config: &Config,
    folder: &Path,
    receipts: &Option<Receipts>,
    store: &str,
    reserve: &Reserve,
    damage: &mut Damage,
) -> io::Result<VecDeque<OnDisk>> {
    let mut list: VecDeque<OnDisk> = VecDeque::new();
    let states: Vec<(u64, u64)> = journal::list(folder, ".state")?;
    for (number, bytes) in journal::segments(folder)? {
        let path = journal::path(folder, number);
        let state_bytes = states.iter().find(|(segment, _)| *segment == number).map(|(_, bytes)| *bytes);
        let bytes = bytes + state_bytes.unwrap_or_default();
        let found = match replay::head(&path)? {
            Some(head) => {
                let has_state = head.state.is_some() || state_bytes.is_some();
                Some(OnDisk { number, bytes, path: path.clone(), head, healed: false, has_state })
            }
            // A spare file, or a file whose first record was torn, never held any messages.
            None if is_unused(&path)? => {
                fs::remove_file(&path)?;
                continue;
            }
            None => {
                let last_stored = receipts.as_ref().and_then(|receipts| receipts::last_stored(receipts, store));
                let last_stored = last_stored.unwrap_or_default();
                let receipts = receipts.clone().unwrap_or_default();
                reserve.with(|| heal(config, &receipts, last_stored, number, &path, list.back()))?
            }
        };
        match found {
            Some(found) => {
                if found.healed {
                    damage.healed += 1;
                }
                list.push_back(found);
            }
            None => {
                tracing::error!("the first record of {} cannot be read; the segment is set aside", path.display());
                damage.unreadable_segments += 1;
                fs::rename(&path, config.data.join("set_aside").join(journal::file_name(number)))?;
            }
        }
    }
    remove_orphaned_states(folder, &states, &list);
    Ok(list)
}

/// Deletes the state files whose segments are gone. `states` has the segment number and the size of each state file.
fn remove_orphaned_states(folder: &Path, states: &[(u64, u64)], segments: &VecDeque<OnDisk>) {
    for &(number, _) in states {
        if !segments.iter().any(|segment| segment.number == number) {
            let _ = fs::remove_file(state_file::path(folder, number));
        }
    }
}

/// True for a file that never held a record: a spare file, or one whose first record was torn while being written.
fn is_unused(path: &Path) -> io::Result<bool> {
    if path.metadata()?.len() < SPARE_BYTES {
        return Ok(true);
    }
    // A longer file with an unreadable header, or in the format of version 0.1, is never taken for unused.
    let Some(mut reader) = Reader::open(path)? else { return Ok(false) };
    if reader.framing().is_v1() {
        return Ok(false);
    }
    let torn = match reader.next()? {
        None => return Ok(true),
        Some((torn, Entry::Torn)) => torn,
        Some(_) => return Ok(false),
    };
    // The file is unused if the write was cut short, or a power cut left zeros. Any other content once was data.
    let framing = reader.framing();
    // `None` until the first piece has been read, whose header says how long the record should be.
    let mut is_cut_short = None;
    let mut is_zero = true;
    reader.read_range(torn.clone(), |piece| {
        let is_short = |length: usize| torn.end - torn.start < length as u64;
        if is_cut_short.is_none() {
            is_cut_short = Some(framing.begins(piece) && length_of(piece).is_none_or(is_short));
        }
        is_zero = is_zero && piece.iter().all(|byte| *byte == 0);
        Ok(())
    })?;
    Ok(is_cut_short == Some(true) || is_zero)
}

/// Loads a segment that has a successor, without its rows. `next` is the successor's first record. The number of
/// accepted messages is the difference between the two segments' starting counts, so the segment usually need not be
/// replayed.
fn load_older_segment(
    config: &Config,
    folder: &Path,
    found: OnDisk,
    next: &Begin,
    next_number: u64,
) -> io::Result<Segment> {
    let OnDisk { number, bytes, path, head, healed, has_state } = found;
    let sealed = next.sealed();
    let mut facts = next.closed_facts().saturating_sub(head.begin.closed_facts());
    // If a first record was rebuilt, or segments between the two are gone, the difference does not count this segment
    // alone.
    if healed || next_number != number + 1 {
        let limit = Some(replayed_bytes_max(&config.budget));
        let replayed =
            replay::segment_from(folder, number, Some(sealed), MissingState::StartEmpty, limit, &mut Discard)?;
        facts = replayed.facts + replayed.left_out;
    }
    let content = Content::cold(facts);
    Ok(Segment { content, sealed: Some(sealed), bytes, has_state, ..Segment::new(number, path) })
}

/// Rebuilds a first record that is corrupt or from a later version, so that the rest of the segment can be read. The
/// new record comes from replaying the segment `previous`, or from scratch if there is none. `last_stored` is the last
/// segment that the store has. Returns `None` if no record can be found in the file.
fn heal(
    config: &Config,
    receipts: &Receipts,
    last_stored: u64,
    number: u64,
    path: &Path,
    previous: Option<&OnDisk>,
) -> io::Result<Option<OnDisk>> {
    let folder = config.data.join("journal");
    // Finding a record takes the salt in the file's header, so nothing can be rebuilt if the header is unreadable.
    let Some(mut reader) = Reader::open(path)? else { return Ok(None) };
    let Some((damaged_range, _)) = reader.next()? else { return Ok(None) };
    // Work out the state and the counts with which the segment began.
    let saved_state = state_file::read(&folder, number);
    let (rebuilt_state, totals) = match previous {
        Some(previous) => state_after(config, &folder, previous, receipts, last_stored)?,
        None => (StateAt::default(), Totals::default()),
    };
    // The state is in a separate file, and may be intact.
    let state = saved_state.unwrap_or(rebuilt_state);
    // Date the new first record by the record that follows it.
    let begun_at = match reader.next()? {
        Some((_, Entry::Record(record, _))) => record.received_at,
        _ => crate::clock::wall(),
    };
    let begin = Begin {
        context: previous.map_or_else(|| Context::new(config), |previous| previous.head.begin.context.clone()),
        by_start: false,
        totals,
        open_values: state.aggregate.open_values(),
        window_end: state.aggregate.window_end(),
        window_serial: state.aggregate.window_serial(),
        receipts: receipts.clone(),
    };
    tracing::error!("the first record of {} cannot be read; it is set aside and rebuilt", path.display());
    damage::keep_region(config, number, &mut reader, damaged_range.clone(), 0)?;
    let mut builder = journal::record::Builder::of(journal::record::code::BEGIN, &begin.encode());
    let state_bytes = state_file::write(&folder, number, &state)?;
    // Rewrite the file: its header, the new first record, and everything after the damaged record.
    atomic_file::replace_with(path, &path.with_extension("new"), Readers::Default, |file| {
        file.write_all(&reader.framing().head())?;
        file.write_all(builder.finish(reader.framing(), begun_at))?;
        reader.read_range(damaged_range.end..u64::MAX, |piece| file.write_all(piece))
    })?;
    let head = Head { begin, state: None, begun_at };
    let bytes = path.metadata()?.len() + state_bytes;
    Ok(Some(OnDisk { number, bytes, path: path.to_owned(), head, healed: true, has_state: true }))
}

/// Replays the segment `previous`, and returns the state and the counts at its end, where the next segment begins.
fn state_after(
    config: &Config,
    folder: &Path,
    previous: &OnDisk,
    receipts: &Receipts,
    last_stored: u64,
) -> io::Result<(StateAt, Totals)> {
    let limit = Some(replayed_bytes_max(&config.budget));
    let mut replayed =
        replay::segment_from(folder, previous.number, None, MissingState::StartEmpty, limit, &mut Discard)?;
    // Only the store's receipt reveals whether the last statsd window closed before or after the seal: if the
    // store has all messages of the previous segment, the window closed before.
    let all_stored = receipts.stored + receipts.set_aside >= replayed.totals.facts;
    if last_stored == previous.number && all_stored {
        let end = replayed.ordered.aggregator.window_end();
        replayed.close_window(end, &mut Discard)?;
    }
    let totals = replayed.totals.clone();
    Ok((replayed.state(), totals))
}

/// Replays the newest segment in full, truncates any torn last write, and seals the segment. `is_delivered` is true if
/// some sink already has the segment. Also returns the state at the segment's end.
fn replay_newest_segment(
    config: &Config,
    options: &Options,
    folder: &Path,
    found: OnDisk,
    is_delivered: bool,
    now: i64,
    damage: &mut Damage,
) -> io::Result<(Segment, StartState)> {
    let OnDisk { number, path, has_state, mut bytes, .. } = found;
    // Keep the rows in memory up to the limit; beyond the limit, only count them.
    let bounded = Bounded { content: Content::empty(), bytes_max: config.memory_bytes };
    let limit = Some(replayed_bytes_max(&config.budget));
    if !has_state && replay::state_within(folder, number, limit)?.is_none() {
        tracing::error!("the start state of {} is lost: series and senders start afresh", path.display());
    }
    let mut watched = Watched::new(bounded, &config.data, number, &path)?;
    let replayed = replay::segment_from(folder, number, None, MissingState::StartEmpty, limit, &mut watched);
    let mut collected = watched.finish();
    let mut replayed = replayed?;
    damage.left_out = replayed.left_out;
    // Keep a copy of the corrupt regions, and of the records of a newer version, for an operator.
    let mut reader = Reader::open(&path)?.ok_or(io::ErrorKind::InvalidData)?;
    for region in &replayed.corrupt {
        damage::keep_region(config, number, &mut reader, region.clone(), region.start)?;
    }
    damage::keep_unknown(config, number, &mut reader, &replayed.unknown)?;
    if let Some(torn) = &replayed.torn {
        File::options().write(true).open(&path)?.set_len(torn.start)?;
        bytes -= torn.end - torn.start;
        damage.torn_tails += 1;
    }
    // No value arrived after the segment's last record, so the window that was open then can be closed. The exception
    // is a segment that a sink already has, for example because a power cut destroyed the next one. That sink has not
    // received the window, so the window carries over into the new segment.
    if !is_delivered && replayed.ordered.aggregator.window_end() <= now {
        replayed.close_window(now, &mut collected)?;
    }
    let state = replayed.state();
    let Replayed { totals, facts, left_out, .. } = replayed;
    let start_state = StartState::new(config, options, state, totals, now);
    let sealed = Some(Sealed {
        serial: start_state.ordered.aggregator.window_serial(),
        until: start_state.ordered.aggregator.window_end(),
        by_start: true,
    });
    collected.content.facts = facts + left_out;
    Ok((Segment { content: collected.content, sealed, bytes, has_state, ..Segment::new(number, path) }, start_state))
}
