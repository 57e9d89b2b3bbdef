//! The part of the health report about inputs: failures of inputs that have stopped working, and warnings about data
//! that the other inputs have lost or skipped.
use crate::Listener;
use crate::problems::Level;
use std::io::ErrorKind;
use std::path::Path;

/// The most problems that are listed from each source. A directory can have thousands of unreadable files.
const LISTED_MAX: usize = 10;

impl Listener {
    pub(super) fn input_failures(&self) -> Vec<String> {
        let files = self.inner.files.lock().failures.clone();
        let is_deleted =
            |path: &str| Path::new(path).metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        let sockets = self.inner.addresses.iter().filter_map(|(key, address)| {
            let path = address.strip_prefix("unix:").filter(|path| is_deleted(path))?;
            Some(format!("listener.{key}: the socket {path} was deleted, so no program can connect: restart metlog"))
        });
        sockets.chain(abridged(self.inner.problems.at_level(Level::Failure))).chain(abridged(files)).collect()
    }

    pub(super) fn input_warnings(&self) -> Vec<String> {
        let files = self.inner.files.lock().warnings.clone();
        let explosions = self.inner.pipeline.active.with_ordered(|ordered| ordered.aggregator.explosion_warnings());
        abridged(self.inner.problems.at_level(Level::Warning))
            .chain(abridged(files))
            .chain(abridged(explosions))
            .chain(self.lack_of_room())
            .collect()
    }
}

/// The first [`LISTED_MAX`] problems, and a line that counts the rest.
fn abridged(problems: Vec<String>) -> impl Iterator<Item = String> {
    let omitted = problems.len().saturating_sub(LISTED_MAX);
    let summary = (omitted > 0).then(|| format!("and {omitted} more: see /api/files"));
    // Replace control characters, because problems contain file names that anyone may have chosen, and are printed to
    // terminals.
    problems.into_iter().take(LISTED_MAX).map(|problem| problem.replace(char::is_control, "\u{fffd}")).chain(summary)
}
