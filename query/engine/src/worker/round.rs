//! Runs a group of queries so that they list the object store only once. Such a group is a *round*: the queries of one
//! web page, or of the alert rules that are due together.
//!
//! The queries share a [basis](SharedBasis). The first query creates the basis, and a later query replaces it if it is
//! too old.
//!
//! An outdated basis can cause a gap, so a query with a gap is tried again on a new basis.
use super::messages::Query;
use super::pool::Pool;
use super::shared_basis::SharedBasis;
use crate::error::Error;
use crate::output::{Batches, MaybePartial};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The age after which a basis gets no more queries. The age is limited because peers must keep the rows of the basis's
/// snapshot in memory. The value is the default interval of alert rules.
const BASIS_AGE_MAX: Duration = Duration::from_secs(60);
/// Once queries have had this many different gaps even on new bases, the store is assumed to be failing, and no query
/// is tried a second time. A second attempt would only double the wait.
const GAPS_MAX: usize = 4;

/// A group of queries that share listings and a snapshot of the peers. Each query sees every row that arrived before
/// the first query began, but may miss later rows.
#[derive(Debug, Default)]
pub struct Round(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    basis: Option<Arc<SharedBasis>>,
    /// The reasons why results were partial even with a new basis. A query with such a gap is not tried again.
    lasting_gaps: BTreeSet<String>,
}

impl State {
    fn is_lasting(&self, gap: &str) -> bool {
        self.lasting_gaps.len() >= GAPS_MAX || self.lasting_gaps.contains(gap)
    }
}

impl Round {
    /// Like [`Pool::query`], but on the round's shared basis. If the result is partial on a basis that earlier queries
    /// have used, the query runs again on a new basis, unless a new basis is known not to help.
    ///
    /// # Errors
    /// The same errors as [`Pool::query`].
    pub async fn query(&self, pool: &Arc<Pool>, query: Query) -> Result<MaybePartial<Batches>, Error> {
        let earlier = self.0.lock().basis.clone().filter(|basis| basis.began.elapsed() < BASIS_AGE_MAX);
        if let Some(basis) = earlier {
            let found = pool.query(query.clone().on_basis(basis)).await?;
            // The basis's age may be the only cause of the gap, as when a peer has stopped or restarted since the
            // snapshot. So retry on a new basis, unless a new basis has had the same gap before.
            if found.reason().is_none_or(|why| self.0.lock().is_lasting(why)) {
                return Ok(found);
            }
        }
        let basis = Arc::new(SharedBasis::new());
        self.0.lock().basis = Some(Arc::clone(&basis));
        let found = pool.query(query.on_basis(basis)).await?;
        self.0.lock().lasting_gaps.extend(found.reason().map(str::to_owned));
        Ok(found)
    }
}
