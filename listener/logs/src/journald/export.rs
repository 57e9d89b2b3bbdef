//! Decodes systemd's journal export format incrementally and in bounded memory, because an entry can hold a whole core
//! dump.
//!
//! An entry is a list of fields, followed by an empty line. A field is either the line `NAME=value`, or the line `NAME`
//! followed by an eight-byte length, the value and a newline.
use crate::lines::LINE_BYTES_MAX;
use crate::record::Fields;

/// The most fields that are kept of an entry. journald itself allows half as many.
const FIELDS_MAX: usize = 2_048;
/// Once an entry has reached [`LINE_BYTES_MAX`], further fields other than its message are truncated to this size.
const LATE_FIELD_BYTES_MAX: usize = 512;
/// The size of a binary field's length.
const LENGTH_BYTES: u32 = 8;

#[derive(Debug, Clone, Copy, Default)]
enum State {
    /// In a line of text.
    #[default]
    Line,
    /// In a binary field's length, which is little-endian. `length` is the value of the `bytes_read` so far.
    Length { bytes_read: u32, length: u64 },
    /// In a binary field's value. Holds the number of bytes left.
    Value(u64),
}

/// The state of the decoder between two calls of [`Export::feed`].
#[derive(Debug, Default)]
pub(super) struct Export {
    state: State,
    /// The current field, as `NAME=value`.
    field: Vec<u8>,
    entry: Fields,
    /// The total size of the values in `entry`.
    entry_bytes: usize,
    is_truncated: bool,
}

impl Export {
    /// Calls `each` with every entry that these bytes complete, and with whether the entry was truncated.
    pub(super) fn feed(&mut self, mut bytes: &[u8], mut each: impl FnMut(&Fields, bool)) {
        while let Some((first, rest)) = bytes.split_first() {
            // Each arm gives the next state, and the bytes that are still to be decoded.
            (self.state, bytes) = match self.state {
                State::Line => {
                    let Some(end) = memchr::memchr(b'\n', bytes) else { return self.keep(bytes) };
                    self.keep(&bytes[..end]);
                    (self.end_line(&mut each), &bytes[end + 1..])
                }
                State::Length { bytes_read, length } => {
                    let length = length | (u64::from(*first) << (u8::BITS * bytes_read));
                    let bytes_read = bytes_read + 1;
                    if bytes_read == LENGTH_BYTES {
                        (State::Value(length), rest)
                    } else {
                        (State::Length { bytes_read, length }, rest)
                    }
                }
                // The value is complete, and `first` is the newline after it.
                State::Value(0) => (self.end_line(&mut each), rest),
                State::Value(unread) => {
                    let (value, rest) = bytes.split_at(unread.min(bytes.len() as u64) as usize);
                    self.keep(value);
                    (State::Value(unread - value.len() as u64), rest)
                }
            };
        }
    }

    /// Appends bytes to the current field, up to the length limit.
    fn keep(&mut self, bytes: &[u8]) {
        let room = LINE_BYTES_MAX.saturating_sub(self.field.len());
        self.is_truncated |= bytes.len() > room;
        self.field.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }

    /// Handles the end of a line: an empty line ends the entry, a name alone starts a binary field, and anything else
    /// is a whole field.
    fn end_line(&mut self, each: &mut impl FnMut(&Fields, bool)) -> State {
        if self.field.is_empty() {
            each(&self.entry, std::mem::take(&mut self.is_truncated));
            self.entry.clear();
            self.entry_bytes = 0;
            return State::Line;
        }
        let text = String::from_utf8_lossy(&self.field);
        let Some((name, full_value)) = text.split_once('=') else {
            // Continue a binary field as `NAME=`, so that it ends up in the same form as a field of text.
            self.field.push(b'=');
            return State::Length { bytes_read: 0, length: 0 };
        };
        // In an entry that is already large, only the first `MESSAGE` may still have the full size.
        let is_late = self.entry_bytes >= LINE_BYTES_MAX && (name != "MESSAGE" || self.entry.get(name).is_some());
        let bytes_max = if is_late { LATE_FIELD_BYTES_MAX } else { LINE_BYTES_MAX };
        let value = &full_value[..full_value.floor_char_boundary(bytes_max)];
        self.is_truncated |= value.len() < full_value.len() || self.entry.len() == FIELDS_MAX;
        if self.entry.len() < FIELDS_MAX {
            self.entry.push(name, value);
            self.entry_bytes += value.len();
        }
        self.field.clear();
        State::Line
    }
}
