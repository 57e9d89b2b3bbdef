//! Keeps a listener's announcement up to date, with few writes to the store.
//!
//! The announcement has the listener's address, the time of its oldest unstored row, its profile, and its *report* (how
//! many rows it has received and stored).
//!
//! The announcement is rewritten:
//!
//! - within a second if the listener's name or profile changes, it has completed a [flush](metlog_store::flush), or a
//!   row arrives that is older than the announced time;
//! - every few seconds if the listener could have a [rival](crate::rival);
//! - after the announce interval if the listener's report has changed;
//! - otherwise after a third of `gone_after`, as a heartbeat. `gone_after` is the silence after which the others
//!   consider a listener gone.
use crate::announcement::{self, Announcement, now};
use crate::config::Config;
use crate::member::Member;
use crate::rival;
use crate::trust::HOST;
use arrow::array::AsArray;
use arrow::datatypes::TimestampMicrosecondType;
use futures::TryStreamExt;
use metlog_model::fleet::{ANNOUNCEMENTS, LATENESS_MICROS};
use metlog_model::time::TIMESTAMP_MIN;
use metlog_read::HotRows;
use metlog_runtime::outage::Outage;
use metlog_store::flush::{FlushRequest, FlushStatus};
use metlog_store::{REWRITE_PAUSE, Store};
use object_store::ObjectStoreExt;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

/// How often the listener is checked for rows that are older than its announcement says.
const TICK: Duration = Duration::from_secs(1);
/// The default announce intervals: for a local directory, where writes are free, and for a remote store.
const INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// How often a listener that has peers looks whether it still has them.
const PEERS_INTERVAL: Duration = Duration::from_hours(1);
/// The longest wait after a failed write.
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// The longest wait for the first announcement, so that the store cannot hold up a start.
const START_WAIT: Duration = Duration::from_secs(1);
/// The longest wait for the final announcement, so that the store cannot hold up a stop.
const STOP_WAIT: Duration = Duration::from_secs(5);
/// How often the final announcement is tried within `STOP_WAIT`.
const STOP_ATTEMPTS: usize = 3;

/// The background task that announces a listener, until this value is stopped or dropped.
pub struct Announcer {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Announcer {
    /// Starts announcing. Waits briefly for the first announcement, but succeeds even if the store is unavailable.
    pub async fn start(member: Arc<Member>, store: Store, config: &Config) -> Announcer {
        // With three heartbeats per `gone_after`, two can fail before the listener counts as gone.
        let heartbeat = config.gone_after / 3;
        let usual = if store.folder.is_some() { INTERVALS.0 } else { INTERVALS.1 };
        let interval = config.announce_interval.unwrap_or(usual).min(heartbeat);
        let sweep = delete_expired(store.clone());
        let poll_interval = usual.min(interval);
        let peers = watch_peers(Arc::clone(&member), store.clone(), usual, config.gone_after);
        let (completions, flush) = watch::channel(FlushStatus::new(poll_interval, member.local.window_length()));
        let flushes = flush_on_request(Arc::clone(&member), store.clone(), poll_interval, completions);
        let name = member.name();
        let mut writer = Writer {
            member,
            name,
            store,
            interval,
            heartbeat,
            flush,
            last: None,
            oldest: i64::MAX,
            outage: Outage::default(),
        };
        let (stop, mut stopped) = oneshot::channel();
        let (started, has_started) = oneshot::channel();
        let task = tokio::spawn(async move {
            let mut wait = writer.step(false).await;
            let _ = started.send(());
            tokio::spawn(sweep);
            // The set ends its tasks when it is dropped.
            let mut tasks = JoinSet::new();
            tasks.spawn(flushes);
            tasks.spawn(peers);
            loop {
                tokio::select! {
                    () = sleep(wait) => wait = writer.step(false).await,
                    stopped = &mut stopped => {
                        if stopped.is_ok() {
                            writer.announce_stop().await;
                        }
                        return;
                    }
                }
            }
        });
        let _ = timeout(START_WAIT, has_started).await;
        Announcer { stop, task }
    }

    /// Announces that the listener has stopped, with its final counts of rows.
    pub async fn stop(self) {
        let _ = self.stop.send(());
        if timeout(STOP_WAIT, self.task).await.is_err() {
            tracing::warn!("the store is not responding, so peers will report this listener as down");
        }
    }
}

struct Writer {
    member: Arc<Member>,
    /// The name that the listener is announced under.
    name: String,
    store: Store,
    interval: Duration,
    heartbeat: Duration,
    flush: watch::Receiver<FlushStatus>,
    last: Option<(Instant, Announcement)>,
    /// The time of the oldest unstored row seen since the last announcement. The next announcement includes it, so that
    /// queries for earlier times can skip this listener. The time is kept even if that row is stored by now: late rows
    /// tend to keep coming, and each would otherwise be older than the announced time and force another write.
    oldest: i64,
    outage: Outage,
}

impl Writer {
    /// Writes the announcement if one is due, and returns how long to wait before the next step.
    async fn step(&mut self, stopped: bool) -> Duration {
        match self.announce_if_due(stopped).await {
            Ok(()) => self.outage.end("this listener is announced in the warehouse again"),
            Err(error) => self
                .outage
                .fail(format_args!("cannot announce this listener in `{ANNOUNCEMENTS}` of the warehouse: {error}")),
        }
        self.interval.min(if self.outage.is_ongoing() { RETRY_AFTER } else { TICK })
    }

    /// Writes the final announcement, with retries. If it is lost, no later one follows, and peers report the listener
    /// as down.
    async fn announce_stop(&mut self) {
        for _ in 1..STOP_ATTEMPTS {
            if self.announce_if_due(true).await.is_ok() {
                return;
            }
            sleep(REWRITE_PAUSE).await;
        }
        self.step(true).await;
    }

