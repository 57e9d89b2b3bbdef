//! The queue's directory: a file for each part, the running totals, and a note of what was given up. Its methods block.
use super::label::{Label, Stage, Times};
use crate::graphite::points::{PART_POINTS_MAX, plaintext};
use crate::graphite::totals::{MakePoints, Totals};
use crate::set_aside::write_synced;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use zstd::zstd_safe::CParameter;

/// The times of the points that the queue has given up. The times are reported until an operator deletes the file.
pub const GIVEN_UP: &str = "given_up.json";
/// An empty file that says that the receiver has confirmed its last batch or test.
const CLOSES: &str = "receiver_closes";
const TOTALS: &str = "totals.v1.json.zst";
/// How long a doubt is reported if no later delivery can resolve it.
const REPORTED_FOR: Duration = Duration::from_secs(24 * 3_600);
/// The most parts that are kept for a receiver that confirms nothing: a day of small windows.
const WRITTEN_MAX: usize = 8_640;
/// The unit in which files take up space.
const BLOCK_BYTES: u64 = 4096;

#[derive(Debug)]
struct Part {
    label: Label,
    stage: Stage,
    /// The earliest segment with values in the part, and when those values were queued.
    origin: (u64, SystemTime),
    disk_bytes: u64,
    /// The content of the part's file, until that is written. On a full disk, the part is sent from here.
    unsaved: Option<Vec<u8>>,
}

/// What the rest of the queue needs to know without waiting for the disk.
#[derive(Debug, Default, Clone)]
pub struct Summary {
    /// Whether the receiver is known to close connections, also from an earlier process.
    pub receiver_closes: bool,
    /// True from a failure or a stall until a batch succeeds.
    pub is_failing: bool,
    /// The origin of the oldest part that is not delivered.
    pub oldest: Option<(u64, SystemTime)>,
    /// The origin of the oldest count that is held for the next window.
    pub held: Option<(u64, SystemTime)>,
    pub waiting: Option<Times>,
    /// The times of the unconfirmed parts, cut wherever a confirmed part lies between two.
    pub written_runs: Vec<Times>,
    /// The windows in doubt that no part stands for, and until when they are reported.
    pub doubt: Option<(Times, SystemTime)>,
    /// The times that were given up and are not in the note yet, as on a full disk.
    pub unnoted: Option<Times>,
}

#[derive(Debug, Default)]
pub struct Spool {
    directory: PathBuf,
    bytes_max: u64,
    receiver_sums: bool,
    /// By ID, which is the order in which the parts were queued and are sent.
    parts: BTreeMap<u64, Part>,
    next_id: u64,
    /// How many parts the previous process left, by segment and times. After a kill, the journal repeats the windows of
    /// its last segment, and their parts must not be queued a second time.
    inherited: BTreeMap<(u64, Times), usize>,
    totals: Totals,
    /// The statsd values that the next part will stand for.
    values: u64,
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

/// The times in the note of a directory, joined with the times that are not noted yet.
pub fn given_up(directory: &Path, unnoted: Option<Times>) -> Option<Times> {
    let noted = fs::read(directory.join(GIVEN_UP)).ok().and_then(|note| serde_json::from_slice::<Times>(&note).ok());
    noted.into_iter().chain(unnoted).reduce(Times::join)
}

impl Spool {
    /// Finds the parts that an earlier process left. The directory need not exist.
    pub fn open(directory: PathBuf, bytes_max: u64, receiver_sums: bool) -> io::Result<Spool> {
        let entries: Vec<_> = match fs::read_dir(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries?.collect::<Result<_, _>>()?,
        };
        let mut spool = Spool { directory, bytes_max, receiver_sums, ..Spool::default() };
        for entry in entries {
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some((label, id, stage)) = Label::from_file_name(&name) {
                let file = entry.metadata()?;
                let disk_bytes = file.len().next_multiple_of(BLOCK_BYTES);
                let origin = (label.segment, file.modified()?);
                // Two words stand for `Written`, and only one of them is used from here on.
                fs::rename(entry.path(), spool.directory.join(label.file_name(id, stage)))?;
                spool.parts.insert(id, Part { label, stage, origin, disk_bytes, unsaved: None });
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
                // A kill interrupted the writing of this file, so the journal still has its window.
                fs::remove_file(entry.path())?;
            }
        }
        spool.state.held = spool.totals.held_segment().map(|segment| (segment, SystemTime::now()));
        spool.fail_batch();
        Ok(spool)
    }

    pub fn summary(&self) -> Summary {
        let waiting = || self.parts.values().filter(|part| part.stage.is_waiting());
        let mut written_runs: Vec<Times> = Vec::new();
        let mut next_id = None;
        for (id, part) in self.parts.iter().filter(|(_, part)| part.stage == Stage::Written) {
            match written_runs.last_mut() {
                Some(run) if next_id == Some(*id) => *run = run.join(part.label.times),
                _ => written_runs.push(part.label.times),
            }
            next_id = Some(id + 1);
        }
        Summary {
            oldest: waiting().map(|part| part.origin).min(),
            waiting: waiting().map(|part| part.label.times).reduce(Times::join),
            written_runs,
            ..self.state.clone()
        }
    }

