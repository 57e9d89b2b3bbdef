//! `metlog replay`: sends lines from files as messages at a given rate, with a progress bar and final counts.
//!
//! The crate `metlog-logs` reads and parses the files. Without `--state`, this module sends each line once. With
//! `--state`, the module `follow` takes over, and `deliver` repeats datagrams until the server confirms them.
mod deliver;
mod follow;
mod rate_limit;
mod report;

pub(crate) use follow::ship;
pub(crate) use report::unverified;

use super::{is_stdin, print};
use crate::arguments::ReplayOptions;
use crate::client::arrival::{Arrival, Before, Sent};
use crate::client::transport::Transport;
use crate::failure::Failure;
use crate::output::logs;
use crate::output::plural::counted;
use chrono::{DateTime, SecondsFormat};
use indicatif::{ProgressBar, ProgressStyle};
use metlog_logs::files::{Lag, expand};
use metlog_logs::pack::{Batch, Origin, Packer};
use metlog_logs::parse::{self, Format, Parsed, Parser};
use metlog_logs::record::Record;
use metlog_logs::stream::Stream;
use metlog_model::rows::MessageRows;
use metlog_model::wire::limits::DATAGRAM_BYTES_MAX;
use metlog_model::wire::v1::{SigningKey, secret};
use report::Totals;
use serde_json::{Map, Value, json};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{ErrorKind, Read, stdin};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The pause before each fragment of a long message. Sent at once, the fragments would overflow a small receive buffer.
const FRAGMENT_PAUSE: Duration = Duration::from_millis(1);

/// Sends the lines of all files.
///
/// # Errors
/// If a file cannot be read, nothing is listening, a line was truncated, or not everything arrived.
pub(crate) fn run(options: &ReplayOptions) -> Result<(), Failure> {
    let origin = origin()?;
    if options.dry_run {
        return dry_run(options, &origin.hostname);
    }
    if options.state.is_some() {
        return follow::run(options);
    }
    let transport = transport(options)?;
    let arrival = Arrival::from_options(&options.server, &options.to)?;
    let before = arrival.as_ref().map(Arrival::begin).transpose()?;
    let packer = Packer::new(&origin);
    let totals = Totals::default();
    let mut replay = Replay { to: &options.to, transport, sender: origin.sender, packer, sequence: 0, totals };
    let mut parser = parser(options);
    let files = files(options)?;
    let started = Instant::now();
    let bar = bar(&files);
    read_files(options, &files, &mut parser, &bar, |parsed| {
        let may_block = parsed.is_none();
        parsed.map_or(Ok(()), |parsed| replay.message(parsed))?;
        let wait = rate_limit::wait(options.rate, replay.totals.messages, started.elapsed());
        if wait.is_some() || may_block {
            replay.flush()?;
        }
        wait.into_iter().for_each(std::thread::sleep);
        Ok(())
    })?;
    replay.end()?;
    bar.finish_and_clear();
    print(&format!("{}\n", report::summary(options, &replay.totals, &parser.counts, started.elapsed().as_secs_f64())))?;
    report::finish(options, &parser, 0).and(compare(arrival.as_ref(), before.as_ref(), &replay))
}

fn transport(options: &ReplayOptions) -> Result<Transport, Failure> {
    Transport::open(&options.to)
        .map_err(|error| Failure::usage(format!("--to: cannot send to `{}`: {error}", options.to)))
}

fn parser(options: &ReplayOptions) -> Parser {
    let mut parser = Parser::new(parse_options(options));
    parser.set_service(options.service.clone());
    parser.set_keys(options.template.keys());
    parser
}

