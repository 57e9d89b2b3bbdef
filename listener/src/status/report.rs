//! What a listener reports about itself: metrics, health and the senders table.
use super::metric::{Exposition, Metric};
use crate::Listener;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use metlog_model::status::Health;
use metlog_runtime::budget::Use;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

impl Listener {
    /// Reports whether messages are being accepted and delivered, with any problems and warnings.
    ///
    /// Not every problem clears `ok`. That flag is false only if messages were lost recently, if a thread has died, or
    /// if a stopping listener has begun to close its inputs.
    pub fn health(&self) -> Health {
        let mut problems = self.inner.pipeline.problems();
        let has_lost_thread = self.inner.threads().iter().any(|threads| threads.has_lost_one());
        if has_lost_thread {
            problems.push("a thread that receives or stores messages has exited: see the log, and restart".to_owned());
        }
        for (sink, state) in self.inner.sinks.lock().iter() {
            if let Some(failure) = state.failing.as_ref().or(state.probe_failure.as_ref()) {
                problems.push(format!("{sink}: {failure}"));
            }
        }
        problems.extend(self.inner.pipeline.outbox.queue_problems());
        // Failed inputs do not clear `ok`. Restarting this listener, or routing traffic away from it, would only stop
        // its other inputs too.
        problems.extend(self.input_failures());
        // `left_out` describes the addresses and inherited sockets that the listener does not read.
        let mut warnings = self.inner.left_out.clone();
        warnings.extend(self.input_warnings());
        warnings.extend(self.inner.pipeline.outbox.queue_warnings());
        warnings.extend(self.inner.pipeline.restore_warning());
        if let messages @ 1.. = self.inner.damage.left_out {
            warnings.push(format!(
                "{messages} messages in the journal could not be decoded at start-up, and are set aside: \
                 run `metlog recover` with more memory than `limits.memory`"
            ));
        }
        warnings.extend(self.kernel_drops().into_iter().map(|(address, count)| {
            format!("datagrams dropped by the kernel at {address} since the server started: {count}")
        }));
        // A stopping listener stays `ok` for as long as all its inputs work, because a load balancer may have no other
        // listener.
        let is_stopping = self.is_stopping();
        let is_closing = is_stopping && self.inner.intake.is_ending();
        if is_stopping {
            problems.insert(0, Health::STOPPING.to_owned());
        }
        Health { ok: !self.inner.pipeline.is_losing() && !has_lost_thread && !is_closing, problems, warnings }
    }

    /// True if the listener's journal was deleted or moved, so that the next start will not find the journal's data.
    pub fn has_lost_its_directory(&self) -> bool {
        self.inner.pipeline.writer.is_gone()
    }

    /// Datagrams that the kernel dropped since the start, by socket address. Addresses without drops are omitted.
    pub fn kernel_drops(&self) -> BTreeMap<String, u64> {
        let mut drops = BTreeMap::<String, u64>::new();
        for socket in &self.inner.sockets {
            *drops.entry(socket.address.clone()).or_default() += socket.kernel_dropped.load(Ordering::Relaxed);
        }
        drops.retain(|_, count| *count > 0);
        drops
    }

    /// The listener's metrics in Prometheus's text format.
    pub fn metrics_text(&self) -> String {
        let mut text = Exposition::default();
        self.ledger_metrics(&mut text);
        self.intake_metrics(&mut text);
        self.sink_metrics(&mut text);
        self.memory_metrics(&mut text);
        text.finish() + &self.inner.gateway.as_ref().map(|gateway| gateway.metrics_text()).unwrap_or_default()
    }

    /// Adds the counts of the ledger.
    fn ledger_metrics(&self, text: &mut Exposition) {
        let ledger = self.ledger();
        text.value(Metric::Received, ledger.received);
        let reasons =
            ledger.rejected_by_reason.iter().map(|(reason, count)| (Some(("reason", reason.clone())), *count));
        text.metric(Metric::Rejected, reasons);
        let rules = ledger.filtered_by_rule.iter().map(|(rule, count)| (Some(("rule", rule.clone())), *count));
        // This metric has no variant in `Metric`, so it is added by name to the page that `text` wraps.
        text.0.metric(super::metric::FILTERED, rules);
        text.value(Metric::Dropped, ledger.dropped);
        text.value(Metric::Stored, ledger.stored);
        text.value(Metric::SetAside, ledger.set_aside);
        text.value(Metric::Missing, ledger.missing);
        text.value(Metric::Held, ledger.held);
        text.value(Metric::Lost, ledger.lost);
        text.value(Metric::DroppedByClients, ledger.dropped_by_clients);
    }

