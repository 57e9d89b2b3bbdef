//! The [`Sink`] contract, with each clause as a check that every sink and wrapper must pass.
//!
//! A [`Place`] is a sink's destination in a test: it creates sinks that write to it, reports what arrived, and can be
//! made to fail.
//!
//! There are three checks:
//!
//! - `check_ok`: `Ok` means that the batch is delivered, and writing the batch again adds nothing.
//! - `check_error`: after a write that failed part-way, a retry leaves the same contents as an undisturbed write.
//! - `check_gives_up`: if the destination hangs, the sink returns an error in time, and does not block its thread.
//!
//! The rest of the file provides a destination that hangs, [`BlackHole`], and the sample data that the checks write.
use crate::{Batch, Next, Receipt, Sink, SinkError};
use arrow::array::RecordBatch;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use arrow::json::ReaderBuilder;
use metlog_model::rows::MessageRows;
use metlog_model::table::{Table, TableMap, metrics_rows};
use metlog_model::time::{HOUR, SECOND, rfc3339};
use metlog_model::window::{Metric, MetricData, Percentile, Timer, Window};
use metlog_model::wire::Severity;
use metlog_model::wire::message::Message;
use serde_json::{Value, json};
use socket2::{Domain, SockAddr, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// A sink's destination in a test.
pub trait Place {
    /// The kind of sink that writes to this destination.
    type Sink: Sink;
    /// Creates a sink for this destination, as a freshly started process would.
    fn sink(&self) -> Self::Sink;
    /// Creates a sink of the same kind, with short timeouts, for a destination that never responds.
    fn sink_to(&self, black_hole: SocketAddr) -> Self::Sink;
    /// The sorted contents, excluding anything that depends on the time of writing.
    fn contents(&self) -> impl Future<Output = Vec<String>> + Send;
    /// The batch to write, large enough for [`Place::fail_part_way`] to interrupt.
    ///
    /// # Errors
    /// Only if Arrow refuses the columns, which would be a bug.
    fn batch(&self) -> Result<Batch, ArrowError> {
        sample_batch()
    }
    /// Makes writes fail after partial delivery, until this is called with `false`.
    fn fail_part_way(&self, failing: bool);
}

/// How long a sink with short timeouts may take to give up. Generous, since it only distinguishes slow from hung.
const GIVE_UP_MAX: Duration = Duration::from_secs(60);

/// Why a check failed.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    Batch(#[from] ArrowError),
    #[error(transparent)]
    BlackHole(#[from] io::Error),
    #[error("{sink}: {error}")]
    Write { sink: &'static str, error: SinkError },
    #[error("Ok, and nothing is there")]
    NothingDelivered,
    #[error("{after}: expected {expected:#?}, found {found:#?}")]
    OtherContents { after: &'static str, expected: Vec<String>, found: Vec<String> },
    #[error("{place} should be an error to retry, and was {outcome:?}")]
    NoRetry { place: &'static str, outcome: Box<Result<Receipt, SinkError>> },
    #[error("did not give a dead place up within {:?}", GIVE_UP_MAX)]
    Hangs,
    #[error("while it waited for a dead place nothing else on its thread got a turn")]
    BlocksThread,
    #[error("an endless task ended")]
    OtherTaskEnded,
}

/// Runs all checks, each against its own destination.
///
/// # Errors
/// Which clause of the contract is violated, and how.
pub async fn check<P: Place>(place: impl Fn() -> P) -> Result<(), String> {
    check_all(place).await.map_err(|error| error.to_string())
}

async fn check_all<P: Place>(place: impl Fn() -> P) -> Result<(), CheckError> {
    let batch = place().batch()?;
    check_ok(&place(), &batch).await?;
    check_error(&place(), &place(), &batch).await?;
    check_gives_up(&place(), &batch).await
}

/// Checks the clause "`Ok`: the whole batch is delivered". Writing the batch again must add nothing, even from another
/// process.
async fn check_ok<P: Place>(place: &P, batch: &Batch) -> Result<(), CheckError> {
    let mut sink = place.sink();
    write(&mut sink, batch).await?;
    let once = place.contents().await;
    if once.is_empty() {
        return Err(CheckError::NothingDelivered);
    }
    write(&mut sink, batch).await?;
    same(&once, &place.contents().await, "the same batch again")?;
    write(&mut place.sink(), batch).await?;
    same(&once, &place.contents().await, "the same batch from a sink that was made anew")
}

/// Checks the clause on `Err`: part of the batch may be delivered, and writing the batch again adds nothing twice.
/// `undisturbed` is a second destination, which never fails and so shows the expected contents.
async fn check_error<P: Place>(place: &P, undisturbed: &P, batch: &Batch) -> Result<(), CheckError> {
    write(&mut undisturbed.sink(), batch).await?;
    let expected = undisturbed.contents().await;
    let mut sink = place.sink();
    place.fail_part_way(true);
    match sink.write(batch).await {
        Err(error) if matches!(error.next, Next::Retry(_)) => (),
        other => return Err(CheckError::NoRetry { place: "a place that fails part-way", outcome: other.into() }),
    }
    place.fail_part_way(false);
    write(&mut sink, batch).await?;
    same(&expected, &place.contents().await, "a repeat after an error part-way")
}

/// Checks that a sink never blocks its thread, and returns a retryable error in bounded time if the destination hangs.
async fn check_gives_up<P: Place>(place: &P, batch: &Batch) -> Result<(), CheckError> {
    let black_hole = BlackHole::new()?;
    let mut sink = place.sink_to(black_hole.address());
    // `others` stands for the thread's other tasks. A sink that blocks the thread keeps `turns` from growing.
    let mut turns = 0_u64;
    let others = async {
        loop {
            tokio::time::sleep(Duration::from_millis(1)).await;
            turns += 1;
        }
    };
    let written = tokio::select! {
        biased;
        () = others => return Err(CheckError::OtherTaskEnded),
        written = tokio::time::timeout(GIVE_UP_MAX, sink.write(batch)) => written,
    };
    match written {
        Err(_) => return Err(CheckError::Hangs),
        Ok(Err(error)) if matches!(error.next, Next::Retry(_)) => (),
        Ok(other) => return Err(CheckError::NoRetry { place: "a dead place", outcome: other.into() }),
    }
    if turns > 1 { Ok(()) } else { Err(CheckError::BlocksThread) }
}

async fn write(sink: &mut impl Sink, batch: &Batch) -> Result<(), CheckError> {
    let name = sink.name();
    sink.write(batch).await.map(|_| ()).map_err(|error| CheckError::Write { sink: name, error })
}

/// Fails unless a destination's contents are as expected. `after` names the step before the comparison, for the error.
fn same(expected: &[String], found: &[String], after: &'static str) -> Result<(), CheckError> {
    if expected == found {
        return Ok(());
    }
    Err(CheckError::OtherContents { after, expected: expected.to_vec(), found: found.to_vec() })
}

/// An address where connecting hangs: its backlog is full and nothing accepts from it.
#[derive(Debug)]
pub struct BlackHole {
    _listener: Socket,
    _queue: Vec<TcpStream>,
    address: SocketAddr,
}

/// More connections than the kernel queues for a backlog of zero.
const QUEUE_MAX: usize = 64;

impl BlackHole {
    /// Opens a black hole on the loopback interface.
    ///
    /// # Errors
    /// If no socket is available.
    pub fn new() -> io::Result<BlackHole> {
        let listener = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        listener.bind(&SockAddr::from(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))))?;
        listener.listen(0)?;
        let address = listener.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        // Connect until an attempt times out, which shows that the backlog is full.
        let connect = |_| TcpStream::connect_timeout(&address, Duration::from_millis(200)).ok();
        let queue = (0..QUEUE_MAX).map_while(connect).collect();
        Ok(BlackHole { _listener: listener, _queue: queue, address })
    }

    /// The address at which connections hang.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// 2026-01-02T03:00:00Z
const START: i64 = 1_767_322_800 * SECOND;

/// A batch with a bit of everything: two hours, two loggers, out-of-order rows, each metric kind, tags, idle series.
///
/// # Errors
/// Only if Arrow refuses the columns, which would be a bug.
pub fn sample_batch() -> Result<Batch, ArrowError> {
    // Each part becomes one record batch of `messages`.
    let mut parts = [MessageRows::default(), MessageRows::default()];
    // Each offset is a message's time in seconds after `START`. The messages alternate between the two parts.
    for (nth, offset) in [5, 3, HOUR / SECOND, 3, 9, HOUR / SECOND + 1].into_iter().enumerate() {
        let message = Message {
            timestamp: START + offset * SECOND,
            r#type: if nth % 2 == 0 { "login" } else { "logout" }.into(),
            logger: if nth % 3 == 0 { "web" } else { "" }.into(),
            severity: Severity::NOTICE,
            hostname: "host.example".into(),
            pid: 7,
            tokens: vec!["browserid".into(), format!("token {nth}")],
            payload: format!("payload \"{nth}\"\n"),
            fields: vec![("headers.path".into(), "/é".into())],
            env_version: "0.8".into(),
        };
        // The second argument is the time at which the message was received.
        parts[nth % 2].push_message(&message, START + HOUR + nth as i64);
    }
    let messages = parts.iter_mut().map(MessageRows::finish).collect::<Result<_, _>>()?;
    let windows = vec![sample_window(START + 10 * SECOND), sample_window(START + 20 * SECOND)];
    let mut rows = TableMap::default();
    rows[Table::Messages] = messages;
    rows[Table::Metrics] = vec![metrics_rows(windows.iter().map(AsRef::as_ref))?];
    // Every other table gets generated rows.
    for (table, batches) in rows.iter_mut().filter(|(_, batches)| batches.is_empty()) {
        batches.push(sample_rows(table)?);
    }
    Ok(Batch { listener: "listener_1".into(), segment: 7, rows, windows })
}

/// Two rows of any table, an hour apart, with something in every column.
///
/// # Errors
/// If a column has a type that this cannot generate.
pub fn sample_rows(table: Table) -> Result<RecordBatch, ArrowError> {
    let schema = table.schema();
    let row = |hour: i64| {
        let columns = schema.fields().iter().map(|field| (field.name().clone(), sample_value(field.data_type(), hour)));
        Value::Object(columns.collect()).to_string()
    };
    let mut reader = ReaderBuilder::new(schema.clone()).build_decoder()?;
    reader.decode([row(1), row(0)].concat().as_bytes())?;
    reader.flush()?.ok_or_else(|| ArrowError::JsonError("no rows".into()))
}

/// A sample value of a column's type, in the form that Arrow's JSON reader accepts.
fn sample_value(data_type: &DataType, hour: i64) -> Value {
    match data_type {
        DataType::Timestamp(..) => rfc3339(START + hour * HOUR).into(),
        DataType::Int32 | DataType::Int64 | DataType::Float64 => (hour + 3).into(),
        DataType::Boolean => true.into(),
        DataType::List(item) => vec![sample_value(item.data_type(), hour); 2].into(),
        DataType::Struct(parts) => {
            parts.iter().map(|part| (part.name().clone(), sample_value(part.data_type(), hour))).collect()
        }
        DataType::Map(entries, _) => match entries.data_type() {
            // A map's entry is a struct of a key and a value.
            DataType::Struct(parts) => json!({"key": sample_value(parts[1].data_type(), hour)}),
            _ => Value::Null,
        },
        // Text, or bytes in hexadecimal digits.
        _ => "0a0b".into(),
    }
}

/// The window from the example in Etsy's statsd: a timer with eight values in ten seconds.
fn sample_window(end: i64) -> Arc<Window> {
    let timer = Timer {
        count: 8.0,
        samples: 8,
        sum: 4_466.0,
        sum_squares: 3_036_278.0,
        lower: 120.0,
        upper: 994.0,
        mean: 558.25,
        median: 524.5,
        std: 260.560_333_704_115_46,
        percentiles: vec![Percentile {
            percent: 90.0,
            count: 7,
            mean: 496.0,
            bound: 844.0,
            sum: 3_472.0,
            sum_squares: 2_048_242.0,
        }],
        sketch: vec![1, 2, 3],
    };
    // `fresh` is false for a series that was idle in the window.
    let row = |name: &str, fresh, data| Metric { name: name.into(), tags: Arc::new([]), fresh, data };
    let tagged = Metric {
        tags: Arc::new([("env".into(), "prod eu".into()), ("flag".into(), String::new())]),
        ..row("hits", true, MetricData::Counter { count: 13.0 })
    };
    Arc::new(Window {
        end,
        length: 10 * SECOND,
        hostname: "host.example".into(),
        values: 24,
        bad_lines: 1,
        packets: 5,
        lines: 25,
        rows: vec![
            row("depth", true, MetricData::Gauge { value: -1.5 }),
            row("golden", true, MetricData::Timer(Some(Box::new(timer)))),
            tagged,
            row("idle", false, MetricData::Counter { count: 0.0 }),
            row("quiet", false, MetricData::Timer(None)),
            row("who", true, MetricData::Set { count: 2 }),
        ],
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fail::Memory;
    use crate::{Receipt, SinkError};
    use futures::future::BoxFuture;
    use parking_lot::Mutex;

    /// Ways to break the contract.
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Defect {
        None,
        AddsTwice,
        ForgetsToWrite,
        LosesAfterError,
        WaitsForever,
        BlocksTheThread,
    }

    #[derive(Clone)]
    struct Flawed {
        defect: Defect,
        lines: Arc<Mutex<Vec<String>>>,
        failing: Arc<Mutex<bool>>,
        dead: bool,
    }

    impl Flawed {
        fn new(defect: Defect) -> Flawed {
            Flawed { defect, lines: Arc::default(), failing: Arc::default(), dead: false }
        }

        async fn write_all(&self, batch: &Batch) -> Result<Receipt, SinkError> {
            match (self.dead, self.defect) {
                (true, Defect::WaitsForever) => futures::future::pending::<()>().await,
                (true, Defect::BlocksTheThread) => std::thread::sleep(Duration::from_millis(20)),
                (true, _) => tokio::time::sleep(Duration::from_millis(20)).await,
                _ => (),
            }
            if self.dead {
                return Err(SinkError::retry("dead"));
            }
            let failing = *self.failing.lock();
            let mut lines = self.lines.lock();
            for line in 0..batch.fact_rows() {
                let line = line.to_string();
                let skip = self.defect == Defect::ForgetsToWrite;
                if !skip && (self.defect == Defect::AddsTwice || !lines.contains(&line)) {
                    lines.push(line);
                }
                if failing {
                    if self.defect == Defect::LosesAfterError {
                        lines.push("torn".into());
                    }
                    return Err(SinkError::retry("part-way"));
                }
            }
            Ok(Receipt::default())
        }
    }

    impl Sink for Flawed {
        fn name(&self) -> &'static str {
            "flawed"
        }

        fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
            Box::pin(self.write_all(batch))
        }
    }

    impl Place for Flawed {
        type Sink = Flawed;

        fn sink(&self) -> Flawed {
            self.clone()
        }

        fn sink_to(&self, _: SocketAddr) -> Flawed {
            Flawed { dead: true, ..self.clone() }
        }

        async fn contents(&self) -> Vec<String> {
            self.lines.lock().clone()
        }

        fn fail_part_way(&self, failing: bool) {
            *self.failing.lock() = failing;
        }
    }

    /// Guarantees: the suite detects each contract violation, and nothing else.
    #[tokio::test(start_paused = true)]
    async fn each_defect_is_found() {
        for (defect, said) in [
            (Defect::AddsTwice, "the same batch again"),
            (Defect::ForgetsToWrite, "nothing is there"),
            (Defect::LosesAfterError, "a repeat after an error"),
            (Defect::WaitsForever, "did not give a dead place up"),
            (Defect::BlocksTheThread, "nothing else on its thread"),
        ] {
            let found = check(|| Flawed::new(defect)).await;
            assert!(found.as_ref().is_err_and(|found| found.contains(said)), "{defect:?}: {found:?}");
        }
        assert_eq!(check(|| Flawed::new(Defect::None)).await, Ok(()));
    }

    /// A write whose response was lost is retried, and adds nothing.
    #[tokio::test]
    async fn a_wrapped_sink_keeps_the_contract() {
        use crate::fail::{Fail, Failure};
        let batch = sample_batch().unwrap();
        let memory = Memory::default();
        let lost = Some(Failure::After(Next::Retry(None)));
        let mut sink: Box<dyn Sink> = Box::new(Fail::new(memory.clone(), [lost, None, lost]));
        assert_eq!(sink.name(), "memory");
        assert!(sink.write(&batch).await.is_err());
        assert_eq!(sink.write(&batch).await.unwrap().written, batch.fact_rows());
        assert!(sink.write(&batch).await.is_err());
        assert_eq!(memory.batches().len(), 1);
    }
}
