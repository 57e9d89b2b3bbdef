//! Runs one round after another, and decides what the outcome of each means for its parts.
use super::Queue;
use super::label::Stage;
use super::round::{CLOSED_EARLY, Round, failed, stalled};
use super::witness::Witness;
use crate::graphite::config::Protocol;
use crate::graphite::points::{from_plaintext, pickles};
use crate::{Receipt, SinkError};
use metlog_runtime::backoff::Backoff;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep, sleep_until, timeout};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// The most that a round sends at a time of new lines, and also of those that it sends again.
const ROUND_BYTES_MAX: u64 = 256 << 20;
/// Each failure halves what a round sends again, down to this. A struggling carbon is thus not buried in repeats.
const RESEND_BYTES_MIN: u64 = 32 << 10;
/// Each success multiplies it by this.
const RESEND_GROWTH: u64 = 16;
/// A receiver that has never confirmed a round is no longer waited for once it is this late.
const SILENT_AFTER: Duration = Duration::from_secs(3);
/// How often a receiver is checked while it confirms nothing.
const CHECK_EVERY: Duration = Duration::from_secs(10);

pub type Report<'r> = &'r (dyn Fn(Result<Receipt, SinkError>) + Send + Sync);

/// Delivers what is queued, for ever. The first round begins at once, to learn what kind of receiver there is.
pub async fn deliver(queue: &Queue, report: Report<'_>) {
    let fail = |error: SinkError| {
        tracing::warn!("graphite is not available and will be retried: {error}");
        queue.spool.parts().note_failure();
        queue.failed_at.store(chrono::Utc::now().timestamp(), Ordering::Relaxed);
        report(Err(error));
    };
    let resend_bytes_max = RESEND_BYTES_MIN * RESEND_GROWTH;
    let mut delivery = Delivery { queue, report, fail: &fail, round: 0, bytes: 0, resend_bytes_max, witness: None };
    let mut backoff = BACKOFF;
    loop {
        match delivery.run_round().await {
            Ok(()) => {
                backoff.reset();
                delivery.resend_bytes_max = (delivery.resend_bytes_max * RESEND_GROWTH).min(ROUND_BYTES_MAX);
            }
            Err(error) => {
                // With the last witness still there, it was only connecting that failed.
                if delivery.witness.is_none() {
                    delivery.note_break().await;
                }
                fail(error);
                if delivery.bytes > 0 {
                    delivery.resend_bytes_max =
                        (delivery.resend_bytes_max.min(delivery.bytes) / 2).max(RESEND_BYTES_MIN);
                }
                // Jittered, so that many listeners do not retry at once.
                sleep(backoff.next_wait().mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
            }
        }
        delivery.wait_for_work().await;
    }
}

struct Delivery<'d> {
    queue: &'d Queue,
    report: Report<'d>,
    fail: &'d (dyn Fn(SinkError) + Sync),
    /// The number of the current round.
    round: u64,
    /// What it has sent.
    bytes: u64,
    resend_bytes_max: u64,
    /// That of the last round. Until the next one, it shows whether carbon restarts.
    witness: Option<Witness>,
}