    fn ids(&self, is_wanted: impl Fn(&Part) -> bool) -> Vec<u64> {
        self.parts.iter().filter(|(_, part)| is_wanted(part)).map(|(id, _)| *id).collect()
    }

    /// Queues the points that `make` returns for this many statsd values. Returns the size of their lines.
    pub fn add(&mut self, segment: u64, values: u64, make: impl MakePoints) -> io::Result<usize> {
        let now = SystemTime::now();
        let added = make(&mut self.totals);
        self.totals.shrink(self.receiver_sums);
        if let Some(times) = Times::from_seconds(added.doubtful) {
            tracing::warn!("graphite: values {times} came too late to be added to any earlier ones of their time");
            self.add_doubt(times, now);
        }
        self.values += values;
        let origin = self.state.held.unwrap_or((segment, now));
        self.state.held = self.totals.held_segment().map(|_| origin);
        let mut bytes = 0;
        for points in added.points.chunks(PART_POINTS_MAX) {
            let Some(times) = Times::from_seconds(points.iter().map(|point| point.at)) else { continue };
            let values = std::mem::take(&mut self.values);
            if let Some(count @ 1..) = self.inherited.get_mut(&(segment, times)) {
                *count -= 1;
                continue;
            }
            let lines = plaintext(points);
            bytes += lines.len();
            let content = compress(&lines)?;
            let label = Label { segment, times, bytes: lines.len() as u64, values };
            let disk_bytes = (content.len() as u64).next_multiple_of(BLOCK_BYTES);
            let part = Part { label, stage: Stage::Waiting, origin, disk_bytes, unsaved: Some(content) };
            self.parts.insert(self.next_id, part);
            self.next_id += 1;
        }
        self.remove_expired(segment, now);
        // A caller that depends on the files repeats `save` until it succeeds.
        let _ = self.save();
        Ok(bytes)
    }

    /// Removes the delivered parts that are no longer needed once the journal has moved on to this segment.
    fn remove_expired(&mut self, segment: u64, now: SystemTime) {
        let mut ids = self.ids(|part| match part.stage {
            Stage::Read => part.label.segment < segment,
            Stage::Written => self.receiver_sums && now > part.origin.1 + REPORTED_FOR,
            _ => false,
        });
        ids.extend(self.ids(|part| part.stage == Stage::Written).iter().rev().skip(WRITTEN_MAX));
        self.remove(&ids, "it has expired");
    }

    /// Makes room, and writes the parts that are only in memory.
    pub fn save(&mut self) -> io::Result<()> {
        self.remove(&self.excess(self.free_bytes().unwrap_or(u64::MAX)), "the queue is full");
        for (id, part) in &mut self.parts {
            if let Some(content) = &part.unsaved {
                write(&self.directory, &part.label.file_name(*id, part.stage), content)?;
                part.unsaved = None;
            }
        }
        if self.totals.is_unsaved {
            // A full disk gets room only if the journal can go on, so the totals do not hold the journal up.
            match write(&self.directory, TOTALS, &compress(&serde_json::to_vec(&self.totals)?)?) {
                Ok(()) => self.totals.is_unsaved = false,
                Err(error) => tracing::warn!("graphite: {TOTALS} cannot be written, and will be retried: {error}"),
            }
        }
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        let disk = nix::sys::statvfs::statvfs(self.directory.parent()?).ok()?;
        // Some network file systems report no sizes.
        (disk.blocks() > 0).then(|| (disk.blocks_available() as u64).saturating_mul(disk.fragment_size() as u64))
    }

    /// The parts that must go to make room: the delivered ones first, and then the oldest.
    ///
    /// The rest takes at most `bytes_max`. On a small disk the rest also takes no more than it leaves free for the
    /// journal, except for the parts that a working carbon is about to get.
    pub fn excess(&self, free_bytes: u64) -> Vec<u64> {
        let mut total: u64 = self.parts.values().map(|part| part.disk_bytes).sum();
        let saved: u64 = self.parts.values().filter(|part| part.unsaved.is_none()).map(|part| part.disk_bytes).sum();
        let share = self.bytes_max.min(free_bytes.saturating_add(saved) / 2);
        let waiting_max = if self.state.is_failing { share } else { self.bytes_max };
        let mut excess = Vec::new();
        for (is_waiting, limit) in [(false, share), (true, waiting_max)] {
            for (id, part) in &self.parts {
                if total > limit && part.stage.is_waiting() == is_waiting {
                    total -= part.disk_bytes;
                    excess.push(*id);
                }
            }
        }
        excess
    }

