//! Intake for requests that get a response. Many requests run at once, and each is answered once its data is on disk.
//!
//! 1. `Submit::begin` reserves a `Room`: memory that counts both against a limit for all requests, and against the
//!    budget of the whole process. The handler grows the `Room` as it reads the body, and then *charges* it with
//!    what the body will decode to.
//! 2. An `append_*` method writes the request to the journal. In each, `code` names the format, `source` is the
//!    sender's address, and `trust` says whether the sender must sign its messages if keys are configured.
//! 3. A `run_*` method runs step 2 on a thread that may block, and then waits until the journal is synced.
//!    One sync serves all waiting requests.
//!
//! The `submit*` methods combine steps 2 and 3. `submit` and `submit_authorised` take separate items, and report
//! rejections by index. `submit_whole` and `submit_request` take one body, and count rejections by reason.
//!
//! A request that cannot be accepted now is refused with a retry delay. The submodules hold shared state: `uploads`
//! limits the memory of unfinished bodies, `turns` queues requests that wait for memory, `storing` lets requests wait
//! for the store, and `refusals` counts and logs the requests that were refused.
mod refusals;
mod storing;
pub(super) mod turns;
pub(super) mod uploads;

use super::cors::Origins;
use super::failure::{Failure, Unavailable};
use super::former::FormerFields;
use crate::config::Options;
use crate::config::scale::{DECODED_BYTES_MAX, decoded_bytes_max, is_small, scaled};
use crate::ledger::Totals;
use crate::pipeline::{Contents, DroppedSeries, Ingest, IngestOutcome, Inlet, Pipeline, Source, Syncer, Trust};
use crate::retries::{DUPLICATE, Shipment};
use crate::sampling::Sampling;
use axum::Router;
use metlog_runtime::budget::{Reservation, Use};
use refusals::Refusals;
use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storing::Storing;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use turns::Turns;
use uploads::Uploads;

/// Maximum total bytes of concurrent requests.
const BYTES_MAX: usize = 64 << 20;
/// One request counts as at most this much of [`BYTES_MAX`], so that a large one need not wait for all others to end.
const ONE_REQUEST_BYTES_MAX: usize = BYTES_MAX / 4 * 3;
/// Maximum item size in [`Submit::submit`]: what a datagram can carry.
const ITEM_BYTES_MAX: usize = 65_536;
/// The rejection reason for an item that is longer than [`ITEM_BYTES_MAX`].
pub(super) const TOO_LONG: &str = "message_too_long";
/// Pipeline workers that serve requests in parallel.
pub(crate) const WORKERS: usize = 2;
/// Requests are journaled on at most two threads per core, or this many if that is more. Each thread keeps memory of
/// its own, and more threads would only wait for the workers.
const THREADS_MIN: usize = 8;
/// Retry delay if there are too many concurrent requests.
pub(super) const BUSY_WAIT: Duration = Duration::from_secs(1);
/// The refusal when the journal is full or the disk refuses writes.
const FULL: Unavailable = Unavailable::Full(Duration::from_secs(10));

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Submitted {
    /// The number of items that are on disk.
    pub accepted: u64,
    /// Rejected items: 0-based index and reason.
    pub rejected: Vec<(usize, &'static str)>,
}

/// The result of an append. `outcome` may be reported to the sender once the journal is synced up to `position`.
#[derive(Debug)]
pub(super) struct Appended<T> {
    outcome: T,
    /// `None` if nothing was journaled.
    position: Option<u64>,
    /// The statsd window that may hold values from the request. The store has those only after the window has closed.
    window: Option<u64>,
}

impl<T> Appended<T> {
    fn new(outcome: IngestOutcome, report: impl FnOnce(Contents) -> T) -> Result<Appended<T>, Unavailable> {
        match outcome {
            IngestOutcome::Journaled { position, contents } => {
                Ok(Appended { window: contents.window, outcome: report(contents), position: Some(position) })
            }
            IngestOutcome::NothingToJournal(contents) => {
                Ok(Appended { outcome: report(contents), position: None, window: None })
            }
            IngestOutcome::Dropped | IngestOutcome::TryAgain => Err(FULL),
        }
    }
}

/// The counts of accepted and rejected items of a request that was journaled in one piece, and is on disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Whole {
    /// Number of items accepted.
    pub accepted: u64,
    /// Rejected items, by reason.
    pub rejected: Vec<(Cow<'static, str>, u64)>,
}

/// A request's memory reservation, released on drop.
#[derive(Debug)]
pub struct Room {
    submit: Submit,
    /// The request's share of [`BYTES_MAX`], one permit per byte. `reservation` charges the process's budget too.
    permit: OwnedSemaphorePermit,
    reservation: Reservation,
}

impl Room {
    /// Grows the room by the memory that decoding a request's datagrams will take, before they are journaled. `code`
    /// names their format. Fails with `TooMany` if the rows can never fit, and with `Busy` if not now.
    pub(super) fn charge<'d>(
        &mut self,
        code: u8,
        datagrams: impl Iterator<Item = &'d [u8]> + Clone,
    ) -> Result<(), Failure> {
        let Submit { ingest, input, .. } = &self.submit;
        let bytes_max = decoded_bytes_max(ingest.budget());
        let decoded_bytes = ingest.decoded_bytes(*input, code, datagrams.clone(), bytes_max);
        if decoded_bytes > bytes_max {
            let origin = if (bytes_max as u64) < DECODED_BYTES_MAX { ", a quarter of `limits.memory`" } else { "" };
            return Err(Failure::TooMany(format!(
                "the request would take {} MiB once decoded, and the limit is {} MiB{origin}: send less at a time",
                decoded_bytes.div_ceil(1 << 20),
                bytes_max >> 20
            )));
        }
        // A request at the limit takes all of a small listener's memory for requests, and so runs alone.
        let request_bytes: usize = datagrams.map(<[u8]>::len).sum();
        self.grow((request_bytes + decoded_bytes).min(bytes_max))
    }

    /// Grows the room to `bytes` in total. Fails with `OverBudget` if that can never fit, and with `Busy` if not now.
    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), Failure> {
        let budget = self.submit.ingest.budget();
        let bytes_max = self.submit.bytes_max();
        // With a small memory budget, a request needs a permit for each of its bytes. With a larger budget, a request
        // may exceed its permits, as long as `reservation` can grow.
        if is_small(budget) && bytes > bytes_max {
            return Err(Failure::OverBudget);
        }
        let permits = if is_small(budget) { bytes } else { bytes.min(ONE_REQUEST_BYTES_MAX) };
        let missing_permits = permits.saturating_sub(self.permit.num_permits());
        if missing_permits > 0 {
            self.permit.merge(self.submit.permit(missing_permits)?);
        }
        if !self.reservation.grow(bytes as u64) {
            return Err(Unavailable::Busy(BUSY_WAIT).into());
        }
        Ok(())
    }
}

