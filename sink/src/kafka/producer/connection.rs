//! One Kafka producer session: connecting, transactions and acknowledgements. Every call blocks, at most until a
//! deadline.
//!
//! Each transaction also commits the topic's progress, which records the rows that the topic has (see `progress`).
//!
//! Kafka stores the progress as the metadata of a consumer group's offset, although the group consumes nothing. The
//! group and the transactions have the same ID, which contains the listener's name. A new session with that ID *fences*
//! the earlier ones: Kafka aborts their open transaction, and refuses their further writes.
//!
//! After `open`, each transaction is one call of `begin`, one of `send` for each record, and one of `commit`. If
//! transactions are turned off, `begin` only starts the deadline, and `commit` only waits for the acknowledgements.
use super::progress::Progress;
use super::properties;
use super::records::Record;
use crate::PROBE_TIMEOUT;
use crate::SinkError;
use crate::kafka::Config;
use parking_lot::Mutex;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, ConsumerGroupMetadata};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use std::collections::HashMap;
use std::sync::OnceLock;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The pause between polls, while waiting for acknowledgements or for room in librdkafka's queue.
const POLL_PAUSE: Duration = Duration::from_millis(2);
/// The pause before asking again for a topic that does not exist yet.
const METADATA_PAUSE: Duration = Duration::from_millis(200);
/// The time that a probe reserves for closing its session and reporting an error.
const CLOSE_TIME: Duration = Duration::from_secs(2);
const NO_TRANSACTIONS: &str = "cannot start transactions (fewer than 3 brokers need a lower \
    transaction.state.log.replication.factor and transaction.state.log.min.isr, or set `transactions = false`)";

/// What librdkafka reports through callbacks.
#[derive(Default)]
pub(super) struct Events {
    /// The last error that librdkafka reported, such as a wrong password. The calls themselves only fail with a
    /// timeout.
    cause: Mutex<Option<String>>,
    /// The error of the first record that was not delivered.
    undelivered: OnceLock<KafkaError>,
}

impl Events {
    fn replace_cause(&self, cause: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.cause.lock(), cause)
    }
}

impl ClientContext for Events {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, line: &str) {
        tracing::debug!("librdkafka: {facility} {line}");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        // "All brokers are down" gives no reason, and would replace an error that does.
        if error.rdkafka_error_code() != Some(Code::AllBrokersDown) {
            self.replace_cause(Some(reason.to_owned()));
        }
    }
}

impl ConsumerContext for Events {}

impl ProducerContext for Events {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Err((error, _)) = result {
            self.undelivered.get_or_init(|| error.clone());
        }
    }
}

/// A producer session. A session must not be used again after an error.
pub(super) struct Connection {
    producer: BaseProducer<Events>,
    /// The group that records progress; `None` without transactions.
    group: Option<ConsumerGroupMetadata>,
    timeout: Duration,
    /// When the connecting, or the current transaction, must be done: `timeout` after its start.
    deadline: Instant,
}

impl Connection {
    /// Connects, fences earlier sessions of this listener, and updates `progress` with what they committed.
    pub(super) fn open(
        config: &Config,
        listener: &str,
        progress: &mut HashMap<String, Progress>,
    ) -> Result<Self, SinkError> {
        let id = format!("{}.{listener}", config.group);
        let producer = properties::producer(config, &id).create_with_context(Events::default());
        let producer = producer.map_err(|error| SinkError::retry(properties::describe(&error)))?;
        let deadline = Instant::now() + config.timeout;
        let mut connection = Connection { producer, group: None, timeout: config.timeout, deadline };
        for topic in &config.topics {
            let step = format!("cannot find topic {} at {}", topic.name, config.brokers.join(","));
            connection.explain(&step, connection.wait_for_topic(&topic.name))?;
        }
        if config.transactions {
            connection.explain(NO_TRANSACTIONS, connection.producer.init_transactions(connection.time_left()))?;
            let group = connection.read_progress(config, &id, progress);
            connection.group = Some(connection.explain(&format!("cannot read the offsets of group {id}"), group)?);
        }
        Ok(connection)
    }

    /// Checks the cluster by opening a session. Uses a name that no listener can have, so that no listener is fenced.
    pub(super) fn probe(config: &Config) -> Result<(), SinkError> {
        let config = Config { timeout: config.timeout.min(PROBE_TIMEOUT - CLOSE_TIME), ..config.clone() };
        Connection::open(&config, "start-up-check", &mut HashMap::new()).map(drop)
    }

    /// Waits until a topic exists. The metadata request creates the topic if the cluster allows that.
    fn wait_for_topic(&self, topic: &str) -> KafkaResult<()> {
        loop {
            let metadata = self.producer.client().fetch_metadata(Some(topic), self.time_left())?;
            let Some(code) = metadata.topics().iter().find_map(|topic| topic.error()).map(Code::from) else {
                return Ok(());
            };
            let may_appear = matches!(code, Code::UnknownTopicOrPartition | Code::LeaderNotAvailable);
            // Give up early enough to report this error, instead of the timeout of another request.
            if !may_appear || self.time_left() < METADATA_PAUSE * 3 {
                return Err(KafkaError::MetadataFetch(code));
            }
            sleep(METADATA_PAUSE);
        }
    }

