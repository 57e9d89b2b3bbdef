//! Rules out a match of some patterns by counting a text's bytes, which is several times quicker than a search.
//!
//! A pattern *needs* a number of bytes from a set if each of its matches has that many. `[a-z]+@[a-z]+` needs one `@` and
//! two letters, and `[0-9]{13,16}` needs 13 digits. One pass over a text counts the bytes of all sets at once.
use regex::Regex;
use regex_syntax::hir::{Class, Hir, HirKind};

/// The most sets whose bytes are counted. Their counts fit into one vector register.
const SETS_MAX: usize = 16;

/// A bit for each byte of ASCII. All other bytes share the bit of NUL.
type ByteSet = u128;
/// A number of bytes for each set, up to 255.
type Counts = [u8; SETS_MAX];

/// The needs of some patterns.
#[derive(Debug)]
pub(super) struct Prefilter {
    /// For each byte, 1 for the sets that have it.
    memberships: Box<[Counts; 256]>,
    /// For each pattern.
    needs: Vec<Counts>,
}

impl Prefilter {
    pub(super) fn new<'p>(patterns: impl Iterator<Item = &'p Regex>) -> Prefilter {
        // The empty pattern needs nothing.
        let parse = |pattern: &Regex| regex_syntax::parse(pattern.as_str()).unwrap_or_else(|_| Hir::empty());
        let patterns = Vec::from_iter(patterns.map(parse));

        // Each pattern gets its best set before any gets its second.
        let mut ranked = Vec::from_iter(patterns.iter().flat_map(|hir| needed_sets(hir).into_iter().enumerate()));
        ranked.sort_by_key(|(rank, _)| *rank);
        let mut sets = Vec::new();
        for (_, set) in ranked {
            if sets.len() < SETS_MAX && !sets.contains(&set) {
                sets.push(set);
            }
        }

        let for_each_set =
            |count: &dyn Fn(ByteSet) -> u8| std::array::from_fn(|at| sets.get(at).map_or(0, |set| count(*set)));
        let memberships = std::array::from_fn(|byte| for_each_set(&|set| u8::from(set & bit(byte as u32) != 0)));
        let needs = patterns.iter().map(|hir| for_each_set(&|set| needed(hir, set))).collect();
        Prefilter { memberships: Box::new(memberships), needs }
    }

    /// False if no pattern matches any part of the text.
    #[inline]
    pub(super) fn may_match(&self, text: &str) -> bool {
        if self.needs.is_empty() {
            return false;
        }
        let counts = text.bytes().fold([0; SETS_MAX], |counts: Counts, byte| {
            let membership = &self.memberships[usize::from(byte)];
            std::array::from_fn(|at| counts[at].saturating_add(membership[at]))
        });
        // Branch-free, so that the compiler vectorises the comparison.
        let is_met =
            |needs: &Counts| needs.iter().zip(counts).fold(true, |is_met, (need, count)| is_met & (count >= *need));
        self.needs.iter().any(is_met)
    }
}

/// The bit of a byte, or of the bytes of a character.
fn bit(code: u32) -> ByteSet {
    ByteSet::checked_shl(1, code).unwrap_or(1)
}

fn set_of(class: &Class) -> ByteSet {
    let of_range = |first: u32, last: u32| (first.min(128)..=last.min(128)).map(bit);
    let add = |set: ByteSet, bit: ByteSet| set | bit;
    match class {
        Class::Unicode(class) => class.iter().flat_map(|it| of_range(it.start().into(), it.end().into())).fold(0, add),
        Class::Bytes(class) => class.iter().flat_map(|it| of_range(it.start().into(), it.end().into())).fold(0, add),
    }
}

