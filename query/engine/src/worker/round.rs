//! Runs queries that are all due at one moment, such as alert rules, on a [shared view](SharedView).
//!
//! A *view* has the listings of the store, and one snapshot of the *peers*, the other listeners. A *gap* is something
//! that a query could not read, and makes the result partial.
use super::messages::Query;
use super::pool::Pool;
use super::shared_view::SharedView;
use crate::error::Error;
use crate::output::{Batches, MaybePartial};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The age after which a view gets no more queries, because peers keep a view's rows in memory. This is the default
/// interval of alert rules.
const VIEW_AGE_MAX: Duration = Duration::from_secs(60);
/// After this many different gaps the store is assumed to be failing, and second attempts would only double the wait.
const GAPS_MAX: usize = 4;

/// A group of queries that share listings and a snapshot of the peers. Each query sees every row from before the first
/// query began, but may miss later rows.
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
            // A gap may be caused only by the view's age, as when a peer has since stopped or restarted. So retry in a
            // new view, unless that has failed to close this gap before.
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
