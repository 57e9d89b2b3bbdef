//! Two one-entry caches for what consecutive lines usually share: their keys, and their timestamp.
//!
//! ```text
//! {"time":"2025-03-04T05:06:07Z","level":"info","msg":"paid"}    looks up three keys, and parses the time
//! {"time":"2025-03-04T05:06:07Z","level":"warn","msg":"slow"}    reuses both results
//! ```
use crate::parse::access;
use crate::parse::columns::{Column, Line};
use crate::parse::time::{Moment, Stamp, TimeReader};
use crate::record::Fields;

/// The keys of the last structured line, and the column that each key supplies.
#[derive(Debug, Default)]
pub(crate) struct LastKeys {
    /// The keys in their order, with empty values.
    keys: Fields,
    /// Whether pino wrote the line, which changes the meaning of some keys.
    is_pino: bool,
    /// Whether the columns also depend on the line's values, and so cannot be reused for the next line.
    depends_on_values: bool,
    /// The column and rank of each key, from [`Line::column_of`].
    pub columns: Vec<Option<(Column, u8)>>,
    /// Whether any key holds a request's duration, such as nginx's `request_time`.
    pub has_duration: bool,
    /// The index of the key whose value became the payload.
    pub payload_index: Option<usize>,
}

impl LastKeys {
    /// The key whose value became the payload.
    pub(crate) fn payload_key(&self) -> Option<&str> {
        self.keys.iter().nth(self.payload_index?).map(|(key, _)| key)
    }

    /// Caches this line's keys and their columns, unless the cached columns also hold for this line.
    pub(crate) fn update(&mut self, line: Line, fields: &Fields) {
        if !self.depends_on_values && self.is_pino == line.is_pino && self.keys.has_same_keys(fields) {
            return;
        }
        self.keys.clear();
        self.columns.clear();
        self.is_pino = line.is_pino;
        self.depends_on_values = false;
        self.has_duration = false;
        for (key, _) in fields.iter() {
            self.keys.push(key, "");
            self.columns.push(line.column_of(key, fields));
            self.depends_on_values |= Line::makes_values_matter(key);
            self.has_duration |= access::is_key_of_duration(key);
        }
    }
}

/// The last timestamp that was parsed.
#[derive(Debug, Default)]
pub(crate) struct LastTime {
    text: String,
    /// The result for `text`. `None` if the text was invalid, or if the result depended on anything but the text.
    stamp: Option<Stamp>,
}

impl LastTime {
    /// Like [`TimeReader::stamp`], but returns the cached result if the text is the same as last time.
    pub(crate) fn read(&mut self, text: &str, times: &TimeReader, moment: Moment) -> Option<Stamp> {
        if self.stamp.is_some() && self.text == text {
            return self.stamp;
        }
        let stamp = times.stamp(text, moment);
        // Cache only a complete timestamp with a numeric offset. A zone's name may be resolved with the previous line's
        // time, and `moment` may supply a missing zone.
        let has_own_zone = ends_with_offset(text) && moment.better.is_none() && !moment.is_utc;
        let is_complete = |stamp: &Stamp| !stamp.is_local && !stamp.lacks_year && stamp.unordered.is_none();
        self.stamp = if has_own_zone { stamp.filter(is_complete) } else { None };
        text.clone_into(&mut self.text);
        stamp
    }
}

/// Whether a timestamp ends with `Z`, or with an offset such as `+0200` or `+02:00`.
#[inline]
fn ends_with_offset(text: &str) -> bool {
    matches!(
        text.as_bytes(),
        [.., b'0'..=b'9', b'Z'] | [.., b'+' | b'-', b'0'..=b'9', _, _, _] | [.., b'+' | b'-', _, _, b':', _, _]
    )
}
