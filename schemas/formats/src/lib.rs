//! The input formats: one folder per format, and one registry that all other code uses.
//!
//! The listener writes input to its journal in *records*, each a batch of datagrams with a one-byte *code*. A whole
//! request, such as an OTLP export, counts as one datagram. The code says which formats the datagrams may have. The
//! first of those formats that recognises a datagram decodes the datagram, in three phases:
//!
//! ```text
//! enter             in journal order   updates order-dependent state, such as senders' sequence numbers
//! decode            in any order       turns the bytes into rows and metric values
//! Decoded::settle   in journal order   adds the metric values to the open window
//! ```
//!
//! Decoding is pure, except for the state behind [`InOrder`]. Nothing outside this crate matches on formats.
//!
//! The *open window* is the interval whose metric values the listener is aggregating now. *Redaction* applies the
//! operator's privacy rules to a datagram before the datagram is journaled.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod arrival;
pub mod cost;
mod decoded;
mod describe;
pub mod dry_run;
pub mod edit;
mod edit_series;
mod fate;
mod grammar;
pub mod jaeger;
pub mod metlog_json;
pub mod oslo_metrics;
pub mod otlp;
pub mod otlp_logs;
pub mod otlp_metrics;
pub mod otlp_traces;
pub mod prometheus;
mod raw_json;
pub mod remote_write;
mod sample;
pub mod scribe;
pub mod series;
pub mod spans;
pub mod statsd;
pub mod streams;
pub mod syslog;
pub mod thrift;
#[cfg(feature = "toy")]
pub mod toy;
pub mod trace_file;
pub mod wire;
pub mod zipkin;

pub use arrival::Arrival;
pub(crate) use decoded::REJECT_BYTES_MAX;
pub use decoded::{
    AcceptAll, Buckets, Counts, Decoded, Delta, Entry, InOrder, OwnedSample, Reject, SeriesId, Total, Verdict,
};
pub use metlog_model::privacy::{DROPPED, Redacted, Redactor, SeriesInfo, UNREADABLE};

use metlog_wire::v1::SigningKey;
use serde_json::Value;

/// The key of the tag that keeps series apart whose other tags the privacy rules have made equal.
pub const SERIES_TAG: &str = "privacy_series";

/// The lowest journal record code that a new format may use. Lower codes are reserved for the journal's own records and
/// for the oldest formats.
#[cfg(any(test, feature = "toy"))]
pub(crate) const CODE_FIRST_NEW: u8 = 16;

/// How datagrams of a format arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Transport {
    /// UDP datagrams.
    Udp,
    /// Unix socket datagrams.
    UnixDatagram,
    /// A TCP stream of lines.
    TcpLines,
    /// A Unix stream socket for lines.
    UnixLines,
}

/// A socket through which a format arrives, as configured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Socket {
    /// The socket's key in the configuration's `[listener]`.
    pub key: &'static str,
    /// The socket's name in logs and user-facing messages.
    pub name: &'static str,
    /// The journal record code of the socket's datagrams.
    pub code: u8,
    /// How the socket's datagrams arrive.
    pub transport: Transport,
    /// The default port; `None` if the socket is off by default.
    pub default_port: Option<u16>,
    /// If true and another program holds the default address, the listener skips the socket with a warning instead of
    /// failing.
    pub yields: bool,
}

impl Socket {
    /// A socket that is named after its key, is off by default, and does not yield.
    const fn new(key: &'static str, code: u8, transport: Transport) -> Socket {
        Socket { key, name: key, code, transport, default_port: None, yields: false }
    }
}

