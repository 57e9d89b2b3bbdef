//! Detects the second execution of a plan node whose work queue the first execution has used up. Without this check,
//! the second execution would silently return too few rows.
use datafusion::common::internal_err;
use datafusion::error::Result;
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// The partitions of a node that have been executed.
#[derive(Debug, Default)]
pub(crate) struct Started(Mutex<BTreeSet<usize>>);

impl Started {
    /// Records that `partition` is being executed.
    ///
    /// # Errors
    /// If the partition has been executed before.
    pub(crate) fn enter(&self, partition: usize) -> Result<()> {
        match self.0.lock().insert(partition) {
            true => Ok(()),
            false => internal_err!("partition {partition} of a scan was executed twice"),
        }
    }
}
