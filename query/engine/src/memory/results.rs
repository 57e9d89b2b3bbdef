//! Accounts for the memory in which the server builds responses and keeps them until clients have read them.
//!
//! The server has one memory budget, `limits.memory`, and all results together may take half of it. Code that builds a
//! result reserves the memory first, with [`ResultMemory::grow`], and waits if other results hold it.
//!
//! Two results that reserve in several steps could each take half of the memory, and then wait for the other's half. So
//! such a result must hold the *turn*, a lock that only one result has at a time.
use super::size_text;
use crate::error::{Error, ErrorKind};
use metlog_runtime::budget::{Budget, Reservation, Use};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout};

/// All results together may take the budget divided by this number, which leaves room for incoming data.
const BUDGET_FRACTION: u64 = 2;

/// A result up to this size reserves nothing, and never waits. The server sets other memory aside for small buffers,
/// which covers such results.
const SMALL_BYTES: u64 = 1 << 20;

/// How long a result waits for others to release memory.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// How often a waiting result asks for the memory again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// How long a result waits for its turn, while earlier results are still growing: see [`ResultMemory::take_turn`].
const TURN_WAIT_MAX: Duration = Duration::from_secs(60);

/// The share of the server's memory budget that results may take. Clones use the same share. The default has no limit.
#[derive(Debug, Clone, Default)]
pub struct ResultBudget {
    /// The server's whole budget. A result is counted both here and in `part`.
    whole: Budget,
    /// The share that results may take.
    part: Budget,
    /// Locked by the one result that is growing in several steps.
    turn: Arc<Mutex<()>>,
}

impl ResultBudget {
    /// Returns the share of `whole`, the server's budget, that results may take.
    pub fn within(whole: Budget) -> ResultBudget {
        ResultBudget { part: Budget::new(whole.bytes_max() / BUDGET_FRACTION), whole, turn: Arc::default() }
    }

    pub(crate) fn used(&self) -> u64 {
        self.part.used()
    }

    /// Returns an empty reservation for one result.
    pub fn result(&self) -> ResultMemory {
        let [whole, part] = [&self.whole, &self.part].map(|budget| budget.charge(Use::Queries, 0));
        ResultMemory { budget: self.clone(), needed: 0, whole, part, turn: None }
    }

    /// Counts a response that has already been built, without waiting.
    ///
    /// The response is refused only if results have used up their share. It is charged to the server's whole budget
    /// even if that is full, for example because running queries have reserved it. Waiting for room there would be
    /// useless, since the response takes its memory in the meantime anyway.
    pub fn admit(&self, bytes: u64) -> Result<ResultMemory, Error> {
        let part = self.part.reserve(Use::Queries, bytes).ok_or_else(|| self.refusal(bytes))?;
        let whole = self.whole.charge(Use::Queries, bytes);
        Ok(ResultMemory { budget: self.clone(), needed: bytes, whole, part, turn: None })
    }

    fn refusal(&self, needed: u64) -> Error {
        let limit = size_text(self.whole.bytes_max());
        if needed > self.part.bytes_max() {
            let message = format!(
                "the response needs more than half of `limits.memory` ({limit}): raise that, ask for less, \
                 or export the rows with SQL"
            );
            return Error::new(ErrorKind::Limit, message);
        }
        let message = format!("other requests are using `limits.memory` ({limit}): retry later, or raise that");
        Error::new(ErrorKind::Timeout, message)
    }
}

/// The memory of one result, which is released on drop.
#[derive(Debug)]
pub struct ResultMemory {
    budget: ResultBudget,
    /// The bytes that the result has asked for. They are reserved only once they exceed `SMALL_BYTES`.
    needed: u64,
    /// The same bytes are reserved twice: here in the server's budget, and in `part` in the share for results.
    whole: Reservation,
    part: Reservation,
    turn: Option<OwnedMutexGuard<()>>,
}

impl Default for ResultMemory {
    fn default() -> ResultMemory {
        ResultBudget::default().result()
    }
}

impl ResultMemory {
    /// Reserves `bytes` more, waiting for other results if necessary. Call this before allocating.
    ///
    /// # Errors
    /// [`ErrorKind::Limit`] if the result can never fit, and [`ErrorKind::Timeout`] if other requests keep the memory
    /// for too long.
    pub async fn grow(&mut self, bytes: u64) -> Result<(), Error> {
        let until = Instant::now() + WAIT_MAX;
        loop {
            match self.grow_at_once(bytes) {
                Err(error) if error.kind == ErrorKind::Timeout && Instant::now() < until => sleep(RETRY_INTERVAL).await,
                outcome => return outcome,
            }
        }
    }

    /// Waits until no other result is growing in several steps. Call this before the first step. Otherwise two such
    /// results could each take half of the memory, and then wait for the other's half.
    pub async fn take_turn(&mut self) -> Result<(), Error> {
        if self.turn.is_none() {
            let turn = timeout(TURN_WAIT_MAX, Arc::clone(&self.budget.turn).lock_owned()).await;
            self.turn = Some(turn.map_err(|_| self.budget.refusal(self.needed))?);
        }
        Ok(())
    }

    /// Lets the next result grow. This result keeps its memory, but must ask for no more.
    pub fn end_turn(&mut self) {
        self.turn = None;
    }

    fn grow_at_once(&mut self, bytes: u64) -> Result<(), Error> {
        let needed = self.needed.saturating_add(bytes);
        if needed <= SMALL_BYTES || self.try_reserve(needed) {
            self.needed = needed;
            return Ok(());
        }
        Err(self.budget.refusal(needed))
    }

    fn try_reserve(&mut self, needed: u64) -> bool {
        let had = self.part.bytes();
        let whole = &self.budget.whole;
        // Check for room before asking. The server's budget reports each refused request as a problem, and a result
        // that merely has to wait must not cause such a report.
        let has_room = whole.committed().saturating_add(needed - had) <= whole.bytes_max();
        let is_reserved = has_room && self.part.grow(needed) && self.whole.grow(needed);
        if !is_reserved {
            self.part.shrink(had);
        }
        is_reserved
    }
}
