//! Decides which of an hour's objects are merged next. The candidates are originals and copies. This module does no
//! I/O.
//!
//! While an hour is *open*, so that more originals are expected, only originals are merged. Once the hour is over,
//! small copies are merged too, but only if that at least doubles their size or the result is tiny. So a row in a busy
//! table is usually written twice: by its listener, and by a merge while the hour is open. A row in a quiet table is
//! written a third time, after the hour.
//!
//! Large originals that have a search index stay as they are, and are not among the candidates. Two other kinds of
//! original get a copy of their own, which adds the index, if memory allows: an original that is too large to be merged
//! with others, and the only original of an hour that is over.
//!
//! Replacements are merged with each other (*joined*) by the same doubling rule as copies, so a trickle of late rows
//! never rewrites a large object.
//!
//! # Example
//!
//! In an hour that is over:
//!
//! | originals | copies | next job |
//! |---|---|---|
//! | 1 MiB, 1 MiB | 2 MiB | merges all three, which doubles the copy |
//! | 9 bytes | 1 MiB | copies the original alone, and leaves the older copy as it is |
//! | none | 2 MiB, 3 MiB | none, because the larger copy would not double |
use metlog_model::time::SECOND;

/// An original of at least this size gains nothing from being merged with others.
pub(super) const ORIGINAL_BYTES_MAX: u64 = 32 << 20;
/// A copy of at least this size is not merged again.
const COPY_BYTES_MAX: u64 = 16 << 20;
/// An original with a search index may stay unmerged if its size is at least `STAYING_BYTES_MIN` (8 MiB) divided by
/// this number.
///
/// From 8 MiB on, such an original always stays. Between 1 and 8 MiB, it stays only in two cases:
///
/// - There is nothing to merge the original with.
/// - The listener might store the original again, so that no copy could replace it yet.
///
/// Smaller originals are merged, because only merged objects can be combined into a day's single object (see `daily`).
pub(super) const STAYING_FRACTION: u64 = 8;
/// A move takes no further object once its objects have this many bytes.
pub(super) const MOVE_BYTES: u64 = 8 << 20;
/// Inputs are divided evenly among the fewest jobs that keep each job below about this size.
pub(super) const JOB_BYTES: u64 = 2 * COPY_BYTES_MAX;
/// A copy that would exceed this size, and be much larger than its inputs, is made from fewer inputs.
pub(super) const GROWN_BYTES_MAX: u64 = 3 * COPY_BYTES_MAX;
/// Copying a large original takes up to about this multiple of its size in memory, because the original and the copy
/// are held together. Rows are unpacked a few at a time, within separate limits.
pub(super) const MEMORY_FACTOR: u64 = 4;
/// Copies up to this total size are always merged, because an extra request in each query costs more than rewriting the
/// copies.
const TINY_BYTES: u64 = 1 << 20;
/// An open hour is merged when this many originals are waiting, or when the waiting originals add up to
/// `COPY_BYTES_MAX`.
const PENDING_OBJECTS_MAX: usize = 50;
/// An open hour is also merged when an original has waited this many µs.
const PENDING_MICROS_MAX: i64 = 10 * 60 * SECOND;

/// An original or a copy that could be merged.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) size: u64,
    /// When the object was stored, in µs.
    pub(super) stored_at: i64,
}

/// Everything about an hour that the policy needs for its decision.
#[derive(Debug, Clone)]
pub(super) struct Situation {
    pub(super) now: i64,
    /// True if no more originals are expected, or if a command such as `metlog compact` wants everything merged now.
    pub(super) is_over: bool,
    /// True if the table's merged objects get a search index.
    pub(super) has_index: bool,
    /// The originals that no merged object holds.
    pub(super) originals: Vec<Candidate>,
    /// The copies that may be merged again.
    pub(super) copies: Vec<Candidate>,
    /// True if even a single small original is merged, so that the manifest can name all the hour's objects and readers
    /// need no listing.
    pub(super) is_worth_sealing: bool,
    /// An original of this size or more is not merged with others.
    pub(super) original_bytes_max: u64,
    /// The target size of a job's inputs.
    pub(super) job_bytes: u64,
    pub(super) memory_bytes: u64,
}

/// One merge job. The numbers are positions in the lists of the [`Situation`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Work {
    /// Copies the hour's only original, provided that the original has enough rows for a search index.
    CopyIfIndexed(usize),
    Merge {
        copies: Vec<usize>,
        originals: Vec<usize>,
    },
}

