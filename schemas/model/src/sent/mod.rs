//! What a row of `metrics` keeps of what was sent, beyond its increase: for an OTLP point, entries of `percentiles`
//! whose keys start with [`PREFIX`]; for a statsd timer, its [`TimerTypes`]. `docs/internals/design.md` says why they
//! are not columns.
//!
//! | key | value |
//! |---|---|
//! | a [`Description`], such as `otlp.histogram.cumulative.prru.0.5,1.0` | a cumulative point's start, in seconds |
//! | `otlp.restart`, `otlp.missing`, `otlp.end` | 1: see [`Link`] |
//! | `otlp.total`, `otlp.total_sum` | the point's own number or count, and its sum |
//! | `otlp.total_buckets.N` | its own buckets, packed |
//! | `otlp.buckets.N` | the buckets of the increase, packed, unless the sketch gives them |
mod buckets;
pub mod sketch;

pub use buckets::{Buckets, Layout, SCALE_MAX, rescaled};
pub use sketch::TimerTypes;

use crate::time::SECOND;
use std::fmt::Write;

/// What the keys of these entries start with. Those of percentiles have no dot.
pub const PREFIX: &str = "otlp.";
/// A writer's first row in each such period of the clock has its totals, in µs. It divides an hour, so that no row depends
/// on one in another partition.
pub const TOTALS_PERIOD: i64 = 900 * SECOND;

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

const TYPES: [(MetricType, &str); 6] = [
    (MetricType::Gauge, "gauge"),
    (MetricType::Counter, "counter"),
    (MetricType::UpDown, "updown"),
    (MetricType::Histogram, "histogram"),
    (MetricType::Exponential, "exponential"),
    (MetricType::Summary, "summary"),
];

/// Where a tag comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Origin {
    /// An attribute of the point that is a string.
    Point,
    /// One that is not. SDKs count `200` and `"200"` apart.
    TypedPoint,
    /// An attribute of the resource.
    Resource,
    /// The scope's name, version or attribute.
    Scope,
    /// The metric's unit.
    Unit,
}

const ORIGINS: [(Origin, char); 5] = [
    (Origin::Point, 'p'),
    (Origin::TypedPoint, 'n'),
    (Origin::Resource, 'r'),
    (Origin::Scope, 's'),
    (Origin::Unit, 'u'),
];

/// How a tag came to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TagSource {
    /// Where it comes from.
    pub origin: Origin,
    /// True if its key was taken, and so has got a suffix such as `#2`.
    pub is_numbered: bool,
}

/// What the points of a series have in common, besides their name and tags.
#[derive(Debug, Clone, PartialEq)]
pub struct Description {
    /// The metric's type.
    pub metric_type: MetricType,
    /// True if the sender reports totals, of which the rows have the increase.
    pub is_cumulative: bool,
    /// One for each tag.
    pub tags: Vec<TagSource>,
    /// A histogram's bounds, a summary's ranks, or only the scale of an exponential histogram.
    pub numbers: Vec<f64>,
}

/// The end of a [`Description`]'s key, which many points share.
pub fn numbers_text(numbers: &[f64]) -> String {
    let mut text = String::new();
    for number in numbers {
        let _ = write!(text, "{}{number:?}", if text.is_empty() { "" } else { "," });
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
        key.push_str(TYPES[metric_type as usize].1);
        key.push_str(if is_cumulative { ".cumulative." } else { ".interval." });
        for tag in tags {
            let letter = ORIGINS[tag.origin as usize].1;
            key.push(if tag.is_numbered { letter.to_ascii_uppercase() } else { letter });
        }
        key.push('.');
        key.push_str(numbers);
    }

    /// Reads a key; `None` if it is none that this program writes.
    pub fn read(key: &str) -> Option<Description> {
        let mut parts = key.strip_prefix(PREFIX)?.splitn(4, '.');
        let name = parts.next()?;
        let metric_type = TYPES.iter().find(|(_, known)| *known == name)?.0;
        let is_cumulative = parts.next()? == "cumulative";
        let source = |letter: char| {
            let origin = ORIGINS.iter().find(|(_, known)| known.eq_ignore_ascii_case(&letter))?.0;
            Some(TagSource { origin, is_numbered: letter.is_ascii_uppercase() })
        };
        let tags = parts.next()?.chars().map(source).collect::<Option<_>>()?;
        let numbers = parts.next()?.split_terminator(',').map(|text| text.parse().ok()).collect::<Option<_>>()?;
        Some(Description { metric_type, is_cumulative, tags, numbers })
    }

    /// True if the description with this key is cumulative. It is faster than reading all of it.
    pub fn is_of_cumulative(key: &str) -> bool {
        key.split('.').nth(2) == Some("cumulative")
    }

    /// The scale of an exponential histogram.
    pub fn scale(&self) -> i32 {
        self.numbers.first().map_or(0, |scale| *scale as i32)
    }
}

/// How a row leads to its point's own values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Link {
    /// They are its columns or, if it is cumulative, the totals of its writer's row that ends at its `window_start` plus
    /// its increase.
    #[default]
    Follows,
    /// Counting has begun anew, so they are its increase.
    Restart,
    /// It has them in [`Sent::total`] and the fields after it.
    Total,
    /// It has none, since the point had no number.
    Missing,
    /// It has none: the sender has said that the series has ended.
    End,
}

/// What a row keeps of its own point.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sent {
    /// A cumulative point's start in seconds since 1970, which tells its writer from others; otherwise 0.
    pub start: f64,
    /// Where its values are.
    pub link: Link,
    /// Its number or count. Of a gauge, only a value that is not finite.
    pub total: f64,
    /// Its sum.
    pub total_sum: Option<f64>,
    /// Its buckets.
    pub total_buckets: Buckets,
    /// The buckets of its increase; empty if [`Layout::buckets_of`] finds them in the sketch.
    pub buckets: Buckets,
}

impl Sent {
    /// Passes on its entries, the first of which has the key of its description.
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
            for (place, packed) in buckets::pack(buckets).into_iter().enumerate() {
                entry(&format!("{prefix}{place}"), packed);
            }
        }
    }

    /// Reads the entries of `percentiles`, and returns the key of the description too; `None` if the row is not from
    /// OTLP, or older than these entries.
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
        sent.total_buckets = buckets::unpack(&total_buckets);
        sent.buckets = buckets::unpack(&buckets);
        Some((description, sent))
    }
}

/// An OTLP point, as [`crate::table::metrics::MetricRows::push_point`] takes it beside its row.
#[derive(Debug, Clone, Copy)]
pub struct SentPoint<'a> {
    /// As in [`Description`].
    pub metric_type: MetricType,
    /// True for a cumulative point, as in [`Description`].
    pub is_cumulative: bool,
    /// One for each of the row's tags.
    pub tags: &'a [TagSource],
    /// From [`numbers_text`].
    pub numbers: &'a str,
    /// Its own values.
    pub sent: &'a Sent,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored rows have these entries, so they must not change.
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
