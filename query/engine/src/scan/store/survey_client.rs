//! The worker's side of [shared surveys](super::shared_surveys): it asks for one, waits for it, or makes it.
use super::shared_surveys::{Answer, SurveyKey};
use super::survey::Survey;
use super::{Bounded, QueryStore};
use metlog_model::table::Table;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often a waiting query asks again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A larger survey is not sent to the server.
const BYTES_MAX: usize = 1 << 20;

impl QueryStore {
    /// A survey that is fresh for a query that has seen this progress, and when it began. `None` if there is none to be
    /// had, for whatever reason: the query then lists what it needs, and reports any failure of the store.
    pub(crate) async fn survey(self: &Arc<Self>, table: Table, progress: u64) -> Option<(Arc<Survey>, Instant)> {
        // After an object was missing, the shared survey may still name it.
        let cache = self.shared.ranges.as_ref().filter(|_| !self.shared.catalog.is_distrustful())?;
        loop {
            let asked = Instant::now();
            let answer = cache.get(SurveyKey::encode(table, progress)).await?;
            match serde_json::from_slice::<Answer>(&answer).ok()? {
                Answer::Ready { survey, age } => return Some((survey, asked.checked_sub(age)?)),
                Answer::Wait => sleep(POLL_INTERVAL).await,
                Answer::Unavailable => return None,
                Answer::Make { ticket, earlier_digest } => {
                    let store = Bounded::new(Arc::clone(self));
                    let survey = Survey::make(&store, &self.shared.prefix, table, earlier_digest).await.ok().flatten();
                    let encoded = survey.as_ref().and_then(|survey| serde_json::to_vec(survey).ok());
                    let encoded = encoded.filter(|bytes| bytes.len() <= BYTES_MAX).unwrap_or_default();
                    cache.put(SurveyKey::encode(table, ticket), encoded.into()).await;
                    return Some((Arc::new(survey?), asked));
                }
            }
        }
    }
}