#[derive(Debug)]
pub(super) struct Plan {
    /// The jobs to run. No two jobs have an input in common.
    pub(super) work: Vec<Work>,
    /// When the oldest original that still needs merging was stored, whether that original is in `work` or waits for a
    /// later merge.
    pub(super) pending_since: Option<i64>,
    /// Like `pending_since`, but only for the originals that wait for a later merge.
    pub(super) waiting_since: Option<i64>,
    /// The originals that need a copy, but do not fit in memory.
    pub(super) too_large: Vec<usize>,
}

/// Chooses an hour's next merges, by the rules at the top of this file.
pub(super) fn plan(hour: &Situation) -> Plan {
    let size = |at: &usize| hour.originals[*at].size;
    let stored_at = |at: &usize| hour.originals[*at].stored_at;
    let (large, small): (Vec<usize>, Vec<usize>) =
        (0..hour.originals.len()).partition(|at| size(at) >= hour.original_bytes_max);
    let fits = |at: &usize| size(at).saturating_mul(MEMORY_FACTOR) <= hour.memory_bytes;
    let (large, too_large): (Vec<usize>, Vec<usize>) = large.into_iter().filter(|_| hour.has_index).partition(fits);
    let bytes = small.iter().map(size).sum();
    let oldest = small.iter().map(stored_at).min();
    let copies = if hour.is_over { small_copies(&hour.copies, bytes) } else { Vec::new() };
    let is_due = hour.is_over
        || oldest.is_some_and(|since| since + PENDING_MICROS_MAX <= hour.now)
        || small.len() >= PENDING_OBJECTS_MAX
        || bytes >= COPY_BYTES_MAX;
    // True if the hour has no merged object and is not about to get one. A single small original is then copied only
    // for the sake of a search index.
    let is_alone = !hour.is_worth_sealing && large.is_empty();
    let (work, waiting_since) = match small.as_slice() {
        [] if copies.len() < 2 => (Vec::new(), None),
        [only] if is_alone && hour.has_index && (hour.is_over || bytes >= COPY_BYTES_MAX) => {
            (vec![Work::CopyIfIndexed(*only)], None)
        }
        [_] if is_alone => (Vec::new(), None),
        _ if !is_due => (Vec::new(), oldest),
        _ => (divide(hour, &copies, small), None),
    };
    let pending_since =
        large.iter().map(stored_at).chain(oldest.filter(|_| !work.is_empty())).chain(waiting_since).min();
    let alone = large.into_iter().map(|at| Work::Merge { copies: Vec::new(), originals: vec![at] });
    Plan { work: alone.chain(work).collect(), pending_since, waiting_since, too_large }
}

/// Divides inputs into jobs in the order of their age, so that each copy spans little time. Each job has at least two
/// inputs, unless there is only one job.
fn divide(hour: &Situation, copies: &[usize], mut originals: Vec<usize>) -> Vec<Work> {
    originals.sort_by_key(|at| hour.originals[*at].stored_at);
    let sizes =
        copies.iter().map(|at| hour.copies[*at].size).chain(originals.iter().map(|at| hour.originals[*at].size));
    let ends = cuts(&sizes.collect::<Vec<_>>(), hour.job_bytes);
    let job = |ends: &[usize]| {
        let [first, end] = [ends[0], ends[1]].map(|at| at.min(copies.len()));
        let mut originals = originals[ends[0] - first..ends[1] - end].to_vec();
        // Within a job, go back to the order of the listing, so that rows with the same time keep the order in which
        // their listener stored them.
        originals.sort_unstable();
        Work::Merge { copies: copies[first..end].to_vec(), originals }
    };
    ends.windows(2).map(job).collect()
}

/// Returns where to cut inputs of these sizes into jobs: 0, followed by the position at which each job ends. For
/// example, six inputs of 10 MiB and jobs of 32 MiB give `[0, 3, 6]`.
fn cuts(sizes: &[u64], job_bytes: u64) -> Vec<usize> {
    let mut ends = vec![0];
    let mut bytes = 0;
    let total: u64 = sizes.iter().sum();
    let share = total.div_ceil(total.div_ceil(job_bytes).max(1));
    for (end, size) in (1..).zip(sizes) {
        bytes += size;
        let may_cut = end >= ends[ends.len() - 1] + 2 && end + 2 <= sizes.len();
        if end == sizes.len() || (may_cut && bytes >= share * ends.len() as u64) {
            ends.push(end);
        }
    }
    ends
}

