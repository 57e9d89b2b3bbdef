//! oslo.metrics datagrams, in which OpenStack services report on their RPCs: one JSON object each, sent to the Unix
//! socket configured as `metrics_socket_file` in `[oslo_messaging_metrics]`.
//!
//! ```json
//! {"module": "oslo_messaging", "name": "rpc_server_processing_seconds",
//!  "action": {"value": 0.12, "action": "observe"}, "labels": {"topic": "compute", "fanout": null}}
//! ```
//!
//! | in the datagram | in the metric |
//! |---|---|
//! | `module` and `name` | name, with a dot between the two |
//! | action `inc` | counter: `value`, or 1 where it is null |
//! | action `observe` | timer: `value` as sent, which is in seconds |
//! | `labels` | tags; numbers and booleans as written; null and empty labels are left out |
//!
//! As with statsd, values belong to the window in which they were received. Other keys are ignored.
mod reading;

use super::series::{Edited, Editor, Fate, Origin};
use super::statsd::MetricKind;
use super::{Decoded, Entry, Format, OwnedSample, Redacted, Redactor, SeriesInfo, Socket, Transport};
use reading::Reading;
use serde_json::{Value, json};

/// The format of OpenStack's oslo.metrics.
#[derive(Debug)]
pub(crate) struct OsloMetrics;

/// This format needs no state from one datagram to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}

/// The format's journal record code; see [`Format::CODE`].
pub const CODE: u8 = 44;

/// The format has no signatures. The permissions of the socket's directory control who may send.
impl Format for OsloMetrics {
    const NAME: &'static str = "oslo_metrics";
    const CODE: u8 = CODE;
    const SOCKETS: &'static [Socket] =
        &[Socket { name: "oslo_metrics", ..Socket::new("oslo_metrics_unix", CODE, Transport::UnixDatagram) }];

    fn recognises(datagram: &[u8]) -> bool {
        !datagram.is_empty()
    }

    fn count(_: &[u8]) -> u64 {
        1
    }

    fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
        match Reading::parse(datagram) {
            Err(reason) => Redacted::refused(reason),
            Ok(mut reading) => {
                let name = reading.name();
                rules.tags(SeriesInfo { name: &name, service: None, is_additive: true }, &mut reading.tags);
                Redacted { datagram: Some(reading.to_json().to_string().into_bytes()), ..Redacted::default() }
            }
        }
    }

    fn decode(datagram: &[u8], entry: Entry, _: &mut super::Scratch, out: &mut Decoded) {
        match Reading::parse(datagram) {
            Err(reason) => out.reject(entry, reason, 1, datagram),
            Ok(reading) => out.samples.push(OwnedSample {
                kind: reading.kind,
                value: reading.value,
                rate: 1.0,
                name: reading.into_series(),
                tags: String::new(),
            }),
        }
    }

    fn describe(datagram: &[u8]) -> Result<Vec<Value>, String> {
        let reading = Reading::parse(datagram)?;
        let tags: serde_json::Map<_, _> =
            reading.tags.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect();
        let name = reading.name();
        let kind = reading.kind.name();
        let value = reading.value;
        Ok(vec![json!({"name": name, "kind": kind, "value": value, "tags": tags})])
    }
}

/// Applies the rules for series to a datagram. `None` if it stays as it is.
pub(crate) fn edit_series(datagram: &[u8], editor: Editor<'_>) -> Option<Edited> {
    let mut reading = Reading::parse(datagram).ok()?;
    match editor.judge(&reading.name(), Origin::Values(reading.kind), &reading.tags) {
        Fate::Keep => None,
        Fate::Drop(rule) => Some(Edited { dropped: vec![(rule, 1)], ..Edited::default() }),
        Fate::Remove(keys) => {
            reading.tags.retain(|(key, _)| !keys.contains(key));
            Some(Edited::default().leaving(reading.to_json().to_string().into_bytes()))
        }
    }
}

#[cfg(test)]
mod tests;
