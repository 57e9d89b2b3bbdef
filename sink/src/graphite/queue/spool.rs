//! The directory of the Graphite queue. All methods block on the disk.
//!
//! The directory has a file for each parcel, a file with the running totals (see `totals`), and the `notes` about
//! windows that `status` must name. A parcel's file is renamed as the parcel moves through these stages:
//!
//! ```text
//! Waiting -> Sending -> Read       carbon confirmed the batch, or closed late, so the parcel is noted as "in doubt"
//!                    -> Written    the receiver never closes
//!                    -> Waiting    the batch failed, so the parcel is noted as repeated
//! ```
//!
//! A summing receiver, such as carbon-aggregator, must get no parcel twice (see `receiver`). Each of its unconfirmed
//! parcels therefore becomes `Read` and is in doubt. Points that are too old for it are given up.
//!
//! The *batch* is the set of parcels that are `Sending`: `next_lines` adds a parcel to the batch, and `finish_batch` or
//! `fail_batch` ends the batch. `Stage::is_waiting` is true of `Waiting` and `Sending` parcels, and the other parcels
//! count as *delivered*. A `Read` parcel is kept while a restart could replay its window from the listener's journal,
//! and a `Written` parcel is kept in case it must be sent again.
//!
//! A parcel's `Label` is stored in its file's name. The label has the segment that the parcel came from, the range of
//! the points' times (`Times`), the size of the lines, and the number of statsd values in the parcel.
use super::label::{Label, Stage, Times};
use super::notes::{Note, Notes};
use super::write;
use crate::graphite::points::{PARCEL_POINTS_MAX, from_plaintext, plaintext};
use crate::graphite::receiver::Receiver;
use crate::graphite::sender::Close;
use crate::graphite::totals::{MakePoints, Totals};
use metlog_runtime::atomic_file::sync_directory;
use metlog_runtime::outage::Outage;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use zstd::zstd_safe::CParameter;

/// An empty file that exists if the receiver closed after the last batch, which may have been an empty test batch.
const CLOSES: &str = "receiver_closes";
/// The file of the running totals.
const TOTALS: &str = "totals.v1.json.zst";
/// Why points are given up that a summing receiver would not add to its sums.
const TOO_OLD: &str = "the aggregator is about to forget their sums, or has forgotten them";
/// The most unconfirmed parcels that are kept for a receiver that never confirms: one day of ten-second windows.
const WRITTEN_MAX: usize = 8_640;
/// The block size to which a file's size is rounded up, to estimate its disk usage.
const BLOCK_BYTES: u64 = 4096;

/// One file of the queue.
#[derive(Debug)]
struct Parcel {
    label: Label,
    stage: Stage,
    /// The earliest segment with values in the parcel. Held counts can make that segment earlier than the label's.
    oldest_segment: u64,
    /// When the values of that segment were queued.
    queued_at: SystemTime,
    disk_bytes: u64,
    /// The content of the parcel's file, until the file is written. If the disk is full, the parcel is sent from
    /// memory.
    unsaved: Option<Vec<u8>>,
}

/// A snapshot of the spool's state, which the rest of the queue can read without waiting for the disk.
#[derive(Debug, Default, Clone)]
pub(super) struct Summary {
    /// Whether the receiver is known to confirm batches by closing the connection. Survives a restart.
    pub receiver_closes: bool,
    /// True from a failure or a stall until a batch succeeds.
    pub is_failing: bool,
    /// The journal segment of the oldest undelivered parcel, and when the parcel's values were queued.
    pub oldest: Option<(u64, SystemTime)>,
    /// The journal segment of the oldest count that is held for the next window, and when the count was added.
    pub held: Option<(u64, SystemTime)>,
    /// The time range of the undelivered parcels.
    pub waiting: Option<Times>,
    /// The time range of the parcels that went to a receiver that never closes.
    pub written: Option<Times>,
    pub notes: Notes,
}

