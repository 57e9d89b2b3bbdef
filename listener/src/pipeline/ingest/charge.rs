//! Works out what input will take in memory once it is decoded, so that input which cannot fit is never journaled.
use super::Ingest;
use crate::config::scale::decoded_bytes_max;
use crate::pipeline::{Inlet, Source};
use metlog_formats::cost::{Terms, estimate};
use metlog_formats::otlp::Signal;
use std::sync::atomic::Ordering;

/// Rules hold two copies of the text that rows share: in the decoded rows, and in what is journaled.
const COPIES_FOR_RULES: usize = 2;
/// The size of a record of datagrams from a socket.
const SOCKET_RECORD_BYTES: usize = 128 << 10;
/// The rejection reason for a datagram whose rows cannot fit.
const TOO_LARGE: &str = "datagram_too_large";

impl Ingest {
    /// The memory that decoding these datagrams takes. `input` is the input's key in `[listener]`. The result is
    /// accurate enough to be compared with `bytes_max`.
    pub(crate) fn decoded_bytes<'d>(
        &self,
        input: Option<&'static str>,
        code: u8,
        datagrams: impl Iterator<Item = &'d [u8]> + Clone,
        bytes_max: usize,
    ) -> usize {
        let checks = self.admission.current();
        let constants = checks.rules.constants(input, &[]);
        let constants = Vec::from_iter(constants.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        // Privacy rules rewrite OTLP in place, and rules keep its resources shared, unless a rule for messages writes a
        // constant's key.
        let is_copied_by_rules = match code {
            _ if code == Signal::Logs.code() => constants.iter().any(|(key, _)| checks.rules.may_write(key)),
            _ if code == Signal::Traces.code() || code == Signal::Metrics.code() => false,
            _ => !checks.rules.is_empty(),
        };
        let copies_for_sinks = usize::from(self.has_copy_sink.load(Ordering::Relaxed));
        let copies = if is_copied_by_rules { COPIES_FOR_RULES } else { copies_for_sinks };
        let copied_keys = checks.rules.copied_keys();
        let terms = Terms { constants: &constants, copies, copied_keys: &copied_keys, ..Terms::new(bytes_max) };
        let cost = estimate(code, datagrams, &terms);
        let is_rewritten = match code {
            _ if code == Signal::Logs.code() => checks.rules.has_message_rules(),
            _ => is_copied_by_rules,
        };
        // Text that rows repeat is in neither the request nor its record, so twice as much of it fits, unless rules
        // write it out. A replay counts that text in full, and allows twice the limit.
        let discount = if is_rewritten { 0 } else { cost.repeated / 2 };
        cost.bytes(&terms) - discount
    }

    /// Returns the datagrams of a socket whose rows fit, and counts the others as rejected. Each datagram has a share
    /// of the limit in proportion to its size, so that the outcome does not depend on the datagrams around it.
    pub(super) fn keep_fitting<'d>(
        &self,
        inlet: Inlet<'_>,
        code: u8,
        datagrams: impl Iterator<Item = (&'d [u8], Source)>,
    ) -> Vec<(&'d [u8], Source)> {
        let growth_max = decoded_bytes_max(self.budget()) / SOCKET_RECORD_BYTES;
        let fits = |&(datagram, source): &(&[u8], Source)| {
            // The parts of a span cannot take much more than their size, so the likely cost suffices.
            let bytes = self.decoded_bytes(inlet.input, code, std::iter::once(datagram), usize::MAX);
            let fits = bytes <= growth_max * datagram.len();
            if !fits {
                self.reject(TOO_LARGE, metlog_formats::count(code, datagram), source, datagram);
            }
            fits
        };
        datagrams.filter(fits).collect()
    }
}
