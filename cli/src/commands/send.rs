//! `metlog send`: sends one message, built by the client library as in any application, and reports the outcome.
use super::read_all;
use crate::arguments::SendOptions;
use crate::client::arrival::{Arrival, Sent};
use crate::client::transport::Transport;
use crate::failure::Failure;
use crate::output::{logs, plural};
use metlog::{Client, Config, Destination, Outcome};
use metlog_model::wire::v1::Datagram;
use std::borrow::Cow;
use std::path::Path;
use std::time::Duration;

/// How long to wait for the client library's thread to encode the message. This is generous, for busy machines.
const ENCODE_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends the message, and checks with the server if one is known.
///
/// # Errors
/// Exit code 2 if the options are invalid. Exit code 1 if the network refused the message, nothing is listening, or the
/// message did not arrive.
pub(crate) fn run(options: &SendOptions) -> Result<(), Failure> {
    let _: Destination = options.to.parse().map_err(|error| Failure::usage(format!("--to: {error}")))?;
    let payload = payload(options)?;
    let datagrams = datagrams(options, &payload)?;
    let transport = Transport::open(&options.to)
        .map_err(|error| Failure::failed(format!("not sent: {} cannot be reached: {error}", options.to)))?;
    let arrival = Arrival::from_options(&options.server, &options.to)?;
    let before = arrival.as_ref().map(Arrival::begin).transpose()?;
    for datagram in &datagrams {
        transport.send(datagram).map_err(|error| refused(options, &error))?;
    }
    transport.settle().map_err(|error| refused(options, &error))?;
    let (Some(arrival), Some(before)) = (arrival, before) else { return Ok(()) };
    let sender = datagrams.first().and_then(|bytes| Some(Datagram::decode(bytes).ok()?.header.sender));
    let sent = Sent { sender: sender.unwrap_or_default(), datagrams: 1, messages: 1, ..Sent::default() };
    arrival.compare(&before, &sent).map(|_| ())
}

fn payload(options: &SendOptions) -> Result<String, Failure> {
    if options.payload.as_deref() == Some("-") {
        let mut bytes = read_all(Path::new("-")).map_err(|error| Failure::failed(format!("stdin: {error}")))?;
        // Drop one trailing newline, which commands such as `echo` add.
        if bytes.last() == Some(&b'\n') {
            bytes.pop();
        }
        return Ok(match String::from_utf8_lossy(&bytes) {
            Cow::Borrowed(text) => text.to_owned(),
            Cow::Owned(text) => {
                let replaced = text.matches('\u{fffd}').count() as u64;
                let what = plural::counted(replaced, "byte sequence");
                let became = plural::verb(replaced, "is", "are");
                logs::say(&format!("stdin: {what} {became} not valid UTF-8: sent as U+FFFD"));
                text
            }
        });
    }
    let says_something = options.payload.is_some()
        || options.r#type.is_some()
        || !options.tokens.is_empty()
        || !options.fields.is_empty();
    match says_something {
        true => Ok(options.payload.clone().unwrap_or_default()),
        false => Err(Failure::usage("nothing to send: pass a payload, `-` for stdin, --type, --token or --field")),
    }
}

/// Encodes the message with the client library, which reads settings such as the signing key and filters from the
/// environment.
fn datagrams(options: &SendOptions, payload: &str) -> Result<Vec<Vec<u8>>, Failure> {
    let (destination, captured) = Destination::capture();
    let config = Config::from_env().map_err(Failure::usage)?.destinations([destination]).statsd(false);
    let client = Client::new(config).map_err(Failure::usage)?;
    let mut message = client
        .message(payload)
        .of_type(options.r#type.as_deref().unwrap_or("metlog"))
        .logger(&options.logger)
        .severity(options.severity)
        .tokens(&options.tokens);
    for (key, value) in &options.fields {
        message = message.field(key, value.as_str());
    }
    match message.send() {
        Outcome::Queued => (),
        Outcome::Oversize => return Err(Failure::failed("not sent: the message is too large for a datagram")),
        Outcome::Filtered => {
            return Err(Failure::failed("not sent: suppressed by a filter in the METLOG_ environment variables"));
        }
        outcome => return Err(Failure::failed(format!("not sent: {outcome:?}"))),
    }
    if !client.flush_timeout(ENCODE_TIMEOUT) {
        return Err(Failure::failed("not sent: timed out while encoding the message"));
    }
    Ok(captured.datagrams())
}

fn refused(options: &SendOptions, error: &std::io::Error) -> Failure {
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => {
            Failure::failed(format!("not sent: nothing is listening on {}: is `metlog up` running?", options.to))
        }
        _ => Failure::failed(format!("not sent: {} refused it: {error}", options.to)),
    }
}
