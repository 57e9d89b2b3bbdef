//! Durable writes to a warehouse that is a directory.
//!
//! A file is synced before it gets its final name. `object_store` does not sync, so a power cut could leave an empty
//! object in place of the rows. `metlog_runtime::atomic_file` is not enough here: this module must also create a file
//! only if its name is free, which a hard link does, and must sync each new parent directory.
use bytes::Bytes;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

/// Where files are written before they get their names. A writer locks its file there before it writes anything.
const TEMPORARY: &str = "catalog/tmp";
/// An empty temporary file may not have been locked yet, so it is kept for at least this long.
const EMPTY_AGE_MIN: Duration = Duration::from_secs(600);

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
        create_directory(&root.join(TEMPORARY))?;
        let temporary = root.join(TEMPORARY).join(format!("{:016x}", rand::random::<u64>()));
        let mut file = File::create(&temporary)?;
        // On a file system without locks, the write only risks failing beside an erasure.
        let _ = file.lock();

        let written = file.write_all(&bytes).and_then(|()| sync(&root, &file));
        let result = written.and_then(|()| publish(&root, &temporary, &target, link));
        let _ = fs::remove_file(&temporary);
        result
    })
    .await
}

/// Removes the temporary files that killed processes have left, if they are at least this old. Blocking.
pub fn remove_abandoned(root: &Path, older_than: Duration) {
    let is_abandoned = |path: &Path| {
        let metadata = path.metadata().ok()?;
        let age_min = if metadata.len() == 0 { older_than.max(EMPTY_AGE_MIN) } else { older_than };
        let is_locked =
            || File::open(path).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)));
        Some(metadata.modified().ok()?.elapsed().ok()? >= age_min && !is_locked())
    };
    for entry in fs::read_dir(root.join(TEMPORARY)).into_iter().flatten().flatten() {
        if is_abandoned(&entry.path()) == Some(true) {
            let _ = fs::remove_file(entry.path());
        }
    }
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
    let directory = to.parent().unwrap_or(root);
    let attempt = || create_directory(directory).and_then(|()| link(from, to));
    // A compactor removes empty directories, and may have taken this one just now.
    let linked = attempt().or_else(|error| if error.kind() == ErrorKind::NotFound { attempt() } else { Err(error) });
    match linked {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        linked => sync_up_to_root(root, directory).and(linked),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_temporary_files_of_killed_writers_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join(TEMPORARY);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("killed"), "rows").unwrap();
        fs::write(folder.join("just created"), "").unwrap();

        let beside_an_erasure: Link = |from, to| {
            remove_abandoned(to.parent().unwrap(), Duration::ZERO);
            fs::rename(from, to)
        };
        write(root.path(), "object", "content".into(), beside_an_erasure).await.unwrap();

        assert_eq!(fs::read(root.path().join("object")).unwrap(), b"content");
        let left = Vec::from_iter(fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name()));
        assert_eq!(left, ["just created"]);
    }
}
