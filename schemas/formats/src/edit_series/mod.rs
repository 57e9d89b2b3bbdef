//! Hands a datagram to the format that can apply the [rules for series](crate::series) to it.
mod json;

use crate::metlog_json::MetlogJson;
use crate::otlp::Signal;
use crate::series::{Edited, Editor};
use crate::statsd::{self, Statsd};
use crate::wire::Wire;
use crate::{Format, oslo_metrics, otlp_metrics, prometheus, remote_write, streams};

impl Editor<'_> {
    /// Edits a datagram whose journal record has this `code`. `None` if the datagram stays as it is.
    pub fn edit(self, code: u8, datagram: &[u8]) -> Option<Edited> {
        const OTLP: u8 = Signal::Metrics.code();
        match code {
            Statsd::CODE => statsd::edit_series(datagram, self),
            Wire::CODE | streams::CODE if MetlogJson::recognises(datagram) => json::edit_series(datagram, self),
            oslo_metrics::CODE => oslo_metrics::edit_series(datagram, self),
            OTLP => otlp_metrics::edit_series(datagram, self),
            prometheus::CODE => remote_write::edit_series(datagram, self),
            _ => None,
        }
    }
}
