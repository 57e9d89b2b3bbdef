//! Lists the files that may hold lines of the watched logs. A file's name only makes it a candidate; `identify` decides
//! what the file really is.
use super::content::Changed;
use super::names::family_of;
use metlog_model::rotation::{originals, uncompressed};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::{DirEntry, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// The longest chain of symbolic links that is followed, the same as in Linux.
const LINKS_MAX: usize = 40;
/// File times are coarse, so a write is only certain to change a modification time that is at least this old.
const STAMP_GRANULARITY: Duration = Duration::from_secs(2);

/// A log's path, independent of how it was spelled.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Log {
    /// The log's absolute path, with its directory resolved.
    pub name: PathBuf,
    /// The target if `name` is a symbolic link, and otherwise the same as `name`.
    pub target: PathBuf,
}

impl Log {
    pub(super) fn resolve(path: &Path) -> Log {
        Resolver::default().resolve(path)
    }

    pub(super) fn paths(&self) -> [&PathBuf; 2] {
        [&self.name, &self.target]
    }
}

/// Resolves paths, and caches each resolved directory.
#[derive(Debug, Default)]
pub(crate) struct Resolver(HashMap<OsString, Option<PathBuf>>);

impl Resolver {
    /// Resolves a log's path. The file need not exist, because there may be none in the middle of a rotation.
    pub(super) fn resolve(&mut self, path: &Path) -> Log {
        let name = self.resolve_directory(path);
        let mut target = name.clone();
        for _ in 0..LINKS_MAX {
            let Ok(link) = target.read_link() else { break };
            target = self.resolve_directory(&directory_of(&target).join(link));
        }
        Log { name, target }
    }

    fn resolve_directory(&mut self, path: &Path) -> PathBuf {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let directory = directory_of(&path);
        let resolved = self.0.entry(directory.into()).or_insert_with(|| directory.canonicalize().ok());
        match (resolved, path.file_name()) {
            (Some(directory), Some(name)) => directory.join(name),
            _ => path.clone(),
        }
    }
}

/// A file's inode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct FileId {
    pub device: u64,
    pub inode: u64,
    /// The creation time in ns since 1970, where known. A different time reveals that the inode number was reused.
    #[serde(default)]
    pub created: Option<u64>,
}

impl FileId {
    fn from_metadata(metadata: &Metadata) -> FileId {
        let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        FileId { device: metadata.dev(), inode: metadata.ino(), created: created.map(|since| since.as_nanos() as u64) }
    }

    /// The device and inode numbers.
    pub(super) fn number(self) -> (u64, u64) {
        (self.device, self.inode)
    }

    /// Whether both IDs are of the same file. The creation times are compared only if both are known.
    pub(super) fn is(self, other: FileId) -> bool {
        match (self.created, other.created) {
            (Some(own), Some(others)) if own != others => false,
            _ => self.number() == other.number(),
        }
    }
}

/// A file's size and modification time, which change whenever the file is written to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub size: u64,
    /// The seconds since 1970, and the nanoseconds within that second.
    pub modified: (i64, i64),
}

impl Stamp {
    pub(crate) fn from_metadata(metadata: &Metadata) -> Stamp {
        Stamp { size: metadata.len(), modified: (metadata.mtime(), metadata.mtime_nsec()) }
    }
}

/// A file on disk that may belong to a log.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub path: PathBuf,
    pub id: FileId,
    pub stamp: Stamp,
    /// Whether the stamp is old enough that the next write is certain to change it.
    pub is_settled: bool,
    /// The index of the log whose path leads to this file.
    pub named: Option<usize>,
    /// The index of another log, if this file is named like a rotation of that log.
    pub rotation_of: Option<usize>,
}

impl Candidate {
    /// Opens the file. Fails with [`Changed`] if the path no longer leads to the same inode.
    pub(super) fn open(&self) -> io::Result<Arc<File>> {
        match File::open(&self.path) {
            Ok(file) if FileId::from_metadata(&file.metadata()?).is(self.id) => Ok(Arc::new(file)),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Err(io::Error::other(Changed)),
        }
    }

    /// The index of the log whose path leads to this file, or else of the log that the file may be a rotation of.
    pub(super) fn log(&self) -> Option<usize> {
        self.named.or(self.rotation_of)
    }

    /// Whether this is the file that a log is currently written to.
    pub(super) fn is_live(&self) -> bool {
        self.named.is_some() && self.rotation_of.is_none()
    }

