//! Delivers batches to Kafka from a dedicated thread, because librdkafka's transactional calls block.
//!
//! Each transaction commits some rows of one topic together with the topic's progress. After any failure the connection
//! is discarded. The next connection fences the old one and reads the progress back, so a retry and a restart run the
//! same code.
//!
//! Each topic gets the rows of one table. A topic's `Progress` has a `Position` for each recent segment: how many of
//! the segment's rows are done, and how many of those were set aside because they are too large for Kafka.
mod connection;
mod progress;
mod properties;
mod records;
mod redeliver;

pub use properties::{check_properties, check_property};

use super::{Config, Topic};
use crate::set_aside::{Redelivery, set_aside};
use crate::{Batch, Receipt, Sink, SinkError};
use connection::Connection;
use futures::future::BoxFuture;
use progress::{Position, Progress};
use records::{Record, Records};
use std::collections::HashMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tokio::sync::oneshot;

/// A transaction ends after this many bytes or records, so that a large segment makes progress over a slow link.
const TRANSACTION_BYTES: usize = 8 << 20;
const TRANSACTION_RECORDS: usize = 50_000;
/// How often an idle connection is polled. librdkafka queues its log lines and errors until then.
const IDLE_POLL: Duration = Duration::from_secs(1);

/// Work that runs on the producer's thread.
type Job = Box<dyn FnOnce(&mut Worker) + Send>;

/// Creates the sink, which connects on first use.
///
/// # Errors
/// If no producer can have these properties, or its thread cannot be started.
pub fn open(config: Config) -> Result<Box<dyn Sink>, String> {
    check_properties(&config)?;
    let (jobs, queue) = mpsc::channel();
    let work = move || Worker { config, connection: None, progress: HashMap::new() }.run(&queue);
    // Use a plain thread: with Tokio's blocking pool, the runtime would wait for a dead broker before exiting.
    std::thread::Builder::new().name("kafka".to_owned()).spawn(work).map_err(|error| error.to_string())?;
    Ok(Box::new(Kafka { jobs }))
}

/// The sink, which passes each call to the producer's thread.
struct Kafka {
    jobs: mpsc::Sender<Job>,
}

impl Kafka {
    /// Runs `job` on the producer's thread, and waits for its result.
    async fn call<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Worker) -> Result<T, SinkError> + Send + 'static,
    ) -> Result<T, SinkError> {
        let (reply, result) = oneshot::channel();
        // If the thread is gone, this drops `reply`, which is reported below.
        let _ = self.jobs.send(Box::new(move |worker| drop(reply.send(job(worker)))));
        result.await.map_err(|_| SinkError::retry("the producer's thread has ended; restart metlog"))?
    }
}

impl Sink for Kafka {
    fn takes_compact_rows(&self) -> bool {
        true
    }

    fn name(&self) -> &'static str {
        "kafka"
    }

    /// The receipt counts rows, once for each topic.
    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        let batch = batch.clone();
        Box::pin(self.call(move |worker| worker.write(&batch)))
    }

    fn probe(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(self.call(|worker| Connection::probe(&worker.config)))
    }

    fn redeliver<'a>(&'a mut self, listener: &'a str) -> BoxFuture<'a, Result<Vec<Redelivery>, SinkError>> {
        let listener = listener.to_owned();
        Box::pin(self.call(move |worker| worker.redeliver(&listener)))
    }
}

/// The state of the producer's thread.
struct Worker {
    config: Config,
    connection: Option<Connection>,
    /// The progress of each topic. Without transactions, the progress is stored nowhere else.
    progress: HashMap<String, Progress>,
}

impl Worker {
    /// Runs jobs until the sink is dropped.
    fn run(mut self, queue: &mpsc::Receiver<Job>) {
        loop {
            match queue.recv_timeout(IDLE_POLL) {
                Ok(job) => job(&mut self),
                Err(RecvTimeoutError::Timeout) => {
                    if let Some(connection) = &self.connection {
                        connection.poll();
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn write(&mut self, batch: &Batch) -> Result<Receipt, SinkError> {
        let mut receipt = Receipt::default();
        for topic in self.config.topics.iter().filter(|topic| batch.row_count(topic.table) > 0) {
            // The connection is put back only after a success, so an error discards it.
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => Connection::open(&self.config, &batch.listener, &mut self.progress)?,
            };
            let progress = self.progress.entry(topic.name.clone()).or_default();
            let end = deliver(&self.config, &mut connection, topic, batch, progress)?;
            self.connection = Some(connection);
            receipt.written += end.rows.saturating_sub(end.set_aside) as u64;
            receipt.set_aside += end.set_aside as u64;
        }
        Ok(receipt)
    }
}

/// Sends the rows of a batch that the topic does not have yet, in as many transactions as needed. Returns the segment's
/// final position, which includes the rows of earlier attempts.
fn deliver(
    config: &Config,
    connection: &mut Connection,
    topic: &Topic,
    batch: &Batch,
    progress: &mut Progress,
) -> Result<Position, SinkError> {
    let total_rows = batch.rows[topic.table].iter().map(|rows| rows.num_rows()).sum();
    let mut position = progress.position_in(batch.segment, total_rows);
    let mut records = Records::new(topic, batch, position.rows, config.record_bytes).peekable();
    while records.peek().is_some() {
        connection.begin()?;
        let mut bytes = 0;
        for record in records.by_ref().take(TRANSACTION_RECORDS) {
            let record = record.map_err(|error| SinkError::set_aside(format!("topic {}: {error}", topic.name)))?;
            // The ID names the record's first row, and so is the same in every attempt.
            let id = format!("{}-{}-{}", batch.listener, batch.segment, position.rows);
            if let Err(error) = check_size(config, &record) {
                set_record_aside(config, topic, &id, &record, &error.message)?;
                position.set_aside += record.rows;
            } else {
                connection.send(&topic.name, &id, &record)?;
            }
            position.rows += record.rows;
            bytes += record.value.len();
            if bytes >= TRANSACTION_BYTES {
                break;
            }
        }
        // `progress` changes only after the commit, so that a failed transaction's rows are sent again.
        let advanced = progress.with(position);
        connection.commit(&topic.name, &advanced)?;
        *progress = advanced;
    }
    Ok(position)
}

fn check_size(config: &Config, record: &Record) -> Result<(), SinkError> {
    match record.bytes() {
        bytes if bytes <= config.record_bytes => Ok(()),
        bytes => Err(SinkError::set_aside(format!("needs {bytes} bytes, but record_bytes is {}", config.record_bytes))),
    }
}

/// Writes a record that is too large to disk, so that it does not block the rows after it.
fn set_record_aside(config: &Config, topic: &Topic, id: &str, record: &Record, reason: &str) -> Result<(), SinkError> {
    let folder = config.set_aside.join(&topic.name);
    tracing::warn!("kafka: row {id} is set aside in {}: it {reason}", folder.display());
    set_aside(&folder, id, topic.format.extension(), &record.value, reason)
        .map_err(|error| SinkError::retry(format!("{}: {error}", folder.display())))
}
