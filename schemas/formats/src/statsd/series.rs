//! Converts the many spellings of a statsd series to one canonical form: a sanitised name and sorted tags.
//!
//! ```text
//! api.hits;zone=b;host=a        Graphite's tags
//! api.hits,zone=b,host=a        InfluxDB's tags
//! api.hits with #zone:b,host:a  DogStatsD's tags
//! ```
//!
//! All three are the series `api.hits` with the tags `host=a` and `zone=b`.
use super::Reason;
use crate::Revision;
use metlog_model::carbon::sanitise;
use std::collections::HashSet;

/// The value that a tag without a value gets, because carbon refuses empty values.
const PRESENT: &str = "true";

/// Returns the canonical name and tags for the raw `name` and `tags` of a [`super::Sample`].
///
/// * The name is sanitised; see [`sanitise`]. A colon becomes `_`, so that `db:1` and `db1` stay apart.
/// * Tags come from `tags` (see [`tag_list`]) and from the name. The name may end in Graphite's `;a=b;c=d`, InfluxDB's
///   `,a=b,c=d` or librato's `#a=b,c=d`; the last two count as tags only if every item has a `=`. SignalFx's
///   `[a=b,c=d]` may occur anywhere before that ending. The tags are sorted by key and value, and deduplicated.
///   Multiple values for a key are all kept, as with message fields: the first keeps the key, and the others get
///   `key#2`, `key#3` and so on. Tag order therefore does not matter.
/// * Tag text is kept except for what carbon cannot accept: whitespace becomes `_`, control characters are removed, and
///   `;` `!` `^` `=` in a key and `;` or a leading `~` in a value become `_`. Tags with an empty key are omitted.
///
/// # Errors
/// [`Reason::NotUtf8`], or [`Reason::NoName`] if the sanitised name is empty.
pub fn canonical(name: &[u8], tags: &[u8]) -> Result<(String, Vec<(String, String)>), Reason> {
    canonical_in(Revision::default(), name, tags)
}

/// Returns the canonical name and tags, as [`canonical`] describes them, under the decoding rules of `revision`.
/// `Revision::First` removes characters beyond ASCII from the name, and does not know SignalFx's tags.
///
/// # Errors
/// [`Reason::NotUtf8`], or [`Reason::NoName`] if the sanitised name is empty.
pub fn canonical_in(revision: Revision, name: &[u8], tags: &[u8]) -> Result<(String, Vec<(String, String)>), Reason> {
    // This function runs on the receiving path for every new series, so plain names, which have no tags and nothing to
    // sanitise, take a shortcut.
    let (name, tags) = if is_plain(name) {
        (utf8(name)?.to_owned(), tag_list(utf8(tags)?).collect())
    } else {
        let Parts { name, tags } = parts(revision, name, tags)?;
        let name = if revision < Revision::Sixth { name } else { name.replace(':', "_") };
        let mut name = sanitise(&name);
        if revision == Revision::First {
            name.retain(|c| c.is_ascii());
        }
        (name, tags)
    };
    if name.is_empty() {
        return Err(Reason::NoName);
    }
    let safe_tags = tags.into_iter().filter_map(|(key, value)| tag(key, value)).collect();
    Ok((name, numbered(safe_tags)))
}

/// True for a name that has no tags, and nothing to sanitise.
#[inline]
pub(super) fn is_plain(name: &[u8]) -> bool {
    // Branch-free, so that the compiler vectorises the loop.
    name.iter()
        .fold(true, |is_plain, byte| is_plain & (byte.is_ascii_alphanumeric() | matches!(byte, b'_' | b'-' | b'.')))
}

fn utf8(bytes: &[u8]) -> Result<&str, Reason> {
    std::str::from_utf8(bytes).map_err(|_| Reason::NotUtf8)
}

/// A series' bare name and its tags, as received.
pub(super) struct Parts<'a> {
    pub name: String,
    pub tags: Vec<(&'a str, &'a str)>,
}

/// Separates a series' bare name from its tags, in any syntax, without sanitising either.
pub(super) fn parts<'a>(revision: Revision, name: &'a [u8], tags: &'a [u8]) -> Result<Parts<'a>, Reason> {
    let mut rest = utf8(name)?;
    let tags = utf8(tags)?;
    let pair = |tag: &'a str| tag.split_once('=').unwrap_or((tag, ""));
    let mut parts = Parts { name: String::new(), tags: Vec::new() };
    // The first revision does not know SignalFx's tags.
    if revision != Revision::First {
        while let Some((before, inside, after)) = bracket_tags(rest) {
            parts.name.push_str(before);
            parts.tags.extend(inside.split(',').map(pair));
            rest = after;
        }
    }
    let (name, divider, in_name) = split_name(rest);
    parts.name.push_str(name);
    parts.tags.extend(in_name.split(divider).map(pair).chain(tag_list(tags)));
    Ok(parts)
}

