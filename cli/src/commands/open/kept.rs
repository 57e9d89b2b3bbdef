//! Manages the directory given as `--data`, which keeps the rows read from log files from one run to the next.
//!
//! The rows are written by a listener. It puts them into the subdirectory `journal` first, and then into `warehouse` as
//! Parquet files.
//!
//! The directory is normally a private *cache*. A record, `sources.json`, says which files and options the rows came
//! from. The rows are reused if a fresh run would produce the same rows, and are replaced otherwise:
//!
//! | since the last run | the stored rows are |
//! |---|---|
//! | lines were appended to a file | kept, and only the new lines are read |
//! | a file was rewritten | deleted, and all files are read again |
//! | the options or the release changed | deleted, and all files are read again |
//!
//! **Invariant.** Only rows that the record accounts for are deleted. A directory that holds any other rows is an
//! *archive*; an example is a server's data directory, which has no record. The log files behind an archive may be
//! gone, so rows are only ever added to it.
use super::recipe::Recipe;
use super::sources::Sources;
use crate::failure::Failure;
use crate::output::logs;
use metlog_logs::files::{Inventory, Lag};
use metlog_runtime::atomic_file::{self, Readers};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

const RECORD: &str = "sources.json";
const RECEIPTS: &str = "receipts.json";
const SUBDIRECTORY: &str = "metlog-rows";
/// The listener's state in the data directory, apart from the warehouse.
const LISTENER_FILES: [&str; 6] = ["journal", "set_aside", RECEIPTS, "owner.json", "stored_keys", "checkpoint.key"];
/// The subdirectories that hold rows.
const ROW_DIRECTORIES: [&str; 3] = ["journal", "set_aside", "warehouse"];
/// The warehouse's directory for items that users saved in the web UI. It survives when the rows are replaced.
const SAVED: &str = "saved";
/// Increase this whenever the same files and options start to give different rows, or a different
/// [`Recipe::fingerprint`]. The package version is not enough, since different builds may share a version.
const READING_REVISION: u32 = 5;
const PRIVATE: u32 = 0o700;
/// The sticky bit, which marks a directory that several users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// The content of `sources.json`: the release, options and files from which the stored rows were read.
#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// The package version and `READING_REVISION` of the last run.
    #[serde(default)]
    release: String,
    /// The [`Recipe::fingerprint`] of the options.
    settings: String,
    #[serde(default)]
    is_archive: bool,
    /// The log files that were read, and how far.
    files: Inventory,
    coverage: Coverage,
    /// The content of `receipts.json`, in which a listener notes what it has stored, at the end of the last run. A
    /// different content means that another program has stored rows since.
    receipts: Option<String>,
}

/// How the stored rows relate to the log lines that [`Record::files`] lists.
#[derive(Default, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Coverage {
    /// The rows cover only a part of those lines, because the reading has not finished.
    Part,
    /// The rows are exactly those of the recorded lines.
    All,
    /// The rows may also include lines that the record does not know.
    #[default]
    Unknown,
}

/// A prepared `--data` directory. No other run can use the directory until this value is dropped.
pub(super) struct Kept {
    path: PathBuf,
    record: Record,
    _lock: File,
}

impl Kept {
    /// Locks the directory `named`, and deletes its rows if they cannot be reused for these sources and this recipe.
    /// The sources are the log files, and the *recipe* is the options with which lines become rows. If `named` holds
    /// unrelated files or belongs to another user, its subdirectory `metlog-rows` is used instead. `user` is the ID of
    /// this process's user.
    ///
    /// # Errors
    /// If the directory is in use, cannot be made private, or is an archive whose rows would have to be replaced.
    pub(super) fn open(named: &Path, user: u32, sources: &Sources, recipe: &Recipe) -> Result<Kept, Failure> {
        let mut kept = Kept::lock(named, user).map_err(|error| unusable(named, &error))?;
        kept.prepare(sources, recipe).map_err(|error| unusable(named, &error))?;
        Ok(kept)
    }

