//! Tests that a client keeps working in a forked child, even if the parent's threads were in the middle of a call.
//!
//! Each datagram's header has a *sender id*, which is drawn anew in each process, and a sequence number, which counts
//! that sender's datagrams from 0.
#![cfg(unix)]
#![allow(clippy::unwrap_used)]
use metlog::{Client, Config, Outcome};
use metlog_wire::v1::Datagram;
use std::net::UdpSocket;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const FORKS: usize = 30;
/// The number of the parent's threads that send all the time.
const BUSY_THREADS: usize = 3;
/// A timeout that outlasts the stalls of a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The header and the payloads of a received datagram.
#[derive(Debug, PartialEq)]
struct Seen {
    sender: u64,
    sequence: u64,
    dropped: u64,
    pid: u32,
    hostname: String,
    payloads: Vec<String>,
}

/// Receives the next datagram that is not a heartbeat.
fn received(socket: &UdpSocket) -> Seen {
    let mut bytes = [0; 2_048];
    let length = loop {
        let length = socket.recv(&mut bytes).expect("the child's datagram within the time limit");
        if Datagram::decode(&bytes[..length]).unwrap().heartbeat.is_none() {
            break length;
        }
    };
    let datagram = Datagram::decode(&bytes[..length]).unwrap();
    let header = datagram.header;
    let payloads = datagram.messages().map(|message| message.unwrap().payload.to_owned()).collect();
    Seen {
        sender: header.sender,
        sequence: header.sequence,
        dropped: header.dropped,
        pid: header.pid,
        hostname: header.hostname.into(),
        payloads,
    }
}

/// Runs `child` in a forked process. Returns that process's pid and its exit code, which is 0 if `child` returns true.
fn forked(child: impl FnOnce() -> bool) -> (u32, i32) {
    // SAFETY: between `fork` and `_exit` the child only calls the library under test, whose promise to work
    // there is what this file proves, and the allocator, which glibc makes safe in a forked child.
    #[allow(unsafe_code)]
    let pid = unsafe { libc::fork() };
    assert!(pid >= 0, "fork failed");
    if pid == 0 {
        let code = if child() { libc::EXIT_SUCCESS } else { libc::EXIT_FAILURE };
        // SAFETY: ends the process at once, without running the test harness's exit handlers.
        #[allow(unsafe_code)]
        unsafe {
            libc::_exit(code)
        }
    }
    let deadline = Instant::now() + Duration::from_secs(20);
    let mut status = 0;
    // SAFETY: `status` is a live integer, and `pid` a child of ours that nobody else waits for.
    #[allow(unsafe_code)]
    while unsafe { libc::waitpid(pid, &mut status, libc::WNOHANG) } == 0 {
        if Instant::now() > deadline {
            // SAFETY: as above; the child hangs, and the test fails below.
            unsafe { libc::kill(pid, libc::SIGKILL) };
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    assert!(libc::WIFEXITED(status), "the child hung or died: {status:#x}");
    (pid.unsigned_abs(), libc::WEXITSTATUS(status))
}

/// True if a message was queued and flushed.
fn send_and_flush(client: &Client, token: &str, payload: &str) -> bool {
    client.send([token], payload) == Outcome::Queued && client.flush_timeout(TIMEOUT)
}

/// The forked child's work: sends through both inherited clients, and then forks a grandchild, which sends too.
/// Returns true if everything succeeded.
fn run_child(busy: &Client, quiet: &Client) -> bool {
    let busy_has_sent = send_and_flush(busy, "child", "on the busy client");
    let quiet_has_sent = send_and_flush(quiet, "child", "child");
    let has_own_stats = quiet.stats().queued == 1;
    if !(busy_has_sent && quiet_has_sent && has_own_stats) {
        return false;
    }
    let (_, exit_code) = forked(|| send_and_flush(quiet, "grandchild", "grandchild"));
    exit_code == 0
}

/// Scenario: the parent's threads send through the client `busy` without a pause, so that one of them is likely to hold
/// the queue's lock at the moment of the fork. The client `quiet` is idle in the parent, and sends to the test.
/// Guarantees: neither the child nor the grandchild hangs. Each has its own pid, sender id and sequence numbers, keeps
/// the configured host name, and sends only its own message.
#[test]
fn a_forked_child_sends_with_its_own_pid_and_sender_id() {
    let listener = UdpSocket::bind("127.0.0.1:0").unwrap();
    listener.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    // The busy client sends to a socket that nobody reads, so that only the quiet client's datagrams reach `listener`.
    let unread = UdpSocket::bind("127.0.0.1:0").unwrap();
    let busy = Client::new(Config::default().destination(unread.local_addr().unwrap()).statsd(false)).unwrap();
    let config = Config::default().destination(listener.local_addr().unwrap()).hostname("web1").statsd(false);
    let quiet = Client::new(config.exit_timeout(TIMEOUT)).unwrap();
    // A thread that is starting holds a lock of the standard library, without which a child could start none of its
    // own. So all threads run before the first fork.
    busy.flush_timeout(TIMEOUT);
    quiet.flush_timeout(TIMEOUT);
    let started = Barrier::new(BUSY_THREADS + 1);
    let done = AtomicBool::new(false);
    let mut senders = Vec::new();
    std::thread::scope(|scope| {
        for _ in 0..BUSY_THREADS {
            scope.spawn(|| {
                started.wait();
                while !done.load(Ordering::Relaxed) {
                    busy.send(["parent"], "busy");
                }
            });
        }
        started.wait();
        for _ in 0..FORKS {
            let (pid, code) = forked(|| run_child(&busy, &quiet));
            assert_eq!(code, 0, "a check failed in the child or the grandchild");
            for (payload, known_pid) in [("child", Some(pid)), ("grandchild", None)] {
                let seen = received(&listener);
                assert_eq!((seen.sequence, seen.dropped, seen.payloads.as_slice()), (0, 0, &[payload.to_owned()][..]));
                assert_eq!(seen.hostname, "web1");
                assert!(known_pid.is_none_or(|pid| pid == seen.pid) && seen.pid != std::process::id());
                senders.push(seen.sender);
            }
        }
        done.store(true, Ordering::Relaxed);
    });
    assert_eq!(quiet.send(["parent"], "after"), Outcome::Queued);
    drop(quiet);
    let parent = received(&listener);
    assert_eq!((parent.pid, parent.sequence, parent.payloads.len()), (std::process::id(), 0, 1));
    senders.push(parent.sender);
    senders.sort_unstable();
    senders.dedup();
    assert_eq!(senders.len(), 2 * FORKS + 1, "each process has a sender id of its own");
}
