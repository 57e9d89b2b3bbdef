//! Parses Graphite *targets*, the expressions of a request, such as `scale(sumSeries(a.*), 2)`. A target consists of
//! paths, calls, pipes, numbers and strings. The parser is recursive, with a bounded depth.
//!
//! ```text
//! expression = ( call / path ) *( "|" call )
//! call       = word "(" [ argument *( "," argument ) ] ")"
//! argument   = [ word "=" ] ( string / literal / expression )      named arguments come last
//! literal    = "true" / "false" / "none" / "inf" / number
//! ```
use nom::branch::alt;
use nom::bytes::complete::{tag, tag_no_case, take_till1, take_while, take_while1};
use nom::character::complete::{anychar, char, digit1, one_of, satisfy};
use nom::combinator::{cond, eof, not, opt, peek, recognize, value};
use nom::error::{ErrorKind, ParseError};
use nom::multi::{many0, many0_count, many1, separated_list1};
use nom::sequence::{delimited, preceded, terminated};
use nom::{Finish, IResult, Offset, Parser};

/// Maximum target length, in bytes.
pub(crate) const TARGET_BYTES_MAX: usize = 64 * 1024;
/// Maximum call nesting.
const DEPTH_MAX: usize = 64;

/// A target, or an argument of a call.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Expression {
    /// A path, possibly with wildcards: `stats.counters.*.count`.
    Path(String),
    /// A call such as `sumSeries(a, b)`, which can also be written as `a | sumSeries(b)`.
    Call(Call),
    /// An expression with values for its variables: `template(expression, name=value)`.
    Template(Box<Expression>, Vec<(String, Expression)>),
    /// An integer, such as `10`.
    Integer(i64),
    /// A float, such as `1.5`, `1e3` or `inf`.
    Float(f64),
    /// The text between a pair of quotes. Escapes are kept as written.
    Text(String),
    /// `true` or `false`, in any case.
    Boolean(bool),
    /// `none`, which stands for an omitted argument.
    None,
}

/// A function call.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Call {
    /// The function's name.
    pub function: String,
    /// Positional arguments.
    pub arguments: Vec<Expression>,
    /// Named arguments.
    pub named: Vec<(String, Expression)>,
    /// The call's source text, excluding any piped input.
    pub raw: String,
}

impl Call {
    /// Returns whether the function pairs two lists by position. Omitting an empty series would then shift the other
    /// series into the wrong pairs.
    pub(crate) fn pairs_by_position(&self) -> bool {
        self.function.ends_with("SeriesLists")
    }
}

/// Why a target cannot be parsed, and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message} at character {}", .at + 1)]
pub(crate) struct Mistake {
    /// How many characters of the target precede the mistake.
    pub at: usize,
    /// What is wrong at that place, such as "expected a closing quote".
    pub message: String,
}

/// Parses a target.
///
/// # Errors
/// If the syntax is invalid, or the target is too long or too deeply nested.
pub(crate) fn parse(text: &str) -> Result<Expression, Mistake> {
    let mistake = |byte, message| Mistake { at: text[..text.floor_char_boundary(byte)].chars().count(), message };
    if text.len() > TARGET_BYTES_MAX {
        return Err(mistake(TARGET_BYTES_MAX, format!("longer than {TARGET_BYTES_MAX} bytes")));
    }
    let parsed = delimited(space, |input| expression(input, 1), expect("unexpected text", eof)).parse(text).finish();
    parsed.map(|(_, expression)| expression).map_err(|stop| mistake(text.len() - stop.unread.len(), stop.message))
}

/// Appends to `found` what can be fetched together for an expression: each path, with template variables replaced, and
/// the source text of each `seriesByTag` call.
pub(crate) fn paths(expression: &Expression, templates: &[(String, String)], found: &mut Vec<String>) {
    match expression {
        Expression::Path(path) => found.push(replaced(path, templates)),
        Expression::Call(call) if call.function == "seriesByTag" => found.push(call.raw.clone()),
        // Such a call needs its series without values too, which an ordinary fetch omits. The evaluator therefore
        // fetches the call's arguments separately.
        Expression::Call(call) if call.pairs_by_position() => (),
        Expression::Call(call) => {
            let named = call.named.iter().map(|(_, argument)| argument);
            call.arguments.iter().chain(named).for_each(|argument| paths(argument, templates, found));
        }
        Expression::Template(inner, own) => paths(inner, &merged(own, templates), found),
        _ => (),
    }
}

