//! Combines points that have the same path and time. Carbon would keep only the last of such points.
//!
//! Different series can share a path. Replacing the characters that carbon forbids makes the tags `lang:c` and
//! `lang:c++` equal, carbon discards the tag `name`, and in the legacy namespace the counter `gauges.a` is named like
//! the gauge `a`. A naming scheme without collisions would also rename the series that collide with nothing, so the
//! colliding series are combined instead.
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

/// One value at one time.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Point {
    /// `a.b.c`, with `;tag=value` for each tag.
    pub path: String,
    /// The value.
    pub value: f64,
    /// Seconds since 1970 UTC.
    pub at: i64,
}

/// How to combine the values of one statistic when two series collide.
#[derive(Debug, Clone, Copy)]
pub(super) enum Rule {
    Sum,
    Largest,
    Smallest,
    /// A mean, which is weighted by its number of samples.
    Mean {
        samples: f64,
    },
    /// A standard deviation, with the number and the mean of its samples.
    Deviation {
        samples: f64,
        mean: f64,
    },
}

/// Combines the points that carbon would store under the same path. All points must have the same time.
pub(super) fn merge(points: Vec<(Point, Rule)>) -> Vec<Point> {
    // For each input point, the index of its merged point in the result.
    let mut merged_indices = Vec::with_capacity(points.len());
    let mut by_path = HashMap::with_capacity(points.len());
    for (point, _) in &points {
        let next_index = by_path.len();
        let index = *by_path.entry(stored_path(&point.path)).or_insert(next_index);
        merged_indices.push(index);
    }
    let mut merged: Vec<(Point, Rule)> = Vec::with_capacity(by_path.len());
    drop(by_path);
    for ((point, rule), index) in points.into_iter().zip(merged_indices) {
        // The first point of a path has the next free index, and later points are combined with that first point.
        let Some((first, first_rule)) = merged.get_mut(index) else {
            merged.push((point, rule));
            continue;
        };
        (first.value, *first_rule) = combine((first.value, *first_rule), (point.value, rule));
        first.path = stored_path(&point.path).into_owned();
    }
    merged.into_iter().map(|(point, _)| point).collect()
}

/// Combines two values of one statistic. The returned rule describes the combined samples, for a further collision.
fn combine((a, rule_a): (f64, Rule), (b, rule_b): (f64, Rule)) -> (f64, Rule) {
    match (rule_a, rule_b) {
        (Rule::Largest, Rule::Largest) => (a.max(b), Rule::Largest),
        (Rule::Smallest, Rule::Smallest) => (a.min(b), Rule::Smallest),
        (Rule::Mean { samples: samples_a }, Rule::Mean { samples: samples_b }) => {
            let samples = samples_a + samples_b;
            ((a * samples_a + b * samples_b) / samples, Rule::Mean { samples })
        }
        (
            Rule::Deviation { samples: samples_a, mean: mean_a },
            Rule::Deviation { samples: samples_b, mean: mean_b },
        ) => {
            let samples = samples_a + samples_b;
            let mean = (mean_a * samples_a + mean_b * samples_b) / samples;
            // The squared distances of all samples from the combined mean: each series' own variance, plus the offset
            // of its mean.
            let squares = samples_a * (a * a + (mean_a - mean).powi(2)) + samples_b * (b * b + (mean_b - mean).powi(2));
            ((squares / samples).sqrt(), Rule::Deviation { samples, mean })
        }
        _ => (a + b, Rule::Sum),
    }
}

/// The path as carbon understands it. Carbon sorts the tags, keeps the last value of each, and uses `name` for itself.
/// A path without tags becomes a file name, in which empty directories vanish.
///
/// For example, `a;z=1;name=x;b=2` becomes `a;b=2;z=1`, and `a..b` becomes `a.b`.
pub(crate) fn stored_path(path: &str) -> Cow<'_, str> {
    if !path.contains(';') && !path.contains("..") {
        return Cow::Borrowed(path);
    }
    let (name, tags) = path.split_once(';').unwrap_or((path, ""));
    let tags = tags.split(';').filter_map(|tag| tag.split_once('='));
    let tags: BTreeMap<&str, &str> = tags.filter(|(key, _)| *key != "name").collect();
    let mut stored = name.to_owned();
    while tags.is_empty() && stored.contains("..") {
        stored = stored.replace("..", ".");
    }
    for (key, value) in tags {
        stored.extend([";", key, "=", value]);
    }
    if stored == path { Cow::Borrowed(path) } else { Cow::Owned(stored) }
}