    /// Adds the oldest waiting part to the batch, and returns the part's lines. The part must fit into `room`, unless
    /// it is the batch's first, and must not come from after `last_segment`. A damaged part is given up.
    pub fn next_lines(&mut self, room: Option<u64>, last_segment: u64) -> io::Result<Option<Vec<u8>>> {
        while let Some((&id, part)) = self.parts.iter().find(|(_, part)| part.stage == Stage::Waiting)
            && part.origin.0 <= last_segment
            && room.is_none_or(|room| part.label.bytes <= room)
        {
            let path = self.directory.join(part.label.file_name(id, part.stage));
            let content = match part.unsaved.clone().map_or_else(|| fs::read(&path), Ok) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                content => content.unwrap_or_default(),
            };
            match zstd::decode_all(&content[..]) {
                Ok(lines) if lines.len() as u64 == part.label.bytes => {
                    self.set_stage(id, Stage::Sending);
                    return Ok(Some(lines));
                }
                _ => self.remove(&[id], &format!("{} is missing or damaged", path.display())),
            }
        }
        Ok(None)
    }

    /// Counts the batch as delivered, and returns the number of its values; `None` if the batch is empty.
    pub fn finish_batch(&mut self, is_confirmed: bool) -> Option<u64> {
        let batch = self.ids(|part| part.stage == Stage::Sending);
        let values = batch.iter().map(|id| self.parts[id].label.values).reduce(|a, b| a + b);
        for id in batch {
            self.set_stage(id, if is_confirmed { Stage::Read } else { Stage::Written });
        }
        if is_confirmed && !self.receiver_sums {
            // The receiver does confirm, so its earlier silence was an outage.
            for id in self.ids(|part| part.stage == Stage::Written) {
                self.set_stage(id, Stage::Waiting);
            }
        }
        // On a full disk, the journal would go on waiting for the files of these parts.
        self.remove(&self.ids(|part| part.unsaved.is_some() && !part.stage.is_waiting()), "it is delivered");
        self.state.is_failing = false;
        if std::mem::replace(&mut self.state.receiver_closes, is_confirmed) != is_confirmed {
            // The file only makes the next process more patient, so an error is ignored.
            let path = self.directory.join(CLOSES);
            let _ = if is_confirmed { write(&self.directory, CLOSES, &[]) } else { fs::remove_file(path) };
        }
        values
    }

    /// Has an unconfirmed batch sent again, unless the receiver sums. Returns false if the batch is empty.
    pub fn fail_batch(&mut self) -> bool {
        let batch = self.ids(|part| part.stage == Stage::Sending);
        for id in &batch {
            self.set_stage(*id, if self.receiver_sums { Stage::Written } else { Stage::Waiting });
        }
        !batch.is_empty()
    }

    /// Changes a part's stage, and renames its file for the next process.
    fn set_stage(&mut self, id: u64, stage: Stage) {
        let Some(part) = self.parts.get_mut(&id) else { return };
        let old = self.directory.join(part.label.file_name(id, part.stage));
        part.stage = stage;
        if !stage.is_waiting() {
            part.label.values = 0;
        }
        // At worst, a file that keeps its name is sent again after the next start.
        let _ = fs::rename(old, self.directory.join(part.label.file_name(id, stage)));
    }

    fn add_doubt(&mut self, times: Times, since: SystemTime) {
        let until = since + REPORTED_FOR;
        let earlier = self.state.doubt.filter(|(_, until)| SystemTime::now() < *until);
        self.state.doubt = Some(earlier.map_or((times, until), |(old, end)| (old.join(times), end.max(until))));
    }

    /// Removes parts and their files. A waiting part is first noted as given up, and an unconfirmed one stays in doubt.
    fn remove(&mut self, ids: &[u64], why: &str) {
        let removed: Vec<_> = ids.iter().filter_map(|id| self.parts.remove_entry(id)).collect();
        let lost = removed.iter().filter(|(_, part)| part.stage.is_waiting());
        let lost = lost.map(|(_, part)| part.label.times).reduce(Times::join);
        if let Some(times) = lost {
            tracing::error!("graphite: the windows {times} are given up: {why}");
        }
        if let Some(times) = lost.into_iter().chain(self.state.unnoted).reduce(Times::join) {
            let all = given_up(&self.directory, Some(times));
            let is_noted = serde_json::to_vec(&all).is_ok_and(|note| write(&self.directory, GIVEN_UP, &note).is_ok());
            self.state.unnoted = all.filter(|_| !is_noted);
        }
        for (id, part) in removed {
            if part.stage == Stage::Written {
                self.add_doubt(part.label.times, part.origin.1);
            }
            let _ = fs::remove_file(self.directory.join(part.label.file_name(id, part.stage)));
        }
    }
}

fn write(directory: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    // Creating the parent too would hide that the data directory was deleted.
    match fs::create_dir(directory) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => write_synced(directory, name, content),
    }
}
