//! Divides a query's memory among its operators.
//!
//! A sort or an aggregate spills to disk when it is refused memory. But such an operator fails if the refusal comes
//! while it holds nothing, or while it merges spilled data. DataFusion's own pools let one operator take the memory
//! that another needs for these steps.
//!
//! This pool guarantees each such operator a small share, even if the total then exceeds the query's limit for a while.
//! The guarantee ends at twice the limit, which is the most that the process that runs the query may use.
//!
//! Hash joins and windows cannot spill at all. If one is refused, the query restarts with a slower plan that can spill.
//! The pool records what was refused, so that the query can choose its next plan.
use super::size_text;
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{MemoryLimit, MemoryPool, MemoryReservation};
use parking_lot::Mutex;
use std::fmt;
use tokio::sync::Notify;

/// The name under which window functions reserve their input.
pub(crate) const WINDOW: &str = "window function";

/// The kinds of operator, by how each reacts when it is refused memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Consumer {
    /// The operator writes what it holds to disk.
    Spilling,
    /// A sort that is merging its sorted runs of rows. If the runs are on disk, the sort reads fewer of them at a time.
    Merging,
    /// A hash join or a window, which fails. It also copies all its data into one batch without reserving memory for
    /// the copy, and so uses twice what it reserves.
    Copying,
    /// The operator fails.
    Holding,
}

impl Consumer {
    fn from_reservation(reservation: &MemoryReservation) -> Consumer {
        let consumer = reservation.consumer();
        match consumer.name() {
            _ if consumer.can_spill() => Consumer::Spilling,
            name if name.starts_with("ExternalSorterMerge") => Consumer::Merging,
            name if name.starts_with("HashJoinInput") || name == WINDOW => Consumer::Copying,
            _ => Consumer::Holding,
        }
    }

    /// True if the operator can make do with less memory after a refusal.
    fn yields(self) -> bool {
        matches!(self, Consumer::Spilling | Consumer::Merging)
    }
}

#[derive(Debug, Default)]
struct State {
    /// The bytes that all operators have reserved.
    total: usize,
    /// The part of `total` that belongs to operators that fail when they are refused memory.
    held: usize,
    /// True once the query can no longer switch to another plan after a refusal.
    is_last_plan: bool,
    /// True once an operator that can spill has been refused.
    has_spilled: bool,
    /// True once a join without an equality, which runs as a nested loop or a cross join, has been refused.
    has_refused_loop: bool,
    /// True if the plan keeps a set of values for each group, as `count(DISTINCT x)` can.
    has_sets: bool,
}

/// The memory of one query.
#[derive(Debug)]
pub(crate) struct QueryMemory {
    bytes_max: usize,
    partitions: usize,
    can_spill: bool,
    state: Mutex<State>,
    /// Notified when an aggregate is refused memory in a plan that keeps sets of values.
    sets_refused: Notify,
}

impl QueryMemory {
    /// Creates a pool for a plan in which each operator runs in about `partitions` parallel streams.
    pub(crate) fn new(bytes_max: usize, partitions: usize, can_spill: bool) -> QueryMemory {
        QueryMemory { bytes_max, partitions, can_spill, state: Mutex::default(), sets_refused: Notify::new() }
    }

    /// Declares the current plan final. Hash joins and windows may then use all of the memory, since no plan that
    /// spills will replace them.
    pub(crate) fn settle_on_plan(&self) {
        let mut state = self.state.lock();
        state.is_last_plan = true;
        // Forget that a join without an equality was refused memory. In the earlier plan, a hash join may have taken
        // that memory, so the refusal does not show that the join's side is too large for this plan.
        state.has_refused_loop = false;
    }

    /// Declares that the plan has groups that each hold a set of values.
    pub(crate) fn expect_sets(&self) {
        self.state.lock().has_sets = true;
    }

