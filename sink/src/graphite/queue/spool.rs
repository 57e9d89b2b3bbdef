//! The queue's directory: a file for each part, the running totals, and a note of what was given up. Whatever touches
//! files is blocking.
use super::doubts::Cause;
use super::label::{Label, Stage, Times};
use super::parts::{Part, Parts};
use crate::graphite::merge::Point;
use crate::graphite::points::{from_plaintext, plaintext};
use crate::graphite::totals::{POINTS_MAX, Share, Totals};
use crate::set_aside::write_synced;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;
use zstd::zstd_safe::CParameter;

/// The times of the points that carbon will never get. They are reported until an operator deletes the file.
const GIVEN_UP: &str = "given_up.json";
const TOTALS: &str = "totals.v1.json.zst";

#[derive(Debug)]
pub struct Spool {
    pub directory: PathBuf,
    bytes_max: u64,
    /// Never held during I/O.
    parts: Mutex<Parts>,
    /// Held while files change, and taken before the other locks.
    changing: Mutex<()>,
    /// What was given up and is not in the note yet, as on a full disk.
    unnoted: Mutex<Option<Times>>,
    totals: Mutex<Totals>,
    has_unsaved_totals: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn compress(content: &[u8]) -> io::Result<Vec<u8>> {
    let mut compressor = zstd::bulk::Compressor::new(1)?;
    compressor.set_parameter(CParameter::ChecksumFlag(true))?;
    compressor.compress(content)
}

fn read_totals(path: &Path) -> io::Result<Totals> {
    Ok(serde_json::from_slice(&zstd::decode_all(fs::File::open(path)?)?)?)
}

impl Spool {
    /// Finds the parts that an earlier process left. The directory need not exist.
    pub fn open(directory: PathBuf, bytes_max: u64) -> io::Result<Spool> {
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            entries => Some(entries?),
        };
        let mut parts = Parts::default();
        let mut totals = Totals::default();
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some((label, id, stage)) = Label::from_file_name(&name) {
                let file = entry.metadata()?;
                parts.insert(id, Part::new(label, stage, file.modified()?, file.len()));
            } else if name == TOTALS {
                match read_totals(&entry.path()) {
                    Ok(saved) => totals = saved,
                    Err(error) => tracing::error!("graphite: {TOTALS} is unreadable, so totals start afresh: {error}"),
                }
            } else if name.ends_with(".part") {
                // A kill interrupted its writing, so the journal still has its window.
                fs::remove_file(entry.path())?;
            }
        }
        let parts = Mutex::new(parts);
        Ok(Spool {
            directory,
            bytes_max,
            parts,
            changing: Mutex::default(),
            unnoted: Mutex::default(),
            totals: Mutex::new(totals),
            has_unsaved_totals: AtomicBool::new(false),
        })
    }

    pub fn parts(&self) -> MutexGuard<'_, Parts> {
        lock(&self.parts)
    }

    fn part(&self, id: u64) -> Option<Part> {
        self.parts().all.get(&id).cloned()
    }

    fn path(&self, id: u64, part: &Part) -> PathBuf {
        self.directory.join(part.label.file_name(id, part.stage))
    }

    /// Adds a part in memory, from where it can be sent even if the disk is full.
    pub fn add(&self, label: Label, lines: &[u8]) -> io::Result<()> {
        let content = compress(lines)?.into_boxed_slice();
        let mut part = Part::new(label, Stage::Unsent, SystemTime::now(), content.len() as u64);
        part.unsaved = Some(content.into());
        let mut parts = self.parts();
        let id = parts.next_id;
        parts.insert(id, part);
        Ok(())
    }

    /// Adds a segment's values that have their own timestamp to the totals, and returns the points to send.
    pub fn add_up(&self, segment: u64, shares: Vec<Share>, interval: i64) -> Vec<Point> {
        let added = lock(&self.totals).add(segment, shares, interval);
        lock(&self.totals).shrink(POINTS_MAX);
        self.has_unsaved_totals.store(true, Ordering::Relaxed);
        self.doubt(Cause::ForgottenTotal, Times::from_seconds(added.doubtful), SystemTime::now());
        added.points
    }

    fn doubt(&self, cause: Cause, times: Option<Times>, now: SystemTime) {
        if let Some(times) = times {
            tracing::warn!("graphite: {}", cause.describe(times));
            self.parts().doubts.add(cause, times, now);
        }
    }

    /// Makes room, and writes the parts that are only in memory.
    pub fn save(&self) -> io::Result<()> {
        let _changing = lock(&self.changing);
        let free_bytes = self.free_bytes().unwrap_or(u64::MAX);
        let excess = self.parts().excess(self.bytes_max, free_bytes);
        self.give_up(&excess, "the queue is full");
        let unsaved = |(id, part): (&u64, &Part)| Some((*id, part.label, part.unsaved.clone()?));
        let unsaved: Vec<_> = self.parts().all.iter().filter_map(unsaved).collect();
        for (id, label, content) in unsaved {
            self.write(&label.file_name(id, Stage::Unsent), &content)?;
            self.parts().all.entry(id).and_modify(|part| part.unsaved = None);
        }
        // A full disk gets room only if the journal can go on, so the totals do not hold it up.
        if let Err(error) = self.save_totals() {
            tracing::warn!("graphite: {TOTALS} cannot be written, and will be retried: {error}");
        }
        Ok(())
    }

    fn save_totals(&self) -> io::Result<()> {
        if self.has_unsaved_totals.load(Ordering::Relaxed) {
            let content = serde_json::to_vec(&*lock(&self.totals))?;
            self.write(TOTALS, &compress(&content)?)?;
            self.has_unsaved_totals.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        // Its parent is not created: that would hide that the data directory was deleted.
        match fs::create_dir(&self.directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => write_synced(&self.directory, name, content),
        }
    }

    fn free_bytes(&self) -> Option<u64> {
        let disk = nix::sys::statvfs::statvfs(self.directory.parent()?).ok()?;
        // Some network file systems report no sizes.
        (disk.blocks() > 0).then(|| (disk.blocks_available() as u64).saturating_mul(disk.fragment_size() as u64))
    }

    /// A part's lines; `None` if it was given up, as it is if its file is missing or damaged.
    pub fn lines(&self, id: u64) -> io::Result<Option<Vec<u8>>> {
        let Some(part) = self.part(id) else { return Ok(None) };
        let path = self.path(id, &part);
        let content = match part.unsaved.map_or_else(|| fs::read(&path), |content| Ok(content.to_vec())) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            content => content.unwrap_or_default(),
        };
        let lines = zstd::decode_all(&content[..]).ok().filter(|lines| lines.len() as u64 == part.label.bytes);
        if lines.is_none() {
            let _changing = lock(&self.changing);
            self.give_up(&[id], &format!("{} is missing or damaged", path.display()));
        }
        Ok(lines.map(|lines| self.with_latest_totals(part.label.segment, lines)))
    }

    fn with_latest_totals(&self, segment: u64, lines: Vec<u8>) -> Vec<u8> {
        let totals = lock(&self.totals);
        if !totals.has_changed_since(segment) {
            return lines;
        }
        let mut points = from_plaintext(&lines);
        points.iter_mut().for_each(|point| totals.update(segment, point));
        plaintext(&points)
    }

    /// Records that these parts are `Read` or `Written`, and returns the number of values that are newly delivered.
    pub fn settle(&self, ids: &[u64], stage: Stage, now: SystemTime) -> u64 {
        let _changing = lock(&self.changing);
        self.parts().has_confirmed |= stage == Stage::Read;
        let mut values = 0;
        for &id in ids {
            let Some(part) = self.part(id) else { continue };
            if !part.is_read() {
                values += part.label.values;
            }
            let label = Label { values: 0, ..part.label };
            let has_file = self.replace(id, &part, Part { label, stage, since: now, unsaved: None, ..part });
            if !has_file || (part.is_read() && stage == Stage::Read) {
                self.remove(id);
            }
        }
        if !ids.is_empty() {
            let expired = self.parts().expired(now);
            expired.into_iter().for_each(|id| self.remove(id));
        }
        self.parts().is_failing = false;
        values
    }

    /// After a broken connection, has the latest deliveries repeated, and puts the earlier ones in doubt.
    pub fn note_break(&self, round: u64, now: SystemTime) {
        let _changing = lock(&self.changing);
        let ids = self.parts().to_repeat(round);
        for id in ids {
            let Some(part) = self.part(id) else { continue };
            let stage = if part.is_read() { Stage::Repeat } else { Stage::Sent };
            if !self.replace(id, &part, Part { stage, is_repeated: true, ..part.clone() }) {
                self.parts().insert(id, part);
                self.remove(id);
            }
        }
        let retired = self.parts().retired.take();
        self.doubt(Cause::BrokenAfterReceipt, retired, now);
    }

    /// Changes a part, and renames its file for the next process; false if the latter fails.
    fn replace(&self, id: u64, old: &Part, new: Part) -> bool {
        let is_renamed = fs::rename(self.path(id, old), self.path(id, &new)).is_ok();
        self.parts().insert(id, new);
        is_renamed
    }

    fn remove(&self, id: u64) {
        let Some(part) = self.parts().remove(id, SystemTime::now()) else { return };
        // At worst, a file that stays is sent again after the next start.
        let _ = fs::remove_file(self.path(id, &part));
    }

    /// Removes parts, after noting those that are not delivered.
    fn give_up(&self, ids: &[u64], why: &str) {
        let lost = ids.iter().filter_map(|id| self.part(*id)).filter(|part| self.parts().is_waiting(part));
        let lost = lost.map(|part| part.label.times).reduce(Times::join);
        if let Some(times) = lost {
            tracing::error!("graphite: the windows {times} are given up: {why}");
        }
        if lost.is_some() || lock(&self.unnoted).is_some() {
            let all = lost.into_iter().chain(self.given_up()).reduce(Times::join);
            let is_noted = serde_json::to_vec(&all).is_ok_and(|note| self.write(GIVEN_UP, &note).is_ok());
            *lock(&self.unnoted) = all.filter(|_| !is_noted);
        }
        ids.iter().for_each(|id| self.remove(*id));
    }

    pub fn note_path(&self) -> PathBuf {
        self.directory.join(GIVEN_UP)
    }

    pub fn given_up(&self) -> Option<Times> {
        let unnoted = *lock(&self.unnoted);
        let noted = fs::read(self.note_path()).ok().and_then(|note| serde_json::from_slice::<Times>(&note).ok());
        noted.into_iter().chain(unnoted).reduce(Times::join)
    }
}
