//! The commands that check or change the warehouse.
//!
//! They all work through the compactor. This file opens the warehouse for them, and reports the failures of a pass.
pub(crate) mod compact;
pub(crate) mod delete;
pub(crate) mod verify;
mod verify_kept;
pub(crate) mod worker;

use crate::arguments::{AddressOptions, WarehouseOptions};
use crate::config;
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::counted;
use crate::startup::sinks;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use metlog_compactor::{Compactor, Place, Progress, Report};
use metlog_daemon::startup::private;
use metlog_runtime::error::with_causes;
use metlog_store::Store;
use nix::sys::resource::{Resource, setrlimit};
use tokio::runtime::{Builder, Runtime};

/// The most lost objects that are listed at the end of a pass.
const LOSSES_MAX: usize = 20;

/// Limits this process's memory, so that an allocation beyond `bytes` aborts the process without a core dump. The
/// process must have been started with `startup::compactor::limited`, which gives it allocator settings that suit such
/// a limit.
fn limit_memory(bytes: u64) -> Result<(), Failure> {
    setrlimit(Resource::RLIMIT_CORE, 0, 0).map_err(Failure::failed)?;
    let (_, ceiling) = nix::sys::resource::getrlimit(Resource::RLIMIT_DATA).map_err(Failure::failed)?;
    setrlimit(Resource::RLIMIT_DATA, bytes.min(ceiling), bytes.min(ceiling)).map_err(Failure::failed)
}

/// Creates a small runtime. The compactor runs on the calling thread, and the runtime only serves the store's requests.
pub(super) fn runtime() -> Result<Runtime, Failure> {
    Builder::new_multi_thread().worker_threads(1).max_blocking_threads(8).enable_all().build().map_err(Failure::failed)
}

/// A warehouse that a command works on.
struct Opened {
    compactor: Compactor,
    store: Store,
    config: config::Config,
    /// Shows the compactor's progress.
    bar: ProgressBar,
    /// If the warehouse is empty, the error to return from a command that needs data.
    emptiness: Option<Failure>,
}

/// Opens the warehouse that the options name. `writes` says whether the command may change it. Fails, without writing
/// anything, if the location holds something other than a warehouse, or if root would write into another user's
/// directory.
fn open(options: &WarehouseOptions, writes: bool, runtime: &Runtime) -> Result<Opened, Failure> {
    let config =
        config::load(options.config.config.as_deref(), options.config.data.as_deref(), &AddressOptions::default())?;
    let url = options.warehouse.as_deref().map_or_else(|| config.sinks.parquet.require_url(), Ok)?;
    if let Some(directory) = config::local_directory(url) {
        directory.metadata().map_err(|error| Failure::failed(format!("{}: {error}", directory.display())))?;
        if writes {
            private::refuse_root(&directory, "warehouse")?;
        }
    }
    let store = sinks::open_url(url, &config.sinks.parquet.options)?;
    let refusal =
        |why: &str| Failure::failed(format!("{} is not a warehouse: {why}", url.split('?').next().unwrap_or(url)));
    let emptiness = match runtime.block_on(Place::of(&store)).map_err(failed)? {
        Place::Warehouse => None,
        Place::Empty => Some(refusal("no listener has stored anything there")),
        Place::Other => {
            return Err(refusal(
                "expected the directory that holds `messages/dt=…`, such as `warehouse` in the data directory",
            ));
        }
    };
    let style = ProgressStyle::with_template("{msg:10} {bar:40} {pos}/{len} days {elapsed}");
    let bar = ProgressBar::new(0).with_style(style.map_err(Failure::failed)?).with_finish(ProgressFinish::AndClear);
    let shown = bar.clone();
    let show = move |Progress { table, days_done, days }| {
        shown.set_message(table.name());
        shown.set_length(days as u64);
        shown.set_position(days_done as u64);
    };
    let compactor = config.warehouse.compactor_for(store.clone(), url).with_progress(show);
    Ok(Opened { compactor, store, config, bar, emptiness })
}

fn failed(error: impl std::error::Error + 'static) -> Failure {
    Failure::failed(with_causes(&error))
}

/// The failure for a `--table` that is none of these kept tables.
fn no_kept_table(name: &str, names: &[String]) -> Failure {
    let names = if names.is_empty() { "none".to_owned() } else { format!("kept.{}", names.join(", kept.")) };
    Failure::usage(format!("--table: there is no table kept.{name}; the warehouse has {names}"))
}

/// Prints the lost objects that the compactor knows of, and fails if there are any.
fn check_losses(compactor: &Compactor) -> Result<(), Failure> {
    compactor.losses().take(LOSSES_MAX).for_each(|loss| logs::say_failure(&loss.to_string()));
    match compactor.losses().count() as u64 {
        0 => Ok(()),
        count => Err(Failure::failed(format!(
            "the warehouse has lost {}; `metlog verify` says what can be repaired, and what to restore",
            counted(count, "object")
        ))),
    }
}

/// Prints a pass's errors, and fails if the pass left anything undone.
fn check(report: &Report) -> Result<(), Failure> {
    report.describe_errors(with_causes).for_each(|line| logs::say_failure(&line));
    match (report.errors.len() as u64, report.unreadable.len() as u64) {
        (0, 0) if report.is_low_on_disk || report.is_low_on_memory => {
            Err(Failure::failed("some objects were not merged"))
        }
        (0, 0) => Ok(()),
        (0, objects) => Err(Failure::failed(format!("skipped {}; see above", counted(objects, "unreadable object")))),
        _ if report.errors.iter().all(|(.., error)| matches!(error, metlog_compactor::Error::Lost(_))) => {
            Err(Failure::failed("lost objects may have such rows; repair or accept the loss, then run this again"))
        }
        (days, _) => {
            Err(Failure::failed(format!("could not finish {}; run the same command again", counted(days, "day"))))
        }
    }
}
