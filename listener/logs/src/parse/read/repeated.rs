//! Remembers what most lines repeat from the line before: their keys, and the second in which they were written.
use crate::parse::access;
use crate::parse::columns::{Column, Line};
use crate::parse::time::{Moment, Stamp, TimeReader};
use crate::record::Fields;

/// What the keys of the last structured line stand for.
#[derive(Debug, Default)]
pub struct LastKeys {
    /// Their values are empty.
    keys: Fields,
    is_of_pino: bool,
    depends_on_values: bool,
    /// What [`Line::column_of`] says of each.
    pub columns: Vec<Option<(Column, u8)>>,
    /// One of them is an access log's key for the duration.
    pub has_duration: bool,
    /// The index of the one whose value has become the payload. It is beyond them if none has.
    pub text_at: usize,
}

impl LastKeys {
    pub fn text_key(&self) -> Option<&str> {
        self.keys.iter().nth(self.text_at).map(|(key, _)| key)
    }

    /// Makes them those of this line.
    pub fn update(&mut self, line: Line, fields: &Fields) {
        if !self.depends_on_values && self.is_of_pino == line.is_of_pino && self.keys.has_same_keys(fields) {
            return;
        }
        self.keys.clear();
        self.columns.clear();
        self.is_of_pino = line.is_of_pino;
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

/// The last time, if it needed no assumption.
#[derive(Debug, Default)]
pub struct LastTime {
    text: String,
    stamp: Option<Stamp>,
}

impl LastTime {
    /// Like [`TimeReader::stamp`].
    pub fn read(&mut self, text: &str, times: &TimeReader, moment: Moment) -> Option<Stamp> {
        if self.stamp.is_some() && self.text == text {
            return self.stamp;
        }
        let stamp = times.stamp(text, moment);
        // A zone's name may need the line before, and the moment may stand in for a missing zone.
        let has_offset = matches!(
            text.as_bytes(),
            [.., b'0'..=b'9', b'Z'] | [.., b'+' | b'-', b'0'..=b'9', _, _, _] | [.., b'+' | b'-', _, _, b':', _, _]
        );
        let is_own = has_offset && moment.better.is_none() && !moment.is_utc;
        self.stamp = stamp.filter(|it| is_own && !it.is_local && !it.lacks_year && it.unordered.is_none());
        text.clone_into(&mut self.text);
        stamp
    }
}
