//! Finds the *families* of series that take the most room. A family is what one careless ID makes of one metric:
//!
//! | series | family | its *overflow series* |
//! |---|---|---|
//! | `views` with the tags `env=prod` and `user=1`, `user=2`, … | `views` with `env=prod` | `views` with `env=prod` and `overflow=true` |
//! | `user.1.clicks`, `user.2.clicks`, … | `user.*.clicks` | `user.overflow.clicks` |
//!
//! A *part* of a name ends after a separator, or before a number. The result does not depend on the order of the
//! series, which differs in a replay.
use super::identity::Identity;
use crate::crowding::SEPARATORS;
use hashbrown::{HashMap, HashSet};
use metlog_formats::statsd::MetricKind;
use metlog_model::table::metrics::with_constants;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::hash::Hash;

/// Takes the place of the ID in an overflow series' name, or is the key of its tag.
const OVERFLOW: &str = "overflow";
/// A search yields at least 1/n of the room in use. Less would not pay for it.
const YIELD_FRACTION: usize = 64;
/// Names that are too small alone give way if they have 1/n of the room together. If not, the cause is elsewhere.
const SMALL_NAMES_FRACTION: usize = 8;
/// A name with this many series is *tagged*: it owes them to its tags, and so has no ID in itself.
const TAGGED_SERIES_MIN: usize = 4;
/// How many families are remembered. More tagged names than this under one prefix do have an ID in them.
pub(super) const FAMILIES_MAX: usize = 1_024;
/// A part that 1/n of the names have in one place is a word, and not an ID.
const WORD_FRACTION: usize = 8;
/// The same for a part after the ID. One ID often has many metrics, whose totals should stay apart.
const ENDING_FRACTION: usize = 32;
/// A tag belongs to a family if all but 1/n of its series have it.
const UNTAGGED_FRACTION: usize = 10;

/// The series that have such a name, and at least these tags.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Family {
    name: Pattern,
    /// Sorted by key.
    tags: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Pattern {
    Exact(String),
    /// The names that have an ID between these texts.
    Around {
        prefix: String,
        suffix: String,
    },
}

/// A live series.
#[derive(Debug, Clone, Copy)]
pub(super) struct Member<'s> {
    pub identity: &'s Identity,
    /// The series' position in the index.
    pub at: u32,
    /// The end of the series' last window with a value.
    pub last_value: i64,
    /// How much of the limited room the series takes.
    pub size: usize,
}