/// The sets of a pattern's literals and classes that it needs. Many bytes from a small set are the least likely by
/// chance, so such a set comes first.
fn needed_sets(pattern: &Hir) -> Vec<ByteSet> {
    let mut sets = Vec::new();
    let mut parts = vec![pattern];
    while let Some(part) = parts.pop() {
        match part.kind() {
            HirKind::Literal(literal) => sets.extend(literal.0.iter().map(|byte| bit((*byte).into()))),
            HirKind::Class(class) => sets.push(set_of(class)),
            other => parts.extend(other.subs()),
        }
    }
    sets.sort_unstable();
    sets.dedup();

    sets.retain(|set| needed(pattern, *set) > 0);
    sets.sort_by_cached_key(|set| u32::from(u8::MAX) * set.count_ones() / u32::from(needed(pattern, *set)));
    sets
}

/// How many bytes from a set the pattern needs.
fn needed(pattern: &Hir, set: ByteSet) -> u8 {
    match pattern.kind() {
        HirKind::Empty | HirKind::Look(_) => 0,
        HirKind::Literal(literal) => {
            literal.0.iter().map(|byte| u8::from(set & bit((*byte).into()) != 0)).fold(0, u8::saturating_add)
        }
        HirKind::Class(class) => u8::from(set_of(class) & !set == 0),
        HirKind::Repetition(it) => needed(&it.sub, set).saturating_mul(it.min.try_into().unwrap_or(u8::MAX)),
        HirKind::Capture(it) => needed(&it.sub, set),
        HirKind::Concat(parts) => parts.iter().map(|part| needed(part, set)).fold(0, u8::saturating_add),
        HirKind::Alternation(parts) => parts.iter().map(|part| needed(part, set)).min().unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::prelude::*;

    #[test]
    fn rules_out_ordinary_texts_for_ordinary_patterns() {
        let patterns = [r"\b[2-6][0-9]{12,15}\b", r"\w+@\w+\.[a-z]+", "(?i)bearer [a-z0-9._-]+"];
        let prefilter = Prefilter::new(patterns.map(|it| Regex::new(it).unwrap()).iter());
        for text in ["", "GET /api/orders/4711 returned in 12 ms", "connection from 10.0.3.7 closed"] {
            assert!(!prefilter.may_match(text), "{text}");
        }
        for text in ["4111111111111111", "é@b.c", "BEARER x", &"5".repeat(256)] {
            assert!(prefilter.may_match(text), "{text}");
        }
    }

    fn random_pattern(random: &mut StdRng, depth: usize) -> String {
        if depth == 0 {
            let atoms = ["a", "ab", "é", "(?i:k)", "[0-2]", "1", "[^a]", "[aé]", ".", "^", r"\x00", "(?-u:[b-k])"];
            return (*atoms.choose(random).unwrap()).to_owned();
        }
        let [one, other] = [(); 2].map(|()| random_pattern(random, depth - 1));
        let repetition = ["", "", "?", "+", "*", "{2}", "{2,3}"].choose(random).unwrap();
        format!("({one}{}{other}){repetition}", ["", "", "|"].choose(random).unwrap())
    }

    #[test]
    fn passes_every_text_that_a_random_pattern_matches() {
        let characters = Vec::from_iter("aabé1 2kK\u{212a}\0".chars());
        let mut matches = 0;
        for seed in 0..metlog_test_libraries::random_cases(200_u64, 10_000) {
            let random = &mut StdRng::seed_from_u64(seed);
            let patterns = [1, 2].map(|depth| Regex::new(&random_pattern(random, depth)).unwrap());
            let patterns = &patterns[random.random_range(0..2)..];
            let prefilter = Prefilter::new(patterns.iter());
            for _ in 0..50 {
                let text =
                    String::from_iter((0..random.random_range(0..8)).map(|_| characters.choose(random).unwrap()));
                if patterns.iter().any(|pattern| pattern.is_match(&text)) {
                    matches += 1;
                    assert!(prefilter.may_match(&text), "{patterns:?} {text:?}");
                }
            }
        }
        assert!(matches > 1_000, "{matches}");
    }
}
