//! Runs a group of queries so that they list the object store only once. Such a group is a *round*: the queries of one
//! web page, or of the alert rules that are due together.
//!
//! The queries share a [*view*](SharedView), which holds their listings of the store. It also holds one snapshot of the
//! rows that other servers, the *peers*, have received but not stored yet. The first query creates the view, and a
//! later query replaces it if it is too old.
//!
//! A *gap* is something that a query could not read, so that its result is partial. An outdated view can cause a gap,
//! so a query with a gap is tried again in a new view.
use super::messages::Query;
use super::pool::Pool;
use super::shared_view::SharedView;
use crate::error::Error;
use crate::output::{Batches, MaybePartial};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The age after which a view gets no more queries. The age is limited because peers must keep the rows of the view's
/// snapshot in memory. The value is the default interval of alert rules.
const VIEW_AGE_MAX: Duration = Duration::from_secs(60);
/// Once queries have had this many different gaps even in new views, the store is assumed to be failing, and no query
/// is tried a second time. A second attempt would only double the wait.
const GAPS_MAX: usize = 4;

/// A group of queries that share listings and a snapshot of the peers. Each query sees every row that arrived before
/// the first query began, but may miss later rows.
#[derive(Debug, Default)]
pub struct Round(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    view: Option<Arc<SharedView>>,
    /// The reasons why results were partial even with a new view. A query with such a gap is not tried again.
    lasting_gaps: BTreeSet<String>,
}

impl State {
    fn is_lasting(&self, gap: &str) -> bool {
        self.lasting_gaps.len() >= GAPS_MAX || self.lasting_gaps.contains(gap)
    }
}

impl Round {
    /// Like [`Pool::query`], but in the round's shared view. If the result is partial in a view that earlier queries
    /// have used, the query runs again in a new view, unless a new view is known not to help.
    ///
    /// # Errors
    /// The same errors as [`Pool::query`].
    pub async fn query(&self, pool: &Arc<Pool>, query: Query) -> Result<MaybePartial<Batches>, Error> {
        let earlier = self.state().view.clone().filter(|view| view.began.elapsed() < VIEW_AGE_MAX);
        if let Some(view) = earlier {
            let found = pool.query(query.clone().in_view(view)).await?;
            // The view's age may be the only cause of the gap, as when a peer has stopped or restarted since the
            // snapshot. So retry in a new view, unless a new view has had the same gap before.
            if found.reason().is_none_or(|why| self.state().is_lasting(why)) {
                return Ok(found);
            }
        }
        let view = Arc::new(SharedView::new());
        self.state().view = Some(Arc::clone(&view));
        let found = pool.query(query.in_view(view)).await?;
        self.state().lasting_gaps.extend(found.reason().map(str::to_owned));
        Ok(found)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}