    /// Deletes the announcement under the listener's former name, which would look like a listener that is down. The
    /// object is kept if another process has since announced itself under that name.
    async fn withdraw(&self) {
        if let Ok((found, object)) = Announcement::read(&self.store, &self.name).await
            && found.instance == self.member.instance
            && let Err(error) = self.store.objects.delete(&object.location).await
        {
            tracing::warn!("cannot delete this listener's announcement under its former name: {error}");
        }
    }

    async fn announce_if_due(&mut self, stopped: bool) -> io::Result<()> {
        let (rows, report) = self.member.observe().await.map_err(io::Error::other)?;
        let oldest = oldest(&rows);
        let name = rows.listener.to_string();
        drop(rows);
        if name != self.name {
            self.withdraw().await;
            self.name.clone_from(&name);
            self.last = None;
        }
        self.oldest = self.oldest.min(oldest);
        let profile = self.member.profile();
        // In this order, the remains are not older than the completed flush.
        let mut flush = self.flush.borrow().clone();
        flush.remains = self.member.local.remains(stopped);
        let may_have_rivals = profile.as_ref().and_then(|it| it.carbon.as_ref()).is_some_and(|it| it.is_for_one_host());
        let is_due = self.last.as_ref().is_none_or(|(at, last)| {
            let wait = if last.report == report { self.heartbeat } else { self.interval };
            let wait = if may_have_rivals { wait.min(rival::HEARTBEAT) } else { wait };
            let has_changed = last.profile != profile || last.flush.as_ref().is_none_or(|last| flush.outdates(last));
            stopped || oldest < last.oldest || has_changed || at.elapsed() >= wait
        });
        if !is_due {
            return Ok(());
        }
        let announcement = Announcement {
            name,
            instance: self.member.instance.clone(),
            address: self.member.address,
            host: HOST.clone(),
            oldest: self.oldest.min(now() - LATENESS_MICROS),
            stopped,
            written_at: Some(now()),
            verifies_signatures: true,
            overdue_seconds: None,
            profile,
            flush: Some(flush),
            report,
        };
        // A write that fails may still have reached the store, so the store's content would then be unknown. Forget the
        // last announcement until the write has succeeded, which makes the next step write again.
        self.last = None;
        let started = Instant::now();
        announcement.write(&self.store).await?;
        self.last = Some((started, announcement));
        self.oldest = oldest;
        Ok(())
    }
}

/// Looks for a request for a flush at every `interval` and when woken, and records in `status` each that it completes.
async fn flush_on_request(member: Arc<Member>, store: Store, interval: Duration, status: watch::Sender<FlushStatus>) {
    loop {
        // A failure needs no report here, since the erasure that waits names this listener.
        let request = FlushRequest::read(&store).await.ok().flatten();
        if let Some(request) = request.filter(|request| status.borrow().lacks(request)) {
            member.local.flush(&request).await;
            status.send_modify(|status| status.completed = Some(request.id));
        }
        let _ = timeout(interval, member.wake.notified()).await;
    }
}

/// Keeps telling the listener whether another one has announced itself within `gone_after`. While it is alone, it
/// looks at every `interval`, since it would count the datagrams that a new peer has received as lost.
async fn watch_peers(member: Arc<Member>, store: Store, interval: Duration, gone_after: Duration) {
    loop {
        let own = member.name();
        let since = now().saturating_sub(i64::try_from(gone_after.as_micros()).unwrap_or(i64::MAX));
        let is_peer = |object| {
            let is_other = announcement::name_of(&store, &object).is_some_and(|name| name != own);
            std::future::ready(is_other && announcement::written_at(&object) >= since)
        };
        let has_peers = store.objects.list(Some(&store.path(ANNOUNCEMENTS))).try_any(is_peer).await.ok();
        // The announcer reports a failing store.
        if let Some(has_peers) = has_peers {
            member.local.set_has_peers(has_peers);
        }

        sleep(if has_peers == Some(true) { PEERS_INTERVAL } else { interval }).await;
    }
}

/// Returns a lower bound on the times of the rows, or `i64::MAX` if there are no rows.
fn oldest(rows: &HotRows) -> i64 {
    // `cold` lists the local files of unstored rows that are no longer in memory. The times of these rows are unknown
    // without decoding the files, so assume the earliest.
    if !rows.cold.is_empty() {
        return TIMESTAMP_MIN;
    }
    let batches = rows.batches.iter().flat_map(|(table, batches)| batches.iter().map(move |batch| (table, batch)));
    let times = batches.filter_map(|(table, batch)| batch.column_by_name(table.definition().time));
    let times = times.filter_map(|times| times.as_primitive_opt::<TimestampMicrosecondType>());
    times.filter_map(arrow::compute::min).min().unwrap_or(i64::MAX)
}

/// Deletes expired announcements. Otherwise, short-lived hosts would make every listing longer. That of a listener which
/// may have rows stays, so that erasures name it. The caller ignores failures, since a listener may lack the permission
/// to delete.
async fn delete_expired(store: Store) -> object_store::Result<()> {
    let mut objects = store.objects.list(Some(&store.path(ANNOUNCEMENTS)));
    while let Some(object) = objects.try_next().await? {
        if let Some(name) = announcement::name_of(&store, &object)
            && announcement::is_expired(announcement::written_at(&object))
            && Announcement::read(&store, name).await.is_ok_and(|(found, _)| !found.may_have_rows())
        {
            store.objects.delete(&object.location).await?;
        }
    }
    Ok(())
}
