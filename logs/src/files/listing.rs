//! Lists the files that may hold lines of the named logs. Names only nominate files; `identify` decides what they are.
use super::content::Changed;
use serde::{Deserialize, Serialize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashSet};
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

const COMPRESSED: [&str; 7] = ["gz", "zst", "zstd", "xz", "bz2", "lz4", "zip"];
/// As many symbolic links as Linux follows.
const LINKS_MAX: usize = 40;

/// A log's path, independent of how it was spelled.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Log {
    /// With its directory resolved.
    pub name: PathBuf,
    /// Where it leads, if it is a symbolic link; otherwise the same.
    pub target: PathBuf,
}

impl Log {
    /// Works for files that do not exist, too: there may be none in the middle of a rotation.
    pub fn resolve(path: &Path) -> Log {
        let resolve_directory = |path: &Path| {
            let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
            let directory = path.parent().and_then(|directory| directory.canonicalize().ok());
            directory.zip(path.file_name()).map_or_else(|| path.clone(), |(directory, name)| directory.join(name))
        };
        let name = resolve_directory(path);
        let mut target = name.clone();
        for _ in 0..LINKS_MAX {
            let Ok(link) = target.read_link() else { break };
            target = resolve_directory(&directory_of(&target).join(link));
        }
        Log { name, target }
    }

    pub fn paths(&self) -> [&PathBuf; 2] {
        [&self.name, &self.target]
    }
}

/// A file's inode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileId {
    pub device: u64,
    pub inode: u64,
    /// Its creation time in ns since 1970, where known. It reveals that an inode number has been reused.
    #[serde(default)]
    pub created: Option<u64>,
}

impl FileId {
    fn of(metadata: &Metadata) -> FileId {
        let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        FileId { device: metadata.dev(), inode: metadata.ino(), created: created.map(|since| since.as_nanos() as u64) }
    }

    pub fn number(self) -> (u64, u64) {
        (self.device, self.inode)
    }

    pub fn is(self, other: FileId) -> bool {
        self.number() == other.number() && self.created.zip(other.created).is_none_or(|(a, b)| a == b)
    }
}

/// Changes whenever a file is written to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stamp {
    pub size: u64,
    pub modified: (i64, i64),
}

impl Stamp {
    pub fn of(metadata: &Metadata) -> Stamp {
        Stamp { size: metadata.len(), modified: (metadata.mtime(), metadata.mtime_nsec()) }
    }
}

/// A file on disk.
#[derive(Debug, Clone)]
pub struct Candidate {
    pub path: PathBuf,
    pub id: FileId,
    pub stamp: Stamp,
    /// The index of the log whose path leads to it.
    pub named: Option<usize>,
    /// The index of another log of which, by its name, it is a rotation.
    pub rotation_of: Option<usize>,
}

impl Candidate {
    /// Fails with [`Changed`] if the path leads elsewhere by now.
    pub fn open(&self) -> io::Result<Arc<File>> {
        match File::open(&self.path) {
            Ok(file) if FileId::of(&file.metadata()?).is(self.id) => Ok(Arc::new(file)),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Err(io::Error::other(Changed)),
        }
    }

    /// True if it is the file that a log is written to.
    pub fn is_live(&self) -> bool {
        self.named.is_some() && self.rotation_of.is_none()
    }

    /// Its path before compression, if its name says that it is compressed.
    pub fn uncompressed_path(&self) -> Option<PathBuf> {
        uncompressed(&self.path)
    }
}

/// The logs' files and rotations, and files with one of the `inodes` in their directories or in `more_directories`.
pub fn list(
    logs: &[Log],
    more_directories: &[&Path],
    inodes: &HashSet<u64>,
    excluded: &[PathBuf],
) -> io::Result<Vec<Candidate>> {
    let mut directories = BTreeMap::new();
    let of_logs = logs.iter().flat_map(Log::paths).map(|path| directory_of(path));
    for directory in of_logs.chain(more_directories.iter().copied()) {
        if let Entry::Vacant(vacant) = directories.entry(directory) {
            vacant.insert(read_directory(directory)?);
        }
    }
    let mut found = Found { files: BTreeMap::new(), excluded };
    for (index, log) in logs.iter().enumerate() {
        if let Some(candidate) = found.add(&log.target) {
            candidate.named.get_or_insert(index);
        }
    }
    // `app.log.1.gz` belongs to `app.log`, even if `app.log.1` is named too.
    let mut shortest_first: Vec<_> = logs.iter().enumerate().collect();
    shortest_first.sort_by_key(|(_, log)| log.name.as_os_str().len());
    for (index, log) in shortest_first {
        for path in log.paths() {
            let (directory, stem) = (directory_of(path), path.file_stem().unwrap_or_default());
            let names = directories.get(directory).into_iter().flat_map(|names| names.range(stem.to_owned()..));
            for (name, _) in names.take_while(|(name, _)| name.as_bytes().starts_with(stem.as_bytes())) {
                let sibling = directory.join(name);
                if is_rotation(path, &sibling)
                    && let Some(candidate) = found.add(&sibling)
                    && candidate.named != Some(index)
                {
                    candidate.rotation_of.get_or_insert(index);
                }
            }
        }
    }
    for (directory, names) in &directories {
        for (name, _) in names.iter().filter(|(_, inode)| inodes.contains(inode)) {
            found.add(&directory.join(name));
        }
    }
    Ok(found.files.into_values().collect())
}