/// The queue's files, and what is known about them.
#[derive(Debug, Default)]
pub(super) struct Spool {
    directory: PathBuf,
    bytes_max: u64,
    receiver: Receiver,
    /// The parcels by ID. IDs give the order in which the parcels were queued, and in which they are sent.
    parcels: BTreeMap<u64, Parcel>,
    next_id: u64,
    /// How many parcels the previous process left, by segment and time range. After a crash, the windows of the
    /// journal's last segment are replayed, and their parcels must not be queued a second time.
    inherited: BTreeMap<(u64, Times), usize>,
    totals: Totals,
    /// Lasts while `totals` cannot be saved.
    totals_outage: Outage,
    /// The number of statsd values that were added but belong to no parcel yet. The next parcel takes this count.
    values: u64,
    /// The fields of the summary that do not follow from `parcels`: see [`Spool::summary`].
    pub state: Summary,
}

fn compress(content: &[u8]) -> io::Result<Vec<u8>> {
    let mut compressor = zstd::bulk::Compressor::new(1)?;
    compressor.set_parameter(CParameter::ChecksumFlag(true))?;
    let mut compressed = compressor.compress(content)?;
    compressed.shrink_to_fit();
    Ok(compressed)
}

fn read_totals(path: &Path) -> io::Result<Totals> {
    Ok(serde_json::from_slice(&zstd::decode_all(fs::File::open(path)?)?)?)
}

impl Spool {
    /// Finds the parcels that an earlier process left. The directory need not exist.
    pub(super) fn open(directory: PathBuf, bytes_max: u64, receiver: Receiver) -> io::Result<Spool> {
        let entries: Vec<_> = match fs::read_dir(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries?.collect::<Result<_, _>>()?,
        };
        let state = Summary { notes: Notes::new(directory.clone()), ..Summary::default() };
        let mut spool = Spool { directory, bytes_max, receiver, state, ..Spool::default() };
        for entry in entries {
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some((label, id, stage)) = Label::from_file_name(&name) {
                let file = entry.metadata()?;
                let disk_bytes = file.len().next_multiple_of(BLOCK_BYTES);
                let oldest_segment = label.segment;
                let queued_at = file.modified()?;
                // A `Written` parcel's name may begin with `written` or `repeat`. Rename the file to the name that the
                // other methods expect.
                fs::rename(entry.path(), spool.directory.join(label.file_name(id, stage)))?;
                spool.parcels.insert(id, Parcel { label, stage, oldest_segment, queued_at, disk_bytes, unsaved: None });
                spool.next_id = spool.next_id.max(id + 1);
                *spool.inherited.entry((label.segment, label.times)).or_default() += 1;
            } else if name == TOTALS {
                match read_totals(&entry.path()) {
                    Ok(saved) => spool.totals = saved,
                    Err(error) => tracing::error!("graphite: {TOTALS} is unreadable, so totals start afresh: {error}"),
                }
            } else if name == CLOSES {
                spool.state.receiver_closes = true;
            } else if name.ends_with(".part") {
                // A crash interrupted the writing of this file, so the journal still has the file's window.
                fs::remove_file(entry.path())?;
            }
        }
        // The earlier process may have been killed before it synced a file's name, and no replay writes the file again.
        if spool.directory.is_dir() {
            sync_directory(&spool.directory)?;
        }
        spool.state.held = spool.totals.held_segment().map(|segment| (segment, SystemTime::now()));
        spool.undo_interrupted_release();
        // A batch that the earlier process was sending has failed.
        spool.fail_batch();
        if receiver.sums {
            spool.doubt(&spool.ids(|parcel| parcel.stage == Stage::Written));
        }
        Ok(spool)
    }

