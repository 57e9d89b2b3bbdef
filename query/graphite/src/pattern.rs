//! Matches patterns such as `web*.cpu.{user,idle}` against the nodes of a Graphite path. The wildcards are `*`, `?`,
//! `[a-z]`, `[!a]` and `{a,b}`, none of which matches a dot.
use std::collections::BTreeSet;

/// Maximum number of patterns that braces may expand to.
const VARIANTS_MAX: usize = 1_000;

/// The error for a pattern whose braces have too many combinations.
#[derive(Debug, thiserror::Error)]
#[error("the braces expand to more than {} patterns", VARIANTS_MAX)]
pub(crate) struct TooManyVariants;

/// A pattern for one node.
#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    /// One alternative for each way of expanding the braces. A node must match at least one.
    variants: Vec<Vec<Element>>,
    /// The only string that matches, if the pattern has no wildcards or alternatives.
    exact: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
enum Element {
    Just(char),
    /// `?`: any one character.
    Any,
    /// `*`: any number of characters.
    Run,
    /// A class such as `[a-z]`: the inclusive ranges, and whether `!` negates the class.
    Class(Vec<(char, char)>, bool),
}

impl Pattern {
    /// Compiles the pattern for one node.
    ///
    /// # Errors
    /// If braces expand to too many patterns.
    pub(crate) fn new(text: &str) -> Result<Pattern, TooManyVariants> {
        let texts = variants(text)?;
        let exact = match texts.as_slice() {
            [only] if !only.contains(['*', '?', '[']) => Some(only.clone()),
            _ => None,
        };
        Ok(Pattern { variants: texts.iter().map(|text| elements(text)).collect(), exact })
    }

    /// Returns the only string that matches, if the pattern is a literal. Such a node can be looked up directly.
    pub(crate) fn exact(&self) -> Option<&str> {
        self.exact.as_deref()
    }

    /// True if the node matches.
    pub(crate) fn matches(&self, node: &str) -> bool {
        match &self.exact {
            Some(exact) => exact == node,
            None => self.variants.iter().any(|elements| is_match(elements, node)),
        }
    }
}

/// Returns the patterns for all nodes of a path. Backslashes are removed first.
///
/// # Errors
/// If the braces of a node expand to too many patterns.
pub(crate) fn nodes(path: &str) -> Result<Vec<Pattern>, TooManyVariants> {
    path.replace('\\', "").split('.').map(Pattern::new).collect()
}

/// Expands braces, innermost first: `a{b,c}` gives the patterns `ab` and `ac`.
fn variants(text: &str) -> Result<Vec<String>, TooManyVariants> {
    let mut open = BTreeSet::from([text.to_owned()]);
    let mut done = BTreeSet::new();
    // Each round expands one pair of braces in every pattern, and merges equal patterns at once. Merging only at the
    // end would let `{a,a}{a,a}…` take exponential time: each pair would double the work, but with only one distinct
    // pattern, the limit would never be reached.
    while !open.is_empty() {
        for text in std::mem::take(&mut open) {
            let braces = text.find('}').and_then(|close| Some((text[..close].rfind('{')?, close)));
            let Some((begin, end)) = braces else {
                done.insert(text);
                continue;
            };
            for element in text[begin + 1..end].split(',') {
                open.insert([&text[..begin], element, &text[end + 1..]].concat());
                if open.len() + done.len() > VARIANTS_MAX {
                    return Err(TooManyVariants);
                }
            }
        }
    }
    Ok(Vec::from_iter(done))
}

fn elements(text: &str) -> Vec<Element> {
    let mut elements = Vec::new();
    let characters = text.chars().collect::<Vec<_>>();
    let mut at = 0;
    while at < characters.len() {
        let element = match characters[at] {
            '*' => Element::Run,
            '?' => Element::Any,
            '[' => match class(&characters[at + 1..]) {
                Some((class, length)) => {
                    at += length;
                    class
                }
                None => Element::Just('['),
            },
            character => Element::Just(character),
        };
        if !(element == Element::Run && elements.last() == Some(&Element::Run)) {
            elements.push(element);
        }
        at += 1;
    }
    elements
}

