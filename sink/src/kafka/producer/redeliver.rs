//! Resends the rows that were too large for a Kafka record and were set aside. Each row keeps its original ID and key.
use super::connection::Connection;
use super::records::Record;
use super::{Worker, check_size};
use crate::SinkError;
use crate::set_aside::{Redelivery, to_redeliver};
use std::path::Path;

/// A record that was set aside, with the topic and the ID under which it is sent again.
struct SetAsideRecord {
    topic: String,
    id: String,
    record: Record,
}

impl Worker {
    pub(super) fn redeliver(&mut self, listener: &str) -> Result<Vec<Redelivery>, SinkError> {
        let mut outcomes = Vec::new();
        // After one failure of the cluster, the remaining rows fail at once instead of each waiting for a timeout.
        let mut failure = None;
        for file in to_redeliver(&self.config.set_aside)? {
            let result = match (self.read(&file), failure.clone()) {
                (Err(unreadable), _) => Err(unreadable),
                (Ok(_), Some(earlier_failure)) => Err(earlier_failure),
                (Ok(SetAsideRecord { topic, id, record }), None) => {
                    let sent = self.send(listener, &topic, &id, &record);
                    failure = sent.clone().err();
                    sent
                }
            };
            outcomes.push(Redelivery::finish(file, result));
        }
        Ok(outcomes)
    }

    /// Reads the set-aside record in the file `<topic>/<id>.<extension>`.
    fn read(&self, file: &Path) -> Result<SetAsideRecord, SinkError> {
        let directory = file.parent().and_then(Path::file_name).unwrap_or_default();
        let topic = self.config.topics.iter().find(|topic| *topic.name == *directory);
        let topic = topic.ok_or_else(|| SinkError::set_aside("its topic is no longer configured"))?;
        if file.extension() != Some(topic.format.extension().as_ref()) {
            return Err(SinkError::set_aside("its topic now has another format"));
        }
        let id = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let value = std::fs::read(file).map_err(SinkError::retry)?;
        // An ID is `<listener>-<segment>-<row>`.
        let listener = id.split('-').next().unwrap_or_default();
        let record = Record::restore(topic, listener, value).map_err(SinkError::set_aside)?;
        check_size(&self.config, &record)?;
        Ok(SetAsideRecord { topic: topic.name.clone(), id, record })
    }

    fn send(&mut self, listener: &str, topic: &str, id: &str, record: &Record) -> Result<u64, SinkError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(&self.config, listener, &mut self.progress)?,
        };
        connection.begin()?;
        connection.send(topic, id, record)?;
        connection.commit(topic, self.progress.entry(topic.to_owned()).or_default())?;
        self.connection = Some(connection);
        Ok(record.rows as u64)
    }
}

#[cfg(test)]
mod tests {
    use crate::conformance::sample_batch;
    use crate::kafka::producer::records::Records;
    use crate::kafka::{Config, Format, Topic, open};
    use crate::set_aside::to_redeliver;
    use metlog_model::table::Table;
    use rdkafka::consumer::{BaseConsumer, Consumer};
    use rdkafka::mocking::MockCluster;
    use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
    use std::time::Duration;

    #[tokio::test]
    async fn oversized_rows_are_redelivered_once_they_fit() {
        let cluster = MockCluster::new(1).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let batch = sample_batch().unwrap();
        for (table, format) in [(Table::Spans, Format::Json), (Table::Messages, Format::Arrow)] {
            let topic = Topic::new(table, format);
            cluster.create_topic(&topic.name, 1, 1).unwrap();
            let brokers = vec![cluster.bootstrap_servers()];
            let topics = vec![topic.clone()];
            let config = Config { brokers, topics, transactions: false, ..Config::new(directory.path().into()) };
            let mut small = open(Config { record_bytes: 1_000, ..config.clone() }).unwrap();
            let rows = batch.row_count(table);
            assert_eq!(small.write(&batch).await.unwrap().set_aside, rows);
            for outcome in small.redeliver(&batch.listener).await.unwrap() {
                assert!(outcome.result.unwrap_err().message.contains("record_bytes is 1000") && outcome.file.exists());
            }
            let outcomes = open(config).unwrap().redeliver(&batch.listener).await.unwrap();
            assert_eq!(outcomes.into_iter().map(|outcome| outcome.result.unwrap()).sum::<u64>(), rows);
            assert!(to_redeliver(directory.path()).unwrap().is_empty());

            let mut client = ClientConfig::new();
            client.set("bootstrap.servers", cluster.bootstrap_servers()).set("group.id", "test");
            let consumer = client.create::<BaseConsumer>().unwrap();
            let mut partitions = TopicPartitionList::new();
            partitions.add_partition_offset(&topic.name, 0, Offset::Beginning).unwrap();
            consumer.assign(&partitions).unwrap();
            for expected in Records::new(&topic, &batch, 0, 0).map(Result::unwrap) {
                let found = consumer.poll(Duration::from_secs(60)).unwrap().unwrap();
                assert_eq!(found.key(), expected.key.as_deref().map(str::as_bytes));
                assert_eq!(found.payload(), Some(&expected.value[..]));
            }
        }
    }
}