    /// Cancels the parcels of a release that a crash has interrupted. Their counts are still held, and would count
    /// twice.
    fn undo_interrupted_release(&mut self) {
        let (Some(first), Some(segment)) = (self.totals.first_released_part.take(), self.totals.held_segment()) else {
            return;
        };
        // If the totals could not be written after the release, windows of later segments may follow its parcels.
        let mut ids = self.ids(|parcel| parcel.stage == Stage::Waiting && parcel.label.segment <= segment);
        ids.retain(|id| *id >= first);
        self.set_stages(&ids, Stage::Read);
        self.totals.is_unsaved = true;
    }

    /// Returns `state`, completed with the time ranges and the oldest segment of the current parcels.
    pub(super) fn summary(&self) -> Summary {
        let waiting = || self.parcels.values().filter(|parcel| parcel.stage.is_waiting());
        Summary {
            oldest: waiting().map(|parcel| (parcel.oldest_segment, parcel.queued_at)).min(),
            waiting: waiting().map(|parcel| parcel.label.times).reduce(Times::join),
            written: self.times(&self.ids(|parcel| parcel.stage == Stage::Written)),
            ..self.state.clone()
        }
    }

    fn ids(&self, is_wanted: impl Fn(&Parcel) -> bool) -> Vec<u64> {
        self.parcels.iter().filter(|(_, parcel)| is_wanted(parcel)).map(|(id, _)| *id).collect()
    }

    /// The time range of these parcels; `None` if there are none.
    fn times(&self, ids: &[u64]) -> Option<Times> {
        ids.iter().filter_map(|id| self.parcels.get(id)).map(|parcel| parcel.label.times).reduce(Times::join)
    }

    /// Queues the points that `make_points` returns, and returns the size of their lines. `values` is the number of
    /// statsd values that the points were made from.
    pub(super) fn add(&mut self, segment: u64, values: u64, make_points: impl MakePoints) -> io::Result<usize> {
        let now = SystemTime::now();
        let added = make_points(&mut self.totals);
        // Limit the number of totals that are remembered.
        self.totals.shrink(self.receiver.sums);
        // The `doubtful` points may overwrite a total in carbon that is no longer remembered here.
        if let Some(times) = Times::from_seconds(added.doubtful) {
            tracing::warn!("graphite: values {times} came too late to be added to any earlier ones of their time");
            self.state.notes.add(Note::InDoubt, Some(times));
        }
        self.values += values;
        // The new parcels may include held counts, and are then as old as those counts.
        let (oldest_segment, queued_at) = self.state.held.unwrap_or((segment, now));
        self.state.held = if self.totals.held_segment().is_some() { Some((oldest_segment, queued_at)) } else { None };
        let mut bytes = 0;
        // Split the points into parcels, which stay in memory until `save` writes them.
        for points in added.points.chunks(PARCEL_POINTS_MAX) {
            let Some(times) = Times::from_seconds(points.iter().map(|point| point.at)) else { continue };
            let values = std::mem::take(&mut self.values);
            // Skip a parcel that the previous process has already queued.
            if !added.is_release
                && let Some(count) = self.inherited.get_mut(&(segment, times))
                && *count > 0
            {
                *count -= 1;
                continue;
            }
            let lines = plaintext(points);
            bytes += lines.len();
            let compressed = compress(&lines)?;
            let label = Label { segment, times, bytes: lines.len() as u64, values };
            let disk_bytes = (compressed.len() as u64).next_multiple_of(BLOCK_BYTES);
            let parcel = Parcel {
                label,
                stage: Stage::Waiting,
                oldest_segment,
                queued_at,
                disk_bytes,
                unsaved: Some(compressed),
            };
            self.parcels.insert(self.next_id, parcel);
            self.next_id += 1;
        }
        self.remove_expired(segment);
        // A caller that depends on the files repeats `save` until it succeeds.
        let _ = self.save();
        Ok(bytes)
    }

