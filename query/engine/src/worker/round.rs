//! Runs queries that are all due at one moment, such as alert rules, on a [shared view](SharedView).
use super::messages::Query;
use super::pool::Pool;
use super::shared_view::SharedView;
use crate::error::Error;
use crate::output::{Batches, MaybePartial};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Peers keep a view's rows in memory, so it gets no more queries after the default interval of rules.
const VIEW_AGE_MAX: Duration = Duration::from_secs(60);
/// With so many different gaps, the store is failing, and second attempts would only double the wait.
const GAPS_MAX: usize = 4;

/// Queries that see every row from before the first of them, and need not see later ones.
#[derive(Debug, Default)]
pub struct Round(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    view: Option<Arc<SharedView>>,
    /// Why results were partial even in a new view.
    lasting_gaps: BTreeSet<String>,
}

impl State {
    fn is_lasting(&self, gap: &str) -> bool {
        self.lasting_gaps.len() >= GAPS_MAX || self.lasting_gaps.contains(gap)
    }
}

impl Round {
    /// Like [`Pool::query`].
    ///
    /// # Errors
    /// The same.
    pub async fn query(&self, pool: &Arc<Pool>, query: Query) -> Result<MaybePartial<Batches>, Error> {
        let earlier = self.state().view.clone().filter(|view| view.began.elapsed() < VIEW_AGE_MAX);
        if let Some(view) = earlier {
            let found = pool.query(query.clone().in_view(view)).await?;
            // A gap may come only from the age of the view, as when a peer has since stopped or restarted.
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
