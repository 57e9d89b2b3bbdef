//! Splits the text that was typed into a search box into terms, such as `timeout` or `user:u3`, and reassembles the
//! text with some terms replaced.
use crate::Operator;
use crate::anywhere::NAMES;
use crate::parse::{compared, resolved};
use crate::text::term;
use crate::words::{Letter, Piece, Word, cut_before_groups};
use crate::{short_name, units};
use metlog_model::table::Table;

/// Operators of other query languages, each with metlog's equivalent. Longer ones come before their prefixes.
const SPELLINGS: [(&str, Operator); 8] = [
    ("==", Operator::Equal),
    ("=~", Operator::Matches),
    (":>=", Operator::AtLeast),
    (":<=", Operator::AtMost),
    (":>", Operator::Greater),
    (":<", Operator::Less),
    (":=", Operator::Equal),
    (":", Operator::Equal),
];

/// A typed term, without any leading `-` or `!`.
pub(super) enum Term {
    Text(Value),
    Comparison(Comparison),
    /// `user: ann`, which is either a comparison or these words.
    Spaced(Comparison, Vec<Value>),
}

/// Text in which `*` is a wildcard unless it is in quotes.
#[derive(Clone)]
pub(super) struct Value(Vec<Letter>);

/// A typed term such as `user:u3`. The operator has already been translated to metlog's spelling.
#[derive(Clone)]
pub(super) struct Comparison {
    pub(super) name: String,
    pub(super) operator: Operator,
    pub(super) value: Value,
    /// True if the comparison uses syntax that the filter parser does not understand, such as `name:value`.
    pub(super) is_respelled: bool,
}

fn text(letters: &[Letter]) -> String {
    letters.iter().map(|letter| letter.c).collect()
}

/// Returns the text of a word. Quotes normally only group words, and have been removed. In pasted code such as
/// `raise Error("gone")`, they are part of the text to find. So all quotes are put back if one of them is next to a
/// bracket, a comma or a semicolon.
fn as_pasted(letters: &[Letter]) -> String {
    let is_punctuation = |pair: &[Letter]| {
        pair[0].is_quoted != pair[1].is_quoted && pair.iter().any(|it| !it.is_quoted && "()[]{},;".contains(it.c))
    };
    let quote = if letters.windows(2).any(is_punctuation) { "\"" } else { "" };
    let runs = letters.chunk_by(|one, two| one.is_quoted == two.is_quoted);
    runs.map(|run| if run[0].is_quoted { format!("{quote}{}{quote}", text(run)) } else { text(run) }).collect()
}

/// Returns whether the text is a source location, such as `cart.py:17`.
pub(super) fn is_place(text: &str) -> bool {
    const ENDINGS: [&str; 12] = ["py", "js", "mjs", "cjs", "ts", "java", "kt", "go", "rs", "rb", "php", "cs"];
    let Some((file, line)) = text.rsplit_once(':') else { return false };
    line.parse::<u32>().is_ok() && file.rsplit_once('.').is_some_and(|(_, ending)| ENDINGS.contains(&ending))
}

fn is_wildcard(letter: &Letter) -> bool {
    letter.c == '*' && !letter.is_quoted
}

impl Value {
    pub(super) fn text(&self) -> String {
        text(&self.0)
    }

    pub(super) fn has_outer_wildcard(&self) -> bool {
        self.0.first().into_iter().chain(self.0.last()).any(is_wildcard)
    }

    /// Returns whether the value starts with a wildcard, the text between the outer wildcards, and whether the value
    /// ends with a wildcard.
    pub(super) fn between_wildcards(&self) -> (bool, String, bool) {
        let start = self.0.iter().take_while(|letter| is_wildcard(letter)).count();
        let end = self.0.iter().rposition(|letter| !is_wildcard(letter)).map_or(start, |last| last + 1);
        (start > 0, as_pasted(&self.0[start..end]), end < self.0.len())
    }

    /// Converts the value and its wildcards to a regular expression.
    fn pattern(&self) -> String {
        let parts = self.0.split(is_wildcard).filter(|part| !part.is_empty()).map(|part| regex::escape(&text(part)));
        let (has_leading, _, has_trailing) = self.between_wildcards();
        let inner = parts.collect::<Vec<_>>().join(".*");
        let start = if has_leading { "" } else { "^" };
        let end = if has_trailing || inner.is_empty() { "" } else { "$" };
        format!("{start}{inner}{end}")
    }
}

impl Comparison {
    pub(super) fn has_wildcard(&self) -> bool {
        self.operator.is_equality() && self.value.0.iter().any(is_wildcard)
    }

    /// Writes the comparison as a filter term on `column`, which must hold text.
    pub(super) fn of(&self, column: &str) -> String {
        match self.has_wildcard() {
            true if self.operator.is_negative() => term(column, Operator::NotMatches, &self.value.pattern()),
            true => term(column, Operator::Matches, &self.value.pattern()),
            false => term(column, self.operator, &self.bound(column).unwrap_or_else(|| self.value.text())),
        }
    }

