//! Tests the process-wide client from before `init` until its guard is dropped, and a client that uses real sockets.
//! Only one test may use the process-wide client, because all tests of this file share a process.
#![allow(clippy::unwrap_used)]
use metlog::{Config, Destination, Outcome};
use std::time::Duration;

#[test]
fn the_process_wide_client_sends_only_between_init_and_the_drop_of_its_guard() {
    // Before `init`, every call is harmless and sends nothing.
    assert_eq!((metlog::send(["a"], "b"), metlog::incr("a")), (Outcome::Off, Outcome::Off));
    assert_eq!((metlog::message("a").send(), metlog::timer("a").stop()), (Outcome::Off, Outcome::Off));
    assert!(metlog::flush());
    assert!(metlog::statsd().is_none());
    assert_eq!(metlog::time("a", || 1), 1);

    let (destination, captured) = Destination::capture();
    let config = Config::default().destination(destination.clone()).statsd_destination(destination);
    let config = config.exit_timeout(Duration::from_secs(60));
    let guard = metlog::init(config.clone()).unwrap();
    // A failed `init` leaves the client in place, and any thread can use the client.
    assert!(metlog::init(Config::default().destination("nowhere")).is_err());
    std::thread::spawn(|| {
        metlog::send(["browserid", "login"], "payload");
        metlog::message("built").of_type("login").send();
        metlog::incr("incr");
        metlog::incr_with_rate("incr", 1.0);
        metlog::count("count", 2);
        metlog::count_with_rate("count", 2, 1.0);
        metlog::gauge("gauge", 3);
        metlog::gauge_with_rate("gauge", 3, 1.0);
        metlog::gauge_delta("gauge", 3);
        metlog::timing("timing", Duration::from_millis(4));
        metlog::timing_with_rate("timing", Duration::from_millis(4), 1.0);
        metlog::set("set", 5);
        metlog::set_with_rate("set", 5, 1.0);
        metlog::timer("timer").stop();
        metlog::timer_with_rate("timer", 1.0).stop();
        metlog::time("time", || ());
    })
    .join()
    .unwrap();
    assert!(metlog::flush_timeout(Duration::MAX));
    let types: Vec<String> = captured.messages().into_iter().map(|message| message.r#type).collect();
    assert_eq!(types, ["metlog", "login"]);
    let lines = captured.statsd_lines();
    let counters_and_gauges =
        ["incr:1|c", "incr:1|c", "count:2|c", "count:2|c", "gauge:3|g", "gauge:3|g", "gauge:+3|g"];
    assert_eq!(lines[..7], counters_and_gauges);
    assert_eq!(lines[7..11], ["timing:4|ms", "timing:4|ms", "set:5|s", "set:5|s"]);
    // The last three lines are timers, whose durations vary.
    assert_eq!(lines[11..].iter().filter(|line| line.starts_with("time") && line.ends_with("|ms")).count(), 3);
    assert_eq!((metlog::stats().queued, metlog::stats().statsd_queued), (2, 14));

    // A second `init` replaces the client, and dropping the first guard does not close the new client.
    captured.clear();
    let newer = metlog::init(config).unwrap();
    metlog::send(["a"], "to the newer one");
    drop(guard);
    assert_eq!(metlog::send(["a"], "the older guard closes only its own"), Outcome::Queued);

    // Dropping the second guard turns the process-wide calls off, but a clone of the client keeps working.
    let kept = newer.client().clone();
    drop(newer);
    assert_eq!(captured.messages().len(), 2, "the guard flushes while a clone lives");
    assert_eq!(metlog::send(["a"], "late"), Outcome::Off);
    assert_eq!(kept.send(["a"], "by the clone"), Outcome::Queued);
    drop(kept);
    assert_eq!(captured.messages().len(), 3);
}

/// Guarantees: a UDP and a Unix destination receive the same datagram, and statsd lines go to their own socket.
#[cfg(unix)]
#[test]
fn datagrams_arrive_at_udp_and_unix_sockets() {
    use std::net::UdpSocket;
    use std::os::unix::net::UnixDatagram;

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("metlog.sock");
    let unix = UnixDatagram::bind(&path).unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let statsd = UdpSocket::bind("127.0.0.1:0").unwrap();
    unix.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    udp.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    statsd.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let toml = format!(
        "[metlog]\ndestinations = [\"localhost:{}\", \"unix:{}\"]\nstatsd_destination = \"{}\"",
        udp.local_addr().unwrap().port(),
        path.display(),
        statsd.local_addr().unwrap(),
    );
    let client = metlog::Client::new(Config::from_toml(&toml).unwrap()).unwrap();
    client.send(["a"], "over the network");
    client.incr("logins");
    let mut udp_bytes = [0; 2_048];
    let mut unix_bytes = [0; 2_048];
    let mut lines = [0; 2_048];
    let udp_length = udp.recv(&mut udp_bytes).unwrap();
    let unix_length = unix.recv(&mut unix_bytes).unwrap();
    assert_eq!(udp_bytes[..udp_length], unix_bytes[..unix_length]);
    let datagram = metlog_wire::v1::Datagram::decode(&udp_bytes[..udp_length]).unwrap();
    let message = datagram.messages().next().unwrap().unwrap();
    assert_eq!(message.payload, "over the network");
    let length = statsd.recv(&mut lines).unwrap();
    assert_eq!(&lines[..length], b"logins:1|c");
    assert_eq!(client.stats().send_errors, 0);
}
