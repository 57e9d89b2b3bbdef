//! `metlog verify`: checks the warehouse for objects that are damaged or missing, or whose rows are there twice
//! (doubled), and repairs them on request.
use super::{Opened, failed, open, runtime, verify_kept};
use crate::arguments::{TableName, VerifyOptions};
use crate::commands::print;
use crate::failure::Failure;
use crate::output::plural::{counted, grouped};
use indicatif::{HumanBytes, ProgressStyle};
use metlog_compactor::{Defect, Event, Finding, FindingOutcome, Scope};
use metlog_kept::Kept;
use metlog_model::table::Table;
use metlog_model::time::{Hour, TIMESTAMP_END};
use std::ops::Range;

/// Verifies the chosen tables and hours, and prints each finding and a summary.
///
/// # Errors
/// Exit code 2 if the configuration or the range is invalid, and 1 if anything is still wrong at the end.
pub(crate) fn run(options: &VerifyOptions) -> Result<(), Failure> {
    let scope = scope(options)?;
    let runtime = runtime()?;
    let writes = scope.repairs || scope.accepts_losses;
    let Opened { mut compactor, store, bar, emptiness, .. } = open(&options.target, writes, &runtime)?;
    // A location that looks empty may be a wrong path, or a warehouse that has lost all its objects. So do not fail
    // yet. Verify it without writing anything, and report it as empty only if nothing is found missing.
    let emptiness = emptiness.map_or(Ok(()), Err);
    let style = ProgressStyle::with_template("{msg:10} {bar:40} {pos}/{len} hours {elapsed}");
    bar.set_style(style.map_err(Failure::failed)?);
    let mut outcomes = Vec::new();
    let mut printed = Ok(());
    let mut on_event = |event| match event {
        Event::Progress { table, hours_done, hours } => {
            bar.set_message(table.name());
            bar.set_length(hours as u64);
            bar.set_position(hours_done as u64);
        }
        Event::Finding(finding) => {
            outcomes.push(finding.outcome);
            if printed.is_ok() {
                printed = bar.suspend(|| print(&describe(&finding)));
            }
        }
    };
    let looking = Scope { repairs: false, accepts_losses: false, ..scope.clone() };
    let scope = if emptiness.is_ok() { &scope } else { &looking };
    let result = runtime.block_on(async {
        let mut totals = compactor.verify(scope, &mut on_event).await.map_err(failed)?;
        verify_kept::run(&Kept::from(store), &options.table, scope, &mut totals, &mut on_event).await?;
        Ok::<_, Failure>(totals)
    });
    bar.finish_and_clear();
    printed?;
    let totals = result?;
    if outcomes.is_empty() {
        emptiness?;
    }
    let mut text = format!("read {}, {}\n", counted(totals.objects, "object"), HumanBytes(totals.bytes));
    if totals.without_checksums > 0 {
        text += &format!(
            "{} from an earlier release, without checksums, could only be decoded\n",
            grouped(totals.without_checksums)
        );
    }
    let count = |wanted: FindingOutcome| outcomes.iter().filter(|outcome| **outcome == wanted).count() as u64;
    for (outcome, verb) in [(FindingOutcome::Repaired, "repaired"), (FindingOutcome::Accepted, "gave up")] {
        text.extend((count(outcome) > 0).then(|| format!("{verb} {}\n", counted(count(outcome), "object"))));
    }
    let repairable = count(FindingOutcome::Repairable);
    let lost = count(FindingOutcome::Lost);
    let skipped = count(FindingOutcome::Skipped);
    if repairable + lost + skipped == 0 {
        return print(&(text + "nothing is damaged, missing or doubled\n"));
    }
    print(&text)?;
    let repair = match options.repair {
        true => format!("{} could not be repaired", counted(repairable, "object")),
        false => format!("`--repair` can mend {}", counted(repairable, "object")),
    };
    let restore =
        format!("restore {} from a backup, or give up the rows with `--accept-loss`", counted(lost, "object"));
    let unchecked = format!("could not check {}, which the store refuses", counted(skipped, "object"));
    let advice =
        [(repairable, repair), (lost, restore), (skipped, unchecked)].into_iter().filter(|(count, _)| *count > 0);
    Err(Failure::failed(advice.map(|(_, advice)| advice).collect::<Vec<_>>().join("; ")))
}

fn scope(options: &VerifyOptions) -> Result<Scope, Failure> {
    let from = options.from.unwrap_or(0).clamp(0, TIMESTAMP_END);
    let to = options.to.unwrap_or(TIMESTAMP_END).clamp(0, TIMESTAMP_END);
    if from >= to {
        return Err(Failure::usage("--from must be before --to"));
    }
    let is_wanted = |table: &Table| options.table.is_empty() || options.table.contains(&TableName::Stored(*table));
    Ok(Scope {
        tables: Table::ALL.into_iter().filter(is_wanted).collect(),
        hours: Hour::of(from)..Hour(Hour::of(to - 1).0 + 1),
        repairs: options.repair,
        accepts_losses: options.accept_loss,
        damage_of_saved: metlog_reports::saved::damage_of,
    })
}

/// Formats a finding as two lines: the defect and the object's key, then the hours, rows, reason and outcome.
fn describe(finding: &Finding) -> String {
    let defect = match finding.defect {
        Defect::Missing => "missing",
        Defect::Doubled => "doubled",
        Defect::Refused => "refused",
        _ => "damaged",
    };
    let outcome = match finding.outcome {
        FindingOutcome::Repairable => "can be repaired",
        FindingOutcome::Lost => "LOST",
        FindingOutcome::Repaired => "repaired",
        FindingOutcome::Accepted => "given up",
        FindingOutcome::Skipped => "not checked",
    };
    let hours = finding.hours.as_ref().map_or_else(|| "any hour".to_owned(), span);
    let rows = finding.rows.map_or_else(|| "rows unknown".to_owned(), |rows| counted(rows, "row"));
    let has_rows = !["saved/", "kept/", "_owners/"].iter().any(|directory| finding.key.starts_with(directory));
    let extent = if has_rows { format!("{hours}, {rows}; ") } else { String::new() };
    let reason = metlog_read::escape(&finding.reason);
    format!("{defect}: {}\n  {extent}{reason}; {outcome}\n", metlog_read::escape(&finding.key))
}

/// Formats a range of hours within one day, such as `2026-01-02 03:00 to 05:00 UTC`.
fn span(hours: &Range<Hour>) -> String {
    let first = hours.start.of_day();
    format!("{} {first:02}:00 to {:02}:00 UTC", hours.start.date(), first + hours.end.0 - hours.start.0)
}
