//! Syslog, as in RFC 3164 and RFC 5424. Each message becomes a row of `messages`, of the type `syslog`.
//!
//! | in the message | in the row |
//! |---|---|
//! | priority | `severity`, and the field `facility` |
//! | time | `timestamp`; without one, the time of receipt |
//! | host name | `hostname`; without one, the sender's address |
//! | application or tag | `logger` |
//! | process ID | `pid`, or the field `procid` if it is not a number |
//! | message ID | the field `msgid` |
//! | structured data | fields named `id.name` |
//! | the rest, and anything that cannot be parsed | `payload` |
//!
//! A listener parses messages before it journals them, with this grammar and the parser of log lines. [`Syslog`] decodes
//! the journals that have each message as it arrived, after its [`Arrival`].
mod frames;
mod line;
mod structured;
mod time;
pub mod zones;

pub use frames::{Flow, Frame, Framer, MESSAGE_BYTES_MAX};
pub use line::{Line, has_time, parse};
pub use time::Time;

use super::{Arrival, Decoded, Entry, Format, Redacted, Redactor, Socket, Transport, metlog_json};
use arrow::array::timezone::Tz;
use metlog_model::rows::{MessageRows, Row, Text};
use metlog_wire::Message;
use serde_json::Value;
use std::borrow::Cow;

/// The format of syslog messages, which become rows of `messages`.
#[derive(Debug)]
pub struct Syslog;

/// This format needs no state from one datagram to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}

/// The format's journal record code; see [`Format::CODE`].
pub const CODE: u8 = 45;

impl Format for Syslog {
    const NAME: &'static str = "syslog";
    const CODE: u8 = CODE;
    const SOCKETS: &'static [Socket] = &[
        Socket::new("syslog", CODE, Transport::Udp),
        Socket::new("syslog_tcp", CODE, Transport::TcpLines),
        Socket::new("syslog_unix", CODE, Transport::UnixDatagram),
    ];

    fn recognises(datagram: &[u8]) -> bool {
        Arrival::is_at_start_of(datagram)
    }

    fn count(_: &[u8]) -> u64 {
        1
    }

    /// Applies the privacy rules, and converts the message to Metlog JSON, because syslog's syntax cannot express every
    /// field that the rules may leave.
    fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
        let mut message = match message(datagram) {
            Ok(message) => message,
            Err(reason) => return Redacted::refused(reason),
        };
        if let Err(reason) = rules.message(&mut message) {
            return Redacted::refused(reason);
        }
        let json = metlog_json::as_json(&message, Some(message.timestamp));
        // `moved` holds datagrams that are journaled under the code of another format.
        Redacted { moved: vec![(metlog_json::CODE, json)], ..Redacted::default() }
    }

    fn decode(datagram: &[u8], entry: Entry, _: &mut super::Scratch, out: &mut Decoded) {
        match row(datagram, out.rows.of::<MessageRows>()) {
            Ok(row) => {
                row.commit(entry.received_at);
                out.counts.fact();
            }
            Err(reason) => out.reject(entry, reason, 1, b""),
        }
    }

    fn describe(datagram: &[u8]) -> Result<Vec<Value>, String> {
        let message = message(datagram)?;
        Ok(vec![super::describe::message(&message, Some(message.timestamp))])
    }
}

/// Parses a datagram into an owned message, for redaction or for an operator.
fn message(datagram: &[u8]) -> Result<Message, &'static str> {
    row(datagram, &mut MessageRows::default()).map(|row| row.to_message(0))
}

/// The text of a message from a socket, without a length before it or a line end after it.
pub fn text_of(message: &[u8]) -> Cow<'_, str> {
    let bytes = frames::without_length(message);
    let end = bytes.iter().rposition(|byte| !b"\n\r\0".contains(byte)).map_or(0, |last| last + 1);
    let bytes = &bytes[..end];
    metlog_wire::short::utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// Starts the row of a datagram. Only an empty message is rejected.
fn row<'r>(datagram: &[u8], rows: &'r mut MessageRows) -> Result<Row<'r>, &'static str> {
    let (arrival, bytes) = Arrival::read(datagram).ok_or("not_metlog")?;
    let text = text_of(bytes);
    if text.is_empty() {
        return Err("empty");
    }
    let line = parse(&text);
    // The zone is parsed only for a time that needs it.
    let resolve = |time: Time| match time.utc() {
        None => time.resolve(&arrival.zone.parse::<Tz>().ok()?, arrival.time),
        utc => utc,
    };
    let mut row = rows.begin();
    row.timestamp = Some(line.time.and_then(resolve).unwrap_or(arrival.time));
    row.severity = line.severity().unwrap_or_default();
    row.pid = line.pid().unwrap_or_default();
    row.text(Text::Type, "syslog");
    row.text(Text::Logger, line.application);
    row.text(Text::Hostname, if line.hostname.is_empty() { arrival.host } else { line.hostname });
    row.text(Text::Payload, line.text);
    row.text(Text::EnvVersion, "syslog");
    line.fields(|key, value| row.field(key, value));
    Ok(row)
}

#[cfg(test)]
mod tests;
