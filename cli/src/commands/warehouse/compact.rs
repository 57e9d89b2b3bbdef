//! `metlog compact`: one complete pass over the warehouse.
use super::{Opened, check, failed, limit_memory, open, runtime};
use crate::arguments::CompactOptions;
use crate::commands::print;
use crate::failure::Failure;
use crate::output::plural::counted;
use crate::output::warehouse::describe;
use crate::startup::compactor::limited;
use metlog_warehouse::{Mode, merge_status};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use std::os::unix::process::ExitStatusExt;

/// Set for the child process that does the work; to [`ONE_WORKER`] if an earlier one has run out of memory.
const CHILD_VARIABLE: &str = "_METLOG_COMPACT_CHILD";
const ONE_WORKER: &str = "one-worker";

/// Merges, and replaces and expires as configured, in a child process whose memory is limited.
///
/// # Errors
/// Exit code 2 if the configuration is invalid, 1 if anything was left undone or the size cap cannot be met.
pub fn run(options: &CompactOptions) -> Result<(), Failure> {
    if let Some(attempt) = std::env::var_os(CHILD_VARIABLE) {
        return compact(options, attempt == ONE_WORKER);
    }
    for attempt in ["first", ONE_WORKER] {
        let status = limited().args(std::env::args_os().skip(1)).env(CHILD_VARIABLE, attempt).status();
        match status.map_err(|error| Failure::failed(format!("cannot start its process: {error}")))? {
            // A failed allocation aborts.
            status if status.signal() == Some(Signal::SIGABRT as i32) => (),
            status => match status.code() {
                // It has said all there is to say.
                Some(code) => std::process::exit(code),
                None => {
                    return Err(Failure::failed(format!("its process ended ({status}); run the same command again")));
                }
            },
        }
        if attempt != ONE_WORKER {
            tracing::warn!("warehouse: merging may need more than `warehouse.memory`; going on with one worker");
        }
    }
    Err(Failure::failed("its process aborted; if it ran out of memory, raise `warehouse.memory`"))
}

fn compact(options: &CompactOptions, has_one_worker: bool) -> Result<(), Failure> {
    set_pdeathsig(Signal::SIGKILL).map_err(Failure::failed)?;
    let runtime = runtime()?;
    let Opened { compactor, store, memory_bytes, bar, emptiness } = open(&options.target, !options.dry_run, &runtime)?;
    let mut compactor = if has_one_worker { compactor.with_workers(1) } else { compactor };
    limit_memory(memory_bytes)?;
    match emptiness {
        // Cron may run before the first listener does, whereas a name on the command line is more likely mistyped.
        Some(_) if options.target.warehouse.is_none() => return print("the warehouse is empty\n"),
        Some(failure) => return Err(failure),
        None => (),
    }
    let result = runtime.block_on(compactor.run(if options.dry_run { Mode::DryRun } else { Mode::Complete }));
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
        let (date, hour) = (hour.date(), hour.of_day());
        text += &format!("{erased} all rows before {date} {hour:02}:00 UTC, to meet `warehouse.max_bytes`\n");
    }
    let merging = (!options.dry_run).then(|| runtime.block_on(merge_status(&store)).ok()).flatten();
    print(&(text + &describe(&report.status, merging.as_ref(), report.status.updated_at)))?;
    check(&report)?;
    cap.obstacle.as_ref().map_or(Ok(()), |obstacle| Err(Failure::failed(obstacle)))
}
