//! What the rest of the program must know about a sink other than the store.
use crate::config::document::{Section, for_each_text};
use metlog_sink::Sink;
use std::error::Error;
use std::path::Path;

/// A sink, or why it refuses its configuration.
pub type Opened = Result<Box<dyn Sink>, Box<dyn Error>>;

/// The settings of such a sink. No method has a default, so that a new sink cannot overlook one.
pub trait OptionalSink {
    /// Registers a value with `metlog_store::secret` if it holds a credential, which hides that from all output. `path`
    /// is its key within the section. `headers`, `token`, `bearer_token` and `password` are registered anyway.
    fn register_secret(path: &[&str], text: &str)
    where
        Self: Sized;

    /// Reads its section, which may be absent. `data` is the data directory.
    fn read(section: Section<'_>, data: &Path) -> Self
    where
        Self: Sized;

    /// True if the settings turn it on.
    fn is_enabled(&self) -> bool;

    /// True if it passes rows on to another system. The demo then invents no history.
    fn copies_rows(&self) -> bool;

    /// Its lines in the summary of `metlog check`.
    fn summary(&self) -> Vec<String>;

    /// Builds it, without connecting. The listener has its configured name, not the one in the warehouse.
    fn open(&self, listener: &metlog_listener::config::Config) -> Opened;
}

/// Reads `[sink.NAME]`. Its secrets are registered first, so that not even the message about an invalid one shows it.
pub fn read<S: OptionalSink>(sinks: &mut Section<'_>, name: &'static str, data: &Path) -> S {
    let section = sinks.section(name);
    for_each_text(&section, S::register_secret);
    S::read(section, data)
}