/// A handle for submitting requests. Clones share state.
#[derive(Debug, Clone)]
pub struct Submit {
    pub(super) ingest: Arc<Ingest>,
    syncer: Arc<Syncer>,
    /// Set if requests are answered only once the store has their rows.
    storing: Option<Arc<Storing>>,
    /// The first worker that serves requests.
    first_worker: usize,
    next_worker: Arc<AtomicUsize>,
    /// The input's key in `[listener]`, which selects its constant fields.
    input: Option<&'static str>,
    /// If set, the constant fields to use in place of the currently configured ones.
    constants: Option<Arc<[(String, String)]>>,
    /// One permit for each byte that concurrent requests may use.
    memory: Arc<Semaphore>,
    /// One permit for each thread that may journal requests.
    threads: Arc<Semaphore>,
    pub(super) uploads: Arc<Uploads>,
    pub(super) turns: Arc<Turns>,
    refusals: Arc<Refusals>,
    pub(super) former_fields: Arc<FormerFields>,
    /// Set once the listener stops accepting requests.
    end: Arc<AtomicBool>,
    sampling: Arc<Sampling>,
    /// The read API served at the addresses that Zipkin clients send to.
    reads: Arc<OnceLock<Router>>,
    /// The origins of the web pages that may send spans, logs and metrics.
    pub(super) cors_origins: Origins,
}