/// An input format: which datagrams the format reads, and how.
///
/// A format handles the datagrams that [`Format::recognises`] accepts. Each datagram goes through [`Format::enter`] in
/// journal order, then through [`Format::decode`] in any order, with the same [`Entry`] and [`Scratch`].
pub trait Format {
    /// The format's name.
    const NAME: &'static str;
    /// The code of the journal records that hold the format's datagrams. Formats that share sockets share a code.
    const CODE: u8;
    /// The name for records with this code.
    const CODE_NAME: &'static str = Self::NAME;
    /// True if a datagram is a whole request of any length, with its structure already validated; false if it is a
    /// socket datagram.
    const IS_WHOLE: bool = false;
    /// The sockets that the format arrives on. If formats share a code, only one of them lists the sockets.
    const SOCKETS: &'static [Socket] = &[];

    /// True for a datagram that this format should read. The default takes every datagram, which suits a format that
    /// has its code to itself.
    fn recognises(_datagram: &[u8]) -> bool {
        true
    }

    /// The number of messages in a datagram, which is at least 1: an unreadable datagram counts as one message.
    fn count(datagram: &[u8]) -> u64;

    /// Adds the memory that decoding the datagram takes. A format must replace this method if a few bytes of a large
    /// input can become a row, or if its rows repeat a part of the input.
    fn weigh(datagram: &[u8], scale: &mut cost::Scale<'_>) {
        scale.cost.own += datagram.len();
        if scale.is_exact {
            scale.cost.items += Self::count(datagram) as usize;
        } else {
            scale.doubt += datagram.len();
        }
    }

    /// Checks that one of the keys signed the datagram, if the format supports signatures.
    ///
    /// The default accepts every datagram: other programs' protocols have no signatures, and signing keys apply only to
    /// the sockets for Metlog messages. A format that arrives on those sockets must replace this method.
    ///
    /// # Errors
    /// The refusal reason.
    fn verify(_datagram: &[u8], _keys: &[SigningKey]) -> Result<(), &'static str> {
        Ok(())
    }

    /// Applies the privacy rules. Unreadable input is refused, because it might hold data that must not reach the disk.
    fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted;

    /// The first phase of decoding, which runs in journal order and does the work that depends on that order. Most
    /// formats have no such work.
    fn enter(_datagram: &[u8], _entry: Entry, _scratch: &mut Scratch, _state: &mut impl InOrder, _out: &mut Decoded) {}

    /// The second phase of decoding, which may run in any order and produces rows and metric values.
    fn decode(datagram: &[u8], entry: Entry, scratch: &mut Scratch, out: &mut Decoded);

    /// Describes each message in the datagram as a JSON value, for an operator.
    ///
    /// # Errors
    /// The reason, if the datagram cannot be read at all.
    fn describe(datagram: &[u8]) -> Result<Vec<Value>, String>;
}

/// The scratch space of one format.
trait FormatScratch {
    /// Forgets the previous journal record. Most formats keep nothing about a record.
    fn begin(&mut self) {}
}

