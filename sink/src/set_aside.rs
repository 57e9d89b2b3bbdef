//! The folder in which a sink *sets aside* the documents that its destination has refused permanently, until an
//! operator sends them again. Each document is a file `<id>.<extension>`, with the reason beside it in
//! `<id>.reason.txt`.
use crate::SinkError;
use metlog_runtime::atomic_file::{self, Readers};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Writes a document and syncs it to the disk, because the journal discards the data afterwards. Writing the same
/// document again replaces the file.
pub(crate) fn set_aside(folder: &Path, id: &str, extension: &str, body: &[u8], reason: &str) -> io::Result<()> {
    atomic_file::create_directory(folder)?;
    write_synced(folder, &format!("{id}.reason.txt"), reason.as_bytes())?;
    write_synced(folder, &format!("{id}.{extension}"), body)
}

/// Writes a file atomically and durably: after a power cut, the name has either the whole content or none of it.
pub(crate) fn write_synced(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let unfinished = folder.join(format!(".{name}.part"));
    atomic_file::replace_with(&folder.join(name), &unfinished, Readers::Default, |file| file.write_all(bytes))
}

/// The documents in a directory and its subdirectories. A directory that does not exist has none.
fn documents(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(documents(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "json" || extension == "arrows") {
            found.push(path);
        }
    }
    Ok(found)
}

/// The outcome of sending one document again.
#[derive(Debug, Clone)]
pub struct Redelivery {
    /// The document's file.
    pub file: PathBuf,
    /// How many rows were delivered, or why the document is still set aside.
    pub result: Result<u64, SinkError>,
}

impl Redelivery {
    /// Removes the document if it was delivered.
    pub(crate) fn finish(file: PathBuf, result: Result<u64, SinkError>) -> Redelivery {
        if result.is_err() {
            return Redelivery { file, result };
        }
        if let Err(error) = std::fs::remove_file(&file) {
            let error = SinkError::retry(format!("it was delivered, but cannot be removed: {error}"));
            return Redelivery { file, result: Err(error) };
        }
        // Ignore a failure, because a reason without its document is never read.
        let _ = std::fs::remove_file(file.with_extension("reason.txt"));
        Redelivery { file, result }
    }
}

/// All documents of a sink, sorted by name.
pub(crate) fn to_redeliver(directory: &Path) -> Result<Vec<PathBuf>, SinkError> {
    let unreadable = |error| SinkError::retry(format!("{}: {error}", directory.display()));
    let mut files = documents(directory).map_err(unreadable)?;
    files.sort();
    Ok(files)
}
