//! Records the contents of a set of files when they were read. Comparing two inventories shows whether reading only the
//! new data gives the same rows as reading everything again.
//!
//! The rows are the same only if whole messages were appended, or unrelated files were added. Even a rotation changes
//! the rows, because each row carries the path of its file.
use super::Lag;
use super::inputs::Input;
use super::listing::{self, Candidate, FileId, Log, Stamp};
use super::names::extended_log;
use super::seam::{self, Cut};
use crate::parse::Keys;
use metlog_model::rotation;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const BUFFER_BYTES: u64 = 1 << 20;
/// A file whose modification time has moved further than this is read again, because that time supplies missing years.
const PAUSE_SECONDS_MAX: i64 = 30 * 86_400;

/// The contents of some files, as checksums.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The files, keyed by the path that their rows carry.
    files: BTreeMap<String, Content>,
    /// The files' rotations, whether or not they are to be read.
    rotations: BTreeMap<String, (FileId, Stamp)>,
}

/// A file's identity, and the checksum of its first `bytes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Content {
    id: FileId,
    bytes: u64,
    crc: u32,
    /// The modification time, in seconds since 1970.
    modified: i64,
    /// The checksum of the default logger of the file's rows. Rows that were kept under another name are read again.
    #[serde(default)]
    log_name: u32,
}

/// Why files must be read again from the start.
#[derive(Debug, thiserror::Error)]
pub enum Outdated {
    /// A file that was read is no longer in the set.
    #[error("{0} is no longer among the files")]
    Gone(String),
    /// A file no longer begins with the bytes that were read.
    #[error("{0} was changed or replaced")]
    Changed(String),
    /// A file's modification time has moved so far that dates without a year may be read differently.
    #[error("{0} has another date")]
    Redated(String),
    /// The data appended to a file depends on the lines before it.
    #[error("what was appended to {0} depends on the lines before it")]
    Continued(String),
    /// A rotation has appeared, changed or disappeared.
    #[error("files were rotated")]
    Rotated,
}