/// Parses the character class after `[`. Returns the class and its length, including the `]`.
fn class(characters: &[char]) -> Option<(Element, usize)> {
    let is_not = matches!(characters.first(), Some('!'));
    let begin = usize::from(is_not);
    // A `]` in the first position is a member of the class, rather than its end.
    let end = characters.iter().skip(begin + 1).position(|c| *c == ']')? + begin + 1;
    let members = &characters[begin..end];
    let mut ranges = Vec::new();
    let mut at = 0;
    while at < members.len() {
        let (last, length) = match members.get(at + 1..at + 3) {
            Some(['-', last]) => (*last, 3),
            _ => (members[at], 1),
        };
        ranges.push((members[at], last));
        at += length;
    }
    Some((Element::Class(ranges, is_not), end + 1))
}

/// Matches a node by backtracking only to the last `*`. For any pattern, the time is at most proportional to the
/// pattern's length times the node's.
fn is_match(elements: &[Element], node: &str) -> bool {
    let characters: Vec<char> = node.chars().collect();
    let mut element = 0;
    let mut at = 0;
    // The index of the last `*` in `elements`, and the position in the node up to which that `*` has matched.
    let mut last_run: Option<(usize, usize)> = None;
    while at < characters.len() {
        let is_here = match elements.get(element) {
            Some(Element::Run) => {
                last_run = Some((element, at));
                element += 1;
                continue;
            }
            Some(Element::Any) => true,
            Some(Element::Just(character)) => *character == characters[at],
            Some(Element::Class(ranges, is_not)) => {
                ranges.iter().any(|(from, to)| (*from..=*to).contains(&characters[at])) != *is_not
            }
            None => false,
        };
        if is_here {
            element += 1;
            at += 1;
        } else if let Some((run, from)) = last_run {
            last_run = Some((run, from + 1));
            element = run + 1;
            at = from + 1;
        } else {
            return false;
        }
    }
    elements[element..].iter().all(|element| *element == Element::Run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbols_match_within_a_node() {
        for (pattern, matching, others) in [
            ("abc", &["abc"][..], &["ab", "abcd", ""][..]),
            ("*", &["", "a", "abc"], &[]),
            ("a*c", &["ac", "abc", "abcc"], &["a", "acb"]),
            ("a?c", &["abc"], &["ac", "abbc"]),
            ("a[b-d]e", &["abe", "ade"], &["aee", "a-e"]),
            ("a[!b]", &["ac"], &["ab", "a"]),
            ("[]a]", &["]", "a"], &["b"]),
            ("[a", &["[a"], &["a"]),
            ("x{a,b{c,d}}", &["xa", "xbc", "xbd"], &["xb", "x"]),
            ("{a,b}*", &["a", "bcd"], &["c"]),
            ("*a*a*a*b", &["aaab", "xaxaxab"], &["aaa"]),
        ] {
            let pattern_of = Pattern::new(pattern).unwrap();
            assert!(matching.iter().all(|node| pattern_of.matches(node)), "{pattern}");
            assert!(!others.iter().any(|node| pattern_of.matches(node)), "{pattern}");
        }
        assert_eq!(Pattern::new("a").unwrap().exact(), Some("a"));
        assert_eq!(Pattern::new("{a,b}").unwrap().exact(), None);
        assert_eq!(nodes("a.b\\*").unwrap().len(), 2);
    }

    #[test]
    fn no_pattern_takes_long() {
        let pattern = Pattern::new(&"*a".repeat(200)).unwrap();
        assert!(!pattern.matches(&"a".repeat(10_000).replace("aaaa", "aaab").replace('a', "b")));
        assert!(Pattern::new(&"{a,b}".repeat(30)).is_err());
        assert!(Pattern::new(&"{a,a}".repeat(60)).unwrap().matches(&"a".repeat(60)));
    }
}