    /// Releases the held counts. `now` is in µs.
    pub(super) fn release(&mut self, now: i64) -> io::Result<()> {
        let Some((segment, _)) = self.state.held else { return Ok(()) };
        // The parcels and the totals cannot be written in one step, so first record which parcels a restart must
        // cancel.
        self.totals.first_released_part = Some(self.next_id);
        self.totals.is_unsaved = true;
        let _ = self.save();
        self.totals.first_released_part = None;
        let interval_micros = self.receiver.interval_micros;
        // The counts' statsd values were counted when they were added, so 0 values are added here.
        self.add(segment, 0, move |totals: &mut Totals| totals.release(interval_micros, now)).map(drop)
    }

    /// Removes the delivered parcels that are no longer needed once the journal has moved on to this segment.
    fn remove_expired(&mut self, segment: u64) {
        let mut ids = self.ids(|parcel| parcel.stage == Stage::Read && parcel.label.segment < segment);
        // Of the unconfirmed parcels, keep only the newest.
        ids.extend(self.ids(|parcel| parcel.stage == Stage::Written).iter().rev().skip(WRITTEN_MAX));
        self.remove(&ids, "it has expired");
    }

    /// Removes parcels if the queue is too large, then writes the parcels and totals that are only in memory.
    pub(super) fn save(&mut self) -> io::Result<()> {
        let excess = self.excess(self.free_bytes().unwrap_or(u64::MAX));
        self.remove(&excess, "the queue is full");
        self.state.notes.save();
        for (id, parcel) in &mut self.parcels {
            if let Some(content) = &parcel.unsaved {
                write(&self.directory, &parcel.label.file_name(*id, parcel.stage), content)?;
                parcel.unsaved = None;
            }
        }
        if self.totals.is_unsaved {
            // A failure to write the totals is only logged. An error would keep the journal from deleting segments,
            // which is how a full disk gets space back.
            match write(&self.directory, TOTALS, &compress(&serde_json::to_vec(&self.totals)?)?) {
                Ok(()) => {
                    self.totals.is_unsaved = false;
                    self.totals_outage.end(format_args!("graphite: {TOTALS} is written again"));
                }
                Err(error) => self
                    .totals_outage
                    .fail(format_args!("graphite: {TOTALS} cannot be written, and will be retried: {error}")),
            }
        }
        Ok(())
    }

    /// The free space on the queue's disk; `None` if it is unknown. The parent directory is asked, because the queue's
    /// own may not exist yet.
    fn free_bytes(&self) -> Option<u64> {
        let disk = nix::sys::statvfs::statvfs(self.directory.parent()?).ok()?;
        // Some network file systems report no sizes.
        (disk.blocks() > 0).then(|| (disk.blocks_available() as u64).saturating_mul(disk.fragment_size() as u64))
    }

    /// The IDs of the parcels that must be removed to make room: the delivered parcels first, and then the oldest.
    ///
    /// The remaining parcels take at most `bytes_max`. On a small disk, they also take at most half of the available
    /// space, which leaves the other half to the journal. While carbon is working, that second limit does not apply to
    /// waiting parcels, because those are about to be sent.
    pub(super) fn excess(&self, free_bytes: u64) -> Vec<u64> {
        let mut total: u64 = self.parcels.values().map(|parcel| parcel.disk_bytes).sum();
        let saved: u64 =
            self.parcels.values().filter(|parcel| parcel.unsaved.is_none()).map(|parcel| parcel.disk_bytes).sum();
        // The space that is available to the queue is the free space plus what the queue's files already take.
        let disk_max = self.bytes_max.min(free_bytes.saturating_add(saved) / 2);
        let waiting_max = if self.state.is_failing { disk_max } else { self.bytes_max };
        let mut excess = Vec::new();
        // The first round removes delivered parcels, and the second waiting parcels, each down to its own limit.
        for (is_waiting, limit) in [(false, disk_max), (true, waiting_max)] {
            for (id, parcel) in &self.parcels {
                if total > limit && parcel.stage.is_waiting() == is_waiting {
                    total -= parcel.disk_bytes;
                    excess.push(*id);
                }
            }
        }
        excess
    }

