//! Replaces files so that a kill or a power cut leaves the old content or the new one.
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// Replaces a file atomically, and syncs it.
///
/// # Errors
/// On a disk error. Either the old file or the complete new one remains, never a partial one.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, |file| file.write_all(bytes))
}

/// Like [`replace`], with content that `write` produces piece by piece.
pub fn replace_with(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let unfinished = path.with_extension("new");
    let written = write_and_rename(&unfinished, path, write);
    if written.is_err() {
        let _ = fs::remove_file(&unfinished);
    }
    written
}

fn write_and_rename(unfinished: &Path, path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let mut file = File::create(unfinished)?;
    write(&mut file)?;
    file.sync_data()?;
    fs::rename(unfinished, path)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}
