//! The `Format` implementation for wire v1, the binary format that metlog's own clients send. The bytes are parsed by
//! `metlog_wire::v1`; this module checks sequence numbers and signatures, and turns the datagram's frames into rows.
//!
//! The listener decodes each journal record in two phases:
//!
//! - `enter` runs in journal order, and gives each datagram a *verdict* on its sequence number: new, late, a repeat or
//!   implausible.
//! - `decode` may run in any order. It refuses a datagram with a bad verdict, and otherwise turns each frame into a
//!   row. `out.counts.fact()` counts one accepted frame, and `out.reject` counts the given number of refused frames.
pub(crate) mod edit;
mod ping;
mod redact;
mod span;

pub use ping::{describe as describe_ping, describe_probe};
pub(crate) use redact::{Parts, TOO_LONG, draft_of, inheriting_draft, with_enough_capacity};
pub use span::describe as describe_span;

use super::{Decoded, Entry, Format, InOrder, Redacted, Redactor, Socket, Transport, Verdict, decoded, describe};
use crate::cost::{ATTRIBUTE_BYTES, MESSAGE_BYTES, SPAN_BYTES, Scale};
use metlog_model::rows::MessageRows;
use metlog_model::span::SpanRows;
use metlog_model::table::{pings, probes};
use metlog_wire::limits::PORT_METLOG;
use metlog_wire::v1::{Datagram, Frame, MAGIC, MessageView, SigningKey};
use serde_json::{Value, json};

/// The wire format, in which metlog's clients send their datagrams.
#[derive(Debug)]
pub struct Wire;

/// For each datagram of the journal record, whether its sequence number was new or a repeat. [`Format::enter`] decides
/// that in journal order, and [`Format::decode`] then refuses the repeats.
#[derive(Debug, Default)]
pub struct Scratch {
    verdicts: Vec<Verdict>,
}

impl crate::FormatScratch for Scratch {
    /// Forgets the verdicts of the previous journal record.
    fn begin(&mut self) {
        self.verdicts.clear();
    }
}

/// The code that marks the journal records with this format's datagrams.
const CODE: u8 = 2;

/// The most that a datagram grows by when it is decoded: a frame of 8 bytes inherits two names of 255 bytes.
const GROWTH_FACTOR_MAX: usize = 80;

/// Weighs a message, without its text on the wire.
pub(crate) fn weigh_message(message: &MessageView<'_>, scale: &mut Scale<'_>) {
    let parts = message.tokens.count() + message.fields.count() / 2;
    scale.add_item(MESSAGE_BYTES + parts * ATTRIBUTE_BYTES, parts);
    scale.cost.repeated += message.logger.len() + message.hostname.len();
    // A row that has a constant's key gets its own copy of the other constants. Keys and values alternate.
    if scale.constants.iter().any(|(constant, _)| message.fields.step_by(2).any(|key| key == *constant)) {
        scale.cost.own += scale.constant_bytes();
    }
}

/// Adds the likely cost of this many bytes of frames, and the doubt about it.
pub(crate) fn weigh_roughly(bytes: usize, scale: &mut Scale<'_>) {
    scale.cost.own += 2 * bytes;
    scale.doubt += (GROWTH_FACTOR_MAX + scale.constant_bytes()) * bytes;
}

