//! Runs the queries of a page as one [`Round`]: a group of queries that share one listing of the stored files, instead
//! of each making its own.
//!
//! The round is kept in a task-local, so that views need not pass it to their queries.
use metlog_engine::output::MaybePartial;
use metlog_engine::{Batches, Error, Pool, Query, Round};
use metlog_read::fields;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard};

tokio::task_local! {
    static ROUND: Arc<PageRound>;
}

/// What the queries of one page share.
#[derive(Default)]
pub(crate) struct PageRound {
    listing: Arc<Round>,
    /// Held by the query whose [`turn`] it is.
    searching: Arc<Mutex<()>>,
}

/// If `sql` searches fields for a word, waits until no other query of the page does. The first such query reads the
/// fields, and the others then find its result in the cache. Side by side, each would read them.
pub(crate) async fn turn(sql: &str) -> Option<OwnedMutexGuard<()>> {
    let round = ROUND.try_with(Arc::clone).ok().filter(|_| sql.contains(fields::FUNCTION))?;
    Some(Arc::clone(&round.searching).lock_owned().await)
}

/// Builds a part of a page, whose queries then belong to `round`.
pub(crate) async fn within<T>(round: Arc<PageRound>, part: impl Future<Output = T>) -> T {
    ROUND.scope(round, part).await
}

/// Runs a query in the round of the part that is being built, or alone if there is no such part.
pub(crate) async fn query(pool: &Arc<Pool>, query: Query) -> Result<MaybePartial<Batches>, Error> {
    match ROUND.try_with(Arc::clone) {
        Ok(round) => round.listing.query(pool, query).await,
        Err(_) => pool.query(query).await,
    }
}