    /// Adds the oldest waiting parcel to the current batch, and returns the parcel's lines. Returns `None` if no parcel
    /// waits, or if the parcel comes from a segment after `last_segment`. Damaged parcels are given up, and so are
    /// points that are too old for the receiver at the time `now`, which is in µs.
    pub(super) fn next_lines(&mut self, last_segment: u64, now: i64) -> io::Result<Option<Vec<u8>>> {
        let earliest = self.receiver.earliest_sent(now);
        self.remove(&self.ids(|parcel| parcel.stage == Stage::Waiting && parcel.label.times.last < earliest), TOO_OLD);
        while let Some((&id, parcel)) = self.parcels.iter().find(|(_, parcel)| parcel.stage == Stage::Waiting) {
            if parcel.oldest_segment > last_segment {
                break;
            }
            let path = self.directory.join(parcel.label.file_name(id, parcel.stage));
            let content = match &parcel.unsaved {
                Some(content) => content.clone(),
                None => match fs::read(&path) {
                    Ok(content) => content,
                    // A missing file is treated like a damaged one below.
                    Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                    Err(error) => return Err(error),
                },
            };
            match zstd::decode_all(&content[..]) {
                Ok(lines) if lines.len() as u64 == parcel.label.bytes => {
                    let has_old_points = parcel.label.times.first < earliest;
                    let lines = if has_old_points { self.without_old_points(&lines, earliest) } else { lines };
                    self.set_stage(id, Stage::Sending);
                    return Ok(Some(lines));
                }
                _ => self.remove(&[id], &format!("{} is missing or damaged", path.display())),
            }
        }
        Ok(None)
    }

    /// Gives up the points before the time `earliest`, and returns the lines of the others. Only a parcel of values
    /// with their own timestamps has points of several times.
    fn without_old_points(&mut self, lines: &[u8], earliest: i64) -> Vec<u8> {
        let (old, recent): (Vec<_>, Vec<_>) = from_plaintext(lines).into_iter().partition(|point| point.at < earliest);
        self.give_up(Times::from_seconds(old.iter().map(|point| point.at)), TOO_OLD);
        plaintext(&recent)
    }

    /// Counts the batch as delivered, and returns the number of its statsd values; `None` if the batch is empty. `now`
    /// is the time of the close, in µs.
    pub(crate) fn finish_batch(&mut self, close: Close, now: i64) -> Option<u64> {
        let batch = self.ids(|parcel| parcel.stage == Stage::Sending);
        let values: Option<u64> =
            if batch.is_empty() { None } else { Some(batch.iter().map(|id| self.parcels[id].label.values).sum()) };
        let earliest_fine = self.receiver.earliest_fine(now);
        let times = self.times(&batch);
        if let Some(Times { first, last }) = times
            && first < earliest_fine
            && !self.receiver.sums
        {
            self.state.notes.add(Note::RolledUp, Some(Times { first, last: last.min(earliest_fine) }));
        }
        // A slow summing receiver may have forgotten a window between the write and the close.
        let is_remembered = times.is_none_or(|times| times.first >= self.receiver.earliest_remembered(now));
        match close {
            Close::Prompt if is_remembered => self.set_stages(&batch, Stage::Read),
            Close::Never if !self.receiver.sums => self.set_stages(&batch, Stage::Written),
            _ => self.doubt(&batch),
        }
        if close == Close::Prompt {
            // This receiver does confirm batches, so the earlier unconfirmed parcels met an outage. Send them again,
            // unless they would replace totals that carbon has rolled up.
            self.repeat(
                &self.ids(|parcel| parcel.stage == Stage::Written && parcel.label.times.first >= earliest_fine),
            );
        }
        let receiver_closes = close != Close::Never;
        if receiver_closes {
            self.doubt(&self.ids(|parcel| parcel.stage == Stage::Written));
        }
        // Drop delivered parcels that were never written. On a full disk, `save` would otherwise keep failing on them,
        // and hold up the journal.
        self.remove(&self.ids(|parcel| parcel.unsaved.is_some() && !parcel.stage.is_waiting()), "it is delivered");
        self.state.is_failing = false;
        if self.state.receiver_closes != receiver_closes {
            self.state.receiver_closes = receiver_closes;
            // The file only makes the next process wait longer for its first confirmation, so an error is ignored.
            let path = self.directory.join(CLOSES);
            let _ = if receiver_closes { write(&self.directory, CLOSES, &[]) } else { fs::remove_file(path) };
        }
        values
    }

