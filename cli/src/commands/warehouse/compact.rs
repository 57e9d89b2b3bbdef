//! `metlog compact`: runs the compactor once over the whole warehouse.
//!
//! The work runs in a child process with a memory limit, which reports each step before taking it. If the child aborts
//! because an allocation failed, the parent starts another child and tells it at which steps the earlier ones crashed.
//! The new child takes those steps more carefully, and in the end skips an object that is too large.
use super::{Opened, check, check_losses, failed, limit_memory, open, runtime};
use crate::arguments::CompactOptions;
use crate::commands::print;
use crate::failure::Failure;
use crate::output::plural::counted;
use crate::output::warehouse::describe;
use crate::startup::compactor::{Event, ended, last_step, limited};
use metlog_compactor::{Compactor, Mode, RuleCount, Selection, Settings, Step, merge_status};
use metlog_daemon::config::describe_retention;
use metlog_model::table::Table;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;

/// The environment variable that marks the child process. The value is JSON: the file to which the child reports its
/// steps, and the steps at which earlier children crashed.
const CHILD_VARIABLE: &str = "_METLOG_COMPACT_CHILD";
/// How many times a crashed child is replaced. Finding and skipping one oversized object takes up to four crashes.
const ATTEMPTS_MAX: usize = 64;

/// Merges small objects, and deletes the merged originals and expired data as configured, in a child process whose
/// memory is limited.
///
/// # Errors
/// Exit code 2 if the configuration is invalid. Exit code 1 if anything is lost or was left undone, or if the size cap
/// cannot be met.
pub(crate) fn run(options: &CompactOptions) -> Result<(), Failure> {
    if let Ok(text) = std::env::var(CHILD_VARIABLE) {
        let (steps, crashes): (PathBuf, Vec<Step>) = serde_json::from_str(&text).map_err(Failure::failed)?;
        return compact(options, OpenOptions::new().write(true).open(steps).map_err(Failure::failed)?, &crashes);
    }
    let mut crashes = Vec::new();
    loop {
        let (status, step) =
            run_child(&crashes).map_err(|error| Failure::failed(format!("cannot run its process: {error}")))?;
        if let Some(code) = status.code() {
            // The child has already printed its results and errors.
            std::process::exit(code);
        }
        let problem = ended(status, step.as_ref());
        // Retry only after SIGABRT, which is how a failed allocation ends the child.
        match step.filter(|_| status.signal() == Some(Signal::SIGABRT as i32) && crashes.len() < ATTEMPTS_MAX) {
            Some(step) => crashes.push(step),
            None => return Err(Failure::failed(problem)),
        }
        tracing::warn!("warehouse: {problem}; going on more carefully");
    }
}

/// Runs one child, and returns its exit status and the last step that it reported.
fn run_child(crashes: &[Step]) -> io::Result<(ExitStatus, Option<Step>)> {
    // Unlike the standard library's pipes, this pipe is inherited by the child.
    let (reader, writer) = nix::unistd::pipe()?;
    let task = serde_json::to_string(&(format!("/proc/self/fd/{}", writer.as_raw_fd()), crashes))?;
    let mut child = limited().args(std::env::args_os().skip(1)).env(CHILD_VARIABLE, task).spawn()?;
    drop(writer);
    let step = last_step(File::from(reader), drop);
    Ok((child.wait()?, step))
}

fn compact(options: &CompactOptions, mut steps: File, crashes: &[Step]) -> Result<(), Failure> {
    // This is the child process. Make it die with its parent, so that killing the command stops the work.
    set_pdeathsig(Signal::SIGKILL).map_err(Failure::failed)?;
    let runtime = runtime()?;
    let Opened { compactor, store, config, bar, emptiness } = open(&options.target, !options.dry_run, &runtime)?;
    let compactor = if options.trust_clock { compactor.trusting_clock() } else { compactor };
    let mut compactor =
        compactor.supervised(crashes, move |step| drop(steps.write_all(Event::Step(step).line().as_bytes())));
    limit_memory(config.warehouse.memory_bytes)?;
    match emptiness {
        // An empty warehouse from the configuration is fine, since cron may run this command before anything is stored.
        // An empty warehouse named on the command line is more likely a typo.
        Some(_) if options.target.warehouse.is_none() => return print("the warehouse is empty\n"),
        Some(failure) => return Err(failure),
        None => (),
    }
    let result = runtime.block_on(compactor.run(if options.dry_run { Mode::DryRun } else { Mode::Complete }));
    let by_rule = match options.dry_run && result.is_ok() {
        true => runtime.block_on(rows_by_rule(&mut compactor, &config.warehouse.settings)),
        false => Ok(String::new()),
    };
    bar.finish_and_clear();
    let report = result.map_err(failed)?;
    let [merged, replaced, expired, erased] = match options.dry_run {
        true => ["would merge", "would replace", "would expire", "would remove"],
        false => ["merged", "replaced", "expired", "removed"],
    };
    let mut text =
        format!("{merged} {} into {}\n", counted(report.merged, "object"), counted(report.written, "object"));
    let others = [
        (replaced, report.replaced, "original"),
        (expired, report.expired, "object"),
        (erased, report.erased_rows, "expired row"),
    ];
    for (verb, count, noun) in others.into_iter().filter(|(_, count, _)| *count > 0) {
        text += &format!("{verb} {}\n", counted(count, noun));
    }
    let cap = compactor.cap_outcome();
    if let Some(hour) = cap.deleted_before {
        let date = hour.date();
        let hour = hour.of_day();
        text += &format!("{erased} all rows before {date} {hour:02}:00 UTC, to meet `warehouse.max_bytes`\n");
    }
    text += &by_rule.map_err(failed)?;
    let merging = (!options.dry_run).then(|| runtime.block_on(merge_status(&store)).ok()).flatten();
    print(&(text + &describe(&report.status, merging.as_ref(), report.status.updated_at)))?;
    check_losses(&compactor).and(check(&report))?;
    cap.obstacle.as_ref().map_or(Ok(()), |obstacle| Err(Failure::failed(obstacle)))
}

/// Returns a line for each retention rule, with the stored rows about which it decides.
async fn rows_by_rule(compactor: &mut Compactor, settings: &Settings) -> metlog_compactor::Result<String> {
    let mut text = String::new();
    for table in Table::ALL {
        if settings.retention_rules().all(|rule| rule.filter().table() != table) {
            continue;
        }
        for RuleCount { rule, rows, expired } in compactor.count_by_rule(table).await? {
            let is_written = rule.as_ref().is_some_and(|rule| matches!(rule.selection(), Selection::Filter(_)));
            let advice =
                if is_written && rows == 0 { "; is it misspelt, or does an earlier rule take its rows?" } else { "" };
            let rule = describe_retention(settings, table, rule.as_ref());
            text += &format!("{rule}: {}, {expired} expired{advice}\n", counted(rows, "row"));
        }
    }
    Ok(text)
}