/// Finds the first SignalFx tags in a name, such as `[a=b]`, and returns the text before, inside and after the
/// brackets. Returns `None` if there are none, or if tags in another syntax come first.
fn bracket_tags(name: &str) -> Option<(&str, &str, &str)> {
    let mut search_start = 0;
    loop {
        let open = search_start + name[search_start..].find(['[', ';', ',', '#'])?;
        let (inside, after) = name[open..].strip_prefix('[')?.split_once(']')?;
        if inside.contains('=') {
            return Some((&name[..open], inside, after));
        }
        // Brackets without a `=`, as in `disk[0]`, are part of the name.
        search_start = name.len() - after.len();
    }
}

/// True if the name ends in tags that have no closing bracket, such as `a,to=db`. A `:` after such a name might be part
/// of the last tag's value.
pub(super) fn ends_in_tags(name: &[u8]) -> bool {
    let Ok(mut rest) = std::str::from_utf8(name) else { return false };
    while let Some((_, _, after)) = bracket_tags(rest) {
        rest = after;
    }
    rest.find([';', ',', '#']).is_some_and(|at| rest[at..].contains('='))
}

/// Parses DogStatsD tags such as `a:b,c=d,e` from values, events and service checks, trimming keys and values. A tag
/// without a value gets `true`; one with an empty key is omitted.
pub(super) fn tag_list(tags: &str) -> impl Iterator<Item = (&str, &str)> {
    tags.split(',').map(split_tag).filter(|(key, _)| !key.is_empty())
}

/// Splits one DogStatsD tag into its trimmed key and value.
#[inline]
fn split_tag(tag: &str) -> (&str, &str) {
    let (key, value) = tag.split_once([':', '=']).unwrap_or((tag, ""));
    let value = value.trim();
    (key.trim(), if value.is_empty() { PRESENT } else { value })
}

/// Sorts the tags and makes keys unique by numbering repeats.
fn numbered(mut tags: Vec<(String, String)>) -> Vec<(String, String)> {
    tags.sort_unstable();
    tags.dedup();
    let has_distinct_keys = tags.is_sorted_by(|(a, _), (b, _)| a < b);
    if has_distinct_keys {
        return tags;
    }
    // `keys` holds every key in use, so that a numbered key never collides with a key that was sent, such as `a#2`.
    let mut keys: HashSet<String> = tags.iter().map(|(key, _)| key.clone()).collect();
    let mut numbered: Vec<(String, String)> = Vec::with_capacity(tags.len());
    let mut repeated_key = String::new();
    let mut number = 2u64;
    for (key, value) in tags {
        // Equal keys are adjacent. The first of them stays, and each later one gets the next unused number.
        if numbered.is_empty() || key != repeated_key {
            repeated_key = key.clone();
            number = 2;
            numbered.push((key, value));
            continue;
        }
        let candidate = loop {
            let candidate = format!("{key}#{number}");
            number += 1;
            if keys.insert(candidate.clone()) {
                break candidate;
            }
        };
        numbered.push((candidate, value));
    }
    numbered.sort_unstable();
    numbered
}

/// Splits a name into the bare name, the character that separates its tags, and the text of the tags.
fn split_name(name: &str) -> (&str, char, &str) {
    let Some(at) = name.find([';', ',', '#']) else {
        return (name, ';', "");
    };
    let name_only = &name[..at];
    let tags = &name[at + 1..];
    if name[at..].starts_with(';') {
        return (name_only, ';', tags);
    }
    let is_tag = |tag: &str| tag.is_empty() || tag.split_once('=').is_some_and(|(key, _)| !key.contains(';'));
    if tags.split(',').all(is_tag) {
        return (name_only, ',', tags);
    }
    // The text after the `,` or `#` is not a list of tags, so it stays in the name, where sanitising removes the
    // separators. Graphite's tags may still follow.
    match name.split_once(';') {
        Some((name_only, tags)) => (name_only, ';', tags),
        None => (name, ';', ""),
    }
}

/// Makes a tag acceptable to carbon; `None` if its key is empty.
pub(super) fn tag(key: &str, value: &str) -> Option<(String, String)> {
    let key = carbon_safe(key.trim(), |c| matches!(c, ';' | '!' | '^' | '='));
    let mut value = carbon_safe(value.trim(), |c| c == ';');
    if value.starts_with('~') {
        value.replace_range(..1, "_");
    }
    if value.is_empty() {
        value.push_str(PRESENT);
    }
    (!key.is_empty()).then_some((key, value))
}