    /// Converts a duration after `<`, `<=`, `>` or `>=` to the unit in the column's name: `1.5s` becomes `1500` for
    /// `took_ms`.
    pub(super) fn bound(&self, column: &str) -> Option<String> {
        units::converted(column, &self.value.text()).filter(|_| self.is_order())
    }

    pub(super) fn is_order(&self) -> bool {
        !self.operator.is_equality() && !self.operator.is_pattern()
    }

    /// Splits a word into a name that ends at `at`, an operator and a value. Returns `None` if no operator is at `at`.
    fn split(letters: &[Letter], at: usize) -> Option<Comparison> {
        let signs: String = letters[at..].iter().take_while(|it| !it.is_quoted).take(3).map(|it| it.c).collect();
        let mut known = SPELLINGS.into_iter().chain(Operator::ALL.map(|operator| (operator.sign(), operator)));
        let (spelling, operator) = known.find(|(spelling, _)| signs.starts_with(spelling))?;
        let value = Value(letters[at + spelling.len()..].to_vec());
        Some(Comparison { name: text(&letters[..at]), operator, value, is_respelled: spelling != operator.sign() })
    }
}

/// Returns whether the text could be the name of a column or a field.
fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || "_@".contains(c))
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_@.-".contains(c))
}

/// Returns the position of a colon in `name` that is meant as the operator.
///
/// The filter parser does not know `:` as an operator. For `fields.ms:>=7` it finds the name `fields.ms:`, and for
/// `fields.url:/cart?id=7` the name `fields.url:/cart?id`. So a colon is taken for the operator if it ends the name, or
/// is followed by characters that no key would have. In `fields.aws:region=eu`, the colon stays part of the key.
fn colon_before_value(name: &[Letter]) -> Option<usize> {
    let at = name.iter().position(|letter| letter.c == ':' && !letter.is_quoted)?;
    let is_of_key = |letter: &Letter| letter.is_quoted || letter.c.is_alphanumeric() || "_@.-:".contains(letter.c);
    let rest = &name[at + 1..];
    (rest.is_empty() || !rest.iter().all(is_of_key)).then_some(at)
}

/// Classifies a word as text or a comparison. Returns `None` if the whole word is in quotes and compares a column, as
/// in `"type=a b"`. Such a word is left unchanged.
fn read(table: Table, word: &Word) -> Option<Term> {
    let is_column = |name: &String| {
        resolved(table, name).is_some_and(|it| !(it.is_derived && word.is_quoted))
            || (short_name::in_column(table, name).is_some() && !word.is_quoted)
    };
    let known = compared(word).map(|(name, ..)| name).filter(is_column);
    let comparison = match known {
        Some(_) if word.is_quoted => return None,
        Some(name) => {
            let letters = &word.letters[..name.chars().count()];
            Comparison::split(&word.letters, colon_before_value(letters).unwrap_or(letters.len()))
        }
        None if word.is_quoted || (is_place(&word.text()) && !word.text().contains(['=', '~'])) => None,
        None => {
            let at = word.letters.iter().position(|letter| !letter.is_quoted && ":=~!<>".contains(letter.c));
            // Text such as `Error:`, `https://…`, `std::vector`, `C:\logs` or `a=>b` is not a comparison.
            let is_value = |value: &Value| match value.0.as_slice() {
                [] => false,
                [first, second, ..] if (first.c, second.c) == ('/', '/') => first.is_quoted,
                [first, ..] => first.is_quoted || !":\\<>".contains(first.c),
            };
            let comparison = at.and_then(|at| Comparison::split(&word.letters, at));
            // Like real columns, `text` and the like accept any value.
            let is_ours = |it: &Comparison| !it.is_respelled && NAMES.contains(&it.name.as_str());
            comparison.filter(|it| is_ours(it) || (is_name(&it.name) && is_value(&it.value)))
        }
    };
    Some(comparison.map_or_else(|| Term::Text(Value(word.letters.clone())), Term::Comparison))
}

/// Returns the word after the sign of `-word` or `!word`, or `None` if the word is not negated. `--force` and `->` are
/// not negations.
fn negated(word: &Word) -> Option<Word> {
    let [sign, rest @ ..] = word.letters.as_slice() else { return None };
    let next = rest.first().filter(|next| next.is_quoted || next.c.is_alphanumeric() || "_/*".contains(next.c))?;
    (!word.is_quoted && "-!".contains(sign.c)).then(|| Word { letters: rest.to_vec(), is_quoted: next.is_quoted })
}