struct Found<'e> {
    files: BTreeMap<(u64, u64), Candidate>,
    excluded: &'e [PathBuf],
}

impl Found<'_> {
    fn add(&mut self, path: &Path) -> Option<&mut Candidate> {
        let is_excluded = self.excluded.iter().any(|excluded| excluded == path);
        let metadata = path.metadata().ok().filter(|metadata| metadata.is_file() && !is_excluded)?;
        let (id, stamp) = (FileId::of(&metadata), Stamp::of(&metadata));
        let new = || Candidate { path: path.to_owned(), id, stamp, named: None, rotation_of: None };
        Some(self.files.entry(id.number()).or_insert_with(new))
    }
}

/// Names and inodes. A log can be read even if its directory cannot be listed.
fn read_directory(directory: &Path) -> io::Result<BTreeMap<OsString, u64>> {
    let entries = directory.read_dir().and_then(|all| all.map(|it| it.map(|it| (it.file_name(), it.ino()))).collect());
    entries.or_else(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied => Ok(BTreeMap::new()),
        kind => Err(io::Error::new(kind, format!("{}: {error}", directory.display()))),
    })
}

pub fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn uncompressed(path: &Path) -> Option<PathBuf> {
    path.extension().filter(|found| COMPRESSED.iter().any(|known| found == known)).map(|_| path.with_extension(""))
}

fn uncompressed_name(path: &Path) -> Vec<u8> {
    uncompressed(path).as_deref().unwrap_or(path).file_name().unwrap_or_default().as_bytes().to_vec()
}

/// True if `other` is the log's name with a number or date after it or before its extension, perhaps compressed.
pub fn is_rotation(log: &Path, other: &Path) -> bool {
    let (name, stem) = (log.file_name().unwrap_or_default().as_bytes(), log.file_stem().unwrap_or_default().as_bytes());
    let is_suffix = |suffix: &[u8]| match suffix {
        [b'.' | b'-' | b'_', rest @ ..] if rest.first().is_some_and(u8::is_ascii_digit) => {
            rest.iter().all(|byte| byte.is_ascii_digit() || b".-_:+TZ".contains(byte))
        }
        _ => suffix == b".old",
    };
    let plain = uncompressed_name(other);
    let infix = plain.strip_prefix(stem).and_then(|rest| rest.strip_suffix(&name[stem.len()..]));
    log.parent() == other.parent()
        && log != other
        && (plain == name || plain.strip_prefix(name).is_some_and(is_suffix) || infix.is_some_and(is_suffix))
}

/// True if two names in one directory differ only in their numbers and compression.
pub fn are_related(a: &Path, b: &Path) -> bool {
    let letters =
        |path| uncompressed_name(path).into_iter().filter(|c| !c.is_ascii_digit() && !c.is_ascii_punctuation());
    a.parent() == b.parent() && letters(a).eq(letters(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_rotations_from_other_files() {
        let check = |log: &str, other: &str| is_rotation(Path::new(log), Path::new(other));
        let rotations =
            "app.log.1 app.log.2.gz app.log-20250304 app-2025-03-04T05-06-07.000.log.gz app.1.log app.log.gz";
        for name in rotations.split(' ') {
            assert!(check("app.log", name), "{name}");
        }
        for name in "app.log app.log.state app.log.1.tmp app-error.log app2.log app.1.txt app.log.lock".split(' ') {
            assert!(!check("app.log", name), "{name}");
        }
        assert!(check("access", "access.1") && !check("access", "access_ssl") && !check("access", "access_ssl.1"));
    }
}