/// Replaces whitespace and forbidden characters with `_`, and removes other control characters.
fn carbon_safe(text: &str, is_forbidden: impl Fn(char) -> bool) -> String {
    // U+FEFF, the byte order mark, is treated as whitespace.
    let safe = |c: char| if is_forbidden(c) || c.is_whitespace() || c == '\u{feff}' { '_' } else { c };
    text.chars().filter(|c| c.is_whitespace() || !c.is_control()).map(safe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, tags: &str, expected: Result<&str, Reason>) {
        let found = canonical(name.as_bytes(), tags.as_bytes());
        let found =
            found.map(|(name, tags)| tags.iter().fold(name, |all, (key, value)| format!("{all};{key}={value}")));
        assert_eq!(found, expected.map(str::to_owned), "{name:?} {tags:?}");
    }

    /// Scenario: clean and dirty names and tags in each syntax.
    /// Guarantees: each series has a single identity, which carbon accepts.
    #[test]
    fn four_spellings_one_series() {
        for (name, tags) in [
            ("api.hits;zone=b;host=a", ""),
            ("api.hits,zone=b,host=a", ""),
            ("api.hits#zone=b,host=a", ""),
            ("api.hits", "zone:b,host:a"),
            ("api.hits", "host=a,zone=b"),
            ("api.hits;host=a;zone=b", "host:a"),
            ("api.hits;zone=b", "host:a,zone:b,zone:b"),
        ] {
            check(name, tags, Ok("api.hits;host=a;zone=b"));
        }
    }

    #[test]
    fn plain_names_give_the_same_series_as_names_that_need_sanitising() {
        for name in (0..=u8::MAX).map(|byte| vec![b'a', byte, b'b']).chain([Vec::new()]) {
            // Sanitising removes the control character.
            let dirty = [b"\x01", &name[..]].concat();
            for tags in [&b""[..], b"z:1,a, a = ~x,:y", b"\xff"] {
                for revision in [Revision::First, Revision::default()] {
                    let expected = canonical_in(revision, &dirty, tags);
                    assert_eq!(canonical_in(revision, &name, tags), expected, "{name:?} {tags:?}");
                }
            }
        }
    }

    #[test]
    fn every_value_of_a_repeated_tag_is_kept() {
        for (name, tags) in [
            ("hits", "team:a,team:b,z:1"),
            ("hits", "team:b,z:1,team:a,team:b"),
            ("hits;team=b;z=1", "team:a"),
            ("hits,team=b,team=a", "z:1"),
            ("hits#team=b,team=a,z=1", ""),
            ("hits;team=a;team#2=b;z=1", ""),
        ] {
            check(name, tags, Ok("hits;team=a;team#2=b;z=1"));
        }
        check("hits", "k:b,k:a,k#2:c,k:d", Ok("hits;k=a;k#2=c;k#3=b;k#4=d"));
        check("hits", "k,k:x", Ok("hits;k=true;k#2=x"));
        let many: String = (0..20_000).map(|n| format!("k:{n},")).collect();
        assert_eq!(canonical(b"hits", many.as_bytes()).unwrap().1.len(), 20_000);
    }

    #[test]
    fn names_are_those_of_etsy() {
        check("a  b\t c/d", "", Ok("a_b_c-d"));
        check("a\u{a0}b", "", Ok("a_b"));
        check("wörld!", "", Ok("wörld"));
        check("a,b#c", "", Ok("abc"));
        check("a,b;c=d", "", Ok("ab;c=d"));
        check("a#b=c", "", Ok("a;b=c"));
        check("!\u{85}", "", Err(Reason::NoName));
        check(";a=b", "", Err(Reason::NoName));
        assert_eq!(canonical(b"a\xff", b""), Err(Reason::NotUtf8));
        assert_eq!(canonical(b"a", b"b:\xff"), Err(Reason::NotUtf8));
    }

    #[test]
    fn keeps_names_in_other_scripts_apart() {
        for name in ["shop.заказы.count", "shop.ошибки.count", "注文", "ข้าว", "ขาว", "vote.👍"]
        {
            check(name, "", Ok(name));
        }
        let first = |name: &str| canonical_in(Revision::First, name.as_bytes(), b"").map(|(name, _)| name);
        assert_eq!((first("wörld[a=b]"), first("注文")), (Ok("wrlda=b".into()), Err(Reason::NoName)));
    }

    #[test]
    fn reads_signalfx_tags_anywhere_in_the_name() {
        for name in
            ["api.hits[b=2,a=1]", "[b=2,a=1]api.hits", "api.[a=1, b=2]hits", "api[a=1].hits[b=2]", "api.hits[a=1];b=2"]
        {
            check(name, "", Ok("api.hits;a=1;b=2"));
        }
        check("disk[0].io[at=db:80,ssd]", "z:1", Ok("disk0.io;at=db:80;ssd=true;z=1"));
        check("a;query=x[k=v]", "", Ok("a;query=x[k=v]"));
        check("a[b=c", "", Ok("ab=c"));
    }

    #[test]
    fn tags_are_kept_as_far_as_carbon_takes_them() {
        check("a", "url:http://x/y?z=1", Ok("a;url=http://x/y?z=1"));
        check("a", "plain, spaced :  in here ,,:nokey", Ok("a;plain=true;spaced=in_here"));
        check("a", "k!^:~v;w", Ok("a;k__=_v_w"));
        check("a", "k=x:y", Ok("a;k=x:y"));
        check("a", "k:~v", Ok("a;k=_v"));
        check("a;b", "", Ok("a;b=true"));
        check("a", "stadt:Zürich", Ok("a;stadt=Zürich"));
    }
}
