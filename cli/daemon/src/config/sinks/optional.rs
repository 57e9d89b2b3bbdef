//! The interface through which the program configures and opens its optional sinks, such as Graphite and Kafka.
//!
//! Only the store is not optional.
use crate::config::document::{Section, for_each_text};
use metlog_sink::AnySink;
use std::error::Error;
use std::path::Path;

/// An opened sink, or the reason why the sink refuses its configuration.
pub(super) type Opened = Result<AnySink, Box<dyn Error>>;

/// The settings of a sink other than the store. No method has a default, so that a new sink cannot overlook one.
pub trait OptionalSink {
    /// Registers `text` with `metlog_store::secret` if it is a credential, which hides the text from all output. `path`
    /// is the key within the section. The keys `headers`, `token`, `bearer_token` and `password` are registered for
    /// every section, and need not be handled here.
    fn register_secret(path: &[&str], text: &str)
    where
        Self: Sized;

    /// Reads the sink's section, which may be absent. `data` is the data directory.
    fn read(section: Section<'_>, data: &Path) -> Self
    where
        Self: Sized;

    /// Whether the settings turn the sink on.
    fn is_enabled(&self) -> bool;

    /// Whether the sink passes rows on to another system. If so, `metlog up --demo` generates no made-up history, which
    /// would end up in that system.
    fn copies_rows(&self) -> bool;

    /// Returns the sink's lines for the summary of `metlog check`.
    fn summary(&self) -> Vec<String>;

    /// Builds the sink, without connecting. `listener.name` is still the configured name, which can differ from the
    /// name under which the listener will write to the warehouse.
    fn open(&self, listener: &metlog_listener::config::Config) -> Opened;
}

/// Reads `[sink.NAME]`. Secrets are registered first, so that not even the error about an invalid secret shows it.
pub(super) fn read<S: OptionalSink>(sinks: &mut Section<'_>, name: &'static str, data: &Path) -> S {
    let section = sinks.section(name);
    for_each_text(&section, S::register_secret);
    S::read(section, data)
}