    /// Reads each topic's progress into `progress`, and returns the group's metadata, which later commits need.
    fn read_progress(
        &self,
        config: &Config,
        group: &str,
        progress: &mut HashMap<String, Progress>,
    ) -> KafkaResult<ConsumerGroupMetadata> {
        let consumer: BaseConsumer<Events> =
            properties::consumer(config, group).create_with_context(Events::default())?;
        let mut partitions = TopicPartitionList::new();
        for topic in &config.topics {
            partitions.add_partition(&topic.name, 0);
        }
        for partition in consumer.committed_offsets(partitions, self.time_left())?.elements() {
            partition.error()?;
            progress.insert(partition.topic().to_owned(), Progress::parse(partition.metadata()));
        }
        consumer.group_metadata().ok_or(KafkaError::OffsetFetch(Code::UnknownGroup))
    }

    /// Starts a transaction and its deadline.
    pub(super) fn begin(&mut self) -> Result<(), SinkError> {
        self.deadline = Instant::now() + self.timeout;
        if self.group.is_some() {
            self.explain("cannot begin a transaction", self.producer.begin_transaction())?;
        }
        Ok(())
    }

    /// Queues a record, with `id` in the header `metlog-id`.
    pub(super) fn send(&self, topic: &str, id: &str, record: &Record) -> Result<(), SinkError> {
        let headers = OwnedHeaders::new_with_capacity(1).insert(Header { key: "metlog-id", value: Some(id) });
        let mut next = BaseRecord::<str, [u8]>::to(topic).payload(&record.value).headers(headers);
        next.key = record.key.as_deref();
        // A full queue returns the record, which is offered again until the deadline.
        while let Err((error, returned)) = self.producer.send(next) {
            if error.rdkafka_error_code() != Some(Code::QueueFull) || self.time_left().is_zero() {
                return self.explain(&format!("cannot write to topic {topic}"), Err(error));
            }
            next = returned;
            sleep(POLL_PAUSE);
            self.poll();
        }
        Ok(())
    }

    /// Waits until all in-sync replicas have the records, then commits them together with `progress`.
    pub(super) fn commit(&self, topic: &str, progress: &Progress) -> Result<(), SinkError> {
        let committed = self.flush_and_commit(topic, progress);
        self.explain(&format!("cannot write to topic {topic}"), committed)?;
        // Forget any error that this transaction overcame, so that it is not blamed for a later failure.
        self.producer.context().replace_cause(None);
        Ok(())
    }

    /// Waits for all records to be delivered. With transactions, then commits the records together with `progress`.
    fn flush_and_commit(&self, topic: &str, progress: &Progress) -> KafkaResult<()> {
        self.flush()?;
        let Some(group) = &self.group else { return Ok(()) };
        // Only the offset's metadata matters: nothing is consumed, so the partition and the offset are always 0.
        let mut offsets = TopicPartitionList::new();
        let mut partition = offsets.add_partition(topic, 0);
        partition.set_offset(Offset::Offset(0))?;
        partition.set_metadata(progress.to_string());
        self.producer.send_offsets_to_transaction(&offsets, group, self.time_left())?;
        self.producer.commit_transaction(self.time_left())
    }

    /// Waits until all records are acknowledged. rdkafka's own `flush` waits in steps of 100 ms, and succeeds even if
    /// records failed.
    fn flush(&self) -> KafkaResult<()> {
        loop {
            self.poll();
            match self.producer.context().undelivered.get() {
                Some(error) => return Err(error.clone()),
                None if self.producer.in_flight_count() == 0 => return Ok(()),
                None if self.time_left().is_zero() => return Err(KafkaError::Flush(Code::MessageTimedOut)),
                None => sleep(POLL_PAUSE),
            }
        }
    }

    /// Runs the callbacks of waiting events.
    pub(super) fn poll(&self) {
        // The count of messages in flight includes waiting events, so poll until the count stops falling.
        let mut before = i32::MAX;
        while self.producer.in_flight_count() < before {
            before = self.producer.in_flight_count();
            self.producer.poll(Duration::ZERO);
        }
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Converts a Kafka error to a sink error that names the `step` and the cause. Every failure is retried, because an
    /// operator can fix each one and the journal keeps the rows until then.
    fn explain<T>(&self, step: &str, result: KafkaResult<T>) -> Result<T, SinkError> {
        let error = match result {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        // The callbacks know more than the failed call, so run any that are waiting, and prefer their errors.
        self.poll();
        let events = self.producer.context();
        let error = events.undelivered.get().unwrap_or(&error);
        let cause = match error.rdkafka_error_code() {
            Some(Code::MessageSizeTooLarge) => Some("lower record_bytes to the topic's max.message.bytes".into()),
            _ => events.replace_cause(None),
        };
        let cause = cause.map(|cause| format!("; {cause}")).unwrap_or_default();
        Err(SinkError::retry(format!("{step}: {}{cause}", properties::describe(error))))
    }
}