/// Reads a comparison with spaces around the operator, such as `severity <= 4`, from the first three pieces.
fn apart(table: Table, pieces: &[(usize, Piece)]) -> Option<Term> {
    let [(_, Piece::Word(name)), (_, Piece::Word(sign)), (_, Piece::Word(value)), ..] = pieces else { return None };
    let operator = Operator::ALL.into_iter().find(|operator| sign.is(operator.sign()) && !name.is_quoted)?;
    let is_known = resolved(table, &name.text()).is_some_and(|it| !it.is_derived);
    let name = name.text();
    let value = Value(value.letters.clone());
    (is_known || is_name(&name)).then_some(Term::Comparison(Comparison {
        name,
        operator,
        value,
        is_respelled: !is_known,
    }))
}

/// A comparison with a space after its colon.
struct SpacedColon {
    term: Term,
    is_negated: bool,
    /// How many pieces it takes.
    length: usize,
}

/// Reads `user: ann` or `user : ann` from the first pieces.
fn spaced_colon(table: Table, pieces: &[(usize, Piece)]) -> Option<SpacedColon> {
    let word = |at: usize| if let Some((_, Piece::Word(word))) = pieces.get(at) { Some(word) } else { None };
    let last = if word(1)?.is(":") { 2 } else { 1 };
    let mut words = (0..=last).map(|at| word(at).cloned()).collect::<Option<Vec<Word>>>()?;
    let without_sign = negated(&words[0]);
    let is_negated = without_sign.is_some();
    if let Some(rest) = without_sign {
        words[0] = rest;
    }

    let name = String::from_iter(words[..last].iter().map(Word::text));
    let has_name = !words[0].is_quoted && name.strip_suffix(':').is_some_and(is_name);
    // In `Error: -pool` and `Error: user:u3`, the next word is a term of its own.
    let value = &words[last];
    let is_value = !["not", "and", "or", "&&", "||", "-", "!"].iter().any(|keyword| value.is(keyword))
        && negated(value).is_none_or(|rest| rest.letters[0].c.is_ascii_digit())
        && matches!(read(table, value), Some(Term::Text(_)))
        && apart(table, &pieces[last..]).is_none();
    (has_name && is_value).then_some(())?;

    let joined = Word { letters: words.iter().flat_map(|word| word.letters.clone()).collect(), is_quoted: false };
    let Term::Comparison(comparison) = read(table, &joined)? else { return None };
    let term = Term::Spaced(comparison, words.into_iter().map(|word| Value(word.letters)).collect());
    Some(SpacedColon { term, is_negated, length: last + 1 })
}

/// Rewrites typed text, replacing each term for which `replace` returns a new one. The operators `-`, `!`, `&&` and
/// `||` become `not`, `and` and `or`.
pub(super) fn rewrite(table: Table, typed: &str, mut replace: impl FnMut(&Term) -> Option<String>) -> String {
    let Ok(pieces) = cut_before_groups(typed, &["not", "and", "or", "-", "!"]) else { return typed.to_owned() };
    let letters: Vec<char> = typed.chars().collect();
    let start = |at: usize| pieces.get(at).map_or(letters.len(), |(start, _)| *start);
    let mut written = String::new();
    let mut at = 0;
    while let Some((from, piece)) = pieces.get(at) {
        let is_keyword = matches!(piece, Piece::Word(word) if ["not", "and", "or"].iter().any(|it| word.is(it)));
        let spaced = apart(table, &pieces[at..]).filter(|_| !is_keyword);
        let colon = spaced_colon(table, &pieces[at..]).filter(|_| !is_keyword && spaced.is_none());
        at += if spaced.is_some() { 3 } else { colon.as_ref().map_or(1, |colon| colon.length) };
        let with_spaces = String::from_iter(&letters[*from..start(at)]);
        let source = with_spaces.trim_end();
        let opens_group = matches!(pieces.get(at), Some((next, Piece::Open)) if *next == from + 1);
        let new = match (piece, spaced) {
            (_, Some(term)) => replace(&term),
            _ if let Some(SpacedColon { term, is_negated, .. }) = colon => {
                replace(&term).map(|new| if is_negated { format!("not {new}") } else { new })
            }
            (Piece::Open | Piece::Close, _) => None,
            _ if is_keyword => None,
            _ if source == "&&" => Some("and".to_owned()),
            _ if source == "||" => Some("or".to_owned()),
            _ if opens_group && ["-", "!"].contains(&source) => Some("not ".to_owned()),
            (Piece::Word(word), _) => match negated(word) {
                Some(rest) => {
                    let new = read(table, &rest).and_then(|term| replace(&term));
                    Some(format!("not {}", new.as_deref().unwrap_or(source.strip_prefix(['-', '!']).unwrap_or(source))))
                }
                None => read(table, word).and_then(|term| replace(&term)),
            },
        };
        // A replacement that makes up the whole filter needs no parentheses.
        let is_whole = *from == start(0) && at == pieces.len();
        let bare = new.as_deref().filter(|_| is_whole).and_then(|new| new.strip_prefix('(')?.strip_suffix(')'));
        written.push_str(bare.or(new.as_deref()).unwrap_or(source));
        written.push_str(&with_spaces[source.len()..]);
    }
    written.trim_end().to_owned()
}
