//! The client library of metlog: messages and statsd values from an application, fire and forget.
//!
//! [`init`] once, then call [`send`], [`message`], [`incr`], [`timer`] and the others from anywhere. No call
//! blocks on network or disk, panics, or makes the application fail. If a message cannot be queued, the call's
//! [`Outcome`] says so, but may be ignored. The loss is also counted in [`Stats`], and reported to the listener in the
//! next datagram's header.
//!
//! ```
//! use metlog::{Config, Destination, Outcome, Severity};
//!
//! // A service sets its listener: `.destination("127.0.0.1:5565")`; a test captures what is sent.
//! let (destination, captured) = Destination::capture();
//! let config = Config::default().logger("sync").destination(destination.clone()).statsd_destination(destination);
//! let guard = metlog::init(config)?;
//!
//! metlog::send(["browserid", "login"], "user 25");
//! metlog::message("bad password").of_type("login").severity(Severity::WARNING).field("userid", 25).send();
//! metlog::incr("logins");
//! let result = metlog::time("work", || 6 * 7);
//!
//! drop(guard); // sends everything queued
//! assert_eq!(result, 42);
//! assert_eq!(captured.messages()[1].fields, [("userid".to_string(), "25".to_string())]);
//! assert_eq!(captured.statsd_lines()[0], "logins:1|c");
//! assert_eq!(metlog::send(["too", "late"], ""), Outcome::Off);
//! # Ok::<(), metlog::ConfigError>(())
//! ```
//!
//! # The configuration file
//! ```toml
//! [metlog]
//! host = "127.0.0.1"             # the listener; the next two override it, for messages and for statsd
//! destinations = ["127.0.0.1:5565", "unix:/run/metlog.sock"] # each datagram goes to all of them
//! statsd_destination = "127.0.0.1:8125"
//! statsd = true                  # false: no statsd is sent
//! statsd_prefix = "sync"         # each statsd name becomes `sync.<name>`
//! statsd_datagram_bytes = 1432
//! logger = "sync"
//! service_version = "1.5.0"      # a new one is a deploy
//! fields = { env = "prod" }      # of each message
//! severity = 6                   # default severity of messages; or a word: "info"
//! type = "metlog"                # default type of messages
//! hostname = "web1"              # default: the kernel's
//! datagram_bytes = 8932          # a hard limit; if unset, batches have 1432 and a long message up to 65507
//! queue_bytes = 1048576          # memory for queued messages
//! flush_timeout_ms = 2000        # how long `flush` waits
//! exit_timeout_ms = 2000         # how long dropping the guard or the last client waits
//! key_id = "web"                 # with `key`: datagrams of messages are signed
//! key = "a shared secret"         # or `hex:` and hexadecimal digits
//! disabled_timers = ["slow.one"] # or ["*"]
//!
//! sampling = 1.0                 # share of the traces that begin here which are sent
//!
//! [metlog.filters]               # of messages
//! severity_max = 6               # filters out less urgent messages
//! type_blacklist = ["debug"]
//! type_whitelist = ["login", "metlog"]
//! type_severity_max = { login = 4 }
//! ```
//! Environment variables can set them too: [`Config::with_env`].
//!
//! # Shared fields
//! [`Config::field`] adds a field to all messages, [`scope()`] to those of a block, [`scoped`] to those of a future, and
//! [`bind`] to those of the rest of a request or scope.
//!
//! # Spans
//! ```
//! let (destination, captured) = metlog::Destination::capture();
//! let guard = metlog::init(metlog::Config::default().logger("shop").destination(destination).statsd(false))?;
//!
//! // A request comes in: its span is a child of the caller's, if the headers say who that is.
//! let headers = [("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")];
//! let request = metlog::span_of(metlog::Context::extract(headers).as_ref(), "GET /cart");
//! request.kind(metlog::SpanKind::Server).attribute("http.route", "/cart");
//! {
//!     let query = metlog::span("select"); // a child of the request, until it is dropped
//!     query.attribute("rows", 3).event("retry");
//!     metlog::send(["db"], "slow"); // carries the ids of trace and span
//!     query.context().inject(metlog::Format::W3c, |name, value| println!("{name}: {value}"));
//! }
//! drop(request);
//! drop(guard);
//! assert_eq!(captured.spans().len(), 2);
//! # Ok::<(), metlog::ConfigError>(())
//! ```
//! Spans nest within a thread. Use [`Instrument::in_span`] for futures, and [`start_span`] to hold a span without
//! entering it. [`Sampling`] is decided once, at the root of a trace.
//!
//! # What happens to a message
//! The calling thread encodes the message straight into the datagram that will carry it, under a mutex that is never
//! held while anything is sent. A sender thread checks the queue every 20 ms. The memory for datagrams is allocated at
//! the start; when it is full, messages are dropped and counted. A message too long for a batch gets a datagram of its
//! own, which the call allocates and charges to the queue. A process that ends without dropping the [`Guard`] loses
//! what is still queued. In a forked child the first call starts a queue, a sender thread and an identity of its own.
//! Do not call this library from signal handlers.
//!
//! The client deliberately has no retries (the listener sees each lost datagram as a gap), no async runtime, and no
//! feature that the listener could provide just as well.
//!
//! # Features
//! All features are off by default: `tracing` (a subscriber layer), `log` (a logger), `metrics` (a recorder) and
//! `tower` (layers for axum, hyper and tonic). See also `README.md` and `MIGRATING.md`.
#![cfg_attr(test, allow(clippy::unwrap_used))]
#![allow(clippy::disallowed_types, reason = "std's locks add no dependency to an application")]

