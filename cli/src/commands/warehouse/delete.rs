//! `metlog delete`: erases the stored rows that match a condition.
use super::{check, failed, open, runtime};
use crate::arguments::DeleteOptions;
use crate::commands::print;
use crate::failure::Failure;
use crate::output::plural::counted;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::error::ArrowError;
use metlog_query::Condition;
use metlog_warehouse::RowFilter;

const OUT_OF_REACH: &str = "Not erased:
  - rows that listeners have not stored yet: run this again after `sink.parquet.roll_after`
  - journals and `set_aside` in the listeners' data directories
  - what Graphite, HTTP and Kafka sinks have delivered
  - backups, old versions of objects in a versioned bucket, and the queries' cache on disk
";

struct Matching(Condition);

impl RowFilter for Matching {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        self.0.evaluate(rows).map_err(|error| ArrowError::ComputeError(error.message))
    }
}

/// Counts the rows, asks, and erases them.
///
/// # Errors
/// Exit code 2 if the condition is invalid, 1 if the user declines or some rows may be left.
pub fn run(options: &DeleteOptions) -> Result<(), Failure> {
    let table = options.table;
    let condition =
        Condition::new(table, &options.condition).map_err(|error| Failure::usage(format!("--where: {error}")))?;
    let (filter, runtime) = (Matching(condition), runtime()?);
    let (mut compactor, bar) = open(&options.target, !options.dry_run)?;
    let result = runtime.block_on(compactor.count(table, &filter));
    bar.finish_and_clear();
    let count = result.map_err(failed)?;
    print(&format!("found {} in {}\n", counted(count.erased_rows, "matching row"), table.name()))?;
    if options.dry_run {
        return check(&count);
    }
    if count.erased_rows > 0 && !options.yes && !is_confirmed()? {
        return Err(Failure::failed("nothing was erased; answer `yes`, or pass --yes"));
    }
    // Without matches nobody was asked, so no row may go. An interrupted run may still have left copies or index entries.
    let is_approved = options.yes || count.erased_rows > 0;
    let filter = if is_approved { filter } else { Matching(Condition::new(table, "false").map_err(Failure::failed)?) };
    bar.reset();
    let result = runtime.block_on(compactor.erase(table, &filter));
    bar.finish_and_clear();
    let report = result.map_err(failed)?;
    print(&format!("erased {}\n{OUT_OF_REACH}", counted(report.erased_rows, "row")))?;
    check(&report)
}

fn is_confirmed() -> Result<bool, Failure> {
    print("Erase them? This cannot be undone. [y/N] ")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(Failure::failed)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