impl Family {
    /// Returns the families among `series` that should give way, with their members: the largest prefix, or else the
    /// largest names in descending order. `has_given_way` is true for a name that is known to have an ID in its tags.
    pub(super) fn largest<'s>(
        series: Vec<Member<'s>>,
        has_given_way: impl Fn(&str) -> bool,
    ) -> Vec<(Family, Vec<Member<'s>>)> {
        let room = size_of_all(&series);
        let mut tagged = HashSet::new();
        let mut names = Vec::new();
        for (name, members) in grouped(series.clone(), |name| name) {
            let is_tagged = members.len() >= TAGGED_SERIES_MIN || has_given_way(name);
            if is_tagged {
                tagged.insert(name);
            }
            if is_tagged || is_common(&members, room / YIELD_FRACTION) {
                names.extend(Family::among(Pattern::Exact(name.to_owned()), members));
            }
        }

        let names = largest_names(names, room);
        let name_size = names.first().map_or(0, |(_, members)| size_of_all(members));
        let prefix = largest_prefix(series, &tagged).filter(|(size, ..)| *size > name_size);
        prefix.and_then(|(_, pattern, members)| Family::among(pattern, members)).map_or(names, |found| vec![found])
    }

    /// The family of those series with such a name that have the usual tags; `None` if there are not several.
    fn among(name: Pattern, mut members: Vec<Member<'_>>) -> Option<(Family, Vec<Member<'_>>)> {
        let family = Family { name, tags: shared_tags(&members) };
        members.retain(|member| family.has(member.identity));
        (members.len() > 1).then_some((family, members))
    }

    /// The one name that all members have; `None` for a prefix. Families sort by it, and the prefixes come last.
    pub(super) fn exact_name(&self) -> Option<&str> {
        match &self.name {
            Pattern::Exact(name) => Some(name),
            Pattern::Around { .. } => None,
        }
    }

    pub(super) fn has(&self, identity: &Identity) -> bool {
        let name = &*identity.name;
        let has_name = match &self.name {
            Pattern::Exact(exact) => name == exact,
            Pattern::Around { prefix, suffix } => {
                name.len() > prefix.len() + suffix.len()
                    && name.starts_with(prefix)
                    && name.ends_with(suffix)
                    && (prefix.is_empty() || ends_part(name, prefix.len()))
            }
        };
        has_name && self.tags.iter().all(|tag| identity.tags.contains(tag))
    }

    /// Orders the families that have one series, so that the closest is the greatest.
    pub(super) fn closeness(&self) -> usize {
        let of_name = match &self.name {
            Pattern::Exact(name) => name.len(),
            Pattern::Around { prefix, suffix } => prefix.len() + suffix.len(),
        };
        of_name + self.tags.len()
    }

    /// The series that takes the values of this kind for which the family has no room.
    pub(super) fn overflow(&self, kind: MetricKind) -> Identity {
        let (name, tags) = match &self.name {
            Pattern::Exact(name) => {
                (name.clone(), with_constants(&self.tags, &[(OVERFLOW.to_owned(), "true".to_owned())]).into_owned())
            }
            Pattern::Around { prefix, suffix } => (format!("{prefix}{OVERFLOW}{suffix}"), self.tags.clone()),
        };
        Identity { kind, name: name.into(), tags: tags.into() }
    }

    /// The name, with `*` for the ID.
    pub(super) fn pattern(&self) -> String {
        match &self.name {
            Pattern::Exact(name) => name.clone(),
            Pattern::Around { prefix, suffix } => format!("{prefix}*{suffix}"),
        }
    }
}

/// Keeps the largest name, those of at least half its size, and as many more as a search must yield.
fn largest_names(mut names: Vec<(Family, Vec<Member<'_>>)>, room: usize) -> Vec<(Family, Vec<Member<'_>>)> {
    names.sort_by_cached_key(|(family, members)| (Reverse(size_of_all(members)), family.clone()));
    let sizes = Vec::from_iter(names.iter().map(|(_, members)| size_of_all(members)));
    let largest = sizes.first().copied().unwrap_or_default();
    if largest < room / YIELD_FRACTION && sizes.iter().sum::<usize>() < room / SMALL_NAMES_FRACTION {
        return Vec::new();
    }

    let mut yielded = 0;
    let kept = sizes.iter().take_while(|size| {
        let is_needed = yielded < room / YIELD_FRACTION;
        yielded += **size;
        is_needed || **size * 2 >= largest
    });
    names.truncate(kept.count());
    names
}

/// Walks down the tree of the names' parts. Each prefix has the series that continue with an ID, and not with a word.
/// Returns the size of the largest, with the pattern and the series of its most common suffix.
fn largest_prefix<'s>(series: Vec<Member<'s>>, tagged: &HashSet<&str>) -> Option<(usize, Pattern, Vec<Member<'s>>)> {
    let size_min = size_of_all(&series) / YIELD_FRACTION;
    let mut largest: Option<(usize, Pattern, Vec<Member<'_>>)> = None;
    let mut offer = |size: usize, pattern: Pattern, members: Vec<Member<'s>>| {
        let is_larger = largest.as_ref().is_none_or(|(most, other, _)| (size, &pattern) > (*most, other));
        let has_several_names = members.iter().any(|member| member.identity.name != members[0].identity.name);
        if is_larger && has_several_names && is_common(&members, size_min) {
            largest = Some((size, pattern, members));
        }
    };

    let mut branches = vec![("", series)];
    while let Some((prefix, members)) = branches.pop() {
        let word_size = size_of_all(&members) / WORD_FRACTION;
        let mut with_ids = Vec::new();
        for (part, group) in grouped(members, |name| next_part(name, prefix.len())) {
            if part.is_empty() {
                continue;
            }
            if !is_common(&group, word_size) {
                with_ids.extend_from_slice(&group);
            }
            if is_common(&group, size_min) {
                branches.push((&group[0].identity.name[..prefix.len() + part.len()], group));
            }
        }

        let names = with_ids.iter().map(|member| &*member.identity.name);
        let tagged_here: HashSet<&str> = names.filter(|name| tagged.contains(name)).collect();
        if tagged_here.len() <= FAMILIES_MAX {
            with_ids.retain(|member| !tagged_here.contains(&*member.identity.name));
        }

        let size = size_of_all(&with_ids);
        let (suffix, members) = common_suffix(with_ids, prefix.len());
        // Without a prefix, the names have nothing in common but the suffix.
        let size = if prefix.is_empty() { size_of_all(&members) } else { size };
        if !prefix.is_empty() || !suffix.is_empty() {
            offer(size, Pattern::Around { prefix: prefix.to_owned(), suffix: suffix.to_owned() }, members);
        }
    }
    largest
}

