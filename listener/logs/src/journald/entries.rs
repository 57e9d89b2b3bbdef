//! Reads the output of `journalctl` with a single cursor, and joins no lines. One cursor is enough for one file. For a
//! directory, whose files cannot be ordered by their clocks, use [`Journal`](super::Journal).
use super::export::Export;
use super::messages::{Kind, Messages, Selection, fill};
use super::position::identity;
use crate::parse::Parsed;
use crate::record::Record;

/// Reads the outputs of successive runs of `journalctl`.
#[derive(Debug)]
pub struct Entries {
    messages: Messages,
    export: Export,
    record: Record,
    cursor: Option<String>,
    /// Whether the next entry should be the one at the cursor, which has already been read.
    is_resuming: bool,
    truncated: u64,
}

impl Entries {
    /// Creates a reader. `cursor` identifies the last entry that was read earlier.
    pub fn new(selection: Selection, cursor: Option<String>) -> Entries {
        let export = Export::default();
        let messages = Messages::new(selection);
        let record = Record::default();
        Entries { messages, export, record, cursor, is_resuming: false, truncated: 0 }
    }

    /// Prepares for a new run of `journalctl`, which must start at [`Entries::cursor`]. `--after-cursor` is not
    /// suitable, because it skips one entry even if the cursor's own entry is gone.
    pub fn restart(&mut self) {
        self.export = Export::default();
        self.is_resuming = self.cursor.is_some();
    }

    /// The cursor of the last complete entry, whether or not that entry was selected.
    pub fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }

    /// How many messages were truncated because they were too long.
    pub fn truncated(&self) -> u64 {
        self.truncated
    }

    /// Passes on the messages that these bytes complete. `now` is in µs since 1970 UTC.
    pub fn feed(&mut self, bytes: &[u8], now: i64, each: &mut dyn FnMut(Parsed<'_>)) {
        let Entries { messages, export, record, cursor, is_resuming, truncated } = self;
        export.feed(bytes, |entry, is_truncated| {
            let Some(next) = entry.get("__CURSOR") else { return };
            let is_first = std::mem::take(is_resuming);
            let is_repeated = is_first && cursor.as_deref().is_some_and(|cursor| identity(cursor) == identity(next));
            next.clone_into(cursor.get_or_insert_default());
            if is_repeated || !messages.has_unit_of(entry) {
                return;
            }
            fill(record, entry, now);
            let is_passed = messages.pass(record, Kind::from_entry(entry), each);
            if is_passed && is_truncated {
                *truncated += 1;
            }
        });
    }
}