    /// Puts the parcels of a failed batch back into the queue, or leaves them in doubt if the receiver sums.
    pub(crate) fn fail_batch(&mut self) {
        let batch = self.ids(|parcel| parcel.stage == Stage::Sending);
        if self.receiver.sums { self.doubt(&batch) } else { self.repeat(&batch) }
    }

    /// Notes that these parcels are in doubt, and sends them no more. The note comes first, so that a crash cannot hide
    /// the doubt.
    fn doubt(&mut self, ids: &[u64]) {
        let times = self.times(ids);
        if let Some(times) = times {
            tracing::warn!("graphite: the windows {times} are in doubt; `metlog status` says how to restore them");
        }
        self.state.notes.add(Note::InDoubt, times);
        self.set_stages(ids, Stage::Read);
    }

    /// Queues parcels that the receiver may already have. That is noted, because the receiver may be an aggregator
    /// although the settings do not say so.
    fn repeat(&mut self, ids: &[u64]) {
        let times = self.times(ids);
        self.state.notes.add(Note::Repeated, times);
        self.set_stages(ids, Stage::Waiting);
    }

    /// Logs and notes that the points of these times, if any, are dropped unsent.
    fn give_up(&mut self, times: Option<Times>, reason: &str) {
        if let Some(times) = times {
            tracing::error!("graphite: the windows {times} are given up: {reason}");
        }
        self.state.notes.add(Note::GivenUp, times);
    }

    fn set_stages(&mut self, ids: &[u64], stage: Stage) {
        for id in ids {
            self.set_stage(*id, stage);
        }
    }

    /// Changes a parcel's stage, and renames its file so that the stage survives a restart.
    fn set_stage(&mut self, id: u64, stage: Stage) {
        let Some(parcel) = self.parcels.get_mut(&id) else { return };
        let old = self.directory.join(parcel.label.file_name(id, parcel.stage));
        parcel.stage = stage;
        if !stage.is_waiting() {
            // The values have been counted as delivered, and must not count again if the parcel is sent again.
            parcel.label.values = 0;
        }
        // If the rename fails, the worst outcome is that the parcel is sent again after the next start.
        let _ = fs::rename(old, self.directory.join(parcel.label.file_name(id, stage)));
    }

    /// Removes parcels and their files. An undelivered parcel is first noted as given up, and `reason` is logged. An
    /// unconfirmed parcel stays in doubt.
    fn remove(&mut self, ids: &[u64], reason: &str) {
        let removed: Vec<_> = ids.iter().filter_map(|id| self.parcels.remove_entry(id)).collect();
        let times_of = |is_wanted: fn(Stage) -> bool| {
            let parcels = removed.iter().filter(|(_, parcel)| is_wanted(parcel.stage));
            parcels.map(|(_, parcel)| parcel.label.times).reduce(Times::join)
        };
        self.give_up(times_of(Stage::is_waiting), reason);
        self.state.notes.add(Note::InDoubt, times_of(|stage| stage == Stage::Written));
        for (id, parcel) in removed {
            let _ = fs::remove_file(self.directory.join(parcel.label.file_name(id, parcel.stage)));
        }
    }
}
