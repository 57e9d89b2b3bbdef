//! Durable writes to a warehouse that is a directory.
//!
//! A file is synced before it gets its final name. `object_store` does not sync, so a power cut could leave an empty
//! object in place of the rows. `metlog_runtime::atomic_file` is not enough here: this module must also create a file
//! only if its name is free, which a hard link does, and must sync each new parent directory.
use bytes::Bytes;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Where files are written before they get their names.
pub const TEMPORARY: &str = "catalog/tmp";

/// How often a write is tried while other processes remove what it needs.
const WRITE_ATTEMPTS: usize = 5;

/// The root of a temporary warehouse that is removed when this process ends, if there is one.
static DISPOSABLE: OnceLock<PathBuf> = OnceLock::new();

/// Gives a file its final name: by renaming, which overwrites, or by linking, which does not.
type Link = fn(&Path, &Path) -> io::Result<()>;

/// Turns off syncing for a warehouse that is removed when this process ends. Only the first call has an effect.
pub fn mark_disposable(root: &Path) {
    DISPOSABLE.get_or_init(|| root.to_owned());
}

fn sync(root: &Path, file: &File) -> io::Result<()> {
    if DISPOSABLE.get().is_some_and(|disposable| disposable == root) { Ok(()) } else { file.sync_all() }
}

/// Stores a file unless its key exists. Returns true if this call stored the file.
///
/// # Errors
/// On a disk error.
pub async fn create(root: &Path, key: &str, bytes: Bytes) -> io::Result<bool> {
    match write(root, key, bytes, |from, to| fs::hard_link(from, to)).await {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        other => other.map(|()| true),
    }
}

/// Stores a file, replacing any file with the same key.
///
/// # Errors
/// On a disk error.
pub async fn put(root: &Path, key: &str, bytes: Bytes) -> io::Result<()> {
    write(root, key, bytes, |from, to| fs::rename(from, to)).await
}

/// Gives a file a second key.
///
/// # Errors
/// If `from` is missing or `to` exists, or on a disk error.
pub async fn link(root: &Path, from: &str, to: &str) -> io::Result<()> {
    let from = root.join(from);
    let to = root.join(to);
    let root = root.to_owned();
    blocking(move || publish(&root, &from, &to, |from, to| fs::hard_link(from, to))).await
}

async fn blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    tokio::task::spawn_blocking(work).await?
}

async fn write(root: &Path, key: &str, bytes: Bytes, link: Link) -> io::Result<()> {
    let target = root.join(key);
    let root = root.to_owned();
    blocking(move || {
        // Another process may remove the temporary file, as an erasure does, or the target's empty directory.
        for _ in 1..WRITE_ATTEMPTS {
            match write_once(&root, &target, &bytes, link) {
                Err(error) if error.kind() == ErrorKind::NotFound => (),
                result => return result,
            }
        }
        write_once(&root, &target, &bytes, link)
    })
    .await
}

fn write_once(root: &Path, target: &Path, bytes: &[u8], link: Link) -> io::Result<()> {
    create_directory(&root.join(TEMPORARY))?;
    let temporary = root.join(TEMPORARY).join(format!("{:016x}", rand::random::<u64>()));
    let written = File::create(&temporary).and_then(|mut file| file.write_all(bytes).and_then(|()| sync(root, &file)));
    let result = written.and_then(|()| publish(root, &temporary, target, link));
    let _ = fs::remove_file(&temporary);
    result
}

/// Creates a directory and its parents. If a file is in the way, the error is changed to `NotADirectory`, because
/// callers take `AlreadyExists` to mean that the object is already stored.
fn create_directory(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => io::Error::from(ErrorKind::NotADirectory),
        _ => error,
    })
}

/// Gives a file its final name, and syncs the directories above the file. They are synced even if the name exists
/// already, because the process that created the name may have been killed before syncing.
fn publish(root: &Path, from: &Path, to: &Path, link: Link) -> io::Result<()> {
    create_directory(to.parent().unwrap_or(root))?;
    let linked = link(from, to);
    sync_up_to_root(root, to.parent().unwrap_or(root)).and(linked)
}

/// Syncs a directory of the warehouse `root`, and all directories above it up to `root`. A directory that exists may
/// still be unsynced: its creator may have been killed, or may be another thread or process that has yet to sync.
///
/// # Errors
/// On a disk error.
pub fn sync_up_to_root(root: &Path, directory: &Path) -> io::Result<()> {
    let mut directories = directory.ancestors().take_while(|directory| directory.starts_with(root));
    directories.try_for_each(|directory| sync(root, &File::open(directory)?))
}
