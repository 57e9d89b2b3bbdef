//! Runs the private listener of `metlog open` and `metlog query --from-files`, whose only input is the given files.
//!
//! The journal and the warehouse are in the data directory, which is temporary unless `--data` is given.
use super::recipe::Recipe;
use super::report;
use super::scratch::Scratch;
use super::sources::Sources;
use crate::arguments::AddressOptions;
use crate::commands::replay::{progress_bar, show_progress};
use crate::config::{self, Config, Context, LoadError};
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::counted;
use crate::startup::sinks;
use metlog_listener::Listener;
use metlog_logs::files::Lag;
use metlog_runtime::error::with_causes;
use metlog_store::Store;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// A placeholder HTTP address, for a command that serves nothing.
pub(super) const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// How often the listener is asked how far it has read.
const POLL: Duration = Duration::from_millis(20);
/// The journal may take the free disk space divided by this number, which leaves room for the stored rows.
const JOURNAL_FRACTION: u64 = 8;
/// The smallest journal budget, which still has room for the longest line.
const JOURNAL_MIB_MIN: u64 = 8;
/// The largest journal budget. Queries must decode whatever waits in the journal, so reading must not get far ahead of
/// storing.
const JOURNAL_MIB_MAX: u64 = 128;
/// The number of segments (journal files) that the journal's budget is divided into. Small segments bound memory use,
/// and let one segment be encoded on another core while the next is read.
const SEGMENTS: u64 = 8;
/// Temporary data uses fast compression, because time matters more than space.
const TEMPORARY_SETTINGS: &str = "sink.parquet.compression = 'lz4'\n";
/// If rows are waiting and none is stored for this long, storing is considered to have failed.
const STALL_MAX: Duration = Duration::from_secs(120);

/// Builds the listener's configuration. `recipe` says which files to read, and how. The rows go into `data`, or into
/// the temporary directory `scratch` if `data` is `None`.
///
/// # Errors
/// If `http` is not a loopback address, since the server has no authentication.
pub(super) fn config(
    data: Option<&Path>,
    scratch: &Scratch,
    http: SocketAddr,
    recipe: &Recipe,
) -> Result<Config, Failure> {
    let is_temporary = data.is_none();
    let context = Context::of_this_process(Some(data.unwrap_or(&scratch.data())))?;
    let context = Context { addresses: AddressOptions { http: Some(http), ..AddressOptions::default() }, ..context };
    let text = sizes(data.unwrap_or(scratch.path())) + if is_temporary { TEMPORARY_SETTINGS } else { "" };
    let mut config = config::from_text("(defaults)", &text, &context).map_err(LoadError::from)?;
    config.listener.sockets.clear();
    config.listener.servers.clear();
    config.warehouse.compactor.take_if(|_| is_temporary);
    config.intake.files.clone_from(&recipe.intake.files);
    config.intake.files_for_settings = recipe.intake.files_for_settings;
    config.intake.file_keys.clone_from(&recipe.intake.file_keys);
    config.intake.file_services.clone_from(&recipe.intake.file_services);
    config.intake.file_fields.clone_from(&recipe.intake.file_fields);
    config.listener.privacy.clone_from(&recipe.privacy);
    config.intake.reads_files_once = true;
    config.intake.is_temporary = is_temporary;
    Ok(config)
}

/// Returns the TOML settings for memory and for the journal's size, which depends on the free space in `directory`.
fn sizes(directory: &Path) -> String {
    let free = nix::sys::statvfs::statvfs(directory).map_or(u64::MAX, |it| it.blocks_available() * it.fragment_size());
    let journal = ((free >> 20) / JOURNAL_FRACTION).clamp(JOURNAL_MIB_MIN, JOURNAL_MIB_MAX);
    let segment = journal / SEGMENTS;
    format!("listener.memory = '64MiB'\njournal.budget = '{journal}MiB'\nsink.parquet.roll_bytes = '{segment}MiB'\n")
}

/// The result of reading all files.
pub(super) struct Read {
    /// The number of messages in the data directory, from this run and earlier ones.
    pub messages: u64,
    /// How far each file was read.
    pub files: Vec<Lag>,
    /// An error if any lines are missing.
    pub outcome: Result<(), Failure>,
}

/// A running private listener, with its configuration and warehouse.
pub(super) struct Session {
    pub config: Config,
    pub listener: Listener,
    pub warehouse: Store,
}