impl Submit {
    pub(crate) fn new(
        pipeline: &Arc<Pipeline>,
        first_worker: usize,
        end: Arc<AtomicBool>,
        sampling: Arc<Sampling>,
        options: &Options,
    ) -> Submit {
        let bytes_max = scaled(&pipeline.config.budget, BYTES_MAX);
        let memory = Arc::new(Semaphore::new(bytes_max));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = if is_small(&pipeline.config.budget) { WORKERS } else { (2 * cores).max(THREADS_MIN) };
        Submit {
            ingest: pipeline.ingest.clone(),
            syncer: pipeline.syncer.clone(),
            storing: options.acknowledges_stored.then(|| Arc::new(Storing::new(pipeline.clone()))),
            first_worker,
            next_worker: Arc::default(),
            input: None,
            constants: None,
            memory,
            threads: Arc::new(Semaphore::new(threads)),
            uploads: Arc::new(Uploads::new(bytes_max)),
            turns: Arc::new(Turns::new(bytes_max)),
            refusals: Arc::default(),
            former_fields: Arc::default(),
            end,
            sampling,
            reads: Arc::default(),
            cors_origins: options.cors_origins.clone().into(),
        }
    }

    /// The series of Prometheus that the rules drop on this input.
    pub(crate) fn dropped_series(&self) -> DroppedSeries {
        self.ingest.dropped_series(self.input)
    }

    /// A handle for the input with this key in `[listener]`. Rows get that input's constant fields.
    pub(crate) fn for_input(&self, key: &'static str) -> Submit {
        Submit { input: Some(key), ..self.clone() }
    }

    /// A handle that keeps the current constant fields across reloads; `None` if this handle already keeps those.
    pub(super) fn with_new_constants(&self) -> Option<Submit> {
        let checks = self.ingest.admission.current();
        let current = checks.rules.constants(self.input, &[]);
        let is_new = self.constants.as_deref() != Some(&*current);
        is_new.then(|| Submit { constants: Some(Arc::from(&*current)), ..self.clone() })
    }

    /// The Zipkin read API for the intake addresses; `None` until it is installed.
    pub fn reads(&self) -> Option<&Router> {
        self.reads.get()
    }

    /// Installs the Zipkin read API. Only the first call has any effect.
    pub(crate) fn serve_reads(&self, routes: Router) {
        let _ = self.reads.set(routes);
    }

    /// Journals the items, and returns once they are on disk. Either all valid items are accepted or none. `code`
    /// identifies the items' format in the journal; `room` is released once the outcome is known.
    ///
    /// # Errors
    /// [`Unavailable`], in which case nothing from the request is counted, unless its sync failed.
    pub async fn submit(
        &self,
        code: u8,
        items: Vec<Vec<u8>>,
        source: Source,
        room: Room,
    ) -> Result<Submitted, Unavailable> {
        let append = move |this: &Submit, _: &mut Room| this.append_fitting(code, &items, source, Trust::Signature);
        self.run_until_synced(room, append).await
    }

    /// Journals the items of a sender that needs no signature, and returns once they are on disk.
    ///
    /// # Errors
    /// [`Unavailable`], in which case nothing from the request is counted, unless its sync failed.
    pub async fn submit_authorised(
        &self,
        code: u8,
        items: Vec<Vec<u8>>,
        source: Source,
        room: Room,
    ) -> Result<Submitted, Unavailable> {
        let append = move |this: &Submit, _: &mut Room| this.append_fitting(code, &items, source, Trust::Authorised);
        self.run_until_synced(room, append).await
    }

    /// Appends the items of at most [`ITEM_BYTES_MAX`] as one record, and rejects the longer ones.
    pub(super) fn append_fitting(
        &self,
        code: u8,
        items: &[Vec<u8>],
        source: Source,
        trust: Trust,
    ) -> Result<Appended<Submitted>, Unavailable> {
        let (too_long, fitting): (Vec<_>, Vec<_>) = (0..items.len()).partition(|at| items[*at].len() > ITEM_BYTES_MAX);
        let mut appended = self.append_items(code, fitting.iter().map(|at| items[*at].as_slice()), source, trust)?;
        let rejected = &mut appended.outcome.rejected;
        // Convert positions among the fitting items to positions in the request.
        for (index, _) in rejected.iter_mut() {
            *index = fitting[*index];
        }
        for index in too_long {
            self.refuse(TOO_LONG, source, &items[index]);
            rejected.push((index, TOO_LONG));
        }
        rejected.sort_unstable();
        Ok(appended)
    }

