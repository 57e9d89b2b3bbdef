//! Delivery directly to the warehouse.
//!
//! The data directory may turn out to be restored, reverted or cloned. Another copy of the directory, its **twin**, has
//! then stored different rows under the same listener name and segment numbers. The listener continues under a new
//! name, so that the twin's rows are not overwritten.
use super::{BACKOFF, SinkStates, blocking, is_damage, record_attempt, wait};
use crate::pipeline::{Outbox, Syncer};
use metlog_model::table::Table;
use metlog_sink::parquet::{History, Origin, Owner, Parquet, Unstored};
use metlog_sink::{Batch, Next, Receipt, Sink, SinkError};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How often an idle listener looks for a twin in a local warehouse, where looking is free.
const LOCAL_INTERVAL: Duration = Duration::from_secs(2);
/// How often an idle listener looks for a twin in a remote warehouse.
const REMOTE_INTERVAL: Duration = Duration::from_secs(120);
/// The longest that looking for a twin can delay the next segment.
const TWIN_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Finds the origins of the segments that are to be stored.
///
/// Every attempt to store a segment must have the same origin, or it would take an earlier attempt for a twin's.
pub(super) struct Origins {
    syncer: Arc<Syncer>,
    /// The segment that was asked for last, and its origin.
    last: Option<(u64, Origin)>,
}

impl Origins {
    pub(super) fn new(syncer: Arc<Syncer>) -> Origins {
        Origins { syncer, last: None }
    }

    /// Returns the origin of a batch; `None` if it has no rows, and so writes no objects.
    ///
    /// # Errors
    /// If the segment's file cannot be read for now, as for lack of descriptors.
    pub(super) async fn of(&mut self, outbox: &Arc<Outbox>, batch: &Batch) -> io::Result<Option<Origin>> {
        if Table::ALL.into_iter().all(|table| batch.row_count(table) == 0) {
            return Ok(None);
        }
        let number = batch.segment;
        let messages = batch.fact_rows() + batch.value_count();
        let syncer = self.syncer.clone();
        let read = blocking(outbox, move |outbox| origin(outbox, &syncer, number, messages)).await;
        settle(&mut self.last, number, read).map(Some)
    }
}

/// Returns the origin of the segment `number`, given the result of reading it, and remembers it in `last`.
fn settle(last: &mut Option<(u64, Origin)>, number: u64, read: io::Result<Origin>) -> io::Result<Origin> {
    let origin = match read {
        Ok(origin) => origin,
        Err(error) if is_damage(&error) || error.raw_os_error() == Some(libc::EIO) => {
            // The rows are still in memory, and would be lost if they were not stored now.
            tracing::error!("segment {number} cannot be read back, and is stored all the same: {error}");
            last.take().filter(|(earlier, _)| *earlier == number).map_or_else(Origin::unique, |(_, origin)| origin)
        }
        Err(error) => return Err(error),
    };
    *last = Some((number, origin.clone()));
    Ok(origin)
}

/// Retries a segment until the store has it; an error means a permanent refusal.
pub(super) async fn write(
    outbox: &Outbox,
    store: &mut Parquet,
    batch: &Batch,
    origin: Option<Origin>,
    states: &SinkStates,
) -> Result<Receipt, SinkError> {
    let Some(origin) = origin else { return super::write(store, batch, states).await };
    let mut backoff = BACKOFF;
    loop {
        let result = attempt(outbox, store, batch, &origin).await;
        record_attempt(states, store.name(), &result);
        match result {
            Err(error) if error.next != Next::SetAside => wait(&mut backoff, &error).await,
            result => return result,
        }
    }
}

/// Syncs a sealed segment and computes its origin, which includes a fingerprint of the file. Without the sync, a power
/// cut could shorten the segment, and a retry would then look like a twin's segment.
pub(crate) fn origin(outbox: &Outbox, syncer: &Syncer, number: u64, messages: u64) -> io::Result<Origin> {
    syncer.sync();
    let origin = outbox.cold(number)?.origin(messages, History::Own)?;
    Ok(Origin { checkpoint: outbox.checkpoints.for_segment(number), ..origin })
}

/// Makes one attempt to store a segment. If a twin has used the segment's number, the listener takes a new name.
pub(crate) async fn attempt(
    outbox: &Outbox,
    store: &mut Parquet,
    batch: &Batch,
    origin: &Origin,
) -> Result<Receipt, SinkError> {
    let mut stored = store_under_current_name(outbox, store, batch, origin).await;
    if matches!(stored, Err(Unstored::Reused)) {
        outbox.rename(store.rename(outbox.active_segment()).await?);
        stored = store_under_current_name(outbox, store, batch, origin).await;
    }
    stored.map_err(|unstored| match unstored {
        Unstored::Failed(error) => error,
        Unstored::Reused => SinkError::retry(Unstored::Reused),
    })
}

async fn store_under_current_name(
    outbox: &Outbox,
    store: &mut Parquet,
    batch: &Batch,
    origin: &Origin,
) -> Result<Receipt, Unstored> {
    let batch = Batch { listener: outbox.stored_name(), ..batch.clone() };
    let origin = Origin { history: history(store.owner(), batch.segment), ..origin.clone() };
    store.store(&batch, &origin).await
}

/// Whether a segment in the journal is this directory's own, or began under a name that a twin has too.
pub(crate) fn history(owner: Option<&Owner>, segment: u64) -> History {
    owner.map_or(History::Own, |owner| owner.history(segment))
}

/// How long the listener may be idle before it looks for a twin.
pub(crate) fn twin_check_interval(store: &Parquet) -> Duration {
    if store.is_local() { LOCAL_INTERVAL } else { REMOTE_INTERVAL }
}

/// Takes a new name if a twin has stored segment numbers that this listener has not reached yet. Queries on this
/// listener would otherwise mistake the twin's objects for copies of the rows that are still in memory, and leave them
/// out. Must only be called while no segment is waiting for the store.
pub(crate) async fn look_for_twin(outbox: &Outbox, store: &mut Parquet) {
    let first_unstored = outbox.last_stored().map_or(0, |last| last + 1);
    // Errors are ignored here: a failing store is reported when there is something to store.
    let is_used = tokio::time::timeout(TWIN_CHECK_TIMEOUT, store.is_used(first_unstored)).await;
    if matches!(is_used, Ok(Ok(true))) {
        match store.rename(outbox.active_segment()).await {
            Ok(name) => outbox.rename(name),
            Err(error) => tracing::error!("parquet: cannot take a new name: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_attempt_at_a_segment_has_one_origin_whether_or_not_its_file_can_be_read() {
        let failing = |code| Err(io::Error::from_raw_os_error(code));
        let mut last = None;
        let mut fingerprint = |number, read| settle(&mut last, number, read).ok().map(|origin| origin.fingerprint);

        assert_eq!(fingerprint(1, failing(libc::EMFILE)), None, "the file will be read later");
        let real = Origin::unique();
        assert_eq!(fingerprint(1, Ok(real.clone())), Some(real.fingerprint));
        assert_eq!(fingerprint(1, failing(libc::ENOENT)), Some(real.fingerprint));

        let made_up = fingerprint(2, failing(libc::EIO));
        assert!(made_up.is_some_and(|it| it != real.fingerprint));
        assert_eq!(fingerprint(2, failing(libc::ENOENT)), made_up);
    }
}
