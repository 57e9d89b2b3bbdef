//! Why a page part is missing rows: recorded by its queries, whatever the view does with the results, and shown once
//! with the part.
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_query::trace::find::SpanSource;
use metlog_query::{Batches, Error, Pool, Rights};
use std::cell::RefCell;
use std::sync::Arc;

tokio::task_local! {
    static REASON: RefCell<Option<String>>;
}

/// Records a reason for the current part; does nothing outside a part.
pub(crate) fn note(reason: Option<&str>) {
    if let Some(reason) = reason {
        // Outside a part there is nothing to report to.
        let _ = REASON.try_with(|noted| noted.borrow_mut().get_or_insert_with(|| reason.to_owned()).len());
    }
}

/// Builds a part, and returns it with the first reason that its queries recorded.
pub(crate) async fn collect<T>(part: impl Future<Output = T>) -> (T, Option<String>) {
    let built = async {
        let part = part.await;
        (part, REASON.try_with(RefCell::take).unwrap_or_default())
    };
    REASON.scope(RefCell::default(), built).await
}

/// A pool as a row source for traces.
pub(crate) struct Noting(pub(crate) Arc<Pool>);

impl SpanSource for Noting {
    fn rows(&self, sql: String, rights: Rights) -> BoxFuture<'_, Result<Batches, Error>> {
        async move {
            let found = self.0.rows(sql, rights).await?;
            note(found.partial.as_deref());
            Ok(found)
        }
        .boxed()
    }
}
