//! Extra data in a row of `metrics` from which PromQL restores what the sender originally sent.
//!
//! A *point* is one measurement of a series in OTLP. A cumulative point reports a running total, but its row's columns
//! hold only the increase since the previous point. The rest is stored in the map column `percentiles`, under keys that
//! start with [`PREFIX`]. The first such key is always the series' [`Description`]. Three successive points of a
//! counter are stored like this:
//!
//! ```text
//! sent total   column count   entries in percentiles, after the description
//! 10           10             otlp.restart = 1    the total is the increase
//! 14           4              none                the total is the previous row's 10, plus 4
//! 15           1              otlp.total = 15     stored because a new TOTALS_PERIOD has begun
//! ```
//!
//! Each writer, a process that reports the series, has its own totals, and is identified by its start time.
//!
//! | key | value |
//! |---|---|
//! | a [`Description`], such as `otlp.histogram.cumulative.prru.0.5,1.0` | a cumulative point's start, in seconds |
//! | `otlp.restart`, `otlp.missing`, `otlp.end` | always 1; see [`Link`] for their meanings |
//! | `otlp.total`, `otlp.total_sum` | the point's value or count as sent, and its sum as sent |
//! | `otlp.total_buckets.N` | the point's buckets as sent, packed into doubles |
//! | `otlp.buckets.N` | the buckets of the increase, packed, if they cannot be recovered from the sketch |
//!
//! The map's values are doubles, so a histogram's bucket counts are *packed* into several doubles, numbered by `N`.
//!
//! A statsd timer's row has none of these keys, and records only its [`TimerTypes`], inside its sketch.
//! `docs/internals/design.md` explains why none of this data has columns of its own.
mod buckets;
pub mod idle;
pub mod sketch;

pub use buckets::{Buckets, Layout, SCALE_MAX, rescaled};
pub use sketch::TimerTypes;

use crate::time::SECOND;
use std::fmt::Write;

/// The prefix of the keys that this module stores in `percentiles`. The names of real percentiles contain no dot, so
/// the two kinds of key cannot collide.
pub const PREFIX: &str = "otlp.";
/// How often a cumulative series' totals are stored, in µs: a writer's first row in each such period has them. The
/// period divides an hour, so no row's total depends on a row in another hourly partition.
pub const TOTALS_PERIOD: i64 = 900 * SECOND;

// The keys in `percentiles`, which the table at the top of this file describes.
const RESTART: &str = "otlp.restart";
const MISSING: &str = "otlp.missing";
const END: &str = "otlp.end";
const TOTAL: &str = "otlp.total";
const TOTAL_SUM: &str = "otlp.total_sum";
const TOTAL_BUCKETS: &str = "otlp.total_buckets.";
const BUCKETS: &str = "otlp.buckets.";

/// The type of an OTLP metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricType {
    /// A gauge.
    Gauge,
    /// A sum that only grows.
    Counter,
    /// A sum that may fall.
    UpDown,
    /// A histogram with explicit bounds.
    Histogram,
    /// An exponential histogram.
    Exponential,
    /// A summary.
    Summary,
}

/// Each type's name in a description's key. The order is that of [`MetricType`], whose variants index this array.
const TYPES: [(MetricType, &str); 6] = [
    (MetricType::Gauge, "gauge"),
    (MetricType::Counter, "counter"),
    (MetricType::UpDown, "updown"),
    (MetricType::Histogram, "histogram"),
    (MetricType::Exponential, "exponential"),
    (MetricType::Summary, "summary"),
];

/// The part of an OTLP request that a row's tag comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Origin {
    /// An attribute of the point that is a string.
    Point,
    /// An attribute of the point that is not a string. SDKs treat `200` and `"200"` as different series.
    TypedPoint,
    /// An attribute of the resource.
    Resource,
    /// The scope's name, version or attribute.
    Scope,
    /// The metric's unit.
    Unit,
}

/// Each origin's letter in a description's key. The order is that of [`Origin`], whose variants index this array.
const ORIGINS: [(Origin, char); 5] = [
    (Origin::Point, 'p'),
    (Origin::TypedPoint, 'n'),
    (Origin::Resource, 'r'),
    (Origin::Scope, 's'),
    (Origin::Unit, 'u'),
];

/// Where a tag comes from, and whether the tag was renamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TagSource {
    /// The part of the request that the tag comes from.
    pub origin: Origin,
    /// True if the tag was renamed: another tag had the same key, so this tag's key got a suffix such as `#2`.
    pub is_numbered: bool,
}

impl TagSource {
    /// Parses a tag's letter in the key of a [`Description`].
    fn from_letter(letter: char) -> Option<TagSource> {
        let &(origin, _) = ORIGINS.iter().find(|(_, known)| known.eq_ignore_ascii_case(&letter))?;
        Some(TagSource { origin, is_numbered: letter.is_ascii_uppercase() })
    }
}

