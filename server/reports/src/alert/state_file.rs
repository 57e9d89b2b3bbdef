//! Keeps the alerts' state in a file, across restarts.
use super::state::State;
use std::io::Write;
use std::path::Path;

/// A missing file yields an empty state; an unreadable one is kept alongside.
pub fn read(file: &Path) -> State {
    let text = match std::fs::read(file) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return State::new(),
        Err(error) => {
            tracing::error!(%error, file = %file.display(), "cannot read the alert state");
            return State::new();
        }
    };
    serde_json::from_slice(&text).unwrap_or_else(|error| {
        let aside = file.with_extension("unreadable");
        tracing::error!(%error, file = %file.display(), aside = %aside.display(), "the alert state is corrupt and was set aside");
        let _ = std::fs::rename(file, aside);
        State::new()
    })
}

/// Writes atomically: either the old or the new state survives, whatever happens.
pub fn write(file: &Path, state: &State) -> std::io::Result<()> {
    let text = serde_json::to_vec(state)?;
    // A server without a listener has no data directory yet.
    file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let beside = file.with_extension("new");
    let mut new = std::fs::File::create(&beside)?;
    new.write_all(&text)?;
    new.sync_all()?;
    std::fs::rename(beside, file)
}