/// Replaces each `$name` in a path with its template value.
pub(crate) fn replaced(path: &str, templates: &[(String, String)]) -> String {
    let put_in = |path: String, (name, value): &(String, String)| path.replace(&format!("${name}"), value);
    if path.contains('$') { templates.iter().fold(path.to_owned(), put_in) } else { path.to_owned() }
}

/// Merges the variables of a `template` call with the request's. The request's values take precedence.
pub(crate) fn merged(own: &[(String, Expression)], of_request: &[(String, String)]) -> Vec<(String, String)> {
    let text = |value: &Expression| match value {
        Expression::Integer(number) => number.to_string(),
        Expression::Float(number) => super::number::shortest(*number),
        Expression::Text(text) => text.clone(),
        _ => String::new(),
    };
    let is_ours = |name: &str| of_request.iter().all(|(other, _)| other != name);
    let own = own.iter().filter(|(name, _)| is_ours(name)).map(|(name, value)| (name.clone(), text(value)));
    own.chain(of_request.iter().cloned()).collect()
}

/// Returns how deeply calls are nested. The parser's own depth is not enough, because pipes nest calls without
/// recursion: `a | f() | g()` is `g(f(a))`.
fn nesting(expression: &Expression) -> usize {
    match expression {
        Expression::Call(call) => {
            let named = call.named.iter().map(|(_, argument)| argument);
            1 + call.arguments.iter().chain(named).map(nesting).max().unwrap_or_default()
        }
        Expression::Template(inner, own) => {
            1 + own.iter().map(|(_, value)| nesting(value)).fold(nesting(inner), usize::max)
        }
        _ => 0,
    }
}

/// Where the parser stopped, and why. The message is empty as long as an alternative may still match.
struct Stop<'t> {
    unread: &'t str,
    message: String,
}

impl<'t> ParseError<&'t str> for Stop<'t> {
    fn from_error_kind(unread: &'t str, _: ErrorKind) -> Self {
        Stop { unread, message: String::new() }
    }

    fn append(_: &'t str, _: ErrorKind, other: Self) -> Self {
        other
    }
}

type Parsed<'t, T> = IResult<&'t str, T, Stop<'t>>;

/// Refuses the whole target, with a mistake at the start of `unread`.
fn refuse<'t, T>(unread: &'t str, message: &str) -> Parsed<'t, T> {
    Err(nom::Err::Failure(Stop { unread, message: message.to_owned() }))
}

/// Skips white space, and then refuses the target unless `parser` matches.
fn expect<'t, P: Parser<&'t str, Error = Stop<'t>>>(
    message: &str,
    parser: P,
) -> impl Parser<&'t str, Output = P::Output, Error = Stop<'t>> {
    preceded(space, parser.or(move |unread| refuse(unread, message)))
}

/// Parses `( call / path ) *( "|" call )`. The `depth` of a whole target is 1.
///
/// The recursive rules use few combinators around each other, because each combinator takes a stack frame at every
/// depth in an unoptimised build.
fn expression(input: &str, depth: usize) -> Parsed<'_, Expression> {
    let too_deep = |unread| refuse(unread, &format!("calls are nested more than {DEPTH_MAX} deep"));
    if depth > DEPTH_MAX {
        return too_deep(input);
    }
    let starts_call = |input| (word, symbol('(')).parse(input).is_ok();
    let (mut input, mut piped) = if starts_call(input) { call(input, depth) } else { path(input) }?;
    while let Ok((next, _)) = (symbol('|'), space).parse(input) {
        let no_call = "expected a call after `|`";
        let (rest, next) = if starts_call(next) { call(next, depth) } else { refuse(next, no_call) }?;
        let Expression::Call(mut next) = next else { return refuse(rest, no_call) };
        next.arguments.insert(0, piped);
        piped = Expression::Call(next);
        if depth + nesting(&piped) > DEPTH_MAX + 1 {
            return too_deep(rest);
        }
        input = rest;
    }
    Ok((input, piped))
}