/// Chooses the replacements of an hour that are worth merging with each other, and returns their positions for each
/// job.
pub(super) fn joins(replacements: &[Candidate], job_bytes: u64) -> Vec<Vec<usize>> {
    let chosen = small_copies(replacements, 0);
    let sizes: Vec<u64> = chosen.iter().map(|at| replacements[*at].size).collect();
    let ends = cuts(&sizes, job_bytes);
    ends.windows(2).map(|ends| chosen[ends[0]..ends[1]].to_vec()).filter(|inputs| inputs.len() >= 2).collect()
}

/// Returns how many bytes of originals the next job should take, given that the last job turned `original_bytes` into
/// `copy_bytes`. Returns `None` if that copy was too small to draw a conclusion from.
///
/// For example, if 8 MiB of originals have grown into a copy of 32 MiB, the next job takes only 8 MiB.
pub(super) fn job_bytes_after(original_bytes: u64, copy_bytes: u64) -> Option<u64> {
    let has_grown = copy_bytes > original_bytes + original_bytes / 2;
    (copy_bytes >= COPY_BYTES_MAX / 2)
        .then(|| if has_grown { JOB_BYTES * original_bytes / copy_bytes } else { JOB_BYTES })
}

/// Returns the copies that are worth merging with `original_bytes` of originals, oldest first.
///
/// The copies are taken from the smallest up. The largest one taken must be no larger than all smaller inputs together,
/// so that it at least doubles, unless the total is tiny.
fn small_copies(copies: &[Candidate], original_bytes: u64) -> Vec<usize> {
    let mut chosen: Vec<usize> = (0..copies.len()).filter(|at| copies[*at].size < COPY_BYTES_MAX).collect();
    chosen.sort_by_key(|at| copies[*at].size);
    let mut bytes = original_bytes;
    let mut count = 0;
    for (nth, size) in chosen.iter().map(|at| copies[*at].size).enumerate() {
        if size <= bytes || bytes + size <= TINY_BYTES {
            count = nth + 1;
        }
        bytes += size;
    }
    chosen.truncate(count);
    chosen.sort_by_key(|at| copies[*at].stored_at);
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Builds an hour that is over, with objects of these sizes. The objects of each kind were stored at the times 0,
    /// 1, 2 and so on.
    fn over(originals: &[u64], copies: &[u64]) -> Situation {
        let candidates = |sizes: &[u64]| -> Vec<Candidate> {
            (0..).zip(sizes).map(|(stored_at, size)| Candidate { size: *size, stored_at }).collect()
        };
        Situation {
            now: 60 * SECOND,
            is_over: true,
            has_index: true,
            originals: candidates(originals),
            copies: candidates(copies),
            is_worth_sealing: !copies.is_empty(),
            original_bytes_max: ORIGINAL_BYTES_MAX,
            job_bytes: JOB_BYTES,
            memory_bytes: 512 * MIB,
        }
    }

    fn open(originals: &[u64], copies: &[u64]) -> Situation {
        Situation { is_over: false, ..over(originals, copies) }
    }

    fn merge(copies: &[usize], originals: &[usize]) -> Work {
        Work::Merge { copies: copies.to_vec(), originals: originals.to_vec() }
    }

    #[test]
    fn chooses_the_next_jobs() {
        let at = |now, hour| Situation { now, ..hour };
        let unindexed = |hour| Situation { has_index: false, ..hour };
        let fifty: Vec<usize> = (0..50).collect();
        let alone = |at| merge(&[], &[at]);
        let if_indexed = Work::CopyIfIndexed(0);
        for (case, hour, work, pending_since) in [
            ("empty", over(&[], &[]), vec![], None),
            ("open, few originals", open(&[9; 49], &[]), vec![], Some(0)),
            ("open, many originals", open(&[9; 50], &[9]), vec![merge(&[], &fifty)], Some(0)),
            ("open, nearly ten minutes", at(600 * SECOND - 1, open(&[9, 9], &[])), vec![], Some(0)),
            ("open, ten minutes", at(600 * SECOND, open(&[9, 9], &[])), vec![merge(&[], &[0, 1])], Some(0)),
            ("open, enough for a final copy", open(&[8 * MIB; 2], &[]), vec![merge(&[], &[0, 1])], Some(0)),
            ("open, one original", at(600 * SECOND, open(&[9], &[])), vec![], None),
            ("open, one original of that size", open(&[16 * MIB], &[]), vec![if_indexed.clone()], Some(0)),
            ("open, one original and a copy", open(&[9], &[9]), vec![], Some(0)),
            ("open, only copies", open(&[], &[9, 9]), vec![], None),
            ("open, a large original", open(&[32 * MIB, 9, 9], &[]), vec![alone(0)], Some(0)),
            ("two originals", over(&[9, 9], &[]), vec![merge(&[], &[0, 1])], Some(0)),
            ("one original", over(&[9], &[]), vec![if_indexed.clone()], Some(0)),
            ("one original, no index", unindexed(over(&[9], &[])), vec![], None),
            ("a late original joins a tiny copy", over(&[9], &[MIB - 9]), vec![merge(&[0], &[0])], Some(0)),
            ("a late original leaves a larger copy", over(&[9], &[MIB]), vec![alone(0)], Some(0)),
            ("late originals double a copy", over(&[MIB, MIB], &[2 * MIB]), vec![merge(&[0], &[0, 1])], Some(0)),
            ("one copy", over(&[], &[9]), vec![], None),
            ("oldest copy first", over(&[], &[3 * MIB, 9 * MIB, 2 * MIB, MIB]), vec![merge(&[0, 2, 3], &[])], None),
            ("copies that would not double", over(&[], &[2 * MIB, 3 * MIB]), vec![], None),
            ("large copies", over(&[], &[16 * MIB, 16 * MIB]), vec![], None),
            ("a large original", over(&[9, 9, 32 * MIB], &[9]), vec![alone(2), merge(&[0], &[0, 1])], Some(0)),
            ("a large one, no index", unindexed(over(&[32 * MIB, 9, 9], &[])), vec![merge(&[], &[1, 2])], Some(1)),
            ("an original just fits in memory", over(&[128 * MIB], &[]), vec![alone(0)], Some(0)),
            ("even jobs", over(&[9 * MIB; 3], &[9 * MIB]), vec![merge(&[0], &[0]), merge(&[], &[1, 2])], Some(0)),
            ("no job for one", over(&[30 * MIB; 3], &[]), vec![merge(&[], &[0, 1, 2])], Some(0)),
        ] {
            let plan = plan(&hour);
            assert_eq!((plan.work, plan.pending_since, plan.too_large), (work, pending_since, vec![]), "{case}");
        }
    }

    #[test]
    fn trickle_of_late_rows_leaves_few_objects_and_rewrites_each_byte_a_few_times() {
        let late = 8 << 10;
        let rounds = 2_000;
        let mut hour = vec![10 * MIB, 20 * MIB];
        let mut written = 0;
        for _ in 0..rounds {
            hour.push(late);
            let replacements = over(&[], &hour).copies;
            for inputs in joins(&replacements, JOB_BYTES) {
                let size: u64 = inputs.iter().map(|at| std::mem::take(&mut hour[*at])).sum();
                written += size.saturating_sub(TINY_BYTES);
                hour.push(size);
            }
            hour.retain(|size| *size > 0);
            assert!(hour.len() <= 8 && hour.contains(&(20 * MIB)), "{hour:?}");
        }
        assert!(written < 4 * rounds * late, "{written}");
    }

    #[test]
    fn jobs_shrink_when_their_copies_grow() {
        assert_eq!(job_bytes_after(8 * MIB, 32 * MIB), Some(8 * MIB));
        assert_eq!(job_bytes_after(30 * MIB, 33 * MIB), Some(JOB_BYTES));
        assert_eq!(job_bytes_after(9, 900), None);
    }

    #[test]
    fn original_beyond_the_memory_is_left_out() {
        let plan = plan(&over(&[128 * MIB + 1, 9, 9], &[]));
        assert_eq!((plan.work, plan.pending_since, plan.too_large), (vec![merge(&[], &[1, 2])], Some(1), vec![0]));
    }

    #[test]
    fn jobs_take_originals_by_age_and_keep_the_order_of_the_listing() {
        let mut hour = over(&[10 * MIB; 6], &[]);
        hour.originals.reverse();
        assert_eq!(plan(&hour).work, [merge(&[], &[3, 4, 5]), merge(&[], &[0, 1, 2])]);
    }
}
