//! Runs the programs in `examples/`, and checks the messages, spans and statsd lines that they send. `cargo test`
//! builds the examples before it runs these tests.
#![allow(clippy::unwrap_used)]
use metlog_wire::v1::{Datagram, Frame};
use std::net::UdpSocket;
use std::process::{Command, Output};
use std::time::Duration;

/// Runs an example until it exits, and returns what it sent: the datagrams of messages, and the statsd lines.
fn run(name: &str) -> (Vec<Vec<u8>>, Vec<String>) {
    run_with(name, &[])
}

/// Like [`run`], with more environment variables.
fn run_with(name: &str, variables: &[(&str, &str)]) -> (Vec<Vec<u8>>, Vec<String>) {
    let messages = socket();
    let statsd = socket();
    let output: Output = command(name)
        .envs(variables.iter().copied())
        .env("METLOG_DESTINATION", messages.local_addr().unwrap().to_string())
        .env("METLOG_STATSD_DESTINATION", statsd.local_addr().unwrap().to_string())
        .output()
        .unwrap();
    assert!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
    let mut lines = Vec::new();
    for datagram in received(&statsd) {
        lines.extend(String::from_utf8_lossy(&datagram).lines().map(str::to_owned));
    }
    (received(&messages), lines)
}

/// The command that runs the built example with this name.
fn command(name: &str) -> Command {
    // This program is `<build directory>/<profile>/build/metlog/<hash>/out/examples-…`.
    let this = std::env::current_exe().unwrap();
    let profile = this.iter().nth_back(5).unwrap();
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let workspace = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let path = workspace.join(target).join(profile).join("examples").join(name);
    assert!(path.exists(), "{} is not built: `cargo test -p metlog --all-features` builds it", path.display());
    Command::new(path)
}

fn socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
    socket
}

/// The datagrams that have already arrived. No more will come, because the example has exited.
fn received(socket: &UdpSocket) -> Vec<Vec<u8>> {
    let mut bytes = vec![0; 65_536];
    std::iter::from_fn(|| socket.recv(&mut bytes).ok().map(|length| bytes[..length].to_vec())).collect()
}

/// Describes the items in the datagrams: a message as `logger: payload`, and a span as `span name`.
fn frames(datagrams: &[Vec<u8>]) -> Vec<String> {
    let mut descriptions = Vec::new();
    for bytes in datagrams {
        let datagram = Datagram::decode(bytes).unwrap();
        for frame in datagram.frames() {
            match frame.unwrap() {
                Frame::Span(span) => descriptions.push(format!("span {}", span.name)),
                Frame::Ping(_) | Frame::Probe(_) => panic!("no example sends network probes"),
                Frame::Message(message) => {
                    let message = message.to_message();
                    descriptions.push(format!("{}: {}", message.logger, message.payload));
                }
            }
        }
    }
    descriptions
}

#[test]
fn the_readmes_example_obeys_the_statsd_variable() {
    let readme = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md")).unwrap();
    let shown = readme.split("```rust\n").nth(1).unwrap().split("```").next().unwrap();
    let indented: String = shown.lines().map(|line| format!("    {line}\n")).collect();
    assert!(include_str!("../examples/readme.rs").contains(&indented), "examples/readme.rs differs from the README");

    let (messages, lines) = run("readme");
    assert_eq!(frames(&messages), ["sync: user 25"]);
    assert_eq!(lines, ["logins:1|c", "login_time:12.5|ms"]);

    let (messages, lines) = run_with("readme", &[("METLOG_STATSD", "false")]);
    assert_eq!(frames(&messages), ["sync: user 25"]);
    assert_eq!(lines, Vec::<String>::new());
}

#[cfg(feature = "metrics")]
#[test]
fn the_metrics_example_sends_statsd_lines() {
    let (messages, lines) = run("metrics");
    assert_eq!(frames(&messages), Vec::<String>::new());
    // The example sends five lines for each of three requests. Only one response has 512 bytes.
    assert_eq!(lines.len(), 15, "{lines:?}");
    let count = |prefix: &str| lines.iter().filter(|line| line.starts_with(prefix)).count();
    for prefix in ["requests.open:+1|g", "requests.open:-1|g", "requests:1|c|#route:/cart", "request.time:"] {
        assert_eq!(count(prefix), 3, "{prefix} in {lines:?}");
    }
    assert_eq!(count("response.size:512|h|#route:/cart"), 1, "{lines:?}");
}

