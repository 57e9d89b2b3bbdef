//! The SQL that the overview's links open in the editor.

/// Lists the senders that have lost or dropped anything, or may have, worst first.
pub(super) const SENDERS_WITH_LOSSES: &str = "select hostname, logger, pid, datagrams, lost, lost_at_listener, \
    dropped, unknown, late, duplicates, last_seen\nfrom senders\nwhere lost > 0 or dropped > 0 or unknown > 0\n\
    order by lost + dropped desc";

/// Lists all listeners of the fleet.
pub(super) const LISTENERS: &str = "select * from listeners order by name";
