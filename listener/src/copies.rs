//! Decides which sinks get rows with copies of their shared fields, in a delivery and in a redelivery alike.
use metlog_sink::{Destination, Sink};

/// True if a sink needs each row with its own copy of the fields that rows share.
pub(crate) fn needs_copies(sink: &mut dyn Sink) -> bool {
    !sink.takes_compact_rows() && matches!(sink.destination(), Destination::Other)
}