impl Format for Wire {
    const NAME: &'static str = "wire";
    const CODE: u8 = CODE;
    const CODE_NAME: &'static str = "metlog";
    // No socket `yields`: the listener fails to start if another program holds a socket's address.
    const SOCKETS: &'static [Socket] = &[
        Socket { default_port: Some(PORT_METLOG), ..Socket::new("metlog", CODE, Transport::Udp) },
        Socket { name: "metlog", ..Socket::new("metlog_unix", CODE, Transport::UnixDatagram) },
    ];

    fn recognises(datagram: &[u8]) -> bool {
        datagram.first() == MAGIC.first()
    }

    fn count(datagram: &[u8]) -> u64 {
        Datagram::decode(datagram).map_or(1, |datagram| datagram.frames().count().max(1) as u64)
    }

    fn weigh(datagram: &[u8], scale: &mut Scale<'_>) {
        if !scale.is_exact {
            return weigh_roughly(datagram.len(), scale);
        }
        scale.cost.own += datagram.len();
        for frame in Datagram::decode(datagram).iter().flat_map(Datagram::frames) {
            match frame {
                Ok(Frame::Message(message)) => weigh_message(&message, scale),
                _ => {
                    scale.add_item(SPAN_BYTES, 0);
                    scale.add_resources(1);
                }
            }
        }
    }

    fn verify(datagram: &[u8], keys: &[SigningKey]) -> Result<(), &'static str> {
        let datagram = Datagram::decode(datagram).map_err(|refusal| refusal.reason())?;
        let id = datagram.header.key_id.ok_or("unsigned")?;
        let key = keys.iter().find(|key| key.id == id).ok_or("unknown_key")?;
        datagram.verify(&key.secret).map_err(|refusal| refusal.reason())
    }

    fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
        match Datagram::decode(datagram) {
            // A heartbeat contains only counts, which no privacy rule covers, so the datagram is journaled unchanged.
            Ok(decoded) if decoded.heartbeat.is_some() => {
                Redacted { datagram: Some(datagram.to_vec()), ..Redacted::default() }
            }
            Ok(decoded) => redact::redact(&decoded, datagram.len(), rules),
            Err(refusal) => Redacted::refused(refusal.reason()),
        }
    }

    fn enter(datagram: &[u8], entry: Entry, scratch: &mut super::Scratch, state: &mut impl InOrder, _: &mut Decoded) {
        let verdict = match Datagram::decode(datagram) {
            Ok(Datagram { header, heartbeat: Some(heartbeat), report, .. }) => {
                state.report(&header, &heartbeat, report, entry.received_at);
                Verdict::New
            }
            Ok(datagram) => state.sender(&datagram.header, entry.received_at),
            // An unreadable datagram has no sequence number, and `decode` will refuse it.
            Err(_) => Verdict::New,
        };
        let verdicts = &mut scratch.wire.verdicts;
        // Verdicts are found by `entry.index`, so datagrams of other formats get a placeholder.
        verdicts.resize(entry.index, Verdict::New);
        verdicts.push(verdict);
    }

    fn decode(bytes: &[u8], entry: Entry, scratch: &mut super::Scratch, out: &mut Decoded) {
        let datagram = match Datagram::decode(bytes) {
            Ok(datagram) => datagram,
            Err(refusal) => return out.reject(entry, refusal.reason(), 1, bytes),
        };
        let refused = match scratch.wire.verdicts.get(entry.index) {
            Some(Verdict::New | Verdict::Late) | None => None,
            Some(Verdict::Duplicate) => Some("duplicate"),
            Some(Verdict::Stale) => Some("replayed"),
            Some(Verdict::Implausible) => Some("implausible_sequence"),
        };
        if let Some(reason) = refused {
            return out.reject(entry, reason, datagram.frames().count() as u64, bytes);
        }
        for frame in datagram.frames() {
            match frame {
                Ok(Frame::Message(message)) if decoded::in_range(message.timestamp) => {
                    out.rows.of::<MessageRows>().push_view(&message, entry.received_at);
                    out.counts.fact();
                }
                Ok(Frame::Span(view)) => match span::push(&view, entry.received_at, out.rows.of::<SpanRows>()) {
                    Ok(()) => out.counts.fact(),
                    Err(refusal) => out.reject(entry, refusal.reason(), 1, bytes),
                },
                Ok(Frame::Ping(view)) => match ping::push(&view, entry.received_at, out.rows.of::<pings::Rows>()) {
                    Ok(()) => out.counts.fact(),
                    Err(reason) => out.reject(entry, reason, 1, bytes),
                },
                Ok(Frame::Probe(view)) => {
                    match ping::push_probe(&view, entry.received_at, out.rows.of::<probes::Rows>()) {
                        Ok(()) => out.counts.fact(),
                        Err(reason) => out.reject(entry, reason, 1, bytes),
                    }
                }
                Ok(Frame::Message(_)) => out.reject(entry, "timestamp_out_of_range", 1, bytes),
                Err(refusal) => out.reject(entry, refusal.reason(), 1, bytes),
            }
        }
    }

    /// A datagram as JSON, for operators: one object for the header or heartbeat, and then one for each frame.
    fn describe(bytes: &[u8]) -> Result<Vec<Value>, String> {
        let datagram = Datagram::decode(bytes).map_err(|refusal| refusal.reason().to_owned())?;
        let header = datagram.header;
        if let Some(heartbeat) = datagram.heartbeat {
            return Ok(vec![json!({
                "heartbeat_of": format!("{:016x}", heartbeat.sender), "next": heartbeat.next,
                "opened_at": header.opened_at, "dropped": heartbeat.dropped, "pid": header.pid,
                "hostname": header.hostname, "logger": header.logger, "key_id": header.key_id,
            })]);
        }
        let mut values = vec![json!({
            "sender": format!("{:016x}", header.sender), "sequence": header.sequence, "opened_at": header.opened_at,
            "dropped": header.dropped, "pid": header.pid, "hostname": header.hostname, "logger": header.logger,
            "key_id": header.key_id,
        })];
        values.extend(datagram.frames().map(|frame| match frame {
            Ok(Frame::Message(message)) => describe::message(&message.to_message(), Some(message.timestamp)),
            Ok(Frame::Span(view)) => describe_span(&view),
            Ok(Frame::Ping(view)) => describe_ping(&view),
            Ok(Frame::Probe(view)) => describe_probe(&view),
            Err(refusal) => json!({"refused": refusal.reason()}),
        }));
        Ok(values)
    }
}