/// Returns the most common words with which the names end after their IDs, and the series that have them.
fn common_suffix(mut members: Vec<Member<'_>>, prefix_bytes: usize) -> (&str, Vec<Member<'_>>) {
    let mut suffix = "";
    loop {
        let size_min = size_of_all(&members) / ENDING_FRACTION;
        let groups = grouped(members.clone(), |name| {
            let rest = &name[prefix_bytes..name.len() - suffix.len()];
            rest.rfind(SEPARATORS).filter(|at| *at > 0).map(|at| &rest[at..])
        });
        let words = groups.into_iter().filter_map(|(word, group)| Some((word?, group)));
        let words = words.filter(|(_, group)| is_common(group, size_min));
        let Some((word, group)) = words.max_by_key(|(word, group)| (size_of_all(group), *word)) else {
            return (suffix, members);
        };
        let name = &group[0].identity.name;
        suffix = &name[name.len() - suffix.len() - word.len()..];
        members = group;
    }
}

/// The tags that nearly all members have, such as their service and the constant fields.
fn shared_tags(members: &[Member<'_>]) -> Vec<(String, String)> {
    let mut counts = HashMap::<_, usize>::new();
    for tag in members.iter().flat_map(|member| member.identity.tags.iter()) {
        *counts.entry(tag).or_default() += 1;
    }
    let count_min = members.len() - members.len() / UNTAGGED_FRACTION;
    let mut tags =
        Vec::from_iter(counts.into_iter().filter(|(_, count)| *count >= count_min).map(|(tag, _)| tag.clone()));
    tags.sort_unstable();
    tags
}

fn grouped<'s, K: Hash + Eq>(members: Vec<Member<'s>>, key: impl Fn(&'s str) -> K) -> HashMap<K, Vec<Member<'s>>> {
    let mut groups = HashMap::<_, Vec<_>>::new();
    for member in members {
        groups.entry(key(&member.identity.name)).or_default().push(member);
    }
    groups
}

fn is_common(members: &[Member<'_>], size_min: usize) -> bool {
    members.len() > 1 && size_of_all(members) >= size_min
}

fn size_of_all(members: &[Member<'_>]) -> usize {
    members.iter().map(|member| member.size).sum()
}

/// The part of a name that begins at the byte `start`; empty at the name's end.
fn next_part(name: &str, start: usize) -> &str {
    let end = (start + 1..name.len()).find(|at| ends_part(name, *at));
    &name[start..end.unwrap_or(name.len())]
}

/// True if a part ends before the byte `at`, which is neither the name's first nor beyond its last.
fn ends_part(name: &str, at: usize) -> bool {
    let bytes = name.as_bytes();
    SEPARATORS.contains(&char::from(bytes[at - 1])) || (bytes[at].is_ascii_digit() && !bytes[at - 1].is_ascii_digit())
}