/// Parses `word "(" [ argument *( "," argument ) ] ")"`. A call of `template` with a positional argument is an
/// [`Expression::Template`].
fn call(start: &str, depth: usize) -> Parsed<'_, Expression> {
    let (input, function) = terminated(word, symbol('(')).parse(start)?;
    let mut call = Call { function: function.to_owned(), arguments: Vec::new(), named: Vec::new(), raw: String::new() };
    let has_arguments = symbol(')').parse(input).is_err();
    let arguments = separated_list1(symbol(','), |input| argument(input, depth, &mut call));
    let (input, _) = cond(has_arguments, arguments).parse(input)?;
    let (input, _) = expect("expected `)`", char(')')).parse(input)?;
    if function == "template" && !call.arguments.is_empty() {
        let inner = call.arguments.remove(0);
        let by_place = call.arguments.into_iter().enumerate().map(|(nth, value)| ((nth + 1).to_string(), value));
        return Ok((input, Expression::Template(Box::new(inner), by_place.chain(call.named).collect())));
    }
    call.raw = start[..start.offset(input)].to_owned();
    Ok((input, Expression::Call(call)))
}

/// Parses `[ word "=" ] ( string / literal / expression )`, and appends it to the arguments of `call`.
fn argument<'t>(input: &'t str, depth: usize, call: &mut Call) -> Parsed<'t, ()> {
    let (input, name) = delimited(space, opt(terminated(word, symbol('='))), space).parse(input)?;
    if name.is_none() && !call.named.is_empty() {
        return refuse(input, "a positional argument cannot follow a named argument");
    }
    let (input, value) = match opt(alt((string, literal))).parse(input)? {
        (rest, Some(constant)) => (rest, constant),
        (_, None) => expression(input, depth + 1)?,
    };
    match name {
        Some(name) => call.named.push((name.to_owned(), value)),
        None => call.arguments.push(value),
    }
    Ok((input, ()))
}

/// Parses text in single or double quotes, in which a backslash escapes any character.
fn string(start: &str) -> Parsed<'_, Expression> {
    let (input, quote) = one_of("\"'").parse(start)?;
    let text = recognize(many0_count(alt((
        preceded(char('\\'), anychar),
        satisfy(|letter| letter != quote && letter != '\\'),
    ))));
    let closing_quote = char(quote).or(|_| refuse(start, "expected a closing quote"));
    terminated(text.map(str::to_owned), closing_quote).map(Expression::Text).parse(input)
}

/// Parses a keyword or a number, such as `-12`, `1.5` or `1e3`. A literal must be the whole argument: `12.a` is a path.
fn literal(input: &str) -> Parsed<'_, Expression> {
    let whole = || (opt(char('-')), digit1);
    let number = recognize((whole(), opt((char('.'), digit1)), opt((one_of("eE"), whole()))));
    let literal = alt((
        value(Expression::Boolean(true), tag_no_case("true")),
        value(Expression::Boolean(false), tag_no_case("false")),
        value(Expression::None, tag_no_case("none")),
        value(Expression::Float(f64::INFINITY), tag_no_case("inf")),
        number.map_opt(|text: &str| text.parse().map(Expression::Integer).or(text.parse().map(Expression::Float)).ok()),
    ));
    terminated(literal, (space, peek(alt((recognize(one_of(",)|")), eof))))).parse(input)
}

/// Parses a path, which can have alternatives in braces, as in `a.{b, c}.*`. Escapes are kept as written, and spaces in
/// braces are dropped.
fn path(start: &str) -> Parsed<'_, Expression> {
    let is_special = |letter: char| letter.is_whitespace() || letter.is_control() || "\\,(){}'\"|".contains(letter);
    let escaped = || anychar.or(|_| refuse(start, "expected a character after `\\`"));
    let plain = || alt((take_till1(is_special), recognize((char('\\'), escaped()))));
    let choices = many0(alt((plain(), tag(","), value("", char(' '))))).map(|pieces| pieces.concat());
    let closing_brace = char('}').or(|_| refuse(start, "expected `}`"));
    let braces = delimited(char('{'), choices, closing_brace).map(|choices| format!("{{{choices}}}"));
    let path = many1(alt((plain().map(str::to_owned), braces))).map(|pieces| Expression::Path(pieces.concat()));
    expect("expected a path or a call", path).parse(start)
}

