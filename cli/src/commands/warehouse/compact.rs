//! `metlog compact`: one complete pass over the warehouse.
use super::{check, failed, open, runtime};
use crate::arguments::CompactOptions;
use crate::commands::print;
use crate::failure::Failure;
use crate::output::plural::counted;
use crate::output::warehouse::describe;
use metlog_warehouse::Mode;

/// Merges, and replaces and expires as configured.
///
/// # Errors
/// Exit code 2 if the configuration is invalid, 1 if anything was left undone.
pub fn run(options: &CompactOptions) -> Result<(), Failure> {
    let (mut compactor, bar) = open(&options.target, !options.dry_run)?;
    let result = runtime()?.block_on(compactor.run(if options.dry_run { Mode::DryRun } else { Mode::Complete }));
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
    print(&(text + &describe(&report.status, report.status.updated_at)))?;
    check(&report)
}