/// What the points of a series have in common, besides their name and tags.
///
/// A description is stored as a key of `percentiles`, such as `otlp.histogram.cumulative.prru.0.5,1.0`:
///
/// ```text
/// histogram    the metric's type
/// cumulative   `cumulative` or `interval`
/// prru         a letter for each tag's origin, here point, resource, resource, unit; a capital for a renamed tag
/// 0.5,1.0      `numbers`, here the bounds of the buckets
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct Description {
    /// The metric's type.
    pub metric_type: MetricType,
    /// True if the sender reports running totals. The rows' columns then hold the increase between two totals.
    pub is_cumulative: bool,
    /// The source of each of the row's tags, in the tags' order.
    pub tags: Vec<TagSource>,
    /// A histogram's bounds, the ranks of a summary's quantiles, or only the scale of an exponential histogram.
    pub numbers: Vec<f64>,
}

/// Formats the `numbers` of a [`Description`] as the last part of its key. This is a separate step, so that a caller
/// can reuse the text for many points.
pub fn numbers_text(numbers: &[f64]) -> String {
    let mut text = String::new();
    for number in numbers {
        if !text.is_empty() {
            text.push(',');
        }
        let _ = write!(text, "{number:?}");
    }
    text
}

impl Description {
    /// Appends the key of a description; `numbers` is from [`numbers_text`].
    pub(crate) fn write(
        metric_type: MetricType,
        is_cumulative: bool,
        tags: impl Iterator<Item = TagSource>,
        numbers: &str,
        key: &mut String,
    ) {
        key.push_str(PREFIX);
        let (_, type_name) = TYPES[metric_type as usize];
        key.push_str(type_name);
        key.push_str(if is_cumulative { ".cumulative." } else { ".interval." });
        for tag in tags {
            let (_, letter) = ORIGINS[tag.origin as usize];
            key.push(if tag.is_numbered { letter.to_ascii_uppercase() } else { letter });
        }
        key.push('.');
        key.push_str(numbers);
    }

    /// Parses a description's key; `None` if the key does not have the form that this program writes.
    pub fn read(key: &str) -> Option<Description> {
        let mut parts = key.strip_prefix(PREFIX)?.splitn(4, '.');
        let name = parts.next()?;
        let &(metric_type, _) = TYPES.iter().find(|(_, known)| *known == name)?;
        let is_cumulative = parts.next()? == "cumulative";
        let tags = parts.next()?.chars().map(TagSource::from_letter).collect::<Option<_>>()?;
        let numbers = parts.next()?.split_terminator(',').map(|text| text.parse().ok()).collect::<Option<_>>()?;
        Some(Description { metric_type, is_cumulative, tags, numbers })
    }

    /// True if the description with this key is cumulative. This is faster than parsing the whole key.
    pub fn is_of_cumulative(key: &str) -> bool {
        // The key begins with `otlp.TYPE.cumulative.` or `otlp.TYPE.interval.`.
        key.split('.').nth(2) == Some("cumulative")
    }

    /// The scale of an exponential histogram.
    pub fn scale(&self) -> i32 {
        self.numbers.first().map_or(0, |scale| *scale as i32)
    }
}

/// How a row is linked to the values that its point was sent with, and so how a reader restores those values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Link {
    /// If the point is not cumulative, the values are the row's columns. Otherwise they are the row's increase plus the
    /// totals of the same writer's previous row, which is the row that ends at this row's `window_start`.
    #[default]
    Follows,
    /// The writer has started counting from zero, so the totals equal the row's increase.
    Restart,
    /// The row stores the values, in [`Sent::total`], `total_sum` and `total_buckets`.
    Total,
    /// There are no values, because the point had no number.
    Missing,
    /// There are no values, because the sender has marked the series as ended.
    End,
}

/// The data that a row stores about its OTLP point, beyond the row's columns.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sent {
    /// A cumulative point's start time in seconds since 1970, which identifies the point's writer; 0 for other points.
    pub start: f64,
    /// How to get the values that were sent.
    pub link: Link,
    /// The point's value or count as sent, if `link` is `Total`. For a gauge, this is used only for NaN and infinities,
    /// which the column `value` does not hold.
    pub total: f64,
    /// The point's sum as sent, if the row stores its totals.
    pub total_sum: Option<f64>,
    /// The point's buckets as sent, if the row stores its totals.
    pub total_buckets: Buckets,
    /// The buckets of the row's increase; empty if [`Layout::buckets_of`] can recover them from the row's sketch.
    pub buckets: Buckets,
}

