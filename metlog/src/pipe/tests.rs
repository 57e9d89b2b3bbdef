//! Tests the pipe without a `Client`. A stalled pipe is one whose sender thread has not started, so that nothing is
//! taken out of the queue.
use super::*;
use crate::config::Config;
use crate::destination::Destination;
use metlog_wire::v1::Datagram;

/// How long a test waits for something that must happen.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Queues a message with the timestamp 0, and without tokens or fields.
fn push(pipe: &Pipe, payload: &str) -> Outcome {
    let draft = Draft { payload, r#type: "test", ..Draft::default() };
    pipe.push(Some(0), draft, std::iter::empty, std::iter::empty)
}

fn running_pipe(config: Config) -> Arc<Pipe> {
    let generation = 0;
    Pipe::start(&config.settings().unwrap(), generation)
}

/// A pipe whose sender thread has not started. `Sender::spawn` starts the thread.
fn stalled_pipe(config: Config) -> (Arc<Pipe>, drain::Sender) {
    let (state, sender) = drain::prepare(&config.settings().unwrap(), Origin::new());
    let wake = Default::default();
    let done = Default::default();
    let filtered = Default::default();
    (Arc::new(Pipe { generation: 0, state: Mutex::new(state), wake, done, filtered }), sender)
}

#[test]
fn everything_queued_is_sent_in_order_and_numbered() {
    let (destination, captured) = Destination::capture();
    let pipe = running_pipe(Config::default().destination(destination).statsd(false));
    for i in 0..1_000 {
        assert_eq!(push(&pipe, &i.to_string()), Outcome::Queued);
    }
    assert!(pipe.flush(TIMEOUT));
    let payloads: Vec<String> = captured.messages().into_iter().map(|message| message.payload).collect();
    assert!(payloads.iter().map(String::as_str).eq((0..1_000).map(|i| i.to_string()).collect::<Vec<_>>()));
    let datagrams = captured.datagrams();
    let sequences = datagrams.iter().map(|bytes| Datagram::decode(bytes).unwrap().header.sequence);
    assert!(sequences.eq(0..datagrams.len() as u64));
    assert_eq!(pipe.stats(), Stats { queued: 1_000, datagrams: datagrams.len() as u64, ..Stats::default() });
    assert!(pipe.close(TIMEOUT));
    assert_eq!(push(&pipe, "late"), Outcome::Off);
}

/// Scenario: nobody flushes and nobody closes.
/// Guarantees: the sender thread finds a single message by itself, also after it went to sleep.
#[test]
fn messages_are_sent_without_a_flush() {
    let (destination, captured) = Destination::capture();
    let pipe = running_pipe(Config::default().destination(destination).statsd(false));
    for round in 1..=3 {
        assert_eq!(push(&pipe, "alone"), Outcome::Queued);
        wait_until(|| captured.messages().len() == round);
        wait_until(|| pipe.lock().control.asleep);
    }
    pipe.close(TIMEOUT);
}

/// The delay within which the documentation promises that a queued message is sent.
const PROMISED_DELAY: Duration = Duration::from_millis(100);
/// Extra time for the kernel and the test's thread, which the promised delay does not cover.
const MARGIN: Duration = Duration::from_millis(10);

/// Queues a message, and measures how long it takes to arrive at `socket`.
fn delivery_time(pipe: &Pipe, socket: &std::net::UdpSocket) -> Duration {
    let mut buffer = [0; 2_048];
    let begun = Instant::now();
    assert_eq!(push(pipe, "soon"), Outcome::Queued);
    let mut length = socket.recv(&mut buffer).unwrap();
    while is_heartbeat(&buffer[..length]) {
        length = socket.recv(&mut buffer).unwrap();
    }
    begun.elapsed()
}

/// Scenario: a message is queued at the two worst moments: right after the sender thread has polled the queue, and
/// while the thread sleeps.
/// Guarantees: the message arrives within the promised time. The best of ten tries counts, so that a busy machine does
/// not fail the test, but a sender thread that polls too seldom does.
#[test]
fn a_message_is_sent_within_the_promised_time() {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let pipe = running_pipe(Config::default().destination(socket.local_addr().unwrap()).statsd(false));
    for asleep in [false, true] {
        let mut best = Duration::MAX;
        for _ in 0..10 {
            if asleep {
                wait_until(|| pipe.lock().control.asleep);
            }
            best = best.min(delivery_time(&pipe, &socket));
        }
        assert!(best < PROMISED_DELAY + MARGIN, "{best:?} at best, asleep: {asleep}");
    }
    pipe.close(TIMEOUT);
}

#[test]
fn an_oversize_message_is_counted_and_reported() {
    let (destination, captured) = Destination::capture();
    let pipe = running_pipe(Config::default().destination(destination).statsd(false));
    assert_eq!(push(&pipe, &"x".repeat(70_000)), Outcome::Oversize);
    assert_eq!(push(&pipe, "fits"), Outcome::Queued);
    assert!(pipe.flush(TIMEOUT));
    // Each datagram's header reports how many messages the pipe has dropped so far.
    let dropped_count = |bytes: &[u8]| Datagram::decode(bytes).map(|datagram| datagram.header.dropped);
    assert_eq!(captured.datagrams().iter().map(|bytes| dropped_count(bytes)).collect::<Vec<_>>(), [Ok(1)]);
    assert_eq!(push(&pipe, &"x".repeat(70_000)), Outcome::Oversize);
    assert!(pipe.close(TIMEOUT));
    // Closing reports the second drop, although no message follows.
    assert_eq!(captured.datagrams().last().map(|bytes| dropped_count(bytes)), Some(Ok(2)));
    assert_eq!((pipe.stats().dropped, pipe.stats().oversize), (2, 2));
}

/// Scenario: there is no sender thread (here, it ended early), and callers keep sending.
/// Guarantees: each call returns `Dropped` and is counted, without a panic or a wait.
#[test]
fn without_a_sender_thread_messages_are_dropped() {
    let (pipe, sender) = stalled_pipe(Config::default());
    drop(sender);
    pipe.ended();
    assert_eq!(push(&pipe, "x"), Outcome::Dropped);
    assert_eq!(pipe.push_statsd(&["a:1|c"]), Outcome::Dropped);
    assert_eq!(pipe.stats().dropped, 2);
    assert!(!pipe.flush(TIMEOUT) && !pipe.close(TIMEOUT));
}

/// Scenario: the queue is full, since nobody takes anything out.
/// Guarantees: the queue keeps to its configured size, and the messages that do not fit are dropped and counted.
#[test]
fn a_full_queue_drops_and_counts() {
    let (pipe, _sender) = stalled_pipe(Config::default().queue_bytes(64 << 10).statsd(false));
    let payload = "x".repeat(100);
    let queued = (0..1_000).filter(|_| push(&pipe, &payload) == Outcome::Queued).count();
    assert!((400..600).contains(&queued), "{queued} messages of some 110 bytes in 64 KiB");
    let stats = pipe.stats();
    assert_eq!((stats.queued, stats.dropped), (queued as u64, 1_000 - queued as u64));
    // All datagrams of 1,432 bytes are full but two: the one that is being filled, and the sender thread's spare.
    assert_eq!(pipe.lock().messages.as_ref().map(|lane| lane.full.len()), Some((64 << 10) / 1_432 - 2));
    assert!(pipe.lock().control.urgent, "the sender thread was asked to start its next round at once");
}

/// Scenario: a loop of calls outruns the sender thread, whose queue has only a few datagrams.
/// Guarantees: short and long messages and statsd values all arrive, in order.
#[test]
fn a_loop_loses_nothing() {
    let (destination, captured) = Destination::capture();
    let config = Config::default().destination(destination.clone()).statsd_destination(destination);
    let pipe = running_pipe(config.queue_bytes(32 << 10));
    let mut payloads = Vec::new();
    let mut lines = Vec::new();
    for number in 0..20_000 {
        let width = if number % 100 == 0 { 9_000 } else { 1 };
        payloads.push(format!("{number:width$}"));
        lines.push(format!("rows:{number}|c"));
    }
    assert!(payloads.iter().all(|payload| push(&pipe, payload) == Outcome::Queued));
    assert!(lines.iter().all(|line| pipe.push_statsd(&[line]) == Outcome::Queued));
    assert!(pipe.close(TIMEOUT));
    assert!(captured.messages().into_iter().map(|message| message.payload).eq(payloads));
    assert!(captured.statsd_lines() == lines);
}

/// Scenario: a loop fills the queue while the destination's name is looked up for the first time.
#[test]
fn a_loop_to_a_name_loses_nothing_at_the_start() {
    let listener = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    listener.set_read_timeout(Some(TIMEOUT)).unwrap();
    let name = format!("localhost:{}", listener.local_addr().unwrap().port());
    let config = Config::default().destination(Destination::capture().0).statsd_destination(name);
    let pipe = running_pipe(config.queue_bytes(32 << 10));
    // Several times the queue, but less than the listener's socket holds.
    let lines: Vec<String> = (0..4_000).map(|number| format!("rows:{number}|c")).collect();
    assert!(lines.iter().all(|line| pipe.push_statsd(&[line]) == Outcome::Queued));
    assert!(pipe.close(TIMEOUT));
    let mut received = Vec::new();
    let mut bytes = [0; 2_048];
    while received.len() < lines.len() {
        let length = listener.recv(&mut bytes).unwrap();
        received.extend(String::from_utf8_lossy(&bytes[..length]).lines().map(str::to_owned));
    }
    assert!(received == lines);
}

#[test]
fn pausing_is_bounded_by_time() {
    let mut control = Control::new(Blocked::default());
    assert!(control.may_pause(Instant::now() + TIMEOUT));
    assert!(!control.may_pause(Instant::now().checked_sub(PAUSING_MAX).unwrap()));
    assert!(control.stalled);
}

/// Scenario: the sender thread waits for I/O, or a message is larger than the whole queue.
/// Guarantees: the caller does not pause, which would end with the thread counting as stalled.
#[test]
fn a_caller_pauses_only_if_that_can_help() {
    let (pipe, _sender) = stalled_pipe(Config::default().queue_bytes(16 << 10).statsd(false));
    assert_eq!(push(&pipe, &"x".repeat(20_000)), Outcome::Dropped);
    let blocked = pipe.lock().control.blocked.clone();
    blocked.during(|| while push(&pipe, "x") == Outcome::Queued {});
    assert!(!pipe.lock().control.stalled);
    assert_eq!(push(&pipe, "x"), Outcome::Dropped);
    assert!(pipe.lock().control.stalled);
}

#[test]
fn long_messages_are_charged_to_the_queue_until_they_are_sent() {
    let (destination, captured) = Destination::capture();
    let (pipe, sender) = stalled_pipe(Config::default().destination(destination).queue_bytes(70_000).statsd(false));
    let free_buffers =
        || pipe.lock().messages.as_ref().unwrap().free.iter().map(Encoder::buffer_bytes).collect::<Vec<_>>();
    let free_at_start = free_buffers();
    let long = "x".repeat(20_000);
    let outcomes = [&long, &long, &long, "short"].map(|payload| push(&pipe, payload));
    assert_eq!(outcomes, [Outcome::Queued; 4]);
    // Each long message takes the memory of 15 free datagrams, which leaves too little for a fourth.
    assert_eq!(free_buffers().len(), free_at_start.len() - 3 * 15);
    assert_eq!(push(&pipe, &long), Outcome::Dropped);
    sender.spawn(pipe.clone());
    assert!(pipe.flush(Duration::MAX));
    assert_eq!(free_buffers(), free_at_start);
    assert_eq!(captured.messages().len(), 4);
    assert_eq!(pipe.stats(), Stats { queued: 4, dropped: 1, datagrams: 4, ..Stats::default() });
    assert!(pipe.close(Duration::MAX));
}

#[test]
fn flush_and_close_time_out_while_the_sender_thread_is_stalled() {
    let (pipe, _sender) = stalled_pipe(Config::default().destination(Destination::noop()).statsd(false));
    push(&pipe, "waits");
    let started = Instant::now();
    let limit = Duration::from_millis(10);
    assert!(!pipe.flush(limit) && !pipe.close(limit));
    assert!(started.elapsed() >= 2 * limit);
}

/// Scenario: a caller's `AsRef` panics while its message is being written.
/// Guarantees: the other callers' messages are intact.
#[test]
fn a_panic_in_one_call_leaves_other_messages_intact() {
    let (destination, captured) = Destination::capture();
    let pipe = running_pipe(Config::default().destination(destination).statsd(false));
    push(&pipe, "before");
    let panicking_tokens =
        || ["whole", "half"].iter().map(|&token| if token == "half" { panic!("on purpose") } else { token });
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        pipe.push(Some(0), Draft::default(), panicking_tokens, std::iter::empty);
    }));
    assert!(result.is_err());
    push(&pipe, "after");
    assert!(pipe.close(TIMEOUT));
    assert!(captured.messages().into_iter().map(|message| message.payload).eq(["before", "after"]));
}

/// Queues 500 pairs of a message and a statsd line. Returns the number of pairs of which both were queued.
fn push_pairs(pipe: &Pipe) -> usize {
    let mut queued = 0;
    for _ in 0..500 {
        if push(pipe, "message") == Outcome::Queued && pipe.push_statsd(&["name:1|c"]) == Outcome::Queued {
            queued += 1;
        }
    }
    queued
}

#[test]
fn many_callers_share_one_pipe() {
    let (destination, captured) = Destination::capture();
    let pipe = running_pipe(Config::default().destination(destination.clone()).statsd_destination(destination));
    let queued: usize = std::thread::scope(|scope| {
        let mut callers = Vec::new();
        for _ in 0..4 {
            callers.push(scope.spawn(|| push_pairs(&pipe)));
        }
        callers.into_iter().map(|caller| caller.join().unwrap()).sum()
    });
    assert!(pipe.close(TIMEOUT));
    assert_eq!((queued, captured.messages().len(), captured.statsd_lines().len()), (2_000, 2_000, 2_000));
}

fn is_heartbeat(bytes: &[u8]) -> bool {
    Datagram::decode(bytes).unwrap().heartbeat.is_some()
}

fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "the condition did not hold within {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(1));
    }
}
