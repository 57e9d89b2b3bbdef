//! Publishes a mesh agent's results straight to Kafka, without a metlog server in between.
//!
//! A *mesh agent* probes the network between hosts. It can replace Distributed-trace, another project's prober, which
//! publishes to Kafka too.
//!
//! An agent keeps nothing on disk, so results wait in a bounded queue in memory. Results that do not fit are dropped,
//! and their number is logged.
use crate::config::kafka_of_agent;
use crate::failure::Failure;
use crate::output::logs;
use metlog::{Captured, Destination};
use metlog_model::table::{RowBuilder, Table, TableMap, pings};
use metlog_model::wire::v1::{Datagram, Frame};
use metlog_runtime::outage::Outage;
use metlog_sink::{Batch, Sink, kafka};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

const INTERVAL: Duration = Duration::from_secs(1);
/// The most results that may wait behind the batch that is being sent.
const WAITING_MAX: usize = 10_000;
/// How long a stopping agent waits for the broker.
const STOP_TIME: Duration = Duration::from_secs(5);

/// A background task that publishes the agent's results to Kafka.
#[derive(Debug)]
pub(super) struct Publisher {
    /// A destination within this process. The agent sends its results through a metlog client, which must be given this
    /// destination too.
    pub destination: Destination,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Publisher {
    /// Starts a publisher for the node `name`, or returns `None` if no `KAFKA_…` variable is set. Needs a Tokio
    /// runtime.
    ///
    /// # Errors
    /// If a variable is invalid, or this build has no Kafka client.
    pub(super) fn start(sink: &kafka::Config, name: &str) -> Result<Option<Publisher>, Failure> {
        let variable = |wanted: &str| std::env::var(wanted).ok();
        let Some(config) = kafka_of_agent(sink, variable).map_err(Failure::usage)? else { return Ok(None) };
        logs::say(&format!("mesh: publishing results to Kafka at {}", config.brokers.join(",")));
        let sink = kafka::open(config).map_err(|why| Failure::usage(format!("KAFKA_BOOTSTRAP_SERVERS: {why}")))?;
        let (destination, captured) = Destination::capture();
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(Queue::new(captured, name).run(sink, stopped));
        Ok(Some(Publisher { destination, stop, task }))
    }

    /// Publishes the remaining results for up to `STOP_TIME`, and logs how many could not be published.
    pub(super) async fn stop(self) {
        drop(self.stop);
        let _ = self.task.await;
    }
}

/// The results that Kafka has not accepted yet.
struct Queue {
    /// The datagrams with results that have arrived at [`Publisher::destination`].
    captured: Captured,
    name: Arc<str>,
    waiting: pings::Rows,
    /// The batch that is being sent. It stays here until Kafka accepts it, so that a failed write is repeated.
    sending: Option<Batch>,
    /// The number of the last batch, which is part of the ID of each Kafka record. Counting starts at the current time
    /// in milliseconds, so that a restarted agent does not repeat earlier IDs.
    number: u64,
    dropped: u64,
    outage: Outage,
}

impl Queue {
    fn new(captured: Captured, name: &str) -> Queue {
        let number = chrono::Utc::now().timestamp_millis().unsigned_abs();
        Queue {
            captured,
            name: name.into(),
            waiting: pings::Rows::default(),
            sending: None,
            number,
            dropped: 0,
            outage: Outage::default(),
        }
    }

    async fn run(mut self, mut sink: Box<dyn Sink>, stopped: oneshot::Receiver<()>) {
        let publish = async {
            loop {
                tokio::time::sleep(INTERVAL).await;
                self.send(&mut *sink).await;
            }
        };
        tokio::select! {
            _ = stopped => (),
            () = publish => (),
        }
        let _ = tokio::time::timeout(STOP_TIME, async { while self.send(&mut *sink).await {} }).await;
        let unsent = self.sending.map_or(0, |batch| batch.fact_rows()) + self.waiting.len() as u64 + self.dropped;
        if unsent > 0 {
            tracing::error!("mesh: {unsent} results were not published to Kafka");
        }
    }

    /// Sends the batch that failed before, or else a new one. Returns true if a batch was delivered.
    async fn send(&mut self, sink: &mut dyn Sink) -> bool {
        self.collect();
        self.sending = self.sending.take().or_else(|| self.next_batch());
        let Some(batch) = self.sending.clone() else { return false };
        let mut write = sink.write(&batch);
        loop {
            match tokio::time::timeout(INTERVAL, &mut write).await {
                Err(_) => self.collect(),
                Ok(Ok(_)) => {
                    self.outage
                        .end(format_args!("mesh: Kafka is available again, {} results dropped so far", self.dropped));
                    return self.sending.take().is_some();
                }
                Ok(Err(error)) => {
                    let dropped = self.dropped;
                    self.outage
                        .fail(format_args!("mesh: Kafka will be retried, {dropped} results dropped so far: {error}"));
                    return false;
                }
            }
        }
    }

    /// Moves the results from the captured datagrams to `waiting`, and counts those that do not fit.
    fn collect(&mut self) {
        let datagrams = self.captured.take_datagrams();
        let decoded = datagrams.iter().filter_map(|bytes| Datagram::decode(bytes).ok());
        for frame in decoded.flat_map(|datagram| datagram.frames()) {
            match frame {
                Ok(Frame::Ping(ping)) if self.waiting.len() < WAITING_MAX => self.waiting.push(&ping, ping.timestamp),
                Ok(Frame::Ping(_)) => self.dropped += 1,
                _ => (),
            }
        }
    }

    fn next_batch(&mut self) -> Option<Batch> {
        let pings = self.waiting.finish().inspect_err(|error| tracing::error!("mesh: results are lost: {error}"));
        let mut rows = TableMap::default();
        rows[Table::Pings] = vec![pings.ok().filter(|pings| pings.num_rows() > 0)?];
        self.number += 1;
        Some(Batch { listener: self.name.clone(), segment: self.number, rows, windows: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_sink::Next;
    use metlog_sink::fail::{self, Fail, Memory};

    #[tokio::test]
    async fn an_outage_keeps_a_bounded_queue_and_counts_the_rest() {
        let (destination, captured) = Destination::capture();
        let client = metlog::Client::new(metlog::Config::default().destination(destination).statsd(false)).unwrap();
        let pair = metlog::Pair { source: "a", target: "b", kind: "udp", ..Default::default() };
        let mut queue = Queue::new(captured, "a");
        let memory = Memory::default();
        let mut sink = Fail::new(memory.clone(), [Some(fail::Failure::Before(Next::Retry(None))); 13]);
        for _ in 0..13 {
            for _ in 0..1_000 {
                client.ping(&metlog::Ping { pair, ..Default::default() });
            }
            assert!(client.flush_timeout(Duration::from_secs(120)), "the client's thread never ran");
            assert!(!queue.send(&mut sink).await);
        }
        while queue.send(&mut sink).await {}
        let delivered: u64 = memory.batches().iter().map(|batch| batch.fact_rows()).sum();
        assert_eq!((delivered, queue.dropped), (11_000, 2_000));
    }
}