impl Sent {
    /// Calls `entry` with each key and value to store in `percentiles`. The first key is `description`.
    pub(crate) fn write(&self, description: &str, mut entry: impl FnMut(&str, f64)) {
        entry(description, self.start);
        match self.link {
            Link::Follows => (),
            Link::Restart => entry(RESTART, 1.0),
            Link::Total => entry(TOTAL, self.total),
            Link::Missing => entry(MISSING, 1.0),
            Link::End => entry(END, 1.0),
        }
        if let Some(sum) = self.total_sum {
            entry(TOTAL_SUM, sum);
        }
        for (prefix, buckets) in [(TOTAL_BUCKETS, &self.total_buckets), (BUCKETS, &self.buckets)] {
            for (index, packed) in buckets::pack(buckets).into_iter().enumerate() {
                entry(&format!("{prefix}{index}"), packed);
            }
        }
    }

    /// Parses a row's `percentiles`, and returns the key of the row's description and the remaining data. Returns
    /// `None` if the row has no such entries, because it is not from OTLP or was stored without them.
    pub fn read<'e>(entries: impl Iterator<Item = (&'e str, f64)>) -> Option<(&'e str, Sent)> {
        let mut entries = entries.filter(|(key, _)| key.starts_with(PREFIX));
        let (description, start) = entries.next()?;
        let mut sent = Sent { start, ..Sent::default() };
        let mut total_buckets = Vec::new();
        let mut buckets = Vec::new();
        for (key, value) in entries {
            match key {
                RESTART => sent.link = Link::Restart,
                MISSING => sent.link = Link::Missing,
                END => sent.link = Link::End,
                TOTAL => {
                    sent.link = Link::Total;
                    sent.total = value;
                }
                TOTAL_SUM => sent.total_sum = Some(value),
                _ if key.starts_with(TOTAL_BUCKETS) => total_buckets.push(value),
                _ if key.starts_with(BUCKETS) => buckets.push(value),
                _ => (),
            }
        }
        // Only histograms have buckets, and this runs for every row that PromQL reads.
        if !total_buckets.is_empty() || !buckets.is_empty() {
            sent.total_buckets = buckets::unpack(&total_buckets);
            sent.buckets = buckets::unpack(&buckets);
        }
        Some((description, sent))
    }
}

/// The details of an OTLP point, which [`crate::table::metrics::MetricRows::push_point`] stores with the point's row.
#[derive(Debug, Clone, Copy)]
pub struct SentPoint<'a> {
    /// The metric's type, as in [`Description`].
    pub metric_type: MetricType,
    /// True for a cumulative point, as in [`Description`].
    pub is_cumulative: bool,
    /// The source of each of the row's tags, in the tags' order.
    pub tags: &'a [TagSource],
    /// The description's numbers, as formatted by [`numbers_text`].
    pub numbers: &'a str,
    /// The point's own data, such as its totals.
    pub sent: &'a Sent,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored rows contain these entries, so the format must not change.
    #[test]
    fn entries_keep_their_form_and_come_back_whole() {
        let tags = [(Origin::Point, false), (Origin::Resource, true), (Origin::Unit, false)]
            .map(|(origin, is_numbered)| TagSource { origin, is_numbered });
        let numbers = vec![-0.5, 1.0, 1e300, f64::INFINITY];
        let mut key = String::new();
        Description::write(MetricType::Histogram, true, tags.into_iter(), &numbers_text(&numbers), &mut key);
        assert_eq!(key, "otlp.histogram.cumulative.pRu.-0.5,1.0,1e300,inf");
        let expected =
            Description { metric_type: MetricType::Histogram, is_cumulative: true, tags: tags.into(), numbers };
        assert_eq!(Description::read(&key), Some(expected));

        let total_buckets = vec![((false, 1), 300), ((false, 2), 1)];
        let sent =
            Sent { start: 7.5, link: Link::Total, total: 301.0, total_sum: Some(9.0), total_buckets, buckets: vec![] };
        let mut entries = vec![("upper_50".to_owned(), 2.0)];
        sent.write(&key, |key, value| entries.push((key.to_owned(), value)));
        let entries: Vec<_> = entries.iter().map(|(key, value)| (key.as_str(), *value)).collect();
        let packed = f64::from_le_bytes([0, 2, 0xac, 2, 1, 0, 0, 0x40]);
        let expected = [(&*key, 7.5), ("otlp.total", 301.0), ("otlp.total_sum", 9.0), ("otlp.total_buckets.0", packed)];
        assert_eq!(entries[1..], expected);
        assert_eq!(Sent::read(entries.iter().copied()), Some((&*key, sent)));
        assert_eq!(Sent::read(entries[..1].iter().copied()), None);
    }
}
