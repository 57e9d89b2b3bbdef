//! Tracks which stored columns a value comes from, whatever the query has renamed it to.
//!
//! The rules of metlog's SQL dialect treat some columns specially. One is `dt`, which has each row's day as text.
//! With this module, `day` in `select dt as day` is still treated as `dt`.
use arrow::datatypes::Field;

/// The stored text columns that have a fixed format, and never hold numbers. An ID such as `…00e5` would parse as a
/// number only by chance.
const NO_NUMBERS: [&str; 4] = ["dt", "trace_id", "span_id", "parent_span_id"];

/// The stored columns that a value is computed from.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Source {
    /// True if in every row the value is null or a copy of a table's `dt`.
    has_only_days: bool,
    /// True if the value is a copy of `dt` in at least some rows.
    has_day: bool,
    /// True if the value, should it be a time without a zone, is known to be in UTC: it comes from `from_unixtime`, or
    /// from a constant with an offset.
    pub(crate) is_in_utc: bool,
    /// True if the text may spell a number, so that `min` and `max` should put `'9'` before `'10'`. This holds for what
    /// senders have written, such as a map field, and for a computed value. It is false for `dt`, a trace or span ID, a
    /// constant, and a cast to text.
    pub(crate) may_spell_numbers: bool,
    /// True for a field, a value from JSON, and the `min` or `max` of a text that may spell numbers. These are sorted and
    /// compared as in `functions::operators::number_order`.
    pub(crate) is_number_ordered: bool,
    /// True if that is so because the value is such a `min` or `max`.
    pub(crate) is_number_extreme: bool,
    /// True for the `min` or `max` of a text that is in text order, in which `'9'` beats `'10'`.
    pub(crate) is_text_extreme: bool,
    /// True if the value is computed from a stored map or list.
    pub(super) has_nested: bool,
    /// True if the value is computed from the column `severity`.
    has_severity: bool,
    /// True if the value is known to be something other than a severity: it counts or adds up rows, or reads another
    /// plain column such as `pid`. Maps and lists do not count, because their entries may hold severities.
    has_other: bool,
}

impl Source {
    /// Returns the source of a stored table's column.
    pub(super) fn from_column(column: &Field) -> Source {
        let is_nested = column.data_type().is_nested();
        Source {
            has_only_days: column.name() == "dt",
            has_day: column.name() == "dt",
            may_spell_numbers: !NO_NUMBERS.contains(&column.name().as_str()),
            has_nested: is_nested,
            has_severity: column.name() == "severity",
            has_other: !is_nested && column.name() != "severity",
            ..Source::default()
        }
    }

    pub(super) fn from_null() -> Source {
        Source { has_only_days: true, ..Source::default() }
    }

    /// Returns the source of a value that may be either of two values.
    pub(super) fn or(self, other: Source) -> Source {
        Source {
            has_only_days: self.has_only_days && other.has_only_days,
            has_day: self.has_day || other.has_day,
            is_in_utc: self.is_in_utc || other.is_in_utc,
            may_spell_numbers: self.may_spell_numbers || other.may_spell_numbers,
            is_number_ordered: self.is_number_ordered || other.is_number_ordered,
            is_number_extreme: self.is_number_extreme || other.is_number_extreme,
            is_text_extreme: self.is_text_extreme || other.is_text_extreme,
            has_nested: self.has_nested || other.has_nested,
            has_severity: self.has_severity || other.has_severity,
            has_other: self.has_other || other.has_other,
        }
    }

    /// Returns the source of a value that is computed from this one, rather than copied.
    pub(super) fn computed(self) -> Source {
        Source {
            has_only_days: false,
            has_day: false,
            may_spell_numbers: true,
            is_number_ordered: false,
            is_number_extreme: false,
            is_text_extreme: false,
            ..self
        }
    }

    /// Returns the source of an aggregate of this value, such as a count or a sum.
    pub(super) fn aggregated(self) -> Source {
        Source { has_other: true, ..self.computed() }
    }

    /// True for a table's `dt`, under any name.
    pub(crate) fn is_day(self) -> bool {
        self.has_day && self.has_only_days
    }

    /// True for a table's `severity` under any name, and for what is computed from no other column.
    pub(crate) fn is_severity(self) -> bool {
        self.has_severity && !self.has_other
    }

    /// True if this integer may be a severity, so that a name such as `'error'` in a comparison with it stands for that
    /// severity's number. False for an integer that is known to be something else, such as `pid`. Numbers that the
    /// query itself supplies may be severities.
    pub(crate) fn may_be_severity(self) -> bool {
        self.has_severity || !self.has_other
    }
}
