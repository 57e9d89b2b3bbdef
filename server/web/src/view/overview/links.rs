//! The SQL that the overview's links open in the editor.

/// Lists the senders that have lost or dropped anything, worst first.
pub(super) const SENDERS_WITH_LOSSES: &str = "select hostname, logger, pid, datagrams, lost, dropped, late, \
    duplicates, last_seen\nfrom senders\nwhere lost > 0 or dropped > 0\norder by lost + dropped desc";

/// Lists all listeners of the fleet.
pub(super) const LISTENERS: &str = "select * from listeners order by name";
