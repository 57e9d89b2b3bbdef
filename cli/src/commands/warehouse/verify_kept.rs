//! The part of `metlog verify` that checks and repairs the kept tables.
use super::{failed, no_kept_table};
use crate::arguments::TableName;
use crate::failure::Failure;
use metlog_compactor::{Defect, Event, Finding, FindingOutcome, Scope, Totals};
use metlog_kept::{Kept, Problem};

/// Verifies the kept ones of `tables`, or all kept tables if none is given. Each is read whole, whatever the scope's hours.
pub(super) async fn run(
    kept: &Kept,
    tables: &[TableName],
    scope: &Scope,
    totals: &mut Totals,
    on_event: &mut dyn FnMut(Event),
) -> Result<(), Failure> {
    let mut names = kept.names().await.map_err(failed)?;
    for table in tables {
        if let TableName::Kept(name) = table
            && !names.contains(name)
        {
            return Err(no_kept_table(name, &names));
        }
    }
    names.retain(|name| tables.is_empty() || tables.contains(&TableName::Kept(name.clone())));

    for name in &names {
        let inspection = kept.inspect(name).await.map_err(failed)?;
        totals.objects += inspection.objects;
        totals.bytes += inspection.bytes;
        if scope.repairs {
            kept.repair(name).await.map_err(failed)?;
        }
        if scope.accepts_losses {
            kept.accept_losses(name).await.map_err(failed)?;
        }

        let is_changed = (scope.repairs || scope.accepts_losses) && !inspection.problems.is_empty();
        let left =
            if is_changed { kept.inspect(name).await.map_err(failed)?.problems } else { inspection.problems.clone() };
        for problem in inspection.problems.iter().filter(|problem| left.iter().all(|it| it.key != problem.key)) {
            let outcome = if problem.is_repairable() { FindingOutcome::Repaired } else { FindingOutcome::Accepted };
            on_event(finding(problem, outcome));
        }
        for problem in &left {
            let outcome = match problem.defect {
                Defect::Refused => FindingOutcome::Skipped,
                _ if problem.is_repairable() => FindingOutcome::Repairable,
                _ => FindingOutcome::Lost,
            };
            on_event(finding(problem, outcome));
        }
    }
    Ok(())
}

fn finding(problem: &Problem, outcome: FindingOutcome) -> Event {
    let Problem { key, defect, reason, .. } = problem.clone();
    Event::Finding(Finding { key, defect, reason, hours: None, rows: None, outcome })
}
