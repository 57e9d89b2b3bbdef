//! A logger for the `log` crate, which sends that crate's records as messages (cargo feature `log`).
use crate::Severity;
use crate::client::Client;
use crate::emitter::Emitter;
use crate::message::MessageBuilder;
use crate::text::InlineText;
use crate::value::Value;
use log::kv::{self, Key, VisitSource, VisitValue};
use log::{Level, LevelFilter, Metadata, Record, SetLoggerError};
use std::cell::Cell;
use std::fmt::{self, Write};

/// Default type of the messages that a [`Log`] creates.
pub const LOG_TYPE_DEFAULT: &str = "log";
/// A payload of up to this many bytes is formatted on the stack, and a longer one on the heap.
const PAYLOAD_BYTES_INLINE: usize = 512;

thread_local! {
    /// True while this thread is logging. Guards against recursion from a value's formatter or the chained logger.
    static LOGGING: Cell<bool> = const { Cell::new(false) };
}

/// A `log` logger that turns each record into a message.
///
/// | in the record | in the message |
/// |---|---|
/// | level | severity: `error!` 3, `warn!` 4, `info!` 6, `debug!` and `trace!` 7 |
/// | target | logger |
/// | text | payload |
/// | key-values | fields |
/// | file and line | the field `source`, as `file:line` |
/// | module, if it differs from the target | the field `module` |
///
/// The client's logger is added as the field `service.name`. Defaults and filters come from [`init`](crate::init). A
/// record that exceeds a datagram is shortened, and gets the field `metlog.truncated`.
///
/// A record that is made while another one is being logged on the same thread is dropped, and counted.
///
/// ```
/// use log::LevelFilter;
/// # struct Stderr;
/// # impl log::Log for Stderr { fn enabled(&self, _: &log::Metadata) -> bool { true } fn log(&self, _: &log::Record) {} fn flush(&self) {} }
///
/// let (destination, captured) = metlog::Destination::capture();
/// let guard = metlog::init(metlog::Config::default().destination(destination).statsd(false))?;
/// metlog::Log::new()
///     .level(LevelFilter::Debug)
///     .level_of("hyper", LevelFilter::Warn)
///     .also(Stderr, LevelFilter::Info) // records go to both
///     .install()?;
///
/// log::warn!(userid = 25; "bad password");
/// drop(guard);
/// assert_eq!(captured.messages()[0].fields[0], ("userid".to_string(), "25".to_string()));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Log {
    /// `None` stands for the process-wide client.
    client: Option<Client>,
    r#type: String,
    level: LevelFilter,
    /// The levels of single targets, longest target first.
    levels: Vec<(String, LevelFilter)>,
    /// The logger that records are also forwarded to, and its most verbose level.
    other: Option<(Box<dyn log::Log>, LevelFilter)>,
}

impl Default for Log {
    fn default() -> Log {
        Log { client: None, r#type: LOG_TYPE_DEFAULT.into(), level: LevelFilter::Info, levels: Vec::new(), other: None }
    }
}

impl Log {
    /// Sends records of level `Info` and above through the process-wide client, once [`init`](crate::init) has been
    /// called.
    pub fn new() -> Log {
        Log::default()
    }

    /// Sends through this client.
    pub fn with_client(client: Client) -> Log {
        Log { client: Some(client), ..Log::default() }
    }

    /// Sets the type of the messages. Default: [`LOG_TYPE_DEFAULT`].
    pub fn of_type(mut self, r#type: impl Into<String>) -> Log {
        self.r#type = r#type.into();
        self
    }

    /// Which records are sent. Default: `Info`.
    pub fn level(mut self, level: LevelFilter) -> Log {
        self.level = level;
        self
    }

    /// Sets the level for a target and its submodules: `hyper` also covers `hyper::…`. The longest match wins.
    pub fn level_of(mut self, target: impl Into<String>, level: LevelFilter) -> Log {
        self.levels.push((target.into(), level));
        self.levels.sort_by_key(|(target, _)| std::cmp::Reverse(target.len()));
        self
    }

    /// Also forwards records to another logger, regardless of the levels here. `level` is the most verbose level that
    /// the other logger wants.
    pub fn also(mut self, logger: impl log::Log + 'static, level: LevelFilter) -> Log {
        self.other = Some((Box::new(logger), level));
        self
    }

    /// Installs this logger as the global one, and sets `log`'s maximum level accordingly.
    ///
    /// # Errors
    /// If there is a logger already. Then nothing has changed.
    pub fn install(self) -> Result<(), SetLoggerError> {
        let max = self.max_level();
        log::set_boxed_logger(Box::new(self))?;
        log::set_max_level(max);
        Ok(())
    }

    fn max_level(&self) -> LevelFilter {
        let other = self.other.iter().map(|(_, level)| *level);
        self.levels.iter().map(|(_, level)| *level).chain(other).fold(self.level, Ord::max)
    }

