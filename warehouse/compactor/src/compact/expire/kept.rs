//! The compactor's two duties towards kept tables: it deletes their expired periods, and it notes how far it deletes rows,
//! so that no period is computed from a remainder. The size cap neither counts nor deletes kept tables.
use crate::compact::context::{Context, is_full};
use crate::compact::report::Report;
use crate::compact::settings::{Cutoffs, Mode};
use crate::error::{Error, Result};
use metlog_kept::{Cutoff, Expired, Kept};
use metlog_model::table::Table;
use metlog_runtime::error::with_causes;

impl Context {
    /// Notes a table's cutoffs, before any row is deleted by them.
    pub(in crate::compact) async fn note_expiry(&self, table: Table, cutoffs: &Cutoffs) -> Result<()> {
        let cutoffs: Vec<Cutoff> = cutoffs.in_order().map(|(filter, before)| Cutoff { filter, before }).collect();
        match Expired::note(&Kept::from(self.storage.clone()), table, &cutoffs).await {
            Ok(()) => Ok(()),
            // Only deleting makes room for the note.
            Err(metlog_kept::Error::Store(error)) if is_full(&error) => Ok(()),
            Err(metlog_kept::Error::Store(error)) => Err(error),
            Err(_) => Err(Error::Conflict),
        }
    }

    /// Deletes the expired periods of kept tables. A failure is only logged, since the pass has other work.
    pub(in crate::compact) async fn expire_kept(&self, mode: Mode, report: &mut Report) {
        let kept = Kept::from(self.storage.clone());
        let now = self.clock.retention_time();
        let outcome = if mode == Mode::DryRun { kept.count_expired(now).await } else { kept.expire(now).await };
        match outcome {
            Ok(periods) => report.expired += periods,
            Err(error) => tracing::warn!("warehouse: cannot expire the kept tables: {}", with_causes(&error)),
        }
    }
}
