//! The most frequent values of one column or field, which are called a *facet*.
//!
//! [`counts`](super::counts) has the facets of the columns and tokens. Fields are counted in the
//! [`newest`](super::newest) messages only, since a field can have as many values as there are messages.
use std::collections::HashMap;

/// The most values that a facet lists.
const VALUES_MAX: usize = 10;
/// A longer value is not listed, since its links would hold all of it. Queries cut values after one more character.
pub(super) const CHARACTERS_MAX: usize = 256;

/// Returns true for a text that is too long to be listed, and that a query may have cut.
pub(super) fn is_long(text: &str) -> bool {
    text.len() > CHARACTERS_MAX && text.chars().nth(CHARACTERS_MAX).is_some()
}

/// The values of one column.
pub(super) struct Facet {
    /// The column's name in filter syntax, such as `fields.user`.
    pub(super) column: String,
    /// The most frequent values and their counts.
    pub(super) values: Vec<(String, u64)>,
    /// The number of distinct values.
    pub(super) distinct: u64,
    /// The sum of the counts of all values.
    pub(super) total: u64,
    /// True if the query hit a limit, so that there may be more values.
    pub(super) is_cut: bool,
    /// True if some values are too long to be listed.
    pub(super) has_long_values: bool,
}

impl Facet {
    /// Builds a facet by summing the counts for each value.
    pub(super) fn from_counts<'v>(column: String, counts: impl Iterator<Item = (&'v str, u64)>) -> Facet {
        let mut sums: HashMap<&str, u64> = HashMap::new();
        for (value, count) in counts {
            *sums.entry(value).or_default() += count;
        }
        let distinct = sums.len() as u64;
        let total = sums.values().sum();

        let mut values = Vec::from_iter(sums.into_iter().filter(|(value, _)| !is_long(value)));
        let has_long_values = (values.len() as u64) < distinct;
        values.sort_unstable_by(|(one, n), (two, m)| m.cmp(n).then_with(|| one.cmp(two)));
        let values = values.into_iter().take(VALUES_MAX).map(|(value, count)| (value.to_owned(), count)).collect();
        Facet { column, values, distinct, total, is_cut: has_long_values, has_long_values }
    }
}
