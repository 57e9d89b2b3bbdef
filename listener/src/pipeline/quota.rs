//! Limits the disk space of the `set_aside` directory, which keeps undeliverable data and shares the journal's budget.
//!
//! The directory may use half of the budget. Beyond that, segments that a sink rejects wait in the journal instead. The
//! journal always keeps the other half, so an oversized directory does not stop intake as long as the sinks work.
use super::writer::Writer;
use crate::config::Config;
use crate::journal::set_aside::Usage;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The least time between periodic measurements.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// With many files, the interval is this multiple of the time that measuring takes.
const REST_FACTOR: u32 = 20;

/// Measures the `set_aside` directory, which sinks add to and operators delete from, and deducts its size from the
/// journal's budget.
#[derive(Debug)]
pub(crate) struct SetAsideQuota {
    folder: PathBuf,
    budget_bytes: u64,
    writer: Arc<Writer>,
    /// The last measurement, and when the next is due.
    measured: Mutex<(Usage, Instant)>,
}

impl SetAsideQuota {
    pub(super) fn new(config: &Config, writer: Arc<Writer>) -> SetAsideQuota {
        let folder = config.data.join("set_aside");
        let budget_bytes = config.journal.budget_bytes;
        let measured = Mutex::new((Usage::default(), Instant::now()));
        let quota = SetAsideQuota { folder, budget_bytes, writer, measured };
        quota.measure();
        quota
    }

    fn bytes_max(&self) -> u64 {
        self.budget_bytes / 2
    }

    /// Measures the directory now. Blocking.
    pub(crate) fn measure(&self) -> Usage {
        let started = Instant::now();
        let usage = Usage::measure(&self.folder);
        *self.measured.lock() = (usage, started + MEASURE_INTERVAL.max(started.elapsed() * REST_FACTOR));
        self.writer.journal.lock().set_budget_bytes(self.budget_bytes - usage.bytes.min(self.bytes_max()));
        usage
    }

    pub(super) fn measure_if_due(&self) {
        let (_, due) = *self.measured.lock();
        if Instant::now() >= due {
            self.measure();
        }
    }

    /// Whether this many more bytes may be set aside. An empty directory takes a segment of any size. Blocking.
    pub(crate) fn has_room(&self, bytes: u64) -> bool {
        let usage = self.measure();
        usage.files == 0 || usage.bytes + bytes <= self.bytes_max()
    }

    /// True if the directory had files when it was last measured.
    pub(super) fn has_files(&self) -> bool {
        let (usage, _) = *self.measured.lock();
        usage.files > 0
    }

    /// Describes the contents of the directory for `/health`; `None` if the directory is empty.
    pub(super) fn problem(&self) -> Option<String> {
        let (Usage { files, bytes }, _) = *self.measured.lock();
        if files == 0 {
            return None;
        }
        Some(format!(
            "set_aside holds data that was not delivered or cannot be read (files: {files}, bytes: {bytes} of at \
             most {}, counted against journal.budget): stop metlog, run `metlog recover`, and delete what it leaves",
            self.bytes_max()
        ))
    }
}
