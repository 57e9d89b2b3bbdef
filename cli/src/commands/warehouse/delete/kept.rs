//! Erases rows from a kept table, and names the kept tables that an erasure leaves as they are.
//!
//! An erasure changes only the table that it is given. A condition on messages says nothing about a report's columns,
//! and a kept row cannot be computed again once its source has expired.
use super::super::{Opened, failed, no_kept_table, open, runtime};
use super::matching::{Matching, Survey};
use super::{describe_findings, describe_outcome, fail_on, is_confirmed};
use crate::arguments::{DeleteOptions, TableName};
use crate::commands::print;
use crate::failure::Failure;
use crate::output::plural::counted;
use arrow::datatypes::Schema;
use futures::TryStreamExt;
use metlog_alerts::announce_erasure;
use metlog_compactor::RowFilter;
use metlog_engine::Condition;
use metlog_kept::{Kept, SCHEMA, View};
use metlog_runtime::error::with_causes;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) fn erase(name: &str, options: &DeleteOptions) -> Result<(), Failure> {
    let runtime = runtime()?;
    let Opened { store, config, .. } = open(&options.target, !options.dry_run, &runtime)?;
    let kept = Kept::from(store.clone());
    let Some(view) = runtime.block_on(kept.open(name)).map_err(failed)? else {
        return Err(no_kept_table(name, &runtime.block_on(kept.names()).map_err(failed)?));
    };

    let matching = Matching::from_options(options, |sql| Condition::from_schema(name, view.schema(), sql))?;
    let survey = Survey::new(&matching, BTreeSet::new(), None)?;
    let rows = runtime.block_on(count(view, &survey))?;
    print(&describe_findings(options, &format!("{SCHEMA}.{name}"), rows, &survey.into_notes(), 0))?;
    if options.dry_run {
        return Ok(());
    }
    if rows > 0 && !options.yes && !is_confirmed()? {
        return Err(Failure::failed("nothing was erased; answer `yes`, or pass --yes"));
    }

    // If nothing matched, the user was not asked. The erasure still runs, to finish one that was interrupted.
    let is_approved = options.yes || rows > 0;
    let nothing =
        Matching::from(Condition::from_schema(name, Arc::new(Schema::empty()), "false").map_err(Failure::failed)?);
    let now = chrono::Utc::now().timestamp_micros();
    let erased_rows = runtime.block_on(kept.erase(name, if is_approved { &matching } else { &nothing }, now));
    let erased_rows = erased_rows.map_err(failed)?;

    let mut problems = Vec::new();
    let complete_at = chrono::Utc::now().timestamp_micros();
    if is_approved && let Err(error) = runtime.block_on(announce_erasure(&store, complete_at)) {
        problems.push(format!("the alerts: {}", with_causes(&error)));
    }
    let others = runtime.block_on(describe_others(&kept, options, &mut problems));
    let tables = format!("  - the rows that the table was computed from, as in messages\n{others}");
    print(&describe_outcome(erased_rows, &tables, &config))?;
    fail_on(&problems)
}

async fn count(view: View, filter: &dyn RowFilter) -> Result<u64, Failure> {
    let starts = view.periods().map(|(period, _)| period.start).collect();
    let schema = view.schema();
    let mut batches = Arc::new(view).rows(starts, schema);
    let mut count = 0;
    while let Some(rows) = batches.try_next().await.map_err(failed)? {
        count += filter.matches(&rows).map_err(failed)?.true_count() as u64;
    }
    Ok(count)
}

/// Returns a line for each kept table besides the one that rows were erased from. Also keeps the reports that are running
/// from storing what they have read before the erasure.
pub(super) async fn describe_others(kept: &Kept, options: &DeleteOptions, problems: &mut Vec<String>) -> String {
    let names = kept.names().await.unwrap_or_else(|error| {
        problems.push(format!("the kept tables: {}", with_causes(&error)));
        Vec::new()
    });

    let mut lines = String::new();
    for name in names.into_iter().filter(|name| options.table != TableName::Kept(name.clone())) {
        let detail = match look_into(kept, &name, options).await {
            Ok(Some(0)) => continue,
            Ok(Some(rows)) => format!(", which has the text in {}", counted(rows, "row")),
            Ok(None) => String::new(),
            Err(failure) => {
                problems.push(format!("{SCHEMA}.{name}: {failure}"));
                String::new()
            }
        };
        lines += &format!("  - {SCHEMA}.{name}{detail}; erase from it with --table {SCHEMA}.{name}\n");
    }
    lines
}

/// Interrupts a table's writers, and counts its rows with the text of `--containing`, if there is one.
async fn look_into(kept: &Kept, name: &str, options: &DeleteOptions) -> Result<Option<u64>, Failure> {
    kept.interrupt_writers(name).await.map_err(failed)?;
    let Some(view) = kept.open(name).await.map_err(failed)?.filter(|_| options.containing.is_some()) else {
        return Ok(None);
    };
    let with_text = Matching::from_options(options, |_| Condition::from_schema(name, view.schema(), "true"))?;
    count(view, &with_text).await.map(Some)
}
