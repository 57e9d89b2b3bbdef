//! Finds the *family* of series that takes the most room. A family is what one careless ID makes of one metric:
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
use hashbrown::HashMap;
use metlog_formats::statsd::MetricKind;
use metlog_model::table::metrics::with_constants;
use serde::{Deserialize, Serialize};
use std::hash::Hash;

/// Takes the place of the ID in an overflow series' name, or is the key of its tag.
const OVERFLOW: &str = "overflow";
/// A family has at least 1/n of the room in use. A smaller one would not free enough to pay for the search.
pub(super) const FAMILY_FRACTION: usize = 64;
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
    /// Returns the largest family among `series`, with its members; `None` if there is none.
    pub(super) fn largest(series: Vec<Member<'_>>) -> Option<(Family, Vec<Member<'_>>)> {
        let (name, mut members) = largest_pattern(series)?;
        let tags = shared_tags(&members);
        let family = Family { name, tags };
        members.retain(|member| family.has(member.identity));
        (members.len() > 1).then_some((family, members))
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

/// Walks down the tree of the names' parts. Each prefix has the series that continue with an ID, and not with a word.
fn largest_pattern(series: Vec<Member<'_>>) -> Option<(Pattern, Vec<Member<'_>>)> {
    let size_min = size_of_all(&series) / FAMILY_FRACTION;
    let mut largest: Option<(usize, Pattern, Vec<Member<'_>>)> = None;
    let mut offer = |size: usize, pattern: Pattern, members: Vec<_>| {
        let is_larger = largest.as_ref().is_none_or(|(most, other, _)| (size, &pattern) > (*most, other));
        if is_larger && is_common(&members, size_min) {
            largest = Some((size, pattern, members));
        }
    };

    let mut branches = vec![("", series)];
    while let Some((prefix, members)) = branches.pop() {
        let word_size = size_of_all(&members) / WORD_FRACTION;
        let mut with_ids = Vec::new();
        for (part, group) in grouped(members, |name| next_part(name, prefix.len())) {
            if part.is_empty() {
                offer(size_of_all(&group), Pattern::Exact(prefix.to_owned()), group);
                continue;
            }
            if !is_common(&group, word_size) {
                with_ids.extend_from_slice(&group);
            }
            if is_common(&group, size_min) {
                branches.push((&group[0].identity.name[..prefix.len() + part.len()], group));
            }
        }

        let size = size_of_all(&with_ids);
        let (suffix, members) = common_suffix(with_ids, prefix.len());
        // Without a prefix, the names have nothing in common but the suffix.
        let size = if prefix.is_empty() { size_of_all(&members) } else { size };
        if !prefix.is_empty() || !suffix.is_empty() {
            offer(size, Pattern::Around { prefix: prefix.to_owned(), suffix: suffix.to_owned() }, members);
        }
    }
    largest.map(|(_, pattern, members)| (pattern, members))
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