impl Session {
    /// Starts the listener, which begins to read the files at once.
    ///
    /// # Errors
    /// If the data directory cannot be used.
    pub(super) fn start(mut config: Config, runtime: &Runtime) -> Result<Session, Failure> {
        let warehouse = sinks::open_warehouse(&config.sinks.parquet)?;
        if let Some(folder) = warehouse.folder.as_deref().filter(|_| config.intake.is_temporary) {
            metlog_store::files::mark_disposable(folder);
        }
        let sinks = runtime.block_on(sinks::open_for_writing(&mut config, warehouse.clone()))?;
        let listener = Listener::start(config.listener.clone(), config.intake.clone(), sinks, runtime.handle());
        let listener = listener.map_err(|error| Failure::failed(with_causes(&error)))?;
        Ok(Session { config, listener, warehouse })
    }

    /// Waits for the first new rows. Returns false if the reading finishes or fails first.
    pub(super) async fn has_rows_before_the_end(&self) -> bool {
        let earlier = self.listener.ledger().received;
        let reading = async {
            while self.listener.files().finished.is_none() {
                if self.listener.ledger().received > earlier {
                    return true;
                }
                tokio::time::sleep(POLL).await;
            }
            false
        };
        tokio::select! {
            has_rows = reading => has_rows,
            _ = self.failure(POLL) => false,
        }
    }

    /// Shows a progress bar until all files have been read, and then prints the report about each file.
    ///
    /// # Errors
    /// If the rows cannot be stored.
    pub(super) async fn read(&self, sources: &Sources) -> Result<Read, Failure> {
        let bar = progress_bar();
        let reading = async {
            loop {
                let status = self.listener.files();
                if let Some(finished) = status.finished {
                    return (finished, status.files);
                }
                show_progress(&bar, &status.files);
                tokio::time::sleep(POLL).await;
            }
        };
        let read = tokio::select! {
            read = reading => Ok(read),
            failure = self.failure(POLL) => Err(failure),
        };
        bar.finish_and_clear();
        let (finished, files) = read?;
        report::files(sources, &finished.summaries, &finished.failures);
        finished.warnings.iter().for_each(|warning| logs::say(warning));
        let ledger = self.listener.ledger();
        let rejected = ledger.rejected_by_reason.iter().map(|(reason, count)| report::rejected(reason, *count));
        let outcome = report::outcome(finished.failures.into_iter().chain(rejected));
        Ok(Read { messages: ledger.received, files, outcome })
    }

    /// Checks at every `interval`, and returns once rows can no longer be stored. A server would wait for disk space to
    /// be freed, but an interactive command should fail instead.
    pub(super) async fn failure(&self, interval: Duration) -> Failure {
        let data = &self.config.listener.data;
        let mut stored = 0;
        let mut progressed_at = Instant::now();
        let cause = loop {
            tokio::time::sleep(interval).await;
            let Some(sink) = self.listener.sinks().pop() else { continue };
            if std::mem::replace(&mut stored, sink.batches) != sink.batches || sink.segments_waiting == 0 {
                progressed_at = Instant::now();
            }
            if let Some(cause) = sink.failing {
                break cause;
            } else if self.listener.is_disk_full() {
                break "there is no space left".to_owned();
            } else if progressed_at.elapsed() > STALL_MAX {
                break format!("nothing was written for {STALL_MAX:?}");
            }
        };
        let advice = if self.config.intake.is_temporary { "set TMPDIR or --data" } else { "set --data" };
        Failure::failed(format!(
            "cannot store the rows in {}: {cause}: {advice} to a directory with room",
            data.display()
        ))
    }

    /// Keeps reading: lines that are appended, and new files that match the patterns or appear in the directories.
    pub(super) fn follow(&self, sources: &Sources) {
        let mut intake = self.config.intake.clone();
        intake.reads_files_once = false;
        if let Some(input) = intake.files.last_mut() {
            input.paths.extend(sources.patterns.iter().cloned());
            input.exclude.clone_from(&sources.skipped);
        }
        self.listener.replace_files(&intake);
    }

    /// Stops the listener once all rows are in the warehouse.
    ///
    /// # Errors
    /// If some rows cannot be stored.
    pub(super) async fn store(&self) -> Result<(), Failure> {
        let mut failure = None;
        let held = self.listener.stop(async { failure = Some(self.failure(POLL).await) }).await.held;
        if let Some(failure) = failure.filter(|_| held > 0) {
            return Err(failure);
        }
        let ledger = self.listener.ledger();
        match held + ledger.set_aside + ledger.dropped {
            0 => Ok(()),
            count => {
                let data = self.config.listener.data.display();
                Err(Failure::failed(format!("{} could not be stored in {data}", counted(count, "message"))))
            }
        }
    }

    /// Stops the listener without waiting for rows to be stored.
    pub(super) async fn discard(&self) {
        self.listener.stop(std::future::ready(())).await;
    }
}