mod capture;
mod client;
mod config;
mod destination;
mod emitter;
mod filter;
mod global;
#[cfg(feature = "tracing")]
mod layer;
mod lock;
mod message;
mod origin;
mod outcome;
mod pipe;
#[cfg(feature = "metrics")]
mod recorder;
#[cfg(feature = "log")]
mod records;
mod sampling;
mod scope;
mod slot;
mod statsd;
mod stderr;
mod tagged;
mod text;
mod timer;
#[cfg(feature = "tower")]
pub mod tower;
mod trace;
mod value;

pub use cadence;
pub use capture::{Captured, CapturedSpan};
pub use client::Client;
pub use config::{CLOSE_WAIT, Config, ConfigError, QUEUE_BYTES_DEFAULT, QUEUE_DATAGRAMS_MIN, TYPE_DEFAULT};
pub use destination::{Destination, MalformedDestination};
pub use filter::Filters;
pub use global::statsd;
pub use global::{
    Guard, count, count_with_rate, flush, flush_timeout, gauge, gauge_delta, gauge_with_rate, incr, incr_with_rate,
    init, message, send, set, set_with_rate, span, span_of, start_span, start_span_of, stats, time, timer,
    timer_with_rate, timing, timing_with_rate, with_tags,
};
#[cfg(feature = "tracing")]
pub use layer::{LAYER_TYPE_DEFAULT, Layer};
pub use message::MessageBuilder;
pub use metlog_wire::span::{SpanKind, Status, Value as SpanValue};
pub use metlog_wire::v1::{Pair, Ping, Probe};
pub use metlog_wire::{Message, Severity};
pub use outcome::{Outcome, Stats};
#[cfg(feature = "metrics")]
pub use recorder::{RECORDER_SERIES_MAX, Recorder};
#[cfg(feature = "log")]
pub use records::{LOG_TYPE_DEFAULT, Log};
pub use sampling::Sampling;
pub use scope::{Scope, Scoped, bind, scope, scoped};
pub use statsd::{ExactDuration, Number};
pub use tagged::Tagged;
pub use timer::Timer;
pub use trace::{Context, Entered, Format, Instrument, Instrumented, SPAN_PARTS_MAX, Span, current as current_context};
pub use value::Value;

/// The README's examples.
#[cfg(all(doctest, feature = "tracing", feature = "log", feature = "metrics", feature = "tower"))]
#[doc = include_str!("../README.md")]
mod readme {}