    /// Whether the file is named like a rotation or a compressed file.
    pub(super) fn is_archive(&self) -> bool {
        self.rotation_of.is_some() || self.uncompressed_path().is_some()
    }

    /// The path without its compression suffix, if it has one.
    pub(crate) fn uncompressed_path(&self) -> Option<PathBuf> {
        uncompressed(&self.path)
    }
}

/// Lists the logs' files and their rotations. Also lists renamed files: any file with one of the `inodes`, in the logs'
/// directories or in `more_directories`, and the files beside it whose names are related to its own.
pub(super) fn list(
    logs: &[Log],
    more_directories: &[&Path],
    inodes: &HashSet<u64>,
    excluded: &[PathBuf],
) -> io::Result<Vec<Candidate>> {
    let log_directories = logs.iter().flat_map(Log::paths).map(|path| directory_of(path));
    let mut directories: Vec<&OsStr> =
        log_directories.chain(more_directories.iter().copied()).map(Path::as_os_str).collect();
    directories.sort_unstable();
    directories.dedup();
    let mut found = Candidates { files: BTreeMap::new(), excluded };
    // First add the file that each log's path leads to. `log_indexes` maps each name and link target to its log.
    let mut targets = HashSet::new();
    let mut log_indexes = HashMap::new();
    for (index, log) in logs.iter().enumerate() {
        if let Some(candidate) = found.add(&log.target) {
            candidate.named.get_or_insert(index);
        }
        targets.insert(log.target.as_os_str());
        for path in log.paths() {
            log_indexes.entry(path.as_os_str()).or_insert(index);
        }
    }
    // Then search the directories for rotations, and for known files under any other name.
    let mut others = Vec::new();
    let mut families = HashSet::new();
    for directory in directories.into_iter().map(Path::new) {
        for (name, inode) in read_directory(directory)? {
            let path = directory.join(name);
            // `app.log.1.gz` belongs to `app.log`, even if `app.log.1` is watched as a log too.
            let log = originals(&path).iter().find_map(|original| log_indexes.get(original.as_os_str()).copied());
            let candidate = if log.is_some() { found.add(&path) } else { None };
            if let (Some(log), Some(candidate)) = (log, candidate)
                && candidate.named != Some(log)
            {
                candidate.rotation_of.get_or_insert(log);
            } else if !targets.contains(path.as_os_str()) {
                if inodes.contains(&inode) {
                    families.insert(family_of(&path));
                }
                others.push(path);
            }
        }
    }
    for path in others.iter().filter(|path| !families.is_empty() && families.contains(&family_of(path))) {
        found.add(path);
    }
    Ok(found.files.into_values().collect())
}

/// The files found so far, by their device and inode numbers.
struct Candidates<'e> {
    files: BTreeMap<(u64, u64), Candidate>,
    excluded: &'e [PathBuf],
}

impl Candidates<'_> {
    /// Adds a file, or finds it if another path has led to it. Returns `None` unless it is a regular file that is not
    /// excluded.
    fn add(&mut self, path: &Path) -> Option<&mut Candidate> {
        let is_excluded = self.excluded.iter().any(|excluded| excluded.as_os_str() == path);
        let metadata = path.metadata().ok()?;
        if is_excluded || !metadata.is_file() {
            return None;
        }
        let id = FileId::from_metadata(&metadata);
        let stamp = Stamp::from_metadata(&metadata);
        let age = metadata.modified().ok().and_then(|modified| modified.elapsed().ok());
        let is_settled = age.is_some_and(|age| age > STAMP_GRANULARITY);
        let new = || Candidate { path: path.to_owned(), id, stamp, is_settled, named: None, rotation_of: None };
        Some(self.files.entry(id.number()).or_insert_with(new))
    }
}

/// The names and inodes in a directory. A missing or forbidden directory counts as empty, because a log may be readable
/// even if its directory cannot be listed.
fn read_directory(directory: &Path) -> io::Result<BTreeMap<OsString, u64>> {
    let name_and_inode = |entry: DirEntry| (entry.file_name(), entry.ino());
    let entries = directory.read_dir().and_then(|all| all.map(|entry| entry.map(name_and_inode)).collect());
    entries.or_else(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied => Ok(BTreeMap::new()),
        kind => Err(io::Error::new(kind, format!("{}: {error}", directory.display()))),
    })
}

/// Whether permission is missing to reach the path or, if it is a directory, the files in it.
pub(crate) fn is_denied(path: &Path) -> bool {
    path.join(".").metadata().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

pub(crate) fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}