#[cfg(feature = "tracing")]
#[test]
fn the_tracing_example_sends_events_as_messages() {
    let (messages, _) = run("tracing_layer");
    assert_eq!(
        frames(&messages),
        ["tracing_layer: started", "sync::login: bad password", "tracing_layer: could not store"]
    );
}

#[test]
fn the_service_example_logs_and_counts_its_30_requests() {
    let (messages, lines) = run("service");
    assert_eq!(frames(&messages).len(), 30);
    assert_eq!(lines.iter().filter(|line| line.ends_with("requests:1|c")).count(), 30, "{lines:?}");
}

#[cfg(feature = "log")]
#[test]
fn the_log_example_sends_records_as_messages() {
    let (messages, _) = run("log");
    assert_eq!(frames(&messages), ["log: started", "sync::login: bad password", "log: could not store"]);
}

/// Kills a child process when dropped, so that the process also ends if the test fails.
struct Running(std::process::Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends an HTTP/1.1 request, and returns the whole response as text.
#[cfg(feature = "tower")]
fn http(mut connection: std::net::TcpStream, request: &str) -> String {
    use std::io::{Read, Write};
    connection.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    connection.write_all(request.as_bytes()).unwrap();
    let mut text = String::new();
    connection.read_to_string(&mut text).unwrap();
    text
}

/// Scenario: a request for a user, and then a `POST /test`, which makes the service call a URL that the request names.
/// Guarantees: that callback carries a child of the incoming trace context, and the service's spans are sent.
#[cfg(feature = "tower")]
#[test]
fn the_axum_example_traces_requests_and_propagates_their_context() {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{TcpListener, TcpStream};
    let messages = socket();
    messages.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut command = command("axum");
    command.arg("127.0.0.1:0").env("METLOG_DESTINATION", messages.local_addr().unwrap().to_string());
    let mut service =
        Running(command.env("METLOG_STATSD", "false").stdout(std::process::Stdio::piped()).spawn().unwrap());
    // The service prints `listening on <address>`.
    let mut line = String::new();
    BufReader::new(service.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let address = line.trim().rsplit(' ').next().unwrap().to_owned();
    let connect = || TcpStream::connect(&address).unwrap();

    let get = http(connect(), "GET /users/1 HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
    assert!(get.starts_with("HTTP/1.1 200") && get.ends_with("bob"), "{get}");

    let callback_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let body = format!(r#"[{{"url": "http://{}/back", "arguments": []}}]"#, callback_server.local_addr().unwrap());
    let head = "POST /test HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-type: application/json\r\n";
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let parent = format!("traceparent: 00-{trace}-00f067aa0ba902b7-01\r\ntracestate: a=1\r\nbaggage: user=jo\r\n");
    let request = format!("{head}{parent}content-length: {}\r\n\r\n{body}", body.len());
    let caller = std::thread::spawn(move || http(TcpStream::connect(address).unwrap(), &request));
    let (mut callback, _) = callback_server.accept().unwrap();
    let mut bytes = vec![0; 4_096];
    let length = callback.read(&mut bytes).unwrap();
    callback.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").unwrap();
    let call = String::from_utf8_lossy(&bytes[..length]).to_lowercase();
    assert!(caller.join().unwrap().starts_with("HTTP/1.1 200"));
    // The callback has the same trace id, but a span id of its own.
    assert!(call.contains(&format!("\r\ntraceparent: 00-{trace}-")) && !call.contains("00f067aa0ba902b7"), "{call}");
    assert!(call.contains("\r\ntracestate: a=1\r\n") && call.contains("\r\nbaggage: user=jo\r\n"), "{call}");

    let mut found = Vec::new();
    while found.len() < 5 {
        let mut bytes = vec![0; 65_536];
        let length = messages.recv(&mut bytes).unwrap();
        found.extend(frames(&[bytes[..length].to_vec()]));
    }
    assert_eq!(found, ["axum: 1", "span select", "span GET /users/{id}", "span POST", "span POST /test"]);
}
