//! Runs the queries of a page as one [`Round`]: a group of queries that share one listing of the stored files, instead
//! of each making its own.
//!
//! The round is kept in a task-local, so that views need not pass it to their queries.
use metlog_engine::output::MaybePartial;
use metlog_engine::{Batches, Error, Pool, Query, Round};
use std::sync::Arc;

tokio::task_local! {
    static ROUND: Arc<Round>;
}

/// Builds a part of a page, whose queries then belong to `round`.
pub(crate) async fn within<T>(round: Arc<Round>, part: impl Future<Output = T>) -> T {
    ROUND.scope(round, part).await
}

/// Runs a query in the round of the part that is being built, or alone if there is no such part.
pub(crate) async fn query(pool: &Arc<Pool>, query: Query) -> Result<MaybePartial<Batches>, Error> {
    match ROUND.try_with(Arc::clone) {
        Ok(round) => round.query(pool, query).await,
        Err(_) => pool.query(query).await,
    }
}