    /// Waits until an aggregate is refused memory in a plan with sets (see `expect_sets`), so that the query can
    /// restart with a plan that has no sets. Letting such an aggregate spill would not help: each set becomes one row,
    /// and a batch of such rows can be as large as the whole input.
    pub(crate) async fn sets_refused(&self) {
        self.sets_refused.notified().await;
    }

    /// True if a sort or an aggregate has been told to spill.
    pub(crate) fn has_spilled(&self) -> bool {
        self.state.lock().has_spilled
    }

    /// True if a join without an equality was refused the memory for the side that it collects.
    pub(crate) fn has_refused_loop(&self) -> bool {
        self.state.lock().has_refused_loop
    }

    /// Decides whether an operator that `has` so many bytes gets `more`.
    ///
    /// Operators that cannot spill share the limit among themselves. Until the plan is final, hash joins and windows
    /// get only half of it, because they copy their data. An operator that can spill gets memory while there is room,
    /// and otherwise only its guaranteed share.
    fn allows(&self, state: &State, consumer: Consumer, has: usize, more: usize) -> bool {
        let total = state.total.saturating_add(more);
        if !self.can_spill {
            return total <= self.bytes_max;
        }
        let own = has.saturating_add(more);
        let held = state.held.saturating_add(more);
        let of_partition = self.bytes_max / self.partitions;
        let assured = match consumer {
            Consumer::Copying if !state.is_last_plan => return held <= self.bytes_max / 2,
            Consumer::Copying | Consumer::Holding => return held <= self.bytes_max,
            Consumer::Spilling => of_partition / 4,
            Consumer::Merging => of_partition / 2,
        };
        // A hash table first doubles in size, and only then asks for the memory. So there is room only up to two
        // thirds, which leaves the rest for such growth.
        let has_room = own <= of_partition / 3 * 2 && total <= self.bytes_max / 3 * 2;
        // The guarantee covers the operator's share, and the first request of an operator that has nothing to spill.
        let is_needed = own <= assured || (has == 0 && more <= self.bytes_max);
        has_room || (is_needed && total <= self.bytes_max.saturating_mul(2))
    }
}

/// Returns the most memory that the query of `context` may use.
pub(crate) fn bytes_max(context: &TaskContext) -> usize {
    match context.memory_pool().memory_limit() {
        MemoryLimit::Finite(bytes) => bytes,
        MemoryLimit::Infinite | MemoryLimit::Unknown => usize::MAX,
    }
}

impl State {
    fn add(&mut self, consumer: Consumer, bytes: usize) {
        self.total += bytes;
        self.held += if consumer.yields() { 0 } else { bytes };
    }
}

impl fmt::Display for QueryMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // This text ends up in DataFusion's errors, from which the limit is parsed for the user's error message. So
        // keep the same form as DataFusion's own pools.
        write!(f, "(pool_size: {})", size_text(self.bytes_max as u64))
    }
}

impl MemoryPool for QueryMemory {
    fn name(&self) -> &str {
        "query"
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.state.lock().add(Consumer::from_reservation(reservation), additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        let mut state = self.state.lock();
        state.total -= shrink;
        state.held -= if Consumer::from_reservation(reservation).yields() { 0 } else { shrink };
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        let consumer = Consumer::from_reservation(reservation);
        let mut state = self.state.lock();
        if self.allows(&state, consumer, reservation.size(), additional) {
            state.add(consumer, additional);
            return Ok(());
        }
        state.has_spilled |= self.can_spill && consumer.yields();
        let name = reservation.consumer().name();
        state.has_refused_loop |= name.starts_with("NestedLoopJoin") || name.starts_with("CrossJoin");
        if self.can_spill && state.has_sets && name.contains("Aggregate") {
            self.sets_refused.notify_one();
        }
        Err(DataFusionError::ResourcesExhausted(format!("{name} needs {additional} more bytes {self}")))
    }

    fn reserved(&self) -> usize {
        self.state.lock().total
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.bytes_max)
    }
}
