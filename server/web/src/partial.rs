//! Tracks why a part of a page is missing rows.
//!
//! A query with a partial result records the reason in a task-local, so the part gets a warning banner even if the code
//! that renders it ignores `ResultSet::partial`.
use crate::query::ViewError;
use futures::future::{BoxFuture, FutureExt, Shared};
use std::cell::RefCell;

tokio::task_local! {
    static REASON: RefCell<Option<String>>;
}

/// Records a reason for the current part; does nothing outside a part.
pub(crate) fn note(reason: Option<&str>) {
    if let Some(reason) = reason {
        // Outside a part the task-local is not set, and the reason is dropped.
        let _ = REASON.try_with(|noted| noted.borrow_mut().get_or_insert_with(|| reason.to_owned()).len());
    }
}

/// Returns true if the current part is missing rows.
pub(crate) fn is_noted() -> bool {
    REASON.try_with(|noted| noted.borrow().is_some()).unwrap_or_default()
}

/// Builds a part, and also returns the first reason that the part's queries recorded.
pub(crate) async fn collect<T>(part: impl Future<Output = T>) -> (T, Option<String>) {
    let built = async {
        let part = part.await;
        (part, REASON.try_with(RefCell::take).unwrap_or_default())
    };
    REASON.scope(RefCell::default(), built).await
}

/// A query's result, and the reason if rows are missing.
type Outcome<T> = (Result<T, ViewError>, Option<String>);

/// A query that several parts share. It runs once, when a part first needs the result, and each of these parts learns
/// of missing rows.
#[derive(Clone)]
pub(crate) struct SharedQuery<T>(Shared<BoxFuture<'static, Outcome<T>>>);

impl<T: Clone + Send + Sync + 'static> SharedQuery<T> {
    pub(crate) fn new(query: impl Future<Output = Result<T, ViewError>> + Send + 'static) -> SharedQuery<T> {
        SharedQuery(collect(query).boxed().shared())
    }

    pub(crate) async fn get(&self) -> Result<T, ViewError> {
        let (result, reason) = self.0.clone().await;
        note(reason.as_deref());
        result
    }
}

/// Returns true while a part is being built. Anywhere else, such as in a download, a partial result must be an error.
pub(crate) fn can_be_shown() -> bool {
    REASON.try_with(|_| ()).is_ok()
}
