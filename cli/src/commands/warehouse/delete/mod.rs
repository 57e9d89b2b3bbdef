//! `metlog delete`: erases the rows that match a condition, and what alerts and silences have of them.
mod journals;
mod kept;
mod matching;
mod search;
mod series;

use super::{Opened, check, failed, open, runtime};
use crate::arguments::{DeleteOptions, TableName};
use crate::commands::print;
use crate::config::Config;
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::counted;
use journals::Journals;
use matching::{Matching, Notes, Survey};
use metlog_alerts::{StoredSilences, announce_erasure};
use metlog_engine::Condition;
use metlog_kept::Kept;
use metlog_model::table::Table;
use metlog_reports::report::CsvFile;
use metlog_runtime::error::with_causes;
use metlog_store::LISTING_REUSE_TIME;
use metlog_store::flush::ErasedSeries;

const OUT_OF_REACH: &str =
    "  - what HTTP and Kafka sinks have delivered, what carbon has or is about to get, and sent notifications
  - backups, and the queries' cache on disk
  - what a bucket keeps by versioning or soft delete, which Google Cloud Storage has on for seven days by default
";

/// Has the listeners store their rows, counts the matching rows, shows a few, asks for confirmation, and erases them.
///
/// # Errors
/// Exit code 2 if the condition is invalid. Exit code 1 if the location is not a warehouse, the user declines, or some
/// matching rows may be left.
pub(crate) fn run(options: &DeleteOptions) -> Result<(), Failure> {
    match &options.table {
        TableName::Stored(table) => erase_stored(*table, options),
        TableName::Kept(name) => kept::erase(name, options),
    }
}

fn erase_stored(table: Table, options: &DeleteOptions) -> Result<(), Failure> {
    let matching = Matching::from_options(options, |sql| Condition::new(table, sql))?;
    let runtime = runtime()?;
    // Even a dry run writes, since it asks the listeners to store their rows.
    let Opened { mut compactor, store, config, bar, emptiness } = open(&options.target, true, &runtime)?;
    emptiness.map_or(Ok(()), Err)?;

    // What is within reach is erased despite these problems, which fail the command at its end.
    let mut problems = Vec::new();
    let mut journals = Journals::new(&config, &store, table);
    runtime.block_on(journals.flush(&ErasedSeries::default()));
    let silences = runtime.block_on(StoredSilences::read(&store));
    let silences = silences.map_err(|error| problems.push(format!("the silences: {error}"))).ok();

    let terms = silences.as_ref().map(StoredSilences::terms).unwrap_or_default();
    let survey = Survey::new(&matching, terms, journals.series_since.filter(|_| table == Table::Metrics))?;
    let result = runtime.block_on(compactor.count(table, &survey));
    bar.finish_and_clear();
    let count = result.map_err(failed)?;
    let notes = survey.into_notes();
    let is_erased = |term: &str| notes.disappears(term) || (options.condition.is_none() && matching.has_text(term));
    let silence_count = silences.as_ref().map_or(0, |silences| silences.count(&is_erased));
    print(&describe_findings(options, table.name(), count.erased_rows, &notes, silence_count))?;
    if options.dry_run {
        return check_reach(&journals, &problems).and(check(&count));
    }

    let has_matches = count.erased_rows > 0 || silence_count > 0;
    if has_matches && !options.yes && !is_confirmed()? {
        return Err(Failure::failed("nothing was erased; answer `yes`, or pass --yes"));
    }
    // Silences come first, since only the rows tell which of them to change.
    if let Some(silences) = &silences {
        let erased = runtime.block_on(silences.erase(&is_erased));
        erased
            .map_err(|error| Failure::failed(format!("no row was erased, as a silence cannot be changed: {error}")))?;
    }

    // This comes before the rows too, since a listener may repeat a gauge's value until it has forgotten the series.
    if !notes.series.is_empty() {
        runtime.block_on(journals.flush(&notes.series));
    }

    // If nothing matched, the user was not asked, so no row may be erased, not even one that was stored since the
    // count. The erasure still runs, with a condition that matches nothing, to remove any copies or index entries that
    // an interrupted run has left.
    let is_approved = options.yes || has_matches;
    let nothing = Matching::from(Condition::new(table, "false").map_err(Failure::failed)?);
    bar.reset();
    let result = runtime.block_on(compactor.erase(table, if is_approved { &matching } else { &nothing }));
    bar.finish_and_clear();

    // Alerts are cleared even if no row was found, since they outlast the rows' retention.
    let complete_at = (chrono::Utc::now() + LISTING_REUSE_TIME).timestamp_micros();
    if is_approved && let Err(error) = runtime.block_on(announce_erasure(&store, complete_at)) {
        problems.push(format!("the alerts: {}", with_causes(&error)));
    }
    // Servers cache their lists of stored objects for a short time. Wait for that to pass, because until then a query
    // could still return the erased rows.
    if count.erased_rows > 0 || !result.as_ref().is_ok_and(|report| report.erased_rows == 0) {
        std::thread::sleep(LISTING_REUSE_TIME);
    }

    let kept = runtime.block_on(kept::describe_others(&Kept::from(store.clone()), options, &mut problems));

    let report = result.map_err(failed)?;
    let others = Vec::from_iter(Table::ALL.into_iter().filter(|other| *other != table).map(Table::name)).join(", ");
    let tables = format!("{kept}  - the other tables; erase from each with --table: {others}\n");
    print(&describe_outcome(report.erased_rows, &tables, &config))?;
    check_reach(&journals, &problems).and(check(&report))?;
    // If the count found nothing but could not read some object, that object may have matching rows, and they were not
    // erased. So report the count's errors.
    if is_approved { Ok(()) } else { check(&count) }
}

/// `tables` has a line for each table that may still have something of the rows.
fn describe_outcome(erased_rows: u64, tables: &str, config: &Config) -> String {
    let files = config.web.reports.as_deref().map(CsvFile::all_in).unwrap_or_default();
    let files: String = files.iter().map(|file| format!("  - the file {}\n", file.path.display())).collect();
    format!("erased {}\nNot erased:\n{tables}{files}{OUT_OF_REACH}", counted(erased_rows, "row"))
}

fn describe_findings(options: &DeleteOptions, table: &str, rows: u64, notes: &Notes<'_>, silences: u64) -> String {
    let mut text = format!("found {} in {table}\n", counted(rows, "matching row"));
    // With `--yes`, the output probably goes to a log, which must not keep a copy of the erased data.
    if !options.yes {
        text += &notes.examples.concat();
    }
    if notes.partial_matches > 0 {
        let rows = counted(notes.partial_matches, "row");
        text += &format!("left out {rows} with the text inside a longer word or ID, which --substring includes\n");
    }
    if silences > 0 {
        text += &format!("found {} with a value to erase\n", counted(silences, "silence"));
    }
    text
}

/// Prints the places that the erasure could not reach, and fails if there are any.
fn check_reach(journals: &Journals<'_>, others: &[String]) -> Result<(), Failure> {
    fail_on(&Vec::from_iter(journals.problems.iter().chain(others).cloned()))
}

fn fail_on(problems: &[String]) -> Result<(), Failure> {
    if problems.is_empty() {
        return Ok(());
    }
    problems.iter().for_each(|problem| logs::say_failure(problem));
    Err(Failure::failed("matching rows may be left; mend the above, then run this again"))
}

fn is_confirmed() -> Result<bool, Failure> {
    print(
        "Erase them? That also clears the labels and summaries in the earlier history of all alerts, of every rule.\n\
         This cannot be undone. [y/N] ",
    )?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(Failure::failed)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
