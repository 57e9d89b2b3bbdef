//! Divides the compactor's memory among the merge jobs that run side by side.
//!
//! Each job reserves twice the stored size of its inputs, plus working memory that depends on their *unpacked* size,
//! the memory that their rows take when decoded. With 512 MiB, for example, two jobs of 32 MiB run together if each
//! unpacks to 160 MiB, but one after the other if each unpacks to 400 MiB.
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const MIB: u64 = 1 << 20;
/// The memory that is set aside for the process itself, including listings and manifests.
const BASE_BYTES: u64 = 64 * MIB;
/// A job's working memory is its unpacked size divided by this number, up to `WORKING_BYTES_MAX`. The sort buffers, the
/// open row group and the index all grow with the unpacked rows, until each reaches a limit of its own.
const UNPACKED_BYTES_PER_BYTE: u64 = 2;
/// The most working memory that a job reserves.
const WORKING_BYTES_MAX: u64 = 160 * MIB;

/// The memory that concurrent jobs share: a semaphore with one permit for each MiB, and the total number of permits.
/// The default has no limit, and is for jobs that run one at a time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memory(Option<(Arc<Semaphore>, u32)>);

/// A job's reservation of memory, which is released on drop.
pub(super) type Share = Option<OwnedSemaphorePermit>;

impl Memory {
    /// Creates a budget of `memory_bytes` for jobs whose inputs take up to `input_bytes` together. The inputs' bytes
    /// are set aside in advance, because a job downloads its inputs before it waits for its [`Share`].
    pub(super) fn shared(memory_bytes: u64, input_bytes: u64) -> Memory {
        let mebibytes = memory_bytes.saturating_sub(BASE_BYTES).saturating_sub(input_bytes) / MIB;
        let mebibytes = mebibytes.clamp(1, 1 << 24) as u32;
        Memory(Some((Arc::new(Semaphore::new(mebibytes as usize)), mebibytes)))
    }

    /// Waits until there is enough memory to merge inputs of these sizes. A job that needs more than the whole budget
    /// runs alone.
    pub(super) async fn wait_for_share(&self, stored_bytes: u64, unpacked_bytes: impl FnOnce() -> u64) -> Share {
        let (free, total) = self.0.as_ref()?;
        let bytes = 2 * stored_bytes + (unpacked_bytes() / UNPACKED_BYTES_PER_BYTE).min(WORKING_BYTES_MAX);
        Arc::clone(free).acquire_many_owned(bytes.div_ceil(MIB).min(u64::from(*total)) as u32).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn jobs_of_one_stored_size_run_side_by_side_only_if_their_rows_are_narrow() {
        for (unpacked, expected) in [(160, 2), (400, 1), (u64::MAX / MIB, 1)] {
            let memory = Memory::shared(512 * MIB, 64 * MIB);
            let start = |_| memory.wait_for_share(32 * MIB, || unpacked * MIB).now_or_never();
            let running: Vec<Share> = (0..2).filter_map(start).collect();
            assert_eq!(running.len(), expected, "{unpacked}");
            drop(running);
            assert!(start(0).is_some());
        }
    }
}