    /// The listener's data directory.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    fn lock(named: &Path, user: u32) -> io::Result<Kept> {
        let mut path = named.to_owned();
        let mut found = claim(&path, user)?;
        if found.is_none() {
            path.push(SUBDIRECTORY);
            found = claim(&path, user)?;
        }
        let Some(record) = found else {
            return Err(io::Error::other(format!("{} belongs to another user or program", path.display())));
        };
        let lock = File::open(&path)?;
        require_unused(&lock)?;
        // Also check that no metlog server uses the directory. A server locks the file `lock`, not the directory
        // itself.
        File::open(path.join("lock")).map_or(Ok(()), |file| require_unused(&file))?;
        // An archive may lie among other files, whose permissions must not change. Restrict only the row directories.
        let private = if record.is_archive { ROW_DIRECTORIES.as_slice() } else { &["."] };
        for directory in private.iter().map(|name| path.join(name)).filter(|directory| directory.is_dir()) {
            fs::set_permissions(directory, Permissions::from_mode(PRIVATE))?;
        }
        Ok(Kept { path, record, _lock: lock })
    }

    fn prepare(&mut self, sources: &Sources, recipe: &Recipe) -> io::Result<()> {
        let release = format!("{}+{READING_REVISION}", env!("CARGO_PKG_VERSION"));
        let settings = recipe.fingerprint();
        let (files, outdated) = self.record.files.update_with(&sources.files, &|file| recipe.settings(file))?;
        let is_archive = self.record.is_archive;
        if is_archive {
            if let Some(file) = self.record.files.repeated_file(&files, outdated.as_ref()) {
                return Err(irreplaceable(&format!("{file} was rewritten, and its lines would be there twice")));
            }
            if release == self.record.release && settings != self.record.settings {
                return Err(irreplaceable("the options differ from those of the last run"));
            }
            logs::say(&format!(
                "{}: results include all rows that were stored there before, as they were read then: \
                 for the rows of only these files, name a new directory",
                self.path.display()
            ));
        }
        // Why the stored rows must be replaced, or `None` if they can be kept.
        let reason = match self.record.coverage {
            _ if is_archive => None,
            Coverage::Unknown => Some("the files changed during the last run".to_owned()),
            _ if release != self.record.release => Some("the release has changed".to_owned()),
            _ if settings != self.record.settings => Some("the options have changed".to_owned()),
            Coverage::Part if files != self.record.files => Some("the last run was interrupted".to_owned()),
            Coverage::Part | Coverage::All => outdated.map(|reason| reason.to_string()),
        };
        self.record = Record { release, settings, is_archive, files, coverage: Coverage::Unknown, receipts: None };
        if let Some(reason) = reason {
            if self.path.join(RECORD).exists() {
                logs::say(&format!("{}: its rows are replaced, because {reason}", self.path.display()));
            }
            // Record the rows as unusable first, so that the next run starts over if this one is killed while deleting.
            self.save(Coverage::Unknown)?;
            self.delete_rows()?;
        }
        self.save(Coverage::Part)
    }

    /// Records that `--follow` has begun. From now on, appended lines are stored without being added to the record.
    ///
    /// # Errors
    /// If the record cannot be written.
    pub(super) fn follow(&mut self) -> Result<(), Failure> {
        self.save(Coverage::Unknown).map_err(|error| unusable(&self.path, &error))
    }

    /// Records that all rows are stored. `read` says how far each file was read, or is `None` if that is unknown.
    ///
    /// # Errors
    /// If the record cannot be written.
    pub(super) fn finish(&mut self, read: Option<&[Lag]>) -> Result<(), Failure> {
        let is_covered = read.is_some_and(|read| self.record.files.extend_to(read));
        self.record.receipts = Some(receipts(&self.path));
        self.save(if is_covered { Coverage::All } else { Coverage::Unknown })
            .map_err(|error| unusable(&self.path, &error))
    }

    fn save(&mut self, coverage: Coverage) -> io::Result<()> {
        self.record.coverage = coverage;
        let record = serde_json::to_vec(&self.record)?;
        // On a file system that cannot lock a directory, two runs may get here at once. So each process has its own
        // temporary file.
        let temporary = self.path.join(format!(".{RECORD}.{}", std::process::id()));
        atomic_file::replace_with(&self.path.join(RECORD), &temporary, Readers::Owner, |file| file.write_all(&record))
    }

    fn delete_rows(&self) -> io::Result<()> {
        let mut paths = LISTENER_FILES.map(|name| self.path.join(name)).to_vec();
        let warehouse = self.path.join("warehouse");
        if warehouse.is_dir() {
            for entry in warehouse.read_dir()? {
                paths.extend(Some(entry?.path()).filter(|path| !path.ends_with(SAVED)));
            }
        }
        for path in paths {
            match if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) } {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => (),
            }
        }
        Ok(())
    }
}

/// Creates the directory if necessary, and returns the record to continue with. Returns `None` if the directory belongs
/// to another user or holds unrelated files.
fn claim(path: &Path, user: u32) -> io::Result<Option<Record>> {
    fs::create_dir_all(path)?;
    let metadata = path.metadata()?;
    // There are three cases:
    // - The record is used if no other program has stored rows since it was written, and the directory is either this
    //   user's alone or already an archive.
    // - Any other directory with this user's rows becomes an archive, since the origin of the rows is unknown.
    // - An empty directory that is this user's alone starts with an empty record.
    let is_exclusive = metadata.uid() == user && metadata.mode() & STICKY == 0;
    let is_own = |name: &str| path.join(name).symlink_metadata().is_ok_and(|metadata| metadata.uid() == user);
    let has_rows = is_own("journal") && is_own("warehouse");
    let is_current = |record: &Record| record.receipts.as_ref().is_none_or(|last| *last == receipts(path));
    Ok(match read_record(path).filter(is_current) {
        Some(record) if is_exclusive || (has_rows && record.is_archive) => Some(record),
        _ if has_rows => Some(Record { is_archive: true, ..Record::default() }),
        _ => (is_exclusive && path.read_dir()?.next().is_none()).then(Record::default),
    })
}

fn irreplaceable(reason: &str) -> io::Error {
    io::Error::other(format!(
        "{reason}, but its rows cannot be replaced, since their files may be gone: name a new directory"
    ))
}

fn read_record(directory: &Path) -> Option<Record> {
    serde_json::from_slice(&fs::read(directory.join(RECORD)).ok()?).ok()
}

fn receipts(directory: &Path) -> String {
    fs::read_to_string(directory.join(RECEIPTS)).unwrap_or_default()
}

/// Locks `file`, and fails only if another process holds the lock. Other errors are ignored because some file systems
/// cannot lock a directory. There, the listener's lock on the file `lock` still keeps two runs from writing at once.
fn require_unused(file: &File) -> io::Result<()> {
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(io::Error::other("it is in use by another metlog")),
        _ => Ok(()),
    }
}

fn unusable(directory: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("--data {}: {error}", directory.display()))
}