fn parse_options(options: &ReplayOptions) -> parse::Options {
    let of_lines = options.template.input(Format::Lines).parse;
    parse::Options { r#type: options.r#type.clone(), logger: options.logger.clone(), ..of_lines }
}

/// The files, with patterns expanded.
fn files(options: &ReplayOptions) -> Result<Vec<PathBuf>, Failure> {
    let all: Result<Vec<_>, _> = options.files.iter().map(|path| expand(path)).collect();
    Ok(all.map_err(Failure::failed)?.concat())
}

/// Parses the files from the start, and calls `each` with every message. `each` is called with `None` when the next
/// read may block, so that the caller can flush.
fn read_files(
    options: &ReplayOptions,
    files: &[PathBuf],
    parser: &mut Parser,
    bar: &ProgressBar,
    mut each: impl FnMut(Option<Parsed<'_>>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    for file in files {
        let unreadable = |error: std::io::Error| Failure::failed(format!("{}: {error}", file.display()));
        let (source, path): (Box<dyn Read + Send>, _) = match is_stdin(file) {
            true => (Box::new(stdin()), Path::new("stdin")),
            false => (Box::new(File::open(file).map_err(unreadable)?), file.as_path()),
        };
        let encoding = options.template.encoding.unwrap_or_default();
        let mut stream = Stream::open(bar.wrap_read(source), path, encoding).map_err(unreadable)?;
        if file.as_os_str() != "-" {
            stream.add_path(file);
        }
        loop {
            let mut result = Ok(());
            let has_more = stream.step(parser, now(), &mut |parsed| {
                if result.is_ok() {
                    result = each(Some(parsed));
                }
            });
            result?;
            if stream.is_drained() {
                each(None)?;
            }
            if !has_more.map_err(unreadable)? {
                break;
            }
        }
    }
    Ok(())
}

/// Prints each message as a line of JSON.
fn dry_run(options: &ReplayOptions, hostname: &str) -> Result<(), Failure> {
    let mut parser = parser(options);
    read_files(options, &files(options)?, &mut parser, &ProgressBar::hidden(), |parsed| match parsed {
        Some(Parsed::Text(record) | Parsed::Json(record, _)) => print(&format!("{}\n", row(record, hostname))),
        Some(Parsed::Statistic(text)) => print(&format!("{text}\n")),
        None => Ok(()),
    })?;
    report::finish(options, &parser, 0)
}

fn row(record: &Record, hostname: &str) -> Value {
    let time = DateTime::from_timestamp_micros(record.timestamp);
    let (hostname, pid) = record.origin(hostname).unwrap_or((hostname, std::process::id().into()));
    // Pass the fields through the row builder, which renames repeated keys as the stored table would.
    let mut rows = MessageRows::default();
    let mut stored = rows.begin();
    record.fields.iter().for_each(|(key, value)| stored.field(key, value));
    let fields: Map<_, _> = stored.to_message(0).fields.into_iter().map(|(key, value)| (key, json!(value))).collect();
    json!({
        "timestamp": time.map(|time| time.to_rfc3339_opts(SecondsFormat::AutoSi, true)),
        "type": record.r#type,
        "logger": record.logger,
        "severity": record.severity,
        "hostname": hostname,
        "pid": pid,
        "tokens": record.tokens,
        "payload": record.payload,
        "fields": fields,
    })
}

fn compare(arrival: Option<&Arrival>, before: Option<&Before>, replay: &Replay<'_>) -> Result<(), Failure> {
    let (Some(arrival), Some(before)) = (arrival, before) else {
        logs::say("delivery not verified: no known server listens there; specify one with --server");
        return Ok(());
    };
    let sent = Sent {
        sender: replay.sender,
        datagrams: replay.sequence,
        messages: replay.totals.messages,
        json: replay.totals.unnumbered,
    };
    let compared = arrival.compare(before, &sent);
    if compared.is_err() && sent.datagrams > 0 {
        // The server can only count datagrams as lost if it knows how many were sent. `Replay::end` has sent that
        // number in a heartbeat datagram, which may have been lost too. So send it again.
        let _ = replay.transport.send(&replay.packer.heartbeat(replay.sequence, now()));
    }
    logs::say(&compared?);
    Ok(())
}

/// Creates the sender's identity, with a random ID and the signing key from the environment, if any.
fn origin() -> Result<Origin, Failure> {
    let variable = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    let key = match (variable("METLOG_KEY_ID"), variable("METLOG_KEY")) {
        (Some(id), Some(text)) => {
            let secret = secret(&text).map_err(|error| Failure::usage(format!("METLOG_KEY {error}")))?;
            Some(SigningKey { id, secret })
        }
        (None, None) => None,
        _ => return Err(Failure::usage("METLOG_KEY_ID and METLOG_KEY must be set together")),
    };
    let hostname = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default();
    let pid = std::process::id();
    Ok(Origin { sender: RandomState::new().hash_one(pid), hostname, pid, key })
}

fn bar(files: &[PathBuf]) -> ProgressBar {
    let sizes: Option<u64> = files.iter().map(|file| Some(std::fs::metadata(file).ok()?.len())).sum();
    let Some(bytes) = sizes else { return ProgressBar::new_spinner() };
    let bar = progress_bar();
    bar.set_length(bytes);
    bar
}

/// Creates a progress bar that counts bytes. The bar is drawn on stderr, if stderr is a terminal.
pub(crate) fn progress_bar() -> ProgressBar {
    let style = "{bar:40} {percent}% {bytes}/{total_bytes} {bytes_per_sec} eta {eta}";
    ProgressBar::new(0).with_style(ProgressStyle::with_template(style).unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// Moves the bar to what has been read of these files.
pub(crate) fn show_progress(bar: &ProgressBar, files: &[Lag]) {
    if !files.is_empty() {
        bar.set_length(files.iter().map(|file| file.bytes).sum());
        bar.set_position(files.iter().map(|file| file.bytes - file.lag_bytes).sum());
    }
}

/// Returns the current time in microseconds since the Unix epoch.
fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as i64)
}

/// Iterates over the datagrams of one batch of messages, starting at index `first` and wrapping around. If there are
/// several, they are the fragments of a long message, and the iterator pauses before each.
fn paced(datagrams: &[Vec<u8>], first: usize) -> impl Iterator<Item = &Vec<u8>> {
    let all = datagrams.iter().cycle().skip(first % datagrams.len()).take(datagrams.len());
    all.inspect(|_| {
        if datagrams.len() > 1 {
            std::thread::sleep(FRAGMENT_PAUSE);
        }
    })
}

/// A replay without `--state`, which sends each line once.
struct Replay<'o> {
    to: &'o str,
    transport: Transport,
    sender: u64,
    packer: Packer,
    /// The number of the next datagram.
    sequence: u64,
    totals: Totals,
}

