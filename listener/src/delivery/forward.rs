//! Delivery for a host that forwards its data to gateways.
//!
//! A segment is sent in the journal's own encoding, packed into an envelope (see `journal::envelope`). The host decodes
//! a segment only if a gateway cannot decode it, or counts a different number of messages.
//!
//! The `Outbox` holds the journal's sealed segments, and knows how many messages were counted in each (`expected`). A
//! segment is acknowledged there once the host is done with it. If the gateways refuse the segment permanently, or some
//! of its messages are unreadable, the segment is first set aside.
//!
//! `send` packs the envelope, and `offer` retries that envelope. The envelope includes the host's name and the number
//! of messages, so `send` packs it again if either changes.
use super::store::history;
use super::{
    BACKOFF, Delivery, SinkStates, blocking, handle_read_error, record_attempt, set_aside, set_aside_unreadable, wait,
};
use crate::journal::envelope;
use crate::pipeline::{Outbox, Syncer};
use bytes::Bytes;
use metlog_runtime::backoff::Backoff;
use metlog_runtime::budget::Use;
use metlog_sink::forward::protocol::Kind;
use metlog_sink::forward::{Forward, NAME};
use metlog_sink::parquet::History;
use metlog_sink::{Receipt, SinkError};
use std::io;
use std::sync::Arc;

/// Forwards the next sealed segment.
pub(super) async fn segment(
    outbox: &Arc<Outbox>,
    syncer: &Arc<Syncer>,
    sink: &mut Forward,
    states: &SinkStates,
) -> io::Result<Delivery> {
    let Some(number) = outbox.next_segment(NAME) else { return Ok(Delivery::Idle) };
    let expected = outbox.expected(number);
    let (is_refused, unreadable) = match send(outbox, syncer, number, sink, states).await {
        Ok(Ok(stored)) => (false, expected.saturating_sub(stored)),
        Ok(Err(error)) => {
            set_aside(outbox, number, NAME, expected, &format!("every gateway refused it: {error}"))?;
            (true, 0)
        }
        Err(error) => return handle_read_error(outbox, NAME, number, error).await,
    };
    set_aside_unreadable(outbox, number, NAME, unreadable, states)?;
    blocking(outbox, move |outbox| outbox.acknowledge(NAME, number, is_refused, unreadable)).await?;
    Ok(Delivery::Progressed)
}

/// Retries until a gateway has stored the segment, and returns the number of messages stored. The outer error means
/// that the journal cannot be read, and the inner one that the gateways refused the segment permanently.
async fn send(
    outbox: &Arc<Outbox>,
    syncer: &Arc<Syncer>,
    number: u64,
    sink: &mut Forward,
    states: &SinkStates,
) -> io::Result<Result<u64, SinkError>> {
    // Every start and stop seals a segment, often an empty one, which must not make the listener wait for a gateway.
    if outbox.has_no_rows(number) {
        return Ok(Ok(0));
    }
    let messages = outbox.expected(number);
    let mut attempts = Attempts { number, messages, is_recounted: false, is_renamed: false, backoff: BACKOFF };
    loop {
        let syncer = syncer.clone();
        let messages = attempts.messages;
        let history = history(sink.owner(), number);
        let packed = blocking(outbox, move |outbox| pack(outbox, &syncer, number, messages, history));
        let envelope = Bytes::from(packed.await?);
        match offer(outbox, envelope, &mut attempts, sink, states).await? {
            Offered::Stored => return Ok(Ok(messages)),
            Offered::Unstorable(error) => return Ok(Err(error)),
            Offered::Outdated => {}
        }
    }
}

/// The state of one segment's delivery, which is kept when the segment is packed again.
struct Attempts {
    /// The segment's number.
    number: u64,
    /// The number of messages that the envelope declares.
    messages: u64,
    /// True once the host has counted the messages again, which it does at most once.
    is_recounted: bool,
    /// True once the listener has taken a new name for this segment.
    is_renamed: bool,
    backoff: Backoff,
}

/// The outcome of sending an envelope.
enum Offered {
    Stored,
    /// Every gateway has refused the segment permanently.
    Unstorable(SinkError),
    /// The listener's name or the message count has changed, so the segment must be packed again.
    Outdated,
}

/// Sends one envelope, and retries for as long as the same envelope may still succeed.
async fn offer(
    outbox: &Arc<Outbox>,
    envelope: Bytes,
    attempts: &mut Attempts,
    sink: &mut Forward,
    states: &SinkStates,
) -> io::Result<Offered> {
    let Attempts { number, messages, .. } = *attempts;
    let _charged = outbox.config().budget.charge(Use::Sinks, envelope.len() as u64);
    // `refused.kinds` has the reasons of the gateways that were tried.
    while let Err(refused) = sink.send(envelope.clone(), messages).await {
        // Another copy of the data directory has used this segment's number, so take a new name. Rename only once: the
        // new name is random, so a second refusal must have another cause.
        if refused.kinds.contains(&Kind::Reused) && !attempts.is_renamed {
            match sink.rename(outbox.active_segment()).await {
                Ok(name) => {
                    outbox.rename(name);
                    attempts.is_renamed = true;
                    return Ok(Offered::Outdated);
                }
                Err(error) => tracing::error!("{NAME}: cannot take a new name: {error}"),
            }
        }
        // Either this host cannot decode some records either, or the gateway is too old or too small. Only the former,
        // which a local recount shows, justifies sending the segment without some of its messages.
        let is_undecoded = refused.kinds.iter().any(|kind| matches!(kind, Kind::Undecodable | Kind::TooLarge));
        if is_undecoded && !attempts.is_recounted {
            attempts.is_recounted = true;
            attempts.messages = blocking(outbox, move |outbox| outbox.recount(number)).await?;
            if attempts.messages != messages {
                return Ok(Offered::Outdated);
            }
        }
        // A gateway that can decode a record which this host leaves out may agree with neither of the host's counts.
        let is_partial = messages != outbox.expected(number);
        if refused.kinds.iter().all(|kind| *kind == Kind::Unstorable || (is_partial && *kind == Kind::Undecodable)) {
            let error = SinkError::set_aside(refused);
            record_attempt(states, NAME, &Err(error.clone()));
            return Ok(Offered::Unstorable(error));
        }
        let error = SinkError::retry(refused);
        record_attempt(states, NAME, &Err(error.clone()));
        wait(&mut attempts.backoff, &error).await;
    }
    record_attempt(states, NAME, &Ok(Receipt { written: messages, set_aside: 0 }));
    // A checkpoint says how far the log files were read, so that a restored host does not send their lines again.
    if let Some(checkpoint) = blocking(outbox, move |outbox| Ok(outbox.checkpoints.for_segment(number))).await? {
        sink.save_checkpoint(checkpoint).await;
    }
    Ok(Offered::Stored)
}

/// Syncs a sealed segment, and builds its envelope. `history` tells the store whether the segment began under a former
/// name of this host.
///
/// A gateway may finish an attempt after the host has restarted and sent the segment again, so both attempts must have
/// the same content. Without the sync, a power cut could change where the segment ends.
pub(crate) fn pack(
    outbox: &Outbox,
    syncer: &Syncer,
    number: u64,
    messages: u64,
    history: History,
) -> io::Result<Vec<u8>> {
    // Ignore a failed sync: it is reported elsewhere, and makes it more urgent to get the segment off this disk.
    syncer.sync();
    envelope::pack(&outbox.cold(number)?, &outbox.stored_name(), messages, history)
}
