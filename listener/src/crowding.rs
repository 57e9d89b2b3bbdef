//! Names the prefix of the metrics that fill a limited room, from an even sample of their names. If one ID in a name
//! has made `user.1.clicks`, `user.2.clicks` and so on, the prefix is `user.`.
use std::collections::BTreeMap;

/// The size of a sample, which gives a prefix's share to within a few percent.
pub(crate) const SAMPLE_MAX: usize = 1_000;
/// The characters at which a prefix may end.
pub(crate) const SEPARATORS: [char; 4] = ['.', '_', '-', ':'];
/// The most characters that are shown of a prefix.
pub(crate) const SHOWN_MAX: usize = 128;

/// Picks [`SAMPLE_MAX`] items at even steps through their summed sizes, so that a large item is picked many times.
pub(crate) fn sample<T: Copy>(items: impl Iterator<Item = (T, usize)> + Clone) -> Vec<T> {
    let total: usize = items.clone().map(|(_, size)| size).sum();
    let mut picked = Vec::new();
    let mut passed = 0;
    for (item, size) in items {
        passed += size;
        picked.resize(passed * SAMPLE_MAX / total.max(1), item);
    }
    picked
}

/// Describes the prefix that takes the most room, such as "`user.*` takes about 98%".
pub(crate) fn describe(sample: &[&str]) -> String {
    let mut names = sample.to_vec();
    let mut prefix = "";
    // Lengthen the prefix for as long as most of its names agree on the next part.
    while let Some((longer, count)) = most_common(&names, prefix.len())
        && longer != prefix
        && (prefix.is_empty() || count * 2 > names.len())
    {
        names.retain(|name| through_next_part(name, prefix.len()) == longer);
        prefix = longer;
    }
    let wildcard = if names.iter().all(|name| *name == prefix) { "" } else { "*" };
    let percent = (100 * names.len()).div_ceil(sample.len().max(1));
    format!("`{:.SHOWN_MAX$}{wildcard}` takes about {percent}%", prefix.replace(char::is_control, "\u{fffd}"))
}

/// The most common beginning of the names that is one part longer than `known_bytes`, and how many have it.
fn most_common<'n>(names: &[&'n str], known_bytes: usize) -> Option<(&'n str, usize)> {
    let mut counts = BTreeMap::new();
    for name in names {
        *counts.entry(through_next_part(name, known_bytes)).or_insert(0) += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count)
}

fn through_next_part(name: &str, known_bytes: usize) -> &str {
    name[known_bytes..].find(SEPARATORS).map_or(name, |at| &name[..=known_bytes + at])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(groups: &[(&str, usize)]) -> String {
        let mut names = Vec::new();
        for (pattern, count) in groups {
            names.extend((0..*count).map(|number| pattern.replace('#', &number.to_string())));
        }
        describe(&sample(names.iter().map(|name| (name.as_str(), 1))))
    }

    #[test]
    fn the_prefix_ends_where_the_names_begin_to_differ() {
        assert_eq!(described(&[("app.db.time", 1_000), ("app.user.#.clicks", 9_000)]), "`app.user.*` takes about 90%");
        assert_eq!(described(&[("job_é_#_total", 3), ("up", 1)]), "`job_é_*` takes about 75%");
        assert_eq!(described(&[("a.#", 4), ("b.#", 3), ("c.#", 3)]), "`a.*` takes about 40%");
        assert_eq!(described(&[("http.requests", 80), ("http.#", 20)]), "`http.requests` takes about 80%");
    }

    #[test]
    fn a_large_item_is_not_missed() {
        let items = (0..100_000).map(|at| if at == 777 { ("users", 300_000) } else { ("small", 1) });
        assert_eq!(describe(&sample(items)), "`users` takes about 75%");
    }
}
