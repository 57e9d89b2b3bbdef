//! Finds the message that a permalink names by its time and ID.
use super::message::{self, Message, WHOLE};
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_reports::range::timestamp;

/// Maximum messages with the same timestamp to search.
const SAME_TIME_MAX: usize = 1_000;

pub(super) async fn find(request: &RequestContext) -> Result<Message, ViewError> {
    let at: i64 = request
        .get("at")
        .and_then(|at| at.parse().ok())
        .ok_or_else(|| ViewError::new("`at` must be a message timestamp in µs"))?;
    let sql = format!("select {WHOLE} from messages where timestamp = {} limit {SAME_TIME_MAX}", timestamp(at));
    let messages = message::of(&request.query(&sql).await?)?;
    let id = request.get("id").unwrap_or_default();
    let gone = || {
        ViewError::new(
            "message not found: it may have been deleted from the warehouse, or belong to a logger you cannot access",
        )
    };
    messages.into_iter().find(|message| message.id() == id).ok_or_else(gone)
}