    /// Runs `append` for a network request. Waits for the sync, and also for the store if that is configured.
    pub(super) async fn run_and_confirm<T: Send + 'static>(
        &self,
        room: Room,
        append: impl FnOnce(&Submit, &mut Room) -> Result<Appended<T>, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        if self.storing.as_ref().is_some_and(|storing| storing.is_stalled()) {
            return Err(Failure::NotStoring);
        }
        let (Appended { outcome, position, window }, mut room) =
            self.run_keeping_room(room, append, || Failure::NotSynced).await?;
        let (Some(storing), Some(position)) = (&self.storing, position) else { return Ok(outcome) };
        // Free the request's memory for others, but keep one permit so that a stop still waits for the response.
        let _in_flight = room.permit.split(1);
        drop(room);
        if storing.wait(position, window).await { Ok(outcome) } else { Err(Failure::NotStoring) }
    }

    /// Runs `append`, a closure that ends with an `append_*` method, and returns its outcome once that is on disk.
    pub(super) async fn run_until_synced<T: Send + 'static, E: From<Unavailable> + Send + 'static>(
        &self,
        room: Room,
        append: impl FnOnce(&Submit, &mut Room) -> Result<Appended<T>, E> + Send + 'static,
    ) -> Result<T, E> {
        self.run_keeping_room(room, append, || E::from(FULL)).await.map(|(appended, _)| appended.outcome)
    }

    /// Runs `append` on a thread that may block, and waits for the sync. Returns `room` too, so the caller can keep it.
    /// `not_synced` makes the error for a record that is journaled, but whose sync has failed.
    async fn run_keeping_room<T: Send + 'static, E: From<Unavailable> + Send + 'static>(
        &self,
        mut room: Room,
        append: impl FnOnce(&Submit, &mut Room) -> Result<Appended<T>, E> + Send + 'static,
        not_synced: fn() -> E,
    ) -> Result<(Appended<T>, Room), E> {
        let this = self.clone();
        let thread = self.threads.clone().acquire_owned().await.map_err(|_| Unavailable::Stopping)?;
        let work = move || {
            let appended = append(&this, &mut room);
            drop(thread);
            if let Ok(Appended { position: Some(position), .. }) = appended {
                this.syncer.sync_if_idle(position);
            }
            // Hold the reservation until the record is on disk, and while journaling even if the client disconnects,
            // because a stop waits for all reservations.
            (appended, room)
        };
        let (appended, room) = tokio::task::spawn_blocking(work).await.map_err(|_| Unavailable::Stopping)?;
        let appended = appended?;
        if let Some(position) = appended.position
            && !self.syncer.synced(position).wait().await
        {
            return Err(not_synced());
        }
        Ok((appended, room))
    }

    /// Journals a request as a whole, all or nothing, and returns once it is on disk. Rejected parts are counted and
    /// reported in the result. `make` produces the bytes to journal, on a thread that may block.
    ///
    /// # Errors
    /// The error from `make`, or [`Unavailable`]; nothing from the request is counted, unless its sync failed.
    pub async fn submit_whole<B, E>(
        &self,
        code: u8,
        source: Source,
        room: Room,
        make: impl FnOnce(&mut Room) -> Result<B, E> + Send + 'static,
    ) -> Result<Whole, E>
    where
        B: AsRef<[u8]>,
        E: From<Unavailable> + Send + 'static,
    {
        let append = move |this: &Submit, room: &mut Room| {
            let is_unique = false;
            this.append_whole(code, make(room)?.as_ref(), source, is_unique).map_err(E::from)
        };
        self.run_until_synced(room, append).await
    }

    /// Journals the bytes from `make` as a whole, and waits for the sync, and for the store if that is configured. If
    /// `is_unique` returns true for the bytes, an identical later request is a retry, and is not stored again.
    pub(super) async fn submit_request<B: AsRef<[u8]>>(
        &self,
        code: u8,
        source: Source,
        room: Room,
        is_unique: impl FnOnce(&[u8]) -> bool + Send + 'static,
        make: impl FnOnce(&mut Room) -> Result<B, Failure> + Send + 'static,
    ) -> Result<Whole, Failure> {
        let append = move |this: &Submit, room: &mut Room| {
            let request = make(room)?;
            room.charge(code, std::iter::once(request.as_ref()))?;
            this.append_whole(code, request.as_ref(), source, is_unique(request.as_ref())).map_err(Failure::from)
        };
        self.run_and_confirm(room, append).await
    }

    /// Appends a request in one piece. With `is_unique`, a copy of a recent request is not appended again.
    fn append_whole(
        &self,
        code: u8,
        request: &[u8],
        source: Source,
        is_unique: bool,
    ) -> Result<Appended<Whole>, Unavailable> {
        let outcome = if is_unique {
            self.ingest.offer_unique(self.inlet(), code, request, source)
        } else {
            self.ingest.offer(self.inlet(), code, std::iter::once((request, source)), Trust::Signature)
        };
        Appended::new(outcome, |contents| {
            let counts = with_duplicates_accepted(contents.counts);
            Whole { accepted: counts.facts, rejected: counts.rejected.into_iter().collect() }
        })
    }

    /// The sampling strategies that are served to tracing clients.
    pub(crate) fn sampling(&self) -> &Sampling {
        &self.sampling
    }

    /// Counts a request refused before any of it is journaled.
    pub fn refuse(&self, reason: &'static str, source: Source, shown: &[u8]) {
        self.ingest.reject(reason, 1, source, shown);
    }

    /// Counts messages refused before they are journaled.
    pub(crate) fn refuse_many(&self, reason: &'static str, count: u64, source: Source) {
        self.ingest.reject(reason, count, source, b"");
    }

    /// Reserves this many bytes for a request, before its body is read. The reservation can grow.
    ///
    /// # Errors
    /// [`Unavailable::Busy`] if the memory is in use, [`Unavailable::Stopping`] during shutdown.
    pub fn begin(&self, bytes: usize) -> Result<Room, Unavailable> {
        let permit = self.permit(bytes)?;
        let reservation = self.ingest.budget().reserve(Use::Requests, permit.num_permits() as u64);
        let reservation = reservation.ok_or(Unavailable::Busy(BUSY_WAIT))?;
        Ok(Room { submit: self.clone(), permit, reservation })
    }

    /// Waits until no requests are in flight, which is when all permits for memory are free.
    pub(crate) async fn finished(&self) {
        let _ = self.memory.acquire_many(self.bytes_max() as u32).await;
    }

    /// The longest body that fits in the memory for requests three times: as the body, its record and its rows.
    pub(super) fn body_bytes_max(&self) -> usize {
        self.bytes_max() / 3
    }

    /// [`BYTES_MAX`], scaled to the memory budget.
    fn bytes_max(&self) -> usize {
        scaled(self.ingest.budget(), BYTES_MAX)
    }

    /// Acquires one permit per byte, but at least one, so that [`Submit::finished`] waits for every request.
    fn permit(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Unavailable> {
        if self.end.load(Ordering::Relaxed) {
            return Err(Unavailable::Stopping);
        }
        let permits = u32::try_from(bytes.clamp(1, self.bytes_max())).unwrap_or(u32::MAX);
        self.memory.clone().try_acquire_many_owned(permits).map_err(|_| Unavailable::Busy(BUSY_WAIT))
    }

    /// Where the next request enters the pipeline: the next worker in turn, with the constant fields of this input.
    pub(super) fn inlet(&self) -> Inlet<'_> {
        let worker = self.first_worker + self.next_worker.fetch_add(1, Ordering::Relaxed) % WORKERS;
        Inlet { input: self.input, exact: self.constants.as_deref(), ..worker.into() }
    }

    /// Appends datagrams of log messages as one record, all or none. `report` builds the outcome from the counts.
    /// With a `shipment`, a copy of a recent request is not appended again.
    pub(super) fn append_logs<T>(
        &self,
        datagrams: &[Vec<u8>],
        source: Source,
        trust: Trust,
        shipment: Option<Shipment>,
        report: impl FnOnce(Totals) -> T,
    ) -> Result<Appended<T>, Unavailable> {
        let outcome = self.ingest.offer_logs(self.inlet(), datagrams, source, trust, shipment);
        Appended::new(outcome, |contents| report(with_duplicates_accepted(contents.counts)))
    }

    /// Appends items as one record, all or none. Rejected items are found while the record is decoded into rows.
    pub(super) fn append_items<'i>(
        &self,
        code: u8,
        items: impl ExactSizeIterator<Item = &'i [u8]>,
        source: Source,
        trust: Trust,
    ) -> Result<Appended<Submitted>, Unavailable> {
        let count = items.len();
        let outcome = self.ingest.offer_items(self.inlet(), code, items.map(|item| (item, source)), trust);
        Appended::new(outcome, |Contents { rejected, .. }| Submitted {
            accepted: (count - rejected.len()) as u64,
            rejected,
        })
    }
}

/// The counts for the response to a request. That to a retry reports the duplicates among the accepted items, `facts`.
fn with_duplicates_accepted(mut counts: Totals) -> Totals {
    counts.facts += counts.rejected.remove(DUPLICATE).unwrap_or_default();
    counts
}
