//! Runs the checks that every sink must pass (`conformance`) against a real Kafka broker, through a proxy that can drop
//! the request that commits a transaction, or the response to that request.
//!
//! `cargo xtask kafka` starts the broker and runs these tests. It sets `METLOG_TEST_KAFKA` to one listener of the
//! broker, and `METLOG_TEST_KAFKA_PROXY` to the address that this listener advertises, where the tests run the proxy.
#![cfg(feature = "kafka")]
use metlog_model::table::Table;
use metlog_sink::Sink;
use metlog_sink::conformance::{Place, check};
use metlog_sink::kafka::{self, Config, Format, Topic};
use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

/// The API key of the request that commits a transaction.
const END_TXN: [u8; 2] = [0, 26];
/// The time limit for each request of the consumers that read the topics back.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The half of a commit that the proxy drops.
#[derive(Clone, Copy, PartialEq)]
enum Lost {
    Request,
    Response,
}

/// The sinks whose commits the proxy currently breaks, by `Config::group`, which is part of each commit request.
static FAULTS: Mutex<BTreeMap<String, Lost>> = Mutex::new(BTreeMap::new());

/// The proxy's address. The first use starts the proxy.
static PROXY: LazyLock<String> = LazyLock::new(|| {
    let address = std::env::var("METLOG_TEST_KAFKA_PROXY").expect("run this test with `cargo xtask kafka`");
    let listener = TcpListener::bind(&address).unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || forward(client));
        }
    });
    address
});

/// Reads one request or response of Kafka's protocol, including the four bytes of length that precede it.
fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut body)?;
    Ok([&length[..], &body].concat())
}

/// Relays a client's requests and the broker's responses. Closes the connection to drop a part of a commit.
fn forward(mut client: TcpStream) -> io::Result<()> {
    let mut broker = TcpStream::connect(std::env::var("METLOG_TEST_KAFKA").unwrap())?;
    loop {
        let request = read_frame(&mut client)?;
        // A request's API key follows its length.
        let is_commit_of = |group: &str| request[4..6] == END_TXN && String::from_utf8_lossy(&request).contains(group);
        let lost = FAULTS.lock().iter().find(|(group, _)| is_commit_of(group)).map(|(_, lost)| *lost);
        if lost == Some(Lost::Request) {
            return client.shutdown(Shutdown::Both);
        }
        broker.write_all(&request)?;
        let response = read_frame(&mut broker)?;
        if lost == Some(Lost::Response) {
            return client.shutdown(Shutdown::Both);
        }
        client.write_all(&response)?;
    }
}

/// A sink's destination: two topics with unique names. `lost` says how commits fail during `fail_part_way`.
struct Topics {
    config: Config,
    lost: Lost,
}

impl Topics {
    fn new(lost: Lost) -> Topics {
        let group = format!("conformance-{:x}", rand::random::<u64>());
        let topic = |table, format| Topic { name: format!("{group}-{format:?}"), ..Topic::new(table, format) };
        let topics = vec![topic(Table::Messages, Format::Json), topic(Table::Spans, Format::Arrow)];
        let brokers = vec![PROXY.clone()];
        let timeout = Duration::from_secs(15);
        Topics { config: Config { brokers, topics, group, timeout, ..Config::new(std::env::temp_dir()) }, lost }
    }
}

/// A consumer with this isolation level, which reports when it reaches the end of a partition.
fn consumer(isolation: &str) -> BaseConsumer {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", &*PROXY).set("group.id", "conformance").set("isolation.level", isolation);
    config.set("enable.partition.eof", "true").set("enable.auto.commit", "false").set("fetch.wait.max.ms", "10");
    config.create().unwrap()
}

impl Place for Topics {
    type Sink = Box<dyn Sink>;

    fn sink(&self) -> Self::Sink {
        kafka::open(self.config.clone()).unwrap()
    }

    fn sink_to(&self, black_hole: SocketAddr) -> Self::Sink {
        let brokers = vec![black_hole.to_string()];
        let timeout = Duration::from_secs(1);
        kafka::open(Config { brokers, timeout, ..self.config.clone() }).unwrap()
    }

    async fn contents(&self) -> Vec<String> {
        let committed = consumer("read_committed");
        let all = consumer("read_uncommitted");
        let mut partitions = TopicPartitionList::new();
        for Topic { name, .. } in &self.config.topics {
            for partition in all.fetch_metadata(Some(name), TIMEOUT).unwrap().topics()[0].partitions() {
                // The broker writes a transaction's markers after it has acknowledged the commit, so wait until both
                // consumers see the same end of the partition.
                let end = |consumer: &BaseConsumer| consumer.fetch_watermarks(name, partition.id(), TIMEOUT).unwrap();
                while end(&committed) != end(&all) {
                    thread::sleep(Duration::from_millis(20));
                }
                partitions.add_partition_offset(name, partition.id(), Offset::Beginning).unwrap();
            }
        }
        committed.assign(&partitions).unwrap();
        let mut contents = Vec::new();
        let mut finished_partitions = 0;
        while finished_partitions < partitions.count() {
            match committed.poll(TIMEOUT).unwrap() {
                Ok(record) => contents.push(record.payload().unwrap().escape_ascii().to_string()),
                Err(KafkaError::PartitionEOF(_)) => finished_partitions += 1,
                Err(error) => panic!("{error}"),
            }
        }
        contents.sort();
        contents
    }

    fn fail_part_way(&self, failing: bool) {
        let mut faults = FAULTS.lock();
        let group = self.config.group.clone();
        if failing {
            faults.insert(group, self.lost);
        } else {
            faults.remove(&group);
        }
    }
}

#[tokio::test]
#[ignore = "needs a broker: `cargo xtask kafka` runs it"]
async fn conforms_when_a_commit_is_lost() {
    check(|| Topics::new(Lost::Request)).await.unwrap();
}

#[tokio::test]
#[ignore = "needs a broker: `cargo xtask kafka` runs it"]
async fn conforms_when_the_response_to_a_commit_is_lost() {
    check(|| Topics::new(Lost::Response)).await.unwrap();
}