/// Generates the registry from a list of `module: Format` pairs: the struct [`Scratch`], and functions that pass a
/// datagram to its format. `$attribute` is a format's optional `#[cfg]`. For example, `count` expands to:
///
/// ```text
/// if code == wire::Wire::CODE && wire::Wire::recognises(datagram) { return wire::Wire::count(datagram); }
/// … the same for each other format …
/// ```
macro_rules! formats {
    ($($(#[$attribute:meta])* $module:ident: $format:ident),* $(,)?) => {
        /// Scratch space for all formats, reused across records.
        #[derive(Debug, Default)]
        pub struct Scratch {
            /// Decoding options.
            pub options: Options,
            /// The version of the decoding rules that applies to the record.
            pub revision: Revision,
            /// The constant fields that the listener adds to all rows of the record.
            pub constants: Vec<(String, String)>,
            $($(#[$attribute])* $module: $module::Scratch),*
        }

        impl Scratch {
            /// Resets every format's scratch space for a new journal record, whose datagrams are indexed from 0 again.
            pub fn begin(&mut self) {
                $($(#[$attribute])* self.$module.begin();)*
            }
        }

        /// The sockets of all formats, in bind order: datagram sockets first.
        pub fn sockets() -> Vec<Socket> {
            let mut sockets = Vec::new();
            $($(#[$attribute])* sockets.extend_from_slice($module::$format::SOCKETS);)*
            sockets.sort_by_key(|socket: &Socket| socket.transport);
            sockets
        }

        /// Each format's name and code.
        pub fn all() -> Vec<(&'static str, u8)> {
            vec![$($(#[$attribute])* ($module::$format::NAME, $module::$format::CODE)),*]
        }

        /// The name for records with this code; `None` if no format uses it.
        pub fn name(code: u8) -> Option<&'static str> {
            $($(#[$attribute])* if code == $module::$format::CODE {
                return Some($module::$format::CODE_NAME);
            })*
            None
        }

        /// True if datagrams with this code are whole requests of any length, rather than socket datagrams.
        pub fn is_whole(code: u8) -> bool {
            $($(#[$attribute])* if code == $module::$format::CODE {
                return $module::$format::IS_WHOLE;
            })*
            false
        }


        /// The number of messages in a datagram. An unreadable datagram counts as one message.
        pub fn count(code: u8, datagram: &[u8]) -> u64 {
            $($(#[$attribute])* if code == $module::$format::CODE && $module::$format::recognises(datagram) {
                return $module::$format::count(datagram);
            })*
            1
        }

        /// Adds the memory that decoding a datagram takes. An unreadable datagram counts as one item.
        fn weigh(code: u8, datagram: &[u8], scale: &mut cost::Scale<'_>) {
            $($(#[$attribute])* if code == $module::$format::CODE && $module::$format::recognises(datagram) {
                return $module::$format::weigh(datagram, scale);
            })*
            scale.cost.items += 1;
        }

        /// Checks that one of the keys signed the datagram, if its format supports signatures.
        ///
        /// # Errors
        /// The refusal reason.
        pub fn verify(code: u8, datagram: &[u8], keys: &[SigningKey]) -> Result<(), &'static str> {
            $($(#[$attribute])* if code == $module::$format::CODE && $module::$format::recognises(datagram) {
                return $module::$format::verify(datagram, keys);
            })*
            Err(unrecognised(datagram))
        }

        /// Applies the privacy rules to a datagram. Unreadable input is refused.
        pub fn redact(code: u8, datagram: &[u8], rules: &dyn Redactor) -> Redacted {
            $($(#[$attribute])* if code == $module::$format::CODE && $module::$format::recognises(datagram) {
                return $module::$format::redact(datagram, rules);
            })*
            Redacted::refused(unrecognised(datagram))
        }

        /// Runs the first phase of decoding, in journal order. Call [`Scratch::begin`] before a record's first
        /// datagram.
        #[inline]
        pub fn enter(
            code: u8,
            datagram: &[u8],
            entry: Entry,
            scratch: &mut Scratch,
            state: &mut impl InOrder,
            out: &mut Decoded,
        ) {
            $($(#[$attribute])* if code == $module::$format::CODE && $module::$format::recognises(datagram) {
                return $module::$format::enter(datagram, entry, scratch, state, out);
            })*
        }

        /// Runs the second phase of decoding, which produces rows and metric values. Counts the datagram, and refuses
        /// it if no format with this code recognises it.
        #[inline]
        pub fn decode(code: u8, datagram: &[u8], entry: Entry, scratch: &mut Scratch, out: &mut Decoded) {
            out.counts.datagrams += 1;
            $($(#[$attribute])* if code == $module::$format::CODE && $module::$format::recognises(datagram) {
                return $module::$format::decode(datagram, entry, scratch, out);
            })*
            out.reject(entry, unrecognised(datagram), 1, datagram);
        }

        /// Describes each message in a datagram as a JSON value, for an operator.
        ///
        /// # Errors
        /// The reason, if the datagram cannot be read at all.
        pub fn describe(code: u8, datagram: &[u8]) -> Result<Vec<Value>, String> {
            $($(#[$attribute])* if code == $module::$format::CODE && $module::$format::recognises(datagram) {
                return $module::$format::describe(datagram);
            })*
            Err(unrecognised(datagram).to_owned())
        }

        /// Describes a datagram with an unknown code, using the first format that can read it.
        ///
        /// # Errors
        /// If no format can read the datagram, the reason given by the first format that recognises it.
        pub fn describe_any(datagram: &[u8]) -> Result<Vec<Value>, String> {
            let mut first_reason = None;
            $($(#[$attribute])* if $module::$format::recognises(datagram) {
                match $module::$format::describe(datagram) {
                    Ok(values) => return Ok(values),
                    Err(reason) => { first_reason.get_or_insert(reason); }
                }
            })*
            Err(first_reason.unwrap_or_else(|| unrecognised(datagram).to_owned()))
        }
    };
}

// One line per format. If formats share a code, the first to recognise a datagram takes it.
formats! {
    wire: Wire,
    metlog_json: MetlogJson,
    statsd: Statsd,
    jaeger: Jaeger,
    zipkin: Zipkin,
    scribe: Scribe,
    spans: Spans,
    otlp_traces: OtlpTraces,
    otlp_logs: OtlpLogs,
    otlp_metrics: OtlpMetrics,
    oslo_metrics: OsloMetrics,
    syslog: Syslog,
    streams: Streams,
    remote_write: RemoteWrite,
    #[cfg(feature = "toy")] toy: ToyLines,
}

/// Decoding options. Journal replay depends on them, so they must be kept with the journal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// Fields of Metlog JSON counters and timers that become tags; `hostname` means the message's host. Unlisted fields
    /// are omitted, so an empty list omits all.
    pub json_tags: Vec<String>,
    /// How signed gauge values are interpreted.
    pub gauge_deltas: statsd::GaugeDeltas,
}

/// A version of the rules that decide which input is accepted. A journal is replayed under the revision that it was
/// written with, because its messages were counted, and perhaps acknowledged, under those rules.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(from = "u32", into = "u32")]
pub enum Revision {
    /// Each value of a statsd line is decoded separately, names are ASCII, and `|T` is ignored. A cumulative series has
    /// a single total, regardless of its start time and scope, and a summary is not treated as cumulative.
    First,
    /// A row keeps only the increase of an OTLP point, and does not record the type of a statsd timer. A cumulative
    /// series' whole total counts as an increase after each new start time, and also when the start time is missing.
    Second,
    /// The items of a request are rejected once their copies of resources and scopes exceed a limit.
    Third,
    /// Any statsd counter or gauge may have several values, so `http.status:404:1|c` counts 405. An expired gauge gets no
    /// row that ends it when the constant fields change.
    Fourth,
    /// A statsd name ends at its first colon, and a signed gauge value with a section of DogStatsD sets the gauge, even
    /// if the sign is a plus. A timer's statistics ignore its sample rates, and no family of series gives way to a new one.
    Fifth,
    /// The current rules, as each format's documentation describes them.
    #[default]
    Sixth,
}

impl Revision {
    /// The limit on the copies of resources and scopes in one OTLP request of logs or metrics. Current requests have
    /// none, because their [cost] is charged before they are journaled.
    fn copies_bytes_max(self) -> usize {
        if self < Revision::Fourth { 64 << 20 } else { usize::MAX }
    }
}

impl From<u32> for Revision {
    /// Reads a revision's number. A number from a newer program maps to the newest revision that this program knows.
    fn from(number: u32) -> Revision {
        match number {
            ..=1 => Revision::First,
            2 => Revision::Second,
            3 => Revision::Third,
            4 => Revision::Fourth,
            5 => Revision::Fifth,
            _ => Revision::Sixth,
        }
    }
}

impl From<Revision> for u32 {
    fn from(revision: Revision) -> u32 {
        revision as u32 + 1
    }
}

/// The refusal reason for a datagram in no known format.
fn unrecognised(datagram: &[u8]) -> &'static str {
    if datagram.is_empty() { "empty" } else { "not_metlog" }
}

#[cfg(test)]
mod tests;
