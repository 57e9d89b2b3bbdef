//! How the workers of a server share [surveys](super::survey), so that the queries of a page list each table once.
//!
//! The server keeps the latest survey of each table. It is reused by the same rule as a worker's own
//! [listings](super::listings): for [`LISTING_REUSE_TIME`] from its start, by queries that have seen the same progress
//! of the listeners. The first query that finds none makes one, and the others wait for it.
//!
//! Workers reach the server through the requests of the object cache, with keys that begin with [`KEY_PREFIX`]. A `get`
//! is answered with an [`Answer`], and a `put` delivers a survey.
use super::key::Key;
use super::survey::Survey;
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_store::LISTING_REUSE_TIME;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// All other keys are SHA-256 hashes, which in practice never begin like this.
const KEY_PREFIX: &[u8; 23] = b"a survey of a table ...";
/// Queries wait for a survey until it is this old. The query that began it may have been cancelled.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a table is not surveyed after an attempt has come to nothing.
const PAUSE: Duration = Duration::from_secs(60);

/// What a key of the object cache says, if it is about a survey.
#[derive(Debug, Clone, Copy)]
pub(super) struct SurveyKey {
    table: u8,
    /// In a `get`, the digest of the progress that the query has seen. In a `put`, its ticket.
    number: u64,
}

impl SurveyKey {
    pub(super) fn parse(key: &Key) -> Option<SurveyKey> {
        let (table, number) = key.strip_prefix(KEY_PREFIX)?.split_first()?;
        Some(SurveyKey { table: *table, number: u64::from_le_bytes(number.try_into().ok()?) })
    }

    pub(super) fn encode(table: Table, number: u64) -> Key {
        let mut key = Key::default();
        let (prefix, rest) = key.split_at_mut(KEY_PREFIX.len());
        prefix.copy_from_slice(KEY_PREFIX);
        rest[0] = table as u8;
        rest[1..].copy_from_slice(&number.to_le_bytes());
        key
    }
}

/// What the server tells a query that wants a survey.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    /// This one began so long ago.
    Ready { survey: Arc<Survey>, age: Duration },
    /// Another query is making one.
    Wait,
    /// The query is to make one, and deliver it with this ticket.
    Make { ticket: u64, earlier_digest: Option<Key> },
    /// The query is to do without.
    Unavailable,
}

/// The server's side: the latest attempt to survey each table.
#[derive(Debug, Default)]
pub(super) struct SharedSurveys(HashMap<u8, Attempt>);

#[derive(Debug)]
struct Attempt {
    /// Counts the table's attempts, so that a slow one cannot pass for a later one.
    ticket: u64,
    progress: u64,
    started: Instant,
    state: State,
    /// The digest of the manifests in the last survey that was delivered.
    last_digest: Option<Key>,
}

#[derive(Debug)]
enum State {
    Running,
    Delivered(Arc<Survey>),
    Failed,
}

impl Attempt {
    /// `None` if it is of no use to a query that has seen this progress.
    fn answer(&self, progress: u64) -> Option<Answer> {
        let age = self.started.elapsed();
        match &self.state {
            State::Failed => (age < PAUSE).then_some(Answer::Unavailable),
            _ if self.progress != progress || age >= LISTING_REUSE_TIME => None,
            State::Running if age < WAIT_MAX => Some(Answer::Wait),
            State::Running => Some(Answer::Unavailable),
            State::Delivered(survey) => Some(Answer::Ready { survey: Arc::clone(survey), age }),
        }
    }
}

impl SharedSurveys {
    /// The encoded [`Answer`] to a query.
    pub(super) fn answer(&mut self, key: SurveyKey) -> Option<Bytes> {
        let known = self.0.get(&key.table).and_then(|attempt| attempt.answer(key.number));
        let answer = known.unwrap_or_else(|| self.start_attempt(key.table, key.number));
        serde_json::to_vec(&answer).ok().map(Bytes::from)
    }

    fn start_attempt(&mut self, table: u8, progress: u64) -> Answer {
        let previous = self.0.get(&table);
        let ticket = previous.map_or(0, |attempt| attempt.ticket + 1);
        let last_digest = previous.and_then(|attempt| attempt.last_digest);
        self.0.insert(table, Attempt { ticket, progress, started: Instant::now(), state: State::Running, last_digest });
        Answer::Make { ticket, earlier_digest: last_digest }
    }

    /// Ends an attempt. Anything but an encoded survey means that it has failed.
    pub(super) fn deliver(&mut self, key: SurveyKey, bytes: &[u8]) {
        let Some(attempt) = self.0.get_mut(&key.table).filter(|attempt| attempt.ticket == key.number) else { return };
        match serde_json::from_slice::<Survey>(bytes) {
            Ok(survey) => {
                attempt.last_digest = Some(survey.manifests_digest);
                attempt.state = State::Delivered(Arc::new(survey));
            }
            Err(_) => attempt.state = State::Failed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    fn key(number: u64) -> SurveyKey {
        SurveyKey::parse(&SurveyKey::encode(Table::Spans, number)).unwrap()
    }

    fn ask(surveys: &mut SharedSurveys, progress: u64) -> Answer {
        serde_json::from_slice(&surveys.answer(key(progress)).unwrap()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_attempt_holds_up_others_briefly_and_cannot_end_a_later_one() {
        let mut surveys = SharedSurveys::default();
        assert!(matches!(ask(&mut surveys, 7), Answer::Make { ticket: 0, .. }));
        assert!(matches!(ask(&mut surveys, 7), Answer::Wait));
        sleep(WAIT_MAX).await;
        assert!(matches!(ask(&mut surveys, 7), Answer::Unavailable));
        sleep(LISTING_REUSE_TIME).await;
        assert!(matches!(ask(&mut surveys, 7), Answer::Make { ticket: 1, .. }));
        surveys.deliver(key(0), b"");
        assert!(matches!(ask(&mut surveys, 7), Answer::Wait));
        surveys.deliver(key(1), b"");
        assert!(matches!(ask(&mut surveys, 8), Answer::Unavailable));
        sleep(PAUSE).await;
        assert!(matches!(ask(&mut surveys, 8), Answer::Make { ticket: 2, .. }));
    }
}
