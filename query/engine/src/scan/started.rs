//! Notices the second execution of a plan node whose first one has used up its work, and which would return fewer rows.
use datafusion::common::internal_err;
use datafusion::error::Result;
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// The partitions of a node that have been executed.
#[derive(Debug, Default)]
pub(crate) struct Started(Mutex<BTreeSet<usize>>);

impl Started {
    /// Notes that a partition is being executed.
    ///
    /// # Errors
    /// If it has been executed before.
    pub(crate) fn enter(&self, partition: usize) -> Result<()> {
        match self.0.lock().insert(partition) {
            true => Ok(()),
            false => internal_err!("partition {partition} of a scan was executed twice"),
        }
    }
}