impl Replay<'_> {
    fn message(&mut self, parsed: Parsed<'_>) -> Result<(), Failure> {
        self.totals.messages += 1;
        // Lines of Metlog JSON, including counters and timers (`Statistic`), are sent unchanged, without a sequence
        // number. Plain lines are packed into numbered datagrams, and so is JSON that is too long for one datagram and
        // must be split into fragments.
        let record = match parsed {
            Parsed::Text(record) => record,
            Parsed::Json(record, text) if text.len() > DATAGRAM_BYTES_MAX => record,
            Parsed::Json(_, text) | Parsed::Statistic(text) => {
                self.totals.unnumbered += 1;
                return self.send(text.as_bytes());
            }
        };
        self.packer.push(record.clone()).map_or(Ok(()), |batch| self.send_batch(&batch))
    }

    fn flush(&mut self) -> Result<(), Failure> {
        self.packer.close().map_or(Ok(()), |batch| self.send_batch(&batch))
    }

    fn send_batch(&mut self, batch: &Batch) -> Result<(), Failure> {
        let datagrams = self.packer.encode(batch, self.sequence, now());
        let datagrams = datagrams.ok_or_else(|| Failure::failed("a message is too large to be sent"))?;
        self.sequence += 1;
        paced(&datagrams, 0).try_for_each(|datagram| self.send(datagram))
    }

    fn send(&mut self, datagram: &[u8]) -> Result<(), Failure> {
        self.totals.datagrams += 1;
        self.transport.send(datagram).map_err(|error| self.refused(&error))
    }

    /// Sends the remaining messages, and tells the server how many datagrams were sent. Then waits briefly, because the
    /// error for a port where nothing listens arrives only after the send has returned.
    fn end(&mut self) -> Result<(), Failure> {
        self.flush()?;
        if self.sequence > 0 {
            self.transport.send(&self.packer.heartbeat(self.sequence, now())).map_err(|error| self.refused(&error))?;
        }
        self.transport.settle().map_err(|error| self.refused(&error))
    }

    fn refused(&self, error: &std::io::Error) -> Failure {
        let to = self.to;
        let messages = counted(self.totals.messages, "message");
        match error.kind() {
            ErrorKind::ConnectionRefused => {
                Failure::failed(format!("nothing is listening on {to} (after {messages}): is `metlog up` running?"))
            }
            _ => Failure::failed(format!("cannot send to {to} (after {messages}): {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::ServerOptions;
    use metlog_logs::fragment::{Fragment, Reassembly};
    use metlog_model::wire::v1::Datagram;
    use std::net::UdpSocket;

    struct Received {
        json: Vec<String>,
        texts: Vec<(String, String, String)>,
        sequences: Vec<u64>,
    }

    fn listener() -> (UdpSocket, String) {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        (socket, address)
    }

    fn receive(socket: &UdpSocket, messages: usize) -> Received {
        let mut received = Received { json: Vec::new(), texts: Vec::new(), sequences: Vec::new() };
        let mut bytes = vec![0; DATAGRAM_BYTES_MAX];
        let mut fragments = Reassembly::default();
        while received.json.len() + received.texts.len() < messages {
            let length = socket.recv(&mut bytes).unwrap();
            let whole = Fragment::decode(&bytes[..length]).map(|fragment| fragments.add(fragment, 0));
            let Some(whole) = whole.unwrap_or_else(|| Some(bytes[..length].to_vec())) else { continue };
            match Datagram::decode(&whole) {
                Ok(datagram) => {
                    received.sequences.push(datagram.header.sequence);
                    let texts = datagram.messages().map(|message| {
                        let message = message.unwrap();
                        (message.r#type.to_owned(), message.logger.to_owned(), message.payload.to_owned())
                    });
                    received.texts.extend(texts);
                }
                Err(_) => received.json.push(String::from_utf8(bytes[..length].to_vec()).unwrap()),
            }
        }
        received
    }

    fn options(to: &str, files: Vec<PathBuf>) -> ReplayOptions {
        ReplayOptions {
            given_to: None,
            to: to.to_owned(),
            server: ServerOptions::default(),
            rate: 0,
            r#type: "line".into(),
            logger: None,
            service: None,
            template: Default::default(),
            dry_run: false,
            follow: false,
            state: None,
            files,
        }
    }

    #[test]
    fn each_line_arrives_as_what_it_is() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("auth.log");
        let json = r#"{"type":"wsgi","payload":"x","env_version":"0.8"}"#;
        let long = "l".repeat(10_000);
        std::fs::write(&file, format!("first \r\n{json}\r\n\n{long}\n{{\"level\":1}}\nlast without end")).unwrap();
        let (socket, to) = listener();
        let sent = std::thread::spawn(move || run(&options(&to, vec![file])));
        let received = receive(&socket, 6);
        assert_eq!(sent.join().unwrap(), Ok(()));
        assert_eq!(received.json, [json]);
        let text = |payload: &str| ("line".to_owned(), "auth.log".to_owned(), payload.to_owned());
        assert_eq!(received.texts, ["first ", "", &long, "{\"level\":1}", "last without end"].map(text));
        assert!(received.sequences.iter().copied().eq(0..received.sequences.len() as u64), "{:?}", received.sequences);
    }

    #[test]
    fn many_lines_share_datagrams() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("many");
        std::fs::write(&file, "a line of text that is not long\n".repeat(300)).unwrap();
        let (socket, to) = listener();
        let sent = std::thread::spawn(move || run(&options(&to, vec![file])));
        let received = receive(&socket, 300);
        assert_eq!(sent.join().unwrap(), Ok(()));
        assert!(received.sequences.len() < 30, "{} datagrams", received.sequences.len());
    }

    #[test]
    fn line_too_large_for_a_datagram_arrives_whole() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("huge");
        std::fs::write(&file, format!("{}\nsmall\n", "x".repeat(70_000))).unwrap();
        let (socket, to) = listener();
        let sent = std::thread::spawn(move || run(&options(&to, vec![file])));
        let texts = receive(&socket, 2).texts;
        assert_eq!((texts[0].2.len(), texts[1].2.as_str()), (70_000, "small"));
        assert_eq!(sent.join().unwrap(), Ok(()));
    }

    #[test]
    fn nobody_listening_is_a_failure() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("f");
        std::fs::write(&file, "one\n").unwrap();
        let failure = run(&options("127.0.0.1:1", vec![file])).unwrap_err();
        let (code, message) = failure.parts();
        assert!(code == 1 && message.contains("nothing is listening on"), "{message}");
    }
}
