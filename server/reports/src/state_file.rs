//! Keeps the state of alerts or incidents in a file, across restarts.
use metlog_runtime::atomic_file;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;

/// Reads the state, or returns `None` if the file is missing or unreadable. A corrupt file is renamed to `.unreadable`.
pub fn read<T: DeserializeOwned>(file: &Path) -> Option<T> {
    let text = match std::fs::read(file) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::error!(%error, file = %file.display(), "cannot read the state");
            return None;
        }
    };
    serde_json::from_slice(&text).unwrap_or_else(|error| {
        let aside = file.with_extension("unreadable");
        tracing::error!(%error, file = %file.display(), aside = %aside.display(), "corrupt state was set aside");
        let _ = std::fs::rename(file, aside);
        None
    })
}

/// Writes the state as JSON. The write is atomic, so a crash leaves either the old or the new state.
pub fn write(file: &Path, state: &impl Serialize) -> std::io::Result<()> {
    write_bytes(file, &serde_json::to_vec(state)?)
}

/// Like [`write()`], for a state that is already serialised.
pub(crate) fn write_bytes(file: &Path, text: &[u8]) -> std::io::Result<()> {
    // A server without a listener has no data directory yet.
    if let Some(directory) = file.parent() {
        std::fs::create_dir_all(directory)?;
    }
    atomic_file::replace(file, text)
}