impl Content {
    /// Extends the checksum over the file's bytes up to `end`.
    fn extend(&mut self, file: &File, end: u64) -> io::Result<()> {
        let mut buffer = Vec::new();
        while self.bytes < end {
            buffer.resize((end - self.bytes).min(BUFFER_BYTES) as usize, 0);
            file.read_exact_at(&mut buffer, self.bytes)?;
            self.crc = crc32c::crc32c_append(self.crc, &buffer);
            self.bytes += buffer.len() as u64;
        }
        Ok(())
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

impl Inventory {
    /// Takes a new inventory of the input's paths. Also returns the reason, if there is one, why the rows that were
    /// read for `self` cannot be kept.
    ///
    /// # Errors
    /// If a directory cannot be read. An unreadable file is skipped here, and reported when its lines are read.
    pub fn update(&self, input: &Input, keys: &Keys) -> io::Result<(Inventory, Option<Outdated>)> {
        self.update_with(&input.paths, &|_| (input.clone(), keys.clone()))
    }

    /// Takes a new inventory of `paths`, whose files each have their own `settings`. Also returns the reason, if there
    /// is one, why the rows that were read for `self` cannot be kept.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub fn update_with(
        &self,
        paths: &[PathBuf],
        settings: &dyn Fn(&Path) -> (Input, Keys),
    ) -> io::Result<(Inventory, Option<Outdated>)> {
        let logs: Vec<Log> = paths.iter().map(|path| Log::resolve(path)).collect();
        let mut now = Inventory::default();
        let mut outdated = None;
        // List only the logs' files and rotations: no further directories, no renamed files and no exclusions.
        for found in listing::list(&logs, &[], &HashSet::new(), &[])? {
            if found.rotation_of.is_some() {
                now.rotations.insert(text(&found.path), (found.id, found.stamp));
            }
            // `named` is the index of the log whose path leads to the file. Only such files get checksums.
            let Some(name) = found.named.map(|log| text(&logs[log].name)) else { continue };
            if let Ok((content, change)) = self.examine(&name, &found, settings) {
                now.files.insert(name, content);
                // Keep the first reason, but prefer `Changed`, which `repeated_file` looks for.
                if outdated.is_none() || matches!(change, Some(Outdated::Changed(_))) {
                    outdated = change;
                }
            }
        }
        if outdated.is_none()
            && let Some(gone) = self.files.keys().find(|name| !now.files.contains_key(*name))
        {
            outdated = Some(Outdated::Gone(gone.clone()));
        }
        if outdated.is_none() && now.rotations != self.rotations {
            outdated = Some(Outdated::Rotated);
        }
        Ok((now, outdated))
    }

    /// Finds a file that was edited or decompressed, whose lines would appear twice if the rows of this inventory were
    /// kept. The arguments are the results of [`Inventory::update`]. Rotations do not count, because a follower
    /// recognises them.
    pub fn repeated_file(&self, now: &Inventory, outdated: Option<&Outdated>) -> Option<String> {
        if let Some(Outdated::Changed(name)) = outdated
            && now.rotations == self.rotations
        {
            return Some(name.clone());
        }
        // Look for a new `app.log.1` that has taken the place of `app.log.1.gz`.
        let gone = self.files.keys().filter(|name| !now.files.contains_key(*name));
        let mut unpacked = gone.filter_map(|name| rotation::uncompressed(Path::new(name))).map(|path| text(&path));
        unpacked.find(|name| now.files.contains_key(name) && !self.files.contains_key(name))
    }

    /// Computes the checksums of a file, and compares them with those that this inventory has under `name`.
    fn examine(
        &self,
        name: &str,
        found: &Candidate,
        settings: &dyn Fn(&Path) -> (Input, Keys),
    ) -> io::Result<(Content, Option<Outdated>)> {
        let file = found.open()?;
        let size = found.stamp.size;
        let log = extended_log(&found.path).unwrap_or_else(|| name.into());
        let log_name = crc32c::crc32c(log.file_name().unwrap_or_default().as_encoded_bytes());
        let mut content = Content { id: found.id, bytes: 0, crc: 0, modified: found.stamp.modified.0, log_name };
        let mut outdated = None;
        if let Some(before) = self.files.get(name) {
            content.extend(&file, before.bytes.min(size))?;
            let is_redated = !(0..PAUSE_SECONDS_MAX).contains(&content.modified.saturating_sub(before.modified));
            if (content.id, content.bytes, content.crc) != (before.id, before.bytes, before.crc) {
                outdated = Some(Outdated::Changed(name.to_owned()));
            } else if is_redated {
                outdated = Some(Outdated::Redated(name.to_owned()));
            } else if log_name != before.log_name {
                outdated = Some(Outdated::Rotated);
            } else if size > before.bytes {
                // The file has grown. Reading only the new data is right if parsing the file in two parts, cut at its
                // old end, gives the same messages as parsing it at once.
                let (input, keys) = settings(Path::new(name));
                let cut = Cut { offset: before.bytes, modified: before.modified };
                if !seam::is_clean(&file, Path::new(name), cut, &input, &keys)? {
                    outdated = Some(Outdated::Continued(name.to_owned()));
                }
            }
        }
        content.extend(&file, size)?;
        Ok((content, outdated))
    }

    /// Adds the bytes that were appended between taking the inventory and reading the files. Returns false if the files
    /// changed in any other way. `read` has each file's size when it was read (`bytes`), and how much of that was left
    /// unread (`lag_bytes`).
    pub fn extend_to(&mut self, read: &[Lag]) -> bool {
        let by_target = self.files.iter_mut().map(|(name, content)| (Log::resolve(Path::new(name)).target, content));
        let mut by_target: BTreeMap<PathBuf, &mut Content> = by_target.collect();
        for Lag { path, bytes, lag_bytes } in read {
            let is_consistent = match by_target.get_mut(Path::new(path)) {
                Some(content) if content.bytes >= *bytes => content.bytes == *bytes,
                Some(content) => File::open(path).and_then(|file| content.extend(&file, *bytes)).is_ok(),
                // A file that is not in the inventory does no harm if nothing of it was read.
                None => lag_bytes == bytes,
            };
            if !is_consistent {
                return false;
            }
        }
        true
    }
}