    /// The settings and queue of the logger's client; `None` if the process-wide client is wanted, but does not exist.
    fn emitter(&self) -> Option<&Emitter> {
        match &self.client {
            Some(client) => Some(client.emitter()),
            None => Emitter::global(),
        }
    }

    /// True if the levels of this logger let the record through. The other logger is not asked.
    fn is_enabled(&self, metadata: &Metadata<'_>) -> bool {
        let covers = |module: &str| {
            metadata.target().strip_prefix(module).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
        };
        let level = self.levels.iter().find(|(module, _)| covers(module)).map_or(self.level, |(_, level)| *level);
        metadata.level() <= level
    }

    fn send(&self, emitter: &Emitter, record: &Record<'_>) {
        let mut payload = InlineText::<PAYLOAD_BYTES_INLINE>::default();
        let _ = write!(payload, "{}", record.args()); // if a `Display` fails, the text so far is kept
        let mut found = RecordKeyValues::default();
        let _ = record.key_values().visit(&mut found);
        let mut source = InlineText::<PAYLOAD_BYTES_INLINE>::default();
        if let Some(file) = record.file() {
            let _ = write!(source, "{file}:{}", record.line().unwrap_or_default());
        }
        let mut message = MessageBuilder::new(Some(emitter), payload.as_str())
            .of_type(&self.r#type)
            .logger(record.target())
            .severity(severity(record.level()));
        for (name, value) in &found.fields {
            message = message.field(name, value.as_str());
        }
        if record.file().is_some() {
            message = message.field("source", source.as_str());
        }
        if let Some(module) = record.module_path().filter(|module| *module != record.target()) {
            message = message.field("module", module);
        }
        message.send_record();
    }
}

fn severity(level: Level) -> Severity {
    match level {
        Level::Error => Severity::ERROR,
        Level::Warn => Severity::WARNING,
        Level::Info => Severity::INFORMATIONAL,
        Level::Debug | Level::Trace => Severity::DEBUG,
    }
}

impl log::Log for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let other = || self.other.as_ref().is_some_and(|(logger, _)| logger.enabled(metadata));
        (self.emitter().is_some() && self.is_enabled(metadata)) || other()
    }

    fn log(&self, record: &Record<'_>) {
        let emitter = if self.is_enabled(record.metadata()) { self.emitter() } else { None };
        let Some(_guard) = LoggingGuard::enter() else {
            if let Some(emitter) = emitter {
                emitter.pipes.current().count_dropped();
            }
            return;
        };
        if let Some(emitter) = emitter {
            self.send(emitter, record);
        }
        if let Some((logger, _)) = self.other.as_ref().filter(|(logger, _)| logger.enabled(record.metadata())) {
            logger.log(record);
        }
    }

    /// Waits up to the flush timeout until everything queued has been sent, and then flushes the other logger.
    fn flush(&self) {
        if let Some(emitter) = self.emitter() {
            emitter.pipes.flush();
        }
        if let Some((logger, _)) = &self.other {
            logger.flush();
        }
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Log");
        debug.field("client", &self.client).field("type", &self.r#type).field("level", &self.level);
        debug.field("levels", &self.levels).finish_non_exhaustive()
    }
}

/// Marks this thread as logging until the guard is dropped, which also happens in a panic.
struct LoggingGuard;

impl LoggingGuard {
    /// Returns `None` if this thread is already logging.
    fn enter() -> Option<LoggingGuard> {
        // A thread that is exiting can no longer access its thread-local flag. Its records are dropped, because
        // recursion could not be detected.
        let was_logging = LOGGING.try_with(|logging| logging.replace(true)).unwrap_or(true);
        // A guard must not even be created for a nested record, because dropping the guard clears the flag.
        if was_logging { None } else { Some(LoggingGuard) }
    }
}

impl Drop for LoggingGuard {
    fn drop(&mut self) {
        let _ = LOGGING.try_with(|logging| logging.set(false));
    }
}

/// The key-values of a record.
#[derive(Default)]
struct RecordKeyValues {
    fields: Vec<(String, Value<'static>)>,
}

impl<'kvs> VisitSource<'kvs> for RecordKeyValues {
    fn visit_pair(&mut self, key: Key<'kvs>, value: kv::Value<'kvs>) -> Result<(), kv::Error> {
        let mut text = Text::default();
        value.visit(&mut text)?;
        if let Some(text) = text.0 {
            self.fields.push((key.as_str().to_owned(), text.into()));
        }
        Ok(())
    }
}

/// The text of a key-value's value, as it is sent in a field. A null has none.
#[derive(Default)]
struct Text(Option<String>);

impl VisitValue<'_> for Text {
    fn visit_any(&mut self, value: kv::Value<'_>) -> Result<(), kv::Error> {
        let _ = write!(self.0.insert(String::new()), "{value}"); // if a `Display` fails, the text so far is kept
        Ok(())
    }

    fn visit_null(&mut self) -> Result<(), kv::Error> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
