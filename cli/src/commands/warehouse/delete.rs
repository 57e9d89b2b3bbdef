//! `metlog delete`: erases the stored rows that match a condition.
use super::containing::rows_containing;
use super::{Opened, check, failed, open, runtime};
use crate::arguments::DeleteOptions;
use crate::commands::print;
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::counted;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::and;
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use metlog_alerts::announce_erasure;
use metlog_compactor::RowFilter;
use metlog_engine::Condition;
use metlog_engine::output::escape;
use metlog_runtime::error::with_causes;
use metlog_store::LISTING_REUSE_TIME;
use std::cell::RefCell;

const OUT_OF_REACH: &str = "Not erased:
  - rows that listeners have not stored yet: run this again after `sink.parquet.roll_after`
  - journals, `graphite` and `set_aside` in the listeners' data directories
  - what Graphite, HTTP and Kafka sinks have delivered
  - alerts until they resolve, and their silences and sent notifications
  - backups, and the queries' cache on disk
  - what a bucket keeps by versioning or soft delete, which Google Cloud Storage has on for seven days by default
";
/// How many matching rows are shown.
const EXAMPLES: usize = 5;
/// How many characters of each value are shown.
const VALUE_CHARS_MAX: usize = 100;

/// A row filter that also remembers the first few matching rows, to show as examples.
struct Matching {
    condition: Condition,
    /// A text that a row must also have.
    containing: Option<String>,
    examples: RefCell<Vec<String>>,
}

impl From<Condition> for Matching {
    fn from(condition: Condition) -> Matching {
        Matching { condition, containing: None, examples: RefCell::default() }
    }
}

impl RowFilter for Matching {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        let mut matches = self.condition.evaluate(rows).map_err(|error| ArrowError::ComputeError(error.message))?;
        if let Some(text) = &self.containing {
            matches = and(&matches, &rows_containing(rows, text).into())?;
        }
        let mut examples = self.examples.borrow_mut();
        let matching = matches.iter().enumerate().filter(|(_, matches)| *matches == Some(true));
        for (row, _) in matching.take(EXAMPLES - examples.len()) {
            examples.push(describe_row(rows, row)?);
        }
        Ok(matches)
    }
}

/// Formats a row as one line, omitting empty columns.
fn describe_row(rows: &RecordBatch, row: usize) -> Result<String, ArrowError> {
    let mut line = String::new();
    let options = FormatOptions::default();
    for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        let mut value = ArrayFormatter::try_new(column, &options)?.value(row).try_to_string()?;
        if let Some((end, _)) = value.char_indices().nth(VALUE_CHARS_MAX) {
            value.replace_range(end.., "…");
        }
        if !matches!(value.as_str(), "" | "[]" | "{}") {
            line += &format!("  {}={}", field.name(), escape(&value));
        }
    }
    Ok(line + "\n")
}

/// Counts the matching rows, shows a few, asks for confirmation, and erases the rows.
///
/// # Errors
/// Exit code 2 if the condition is invalid. Exit code 1 if the location is not a warehouse, the user declines, or some
/// matching rows may be left.
pub(crate) fn run(options: &DeleteOptions) -> Result<(), Failure> {
    let table = options.table;
    let condition = Condition::new(table, options.condition.as_deref().unwrap_or("true"))
        .map_err(|error| Failure::usage(format!("--where: {error}")))?;
    let filter = Matching { containing: options.containing.clone(), ..condition.into() };
    let runtime = runtime()?;
    let Opened { mut compactor, store, bar, emptiness, .. } = open(&options.target, !options.dry_run, &runtime)?;
    emptiness.map_or(Ok(()), Err)?;
    let result = runtime.block_on(compactor.count(table, &filter));
    bar.finish_and_clear();
    let count = result.map_err(failed)?;
    print(&format!("found {} in {}\n", counted(count.erased_rows, "matching row"), table.name()))?;
    // With `--yes`, the output probably goes to a log, which must not keep a copy of the erased data.
    if !options.yes {
        print(&filter.examples.borrow().concat())?;
    }
    if options.dry_run {
        return check(&count);
    }
    if count.erased_rows > 0 && !options.yes && !is_confirmed()? {
        return Err(Failure::failed("nothing was erased; answer `yes`, or pass --yes"));
    }
    // If nothing matched, the user was not asked, so no row may be erased, not even one that was stored since the
    // count. The erasure still runs, with a condition that matches nothing, to remove any copies or index entries that
    // an interrupted run has left.
    let is_approved = options.yes || count.erased_rows > 0;
    let filter = if is_approved { filter } else { Condition::new(table, "false").map_err(Failure::failed)?.into() };
    bar.reset();
    let result = runtime.block_on(compactor.erase(table, &filter));
    bar.finish_and_clear();
    // The alerts' history is cleared even if no row was found, since it outlasts the rows' retention.
    let complete_at = (chrono::Utc::now() + LISTING_REUSE_TIME).timestamp_micros();
    if is_approved && let Err(error) = runtime.block_on(announce_erasure(&store, complete_at)) {
        logs::say(&format!("the alerts' history is not cleared, so run this again: {}", with_causes(&error)));
    }
    // Servers cache their lists of stored objects for a short time. Wait for that to pass, because until then a query
    // could still return the erased rows.
    if count.erased_rows > 0 || !result.as_ref().is_ok_and(|report| report.erased_rows == 0) {
        std::thread::sleep(LISTING_REUSE_TIME);
    }
    let report = result.map_err(failed)?;
    print(&format!("erased {}\n{OUT_OF_REACH}", counted(report.erased_rows, "row")))?;
    check(&report)?;
    // If the count found nothing but could not read some object, that object may have matching rows, and they were not
    // erased. So report the count's errors.
    if is_approved { Ok(()) } else { check(&count) }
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
