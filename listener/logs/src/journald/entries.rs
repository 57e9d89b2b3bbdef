//! Reads a single output of `journalctl` with a single cursor, and joins no lines. That suits one file; for a directory,
//! whose files a clock cannot put in order, there is [`Journal`](super::Journal).
use super::export::Export;
use super::messages::{Kind, Messages, Selection, fill};
use super::position::identity;
use crate::parse::Parsed;
use crate::record::Record;

/// Reads the output of one `journalctl` after another.
#[derive(Debug)]
pub struct Entries {
    messages: Messages,
    export: Export,
    record: Record,
    cursor: Option<String>,
    /// The next entry should be the one at the cursor.
    is_resuming: bool,
    has_gap: bool,
    truncated: u64,
}

impl Entries {
    /// `cursor` is that of the last entry that was read before.
    pub fn new(selection: Selection, cursor: Option<String>) -> Entries {
        let export = Export::default();
        let messages = Messages::new(selection);
        let record = Record::default();
        Entries { messages, export, record, cursor, is_resuming: false, has_gap: false, truncated: 0 }
    }

    /// Begins with another output, which starts at [`Entries::cursor`]. `--after-cursor` will not do: it skips an entry
    /// even if the cursor's own is gone.
    pub fn restart(&mut self) {
        self.export = Export::default();
        self.is_resuming = self.cursor.is_some();
    }

    /// That of the last whole entry, whether it was selected or not.
    pub fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }

    /// True if an output did not start with the entry at the cursor, so that others may be gone too.
    pub fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// How many messages were too long, and were cut.
    pub fn truncated(&self) -> u64 {
        self.truncated
    }

    /// Passes on the messages that these bytes complete. `now` is in µs since 1970 UTC.
    pub fn feed(&mut self, bytes: &[u8], now: i64, each: &mut dyn FnMut(Parsed<'_>)) {
        let Entries { messages, export, record, cursor, is_resuming, has_gap, truncated } = self;
        export.feed(bytes, |entry, is_truncated| {
            let Some(next) = entry.get("__CURSOR") else { return };
            let is_first = std::mem::take(is_resuming);
            let is_repeated = is_first && cursor.as_deref().is_some_and(|cursor| identity(cursor) == identity(next));
            *has_gap |= is_first && !is_repeated;
            next.clone_into(cursor.get_or_insert_default());
            if is_repeated || !messages.has_unit_of(entry) {
                return;
            }
            fill(record, entry, now);
            let is_passed = messages.pass(record, Kind::of(entry), each);
            *truncated += u64::from(is_passed && is_truncated);
        });
    }
}
