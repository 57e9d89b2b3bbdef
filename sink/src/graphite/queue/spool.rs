//! The queue's directory: a file for each part, and a note of what was given up. Whatever touches files is blocking.
use super::label::{Label, Times};
use super::parts::{Part, Parts, Stage};
use crate::set_aside::write_synced;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;
use zstd::zstd_safe::CParameter;

/// The times of the points that carbon will never get. They are reported until an operator deletes the file.
const GIVEN_UP: &str = "given_up.json";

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
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Spool {
    /// Finds the parts that an earlier process left. The directory need not exist.
    pub fn open(directory: PathBuf, bytes_max: u64) -> io::Result<Spool> {
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            entries => Some(entries?),
        };
        let mut parts = Parts::default();
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some((label, id, is_read)) = Label::from_file_name(&name) {
                let file = entry.metadata()?;
                let stage = if is_read { Stage::Read } else { Stage::Unsent };
                let since = file.modified()?;
                parts.insert(id, Part { label, stage, since, round: 0, file_bytes: file.len(), unsaved: None });
            } else if name.ends_with(".part") {
                // A kill interrupted its writing, so the journal still has its window.
                fs::remove_file(entry.path())?;
            }
        }
        let parts = Mutex::new(parts);
        Ok(Spool { directory, bytes_max, parts, changing: Mutex::default(), unnoted: Mutex::default() })
    }

    pub fn parts(&self) -> MutexGuard<'_, Parts> {
        lock(&self.parts)
    }

    fn part(&self, id: u64) -> Option<Part> {
        self.parts().all.get(&id).cloned()
    }

    fn path(&self, id: u64, part: &Part) -> PathBuf {
        self.directory.join(part.label.file_name(id, part.is_read()))
    }

    /// Adds a part in memory, from where it can be sent even if the disk is full.
    pub fn add(&self, label: Label, lines: &[u8]) -> io::Result<()> {
        let mut compressor = zstd::bulk::Compressor::new(1)?;
        compressor.set_parameter(CParameter::ChecksumFlag(true))?;
        let content = compressor.compress(lines)?.into_boxed_slice();
        let part = Part {
            label,
            stage: Stage::Unsent,
            since: SystemTime::now(),
            round: 0,
            file_bytes: content.len() as u64,
            unsaved: Some(content.into()),
        };
        let mut parts = self.parts();
        let id = parts.next_id;
        parts.insert(id, part);
        Ok(())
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
            self.write(&label.file_name(id, false), &content)?;
            self.parts().all.entry(id).and_modify(|part| part.unsaved = None);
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
        Ok(lines)
    }

    /// Records that carbon has read these parts, and returns the number of values that it had not read before.
    pub fn confirm(&self, ids: &[u64]) -> u64 {
        let _changing = lock(&self.changing);
        let now = SystemTime::now();
        let mut values = 0;
        for &id in ids {
            let Some(part) = self.part(id) else { continue };
            let read = Part { stage: Stage::Read, since: now, ..part.clone() };
            if !part.is_read() {
                values += part.label.values;
            }
            if !part.is_read() && fs::rename(self.path(id, &part), self.path(id, &read)).is_ok() {
                self.parts().insert(id, Part { unsaved: None, ..read });
            } else {
                self.remove(id);
            }
        }
        let expired = self.parts().expired(now);
        expired.into_iter().for_each(|id| self.remove(id));
        self.parts().is_failing = false;
        values
    }

    fn remove(&self, id: u64) {
        let Some(part) = self.parts().all.remove(&id) else { return };
        // At worst, a file that stays is sent again after the next start.
        let _ = fs::remove_file(self.path(id, &part));
    }

    /// Removes parts, after noting those that carbon has not read.
    fn give_up(&self, ids: &[u64], why: &str) {
        let lost = ids.iter().filter_map(|id| self.part(*id)).filter(|part| !part.is_read());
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