    /// Adds the metrics of the datagram sockets, refused requests, the journal, the statsd series and the senders.
    fn intake_metrics(&self, text: &mut Exposition) {
        let pipeline = &self.inner.pipeline;
        let sockets = &self.inner.sockets;
        let socket = |index: usize| Some(("socket", format!("{}#{index}", sockets[index].address)));
        let dropped = |index: usize| (socket(index), sockets[index].kernel_dropped.load(Ordering::Relaxed));
        text.metric(Metric::KernelDropped, (0..sockets.len()).map(dropped));
        let granted = |index: usize| (socket(index), sockets[index].receive_buffer as u64);
        text.metric(Metric::ReceiveBuffer, (0..sockets.len()).map(granted));
        let refused = self.submit().refused_requests().into_iter();
        text.0
            .metric(super::metric::REQUESTS_REFUSED, refused.map(|(reason, count)| (Some(("reason", reason)), count)));
        let journal = self.journal();
        text.value(Metric::JournalBytes, journal.bytes);
        text.value(Metric::JournalSegments, journal.segments);
        text.value(Metric::JournalFailing, u64::from(pipeline.writer.is_failing()));
        text.value(Metric::TornTails, self.inner.damage.torn_tails);
        text.value(Metric::CorruptRecords, pipeline.counters.totals().corrupt_records);
        text.value(Metric::UnreadableSegments, self.inner.damage.unreadable_segments);
        // `with_ordered` reads the state that changes in journal order, which includes the series and the senders.
        let (series, overflow, senders) = pipeline.active.with_ordered(|ordered| {
            (ordered.aggregator.series(), ordered.aggregator.overflow().clone(), ordered.senders.count())
        });
        text.value(Metric::Series, series as u64);
        text.metric(Metric::SeriesOverflow, overflow.into_iter().map(|(name, count)| (Some(("name", name)), count)));
        let forgotten = pipeline.active.with_ordered(|ordered| ordered.aggregator.forgotten_gauges());
        text.0.metric(super::metric::GAUGES_FORGOTTEN, [(None::<(&'static str, String)>, forgotten)]);
        text.value(Metric::Senders, senders as u64);
    }

    fn memory_metrics(&self, text: &mut Exposition) {
        let budget = &self.inner.pipeline.config.budget;
        text.value(Metric::MemoryBudget, budget.bytes_max());
        let label = |purpose: &Use| Some(("use", purpose.name().to_owned()));
        text.metric(Metric::MemoryUsed, Use::ALL.iter().map(|purpose| (label(purpose), budget.used_by(*purpose))));
        text.metric(Metric::MemoryRefused, Use::ALL.iter().map(|purpose| (label(purpose), budget.refused(*purpose))));
    }

    fn sink_metrics(&self, text: &mut Exposition) {
        let states = self.inner.sinks.lock().clone();
        let mut metric = |metric, value: fn(&crate::delivery::SinkState) -> u64| {
            let values = states.iter().map(|(sink, state)| (Some(("sink", (*sink).to_owned())), value(state)));
            text.metric(metric, values);
        };
        metric(Metric::SinkBatches, |state| state.batches);
        metric(Metric::SinkWritten, |state| state.written);
        metric(Metric::SinkSetAside, |state| state.set_aside);
        metric(Metric::SinkFailures, |state| state.failures);
        metric(Metric::SinkFailing, |state| u64::from(state.failing.is_some()));
    }

    /// The `senders` table: [`crate::senders::SenderRow`] as columns.
    ///
    /// # Errors
    /// If Arrow refuses the columns, which would be a bug.
    pub fn senders_batch(&self) -> Result<RecordBatch, ArrowError> {
        crate::senders::SenderRow::batch(&self.senders())
    }
}