/// Parses a name of letters, digits and `_` that does not begin with a digit.
fn word(input: &str) -> Parsed<'_, &str> {
    preceded(not(digit1), take_while1(|letter: char| letter.is_ascii_alphanumeric() || letter == '_')).parse(input)
}

/// Parses a punctuation mark, after any white space.
fn symbol<'t>(mark: char) -> impl Parser<&'t str, Output = char, Error = Stop<'t>> {
    preceded(space, char(mark))
}

fn space(input: &str) -> Parsed<'_, &str> {
    take_while(char::is_whitespace).parse(input)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn call(text: &str) -> Call {
        match parse(text).unwrap() {
            Expression::Call(call) => call,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn arguments_are_of_every_kind() {
        let call = call("f(a.*.{b,c}[0-9], 10, -1.5, 2e3, 'it\\'s', \"b\", true, None, inf, g(x), n=1, t='u')");
        assert_eq!(call.arguments.len(), 10);
        assert_eq!(call.arguments[0], Expression::Path("a.*.{b,c}[0-9]".into()));
        assert_eq!(call.arguments[1..4], [Expression::Integer(10), Expression::Float(-1.5), Expression::Float(2e3)]);
        assert_eq!(call.arguments[4], Expression::Text("it\\'s".into()));
        assert_eq!(
            call.arguments[6..9],
            [Expression::Boolean(true), Expression::None, Expression::Float(f64::INFINITY)]
        );
        assert_eq!(call.named[1], ("t".into(), Expression::Text("u".into())));
    }

    #[test]
    fn a_pipe_is_a_call() {
        let mut nested = call("g(f(a, 1), 2)");
        let piped = call("a | f(1)|g(2)");
        nested.raw.clone_from(&piped.raw);
        assert_eq!((nested.function, nested.arguments.len()), (piped.function.clone(), piped.arguments.len()));
        assert!(matches!(&piped.arguments[0], Expression::Call(inner) if inner.function == "f" && inner.raw == "f(1)"));
    }

    #[test]
    fn paths_may_look_like_numbers_and_have_tags() {
        assert_eq!(parse("1.2.3").unwrap(), Expression::Path("1.2.3".into()));
        assert_eq!(parse("a.b;k=v;x=y").unwrap(), Expression::Path("a.b;k=v;x=y".into()));
        assert_eq!(call("f(12.a)").arguments, [Expression::Path("12.a".into())]);
        assert_eq!(call("f(true.x)").arguments, [Expression::Path("true.x".into())]);
    }

    #[test]
    fn templates_are_filled_in() {
        let mut found = Vec::new();
        paths(&parse("template(f($a.$b, s), a='x', b=2)").unwrap(), &[("b".into(), "of request".into())], &mut found);
        assert_eq!(found, ["x.of request", "s"]);
    }

    #[test]
    fn mistakes_have_a_place() {
        for (text, at) in [("", 0), ("f(a", 3), ("f(a) b", 5), ("f('a)", 2), ("a | b", 4), ("f(a=1, b)", 7), ("{a", 0)]
        {
            assert_eq!(parse(text).unwrap_err().at, at, "{text}");
        }
        let deep = "f(".repeat(100_000);
        assert!(parse(&deep).is_err());
        let deep = ["f(".repeat(100), "a".into(), ")".repeat(100)].concat();
        assert!(parse(&deep).unwrap_err().message.contains("nested"));
        assert!(parse(&["f(".repeat(50), "a".into(), ")".repeat(50)].concat()).is_ok());
    }

    #[test]
    fn each_mistake_has_its_own_message() {
        for (text, expected) in [
            ("f(a, )", "expected a path or a call at character 6"),
            ("f(a b)", "expected `)` at character 5"),
            ("f(x.{a,b)", "expected `}` at character 3"),
            ("f(a\\", "expected a character after `\\` at character 3"),
            ("f( 'a\\')", "expected a closing quote at character 4"),
            ("f(n=1, 2)", "a positional argument cannot follow a named argument at character 8"),
            ("a | template(b) ", "expected a call after `|` at character 16"),
            ("a )", "unexpected text at character 3"),
            ("f(größe b)", "expected `)` at character 9"),
            ("€".repeat(30_000).as_str(), "longer than 65536 bytes at character 21846"),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn calls_and_pipes_have_a_limit_on_depth() {
        let nested = |calls: usize| parse(&format!("{}a{}", "f(".repeat(calls), ")".repeat(calls)));
        assert!(nested(DEPTH_MAX - 1).is_ok());
        assert_eq!(nested(DEPTH_MAX).unwrap_err().to_string(), "calls are nested more than 64 deep at character 129");
        let piped = |calls: usize| parse(&format!("a{}", "|f()".repeat(calls)));
        assert!(piped(DEPTH_MAX).is_ok());
        assert_eq!(
            piped(DEPTH_MAX + 1).unwrap_err().to_string(),
            "calls are nested more than 64 deep at character 262"
        );
    }

    /// The parser also runs on threads with the default stack of 2 MiB, below frames of other code.
    #[test]
    fn the_deepest_target_needs_little_stack() {
        let parse_deepest = || parse(&"a|f(n=".repeat(2 * DEPTH_MAX)).unwrap_err().message;
        let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(parse_deepest).unwrap();
        assert!(thread.join().unwrap().contains("nested"));
    }

    /// The text of an argument, and the expression that the text stands for.
    type Written = (String, Expression);

    fn any_argument() -> impl Strategy<Value = Written> {
        let leaf = prop_oneof![
            "[a-c*$]([a-c0-9.*;é-]|\\{a,b\\}|\\\\[ ,(]){0,6}".prop_map(|path| (path.clone(), Expression::Path(path))),
            "([a ,()|\"é]|\\\\['\\\\]){0,6}".prop_map(|text| (format!("'{text}'"), Expression::Text(text))),
            any::<i64>().prop_map(|number| (number.to_string(), Expression::Integer(number))),
            prop::num::f64::NORMAL.prop_map(|number| (format!("{number:e}"), Expression::Float(number))),
            any::<bool>().prop_map(|value| (value.to_string(), Expression::Boolean(value))),
            Just(("None".to_owned(), Expression::None)),
        ];
        leaf.prop_recursive(3, 12, 3, any_call)
    }

    fn any_call(argument: impl Strategy<Value = Written> + Clone) -> impl Strategy<Value = Written> {
        let word = "[a-c_][a-c0-9]{0,3}";
        let positional = prop::collection::vec(argument.clone(), 0..3);
        let named = prop::collection::vec((word, argument), 0..3);
        (word, positional, named, "[ \n]{0,2}").prop_map(|(function, positional, named, space)| {
            let mut texts: Vec<_> = positional.iter().map(|(text, _)| text.clone()).collect();
            texts.extend(named.iter().map(|(name, (text, _))| format!("{name}{space}={space}{text}")));
            let raw = format!("{function}{space}({space}{}{space})", texts.join(&format!("{space},{space}")));
            let arguments = positional.into_iter().map(|(_, expression)| expression).collect();
            let named = named.into_iter().map(|(name, (_, expression))| (name, expression)).collect();
            (raw.clone(), Expression::Call(Call { function, arguments, named, raw }))
        })
    }

    proptest! {
        #[test]
        fn any_call_is_read_back((text, expression) in any_call(any_argument().boxed())) {
            prop_assert_eq!(parse(&text), Ok(expression));
        }

        #[test]
        fn any_damaged_target_is_parsed_or_has_a_mistake_inside_the_text(
            (text, _) in any_call(any_argument().boxed()),
            edits in prop::collection::vec((0..200usize, 0..3usize, "[(){}|,='\"\\\\ 1.é]{0,2}"), 1..4),
        ) {
            let mut letters: Vec<char> = text.chars().collect();
            for (at, removed, inserted) in edits {
                let at = at % (letters.len() + 1);
                letters.splice(at..letters.len().min(at + removed), inserted.chars());
            }
            let text = String::from_iter(letters);
            if let Err(Mistake { at, message }) = parse(&text) {
                prop_assert!(at <= text.chars().count() && !message.is_empty(), "{text:?}");
            }
        }
    }
}
