//! Watches the disk of a warehouse in a local directory, to warn before the disk is full.
use crate::config::ParquetConfig;
use indicatif::HumanBytes;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(1);
/// A disk is nearly full from this use in percent, as `df` counts it.
const USED_PERCENT_MAX: u64 = 85;
/// A large disk that other programs have nearly filled may still have ample room. There is no warning while this much
/// is free, and the warehouse could double.
const AMPLE_BYTES: u64 = 4 << 30;

/// One measurement of a disk. Space that is reserved for root counts as neither used nor free.
#[derive(Debug)]
pub(super) struct Disk {
    directory: PathBuf,
    used_bytes: u64,
    free_bytes: u64,
}

impl Disk {
    fn measure(directory: PathBuf) -> Option<Disk> {
        let disk = nix::sys::statvfs::statvfs(&directory).ok()?;
        let used_bytes = disk.blocks().saturating_sub(disk.blocks_free()).saturating_mul(disk.fragment_size());
        Some(Disk { directory, used_bytes, free_bytes: disk.blocks_available().saturating_mul(disk.fragment_size()) })
    }

    /// Returns a warning if the disk is nearly full.
    pub(super) fn warning(&self, warehouse_bytes: u64) -> Option<String> {
        // Some network file systems report a size of 0.
        let percent =
            self.used_bytes.saturating_mul(100).checked_div(self.used_bytes.saturating_add(self.free_bytes))?;
        (percent >= USED_PERCENT_MAX && self.free_bytes < warehouse_bytes.max(AMPLE_BYTES)).then(|| {
            format!(
                "the disk of the warehouse {} is {percent} % full, with {} free. Nothing can be stored on a full disk: \
                 enlarge it, or set or lower `warehouse.max_bytes` or a retention",
                self.directory.display(),
                HumanBytes(self.free_bytes)
            )
        })
    }
}

/// Returns the latest measurement, which stays `None` for a remote store. A task repeats the measurement, so that a
/// network file system that hangs does not hold up `/health`. Needs a Tokio runtime.
pub(super) fn follow(warehouse: &ParquetConfig) -> watch::Receiver<Option<Disk>> {
    let directory = warehouse.directory();
    let (sender, receiver) = watch::channel(directory.clone().and_then(Disk::measure));
    tokio::spawn(async move {
        while let Some(directory) = directory.clone() {
            tokio::time::sleep(INTERVAL).await;
            let disk = tokio::task::spawn_blocking(move || Disk::measure(directory)).await;
            if sender.send(disk.ok().flatten()).is_err() {
                break;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_of_a_nearly_full_disk_without_ample_room() {
        // The sizes are in GiB.
        for (used, free, warehouse, warns) in
            [(16, 3, 16, false), (17, 3, 0, true), (900, 100, 800, true), (900, 100, 1, false), (0, 0, 0, false)]
        {
            let disk = Disk { directory: "/srv".into(), used_bytes: used << 30, free_bytes: free << 30 };
            assert_eq!(disk.warning(warehouse << 30).is_some(), warns, "{disk:?}");
        }
    }
}
