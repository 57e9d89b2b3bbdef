//! Finds the tags that a line *hides* from privacy rules by mixing notations. The parser takes such a tag for a part of
//! the name, or of another tag. If a rule covers it, it becomes a tag of its own. With a rule that masks `user`:
//!
//! ```text
//! hits;zone=b,user=ann    becomes   hits;zone=b;user=***
//! hits,user=ann,cached    becomes   hitscached;user=***
//! ```
use super::series::Parts;
use metlog_model::privacy::Redactor;

/// What precedes a tag in any notation.
const SEPARATORS: [char; 5] = [',', ';', '#', '|', '['];

/// A series whose hidden tags have been taken out of its name and its other tags.
pub(super) struct Revealed<'a> {
    pub name: String,
    pub tags: Vec<(String, String)>,
    pub hidden: Vec<(&'a str, &'a str)>,
}

/// Takes out the hidden tags that a rule may cover; `None` if there are none.
pub(super) fn reveal<'a>(parts: &'a Parts<'_>, rules: &dyn Redactor) -> Option<Revealed<'a>> {
    let is_covered = |key: &str| rules.may_change_field(key.trim(), "");
    let mut hidden = Vec::new();
    let name = without_hidden(&parts.name, &is_covered, &mut hidden);

    let mut tags = Vec::new();
    for &(key, value) in &parts.tags {
        if is_covered(key) {
            tags.push((key.to_owned(), value.to_owned()));
        } else if let Some((other, last)) = key.rsplit_once(SEPARATORS).filter(|(_, last)| is_covered(last)) {
            tags.push((other.to_owned(), String::new()));
            hidden.push((last, value));
        } else {
            // The start of a value belongs to its own key.
            let (own, rest) = value.split_at(value.find(SEPARATORS).unwrap_or(value.len()));
            tags.push((key.to_owned(), own.to_owned() + &without_hidden(rest, &is_covered, &mut hidden)));
        }
    }
    (!hidden.is_empty()).then_some(Revealed { name, tags, hidden })
}

/// Moves the pairs with a covered key from a text to `hidden`, and returns the rest.
fn without_hidden<'a>(
    text: &'a str,
    is_covered: &dyn Fn(&str) -> bool,
    hidden: &mut Vec<(&'a str, &'a str)>,
) -> String {
    let separators = [""].into_iter().chain(text.matches(SEPARATORS));
    let mut rest = String::new();
    for (separator, part) in separators.zip(text.split(SEPARATORS)) {
        match part.split_once(['=', ':']).filter(|(key, _)| is_covered(key)) {
            Some((key, value)) => hidden.push((key, value.trim_end_matches(']'))),
            None => rest.extend([separator, part]),
        }
    }
    rest
}