impl Delivery<'_> {
    async fn wait_for_work(&mut self) {
        let queue = self.queue;
        let work = || async {
            while !queue.spool.parts().needs_round() {
                queue.changed.notified().await;
            }
        };
        let Some(witness) = &mut self.witness else {
            // Nothing was confirmed, and that may change even if no window comes.
            let _ = timeout(CHECK_EVERY, work()).await;
            return;
        };
        tokio::select! {
            biased;
            () = witness.closed() => (),
            () = work() => return,
        }
        self.witness = None;
        self.note_break().await;
        work().await;
    }

    /// A receipt counts only if the witness lasts until `confirm_after` has passed. That exposes a proxy which cannot
    /// reach carbon, even if it answers the end of a connection by itself.
    async fn run_round(&mut self) -> Result<(), SinkError> {
        let Queue { config, confirm_after, spool, connected, .. } = self.queue;
        self.round += 1;
        self.bytes = 0;
        let has_confirmed = spool.parts().has_confirmed;
        // If no round has succeeded yet, an idle timeout may be cutting them short, so this one ends early.
        let length = if has_confirmed || self.round == 1 { *confirm_after } else { Duration::ZERO };
        let round = Round::open(config, length, self.fail).await;
        connected.send_replace(Some(round.as_ref().map(|_| ()).map_err(SinkError::clone)));
        let mut round = round?;
        self.witness = None;
        let end = Instant::now() + *confirm_after;
        let Some(mut witness) = self.send_until_answered(&mut round, end).await? else { return Ok(()) };
        round.confirm(&mut witness).await?;
        if witness.lasts_until(end).await {
            self.witness = Some(witness);
            self.settle(Stage::Read).await
        } else if has_confirmed {
            Err(failed(config, CLOSED_EARLY))
        } else {
            self.settle(Stage::Written).await
        }
    }

    /// Sends parts as they come, until the receiver is ready to confirm them; `None` if its name has moved meanwhile.
    async fn send_until_answered(&mut self, round: &mut Round<'_>, end: Instant) -> Result<Option<Witness>, SinkError> {
        let Queue { config, spool, changed, .. } = self.queue;
        let has_confirmed = spool.parts().has_confirmed;
        let mut check_at = end + if has_confirmed { config.write_timeout } else { SILENT_AFTER };
        let mut is_silent = false;
        let again = spool.parts().to_resend(self.round, self.resend_bytes_max);
        self.send(round, again).await?;
        loop {
            let new = spool.parts().unsent(ROUND_BYTES_MAX);
            self.send(round, new).await?;
            if is_silent {
                let again = spool.parts().to_resend(self.round, ROUND_BYTES_MAX);
                self.send(round, again).await?;
                self.settle(Stage::Written).await?;
            }
            tokio::select! {
                biased;
                witness = round.witness() => return witness.map(Some),
                () = sleep_until(check_at) => (),
                () = changed.notified() => continue,
            }
            if round.has_moved().await {
                return Ok(None);
            }
            if has_confirmed {
                (self.fail)(stalled(config, config.write_timeout));
            } else {
                is_silent = true;
                round.watch_host();
            }
            check_at = Instant::now() + CHECK_EVERY;
        }
    }

    async fn send(&mut self, round: &mut Round<'_>, ids: Vec<u64>) -> Result<(), SinkError> {
        let queue = self.queue;
        let protocol = queue.config.protocol;
        // The queue holds lines in either case, so a wrong `protocol` can be corrected while windows are waiting.
        let encode = move |lines: Vec<u8>| match protocol {
            Protocol::Plaintext => lines,
            Protocol::Pickle => pickles(&from_plaintext(&lines)),
        };
        for id in ids {
            let Some(bytes) = queue.blocking(move |spool| Ok(spool.lines(id)?.map(encode))).await? else { continue };
            queue.spool.parts().note_sent(id, self.round);
            self.bytes += bytes.len() as u64;
            round.write(&bytes).await?;
        }
        Ok(())
    }

    /// Counts what this round has sent as delivered.
    async fn settle(&self, stage: Stage) -> Result<(), SinkError> {
        let ids = self.queue.spool.parts().to_settle(self.round, stage);
        let is_news = !ids.is_empty() || self.queue.spool.parts().is_failing;
        let written = self.queue.blocking(move |spool| Ok(spool.settle(&ids, stage, SystemTime::now()))).await?;
        if is_news {
            (self.report)(Ok(Receipt { written, set_aside: 0 }));
        }
        Ok(())
    }

    async fn note_break(&self) {
        let round = self.round;
        let noting = self.queue.blocking(move |spool| {
            spool.note_break(round, SystemTime::now());
            Ok(())
        });
        let _ = noting.await;
    }
}
