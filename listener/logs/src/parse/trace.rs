//! Decides whether a line belongs to the message before it: as a part of a stack trace, or as more of its text.
use super::head::{Head, has_clock};
use super::layout::Sequel;
use metlog_model::wire::Severity;

/// Lines that belong to the one before, wherever they appear.
const CONTINUATIONS: [&str; 11] = [
    "Caused by:",
    "During handling of the above exception",
    "The above exception was the direct cause",
    "stack backtrace:",
    "Stack backtrace:",
    "note: run with `RUST_BACKTRACE",
    "note: Some details are omitted",
    "Stack trace:",
    "[stacktrace]",
    "--- End of ",
    "Node.js v",
];
/// Lines of a Go stack trace that are neither indented nor calls.
const GO: [&str; 5] = ["created by ", "[signal ", "exit status ", "runtime stack:", "...additional frames elided"];
const TRACEBACK: &str = "Traceback (most recent call last)";
/// How many lines are joined on a guess, so that a wrong one cannot swallow a log: after a line with a layout, and
/// between an exception and its frames where no line has one.
const GUESSES_MAX: u8 = 100;
const GUESSES_WITHOUT_LAYOUT_MAX: u8 = 8;

/// A line, and what its start states.
#[derive(Debug, Clone, Copy)]
pub struct Opening<'l> {
    pub line: &'l str,
    pub head: Option<&'l Head>,
}

/// After which messages a line without a layout is taken for more of their text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guess {
    Never,
    /// Errors, and those whose layout says so.
    Cautiously,
    /// All that start with a time: the file has shown that its messages do.
    Always,
}

/// What the lines of a record so far lead one to expect.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Trace {
    state: State,
    /// How many lines were joined on a guess.
    guesses: u8,
    follows_blank: bool,
    /// The record has more than its first line.
    is_continued: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// No stack trace has begun.
    #[default]
    None,
    /// The frames of a traceback, which end with the exception.
    Python,
    /// The text of that exception.
    Raised,
    /// The text of an exception whose frames are still to come.
    Thrown,
    /// A line such as `TypeError: …`, which may have no frames.
    Named,
    /// The line of source code at which Node died.
    NodeSource,
    /// Goroutines and their calls.
    Go,
    /// The message of a Rust panic.
    RustPanic,
    /// Any other part of a stack trace.
    Frames,
}

impl Opening<'_> {
    fn is_at_least(&self, least: Severity) -> bool {
        self.head.and_then(|head| head.severity).is_some_and(|severity| severity.number() <= least.number())
    }

    fn has_time(&self) -> bool {
        self.head.is_some_and(Head::has_time)
    }

    fn sequel(&self) -> Sequel {
        self.head.map_or(Sequel::Unknown, |head| head.layout.sequel)
    }

    /// The column in which its first word ends.
    fn word_end(&self) -> usize {
        let text = self.line.trim_ascii_start();
        self.line.len() - text.len() + first_word(text).len()
    }

    /// True if it is no message with which a program would log a traceback.
    pub fn is_harmless(&self) -> bool {
        !self.is_at_least(Severity::WARNING) && first_state(self.line) == State::None
    }
}

impl Trace {
    /// The state after the first line of a record.
    pub fn after_first(first: Opening<'_>) -> Trace {
        Trace { state: if first.head.is_some() { State::None } else { first_state(first.line) }, ..Trace::default() }
    }

    /// The state after a line, or `None` if the line starts a record. `first` is the first line of this one.
    pub fn after(self, first: Opening<'_>, next: Opening<'_>, guess: Guess) -> Option<Trace> {
        let line = next.line.trim_ascii_end();
        let to = |state| Some(Trace { state, follows_blank: false, is_continued: true, ..self });
        match self.state {
            State::RustPanic => return to(State::Frames),
            State::NodeSource => return to(State::Thrown),
            _ if line.is_empty() => return Some(Trace { follows_blank: true, ..self }),
            _ if is_indented(line) => return to(self.after_indented(first, next)?),
            // Elasticsearch gives each frame of a stack trace a line within its JSON.
            _ if first.line.starts_with("{\"") && line.starts_with('"') => return to(self.state),
            _ => (),
        }
        if let Some(head) = next.head {
            let continues = first.head.is_some_and(|own| head.continues(line, own, first.line, self.is_continued));
            return if continues {
                to(self.state)
            } else {
                self.takes_bare(first, next).then(|| self.guessed(first))?
            };
        }
        let name = first_word(line);
        let is_raised = is_dotted_name(name) && (name.len() == line.len() || line[name.len()..].starts_with(": "));
        let is_in_trace = self.state != State::None;
        match self.state {
            _ if is_structured(line, self.state) || crash(line).is_some() => return None,
            State::Python if is_raised => return to(State::Raised),
            State::Go if is_call(line) || GO.iter().any(|start| line.starts_with(start)) => return to(State::Go),
            _ if matches!(line, "}" | "]") || (is_in_trace && untagged(line).is_empty()) => return to(self.state),
            _ => (),
        }
        if let Some(state) = start(line) {
            return to(state);
        }
        if is_script_error(line) {
            // Without a failure to belong to, it is one of its own.
            let belongs = first.is_at_least(Severity::WARNING) || self.state == State::Thrown;
            return belongs.then(|| to(State::Thrown))?;
        }
        // If messages can be told by their start, the rest of an exception's text and Go's function names can be too.
        let is_function = !line.contains(char::is_whitespace)
            && line.contains('.')
            && !line.starts_with(|c: char| c.is_ascii_digit());
        let is_joined = first.sequel() == Sequel::Joined && guess != Guess::Never;
        if first.head.is_some() && (is_in_trace || is_function || is_joined) {
            let is_dated = line.trim_start_matches('[').starts_with(|c: char| c.is_ascii_digit()) && has_clock(line);
            return (!is_dated).then(|| to(self.state))?;
        }
        let is_text = match guess {
            _ if matches!(self.state, State::Thrown | State::Named) => true,
            _ if !first.has_time() || first.sequel() == Sequel::Apart => false,
            Guess::Never => false,
            _ if first.is_at_least(Severity::ERROR) => true,
            Guess::Cautiously => false,
            Guess::Always => !self.follows_blank,
        };
        (is_text && !has_clock(line)).then(|| self.guessed(first))?
    }

    /// True after a line such as `Error: …`, until its frames show that the lines since then were more of its text.
    pub fn awaits_frames(self) -> bool {
        self.state == State::Named
    }

    fn guessed(self, first: Opening<'_>) -> Option<Trace> {
        let most = if first.head.is_some() { GUESSES_MAX } else { GUESSES_WITHOUT_LAYOUT_MAX };
        (self.guesses < most).then(|| Trace { guesses: self.guesses + 1, follows_blank: false, ..self })
    }

    fn after_indented(self, first: Opening<'_>, next: Opening<'_>) -> Option<State> {
        let text = next.line.trim_ascii_start();
        // Some loggers pad the severity at the start of a line, and some programs indent every line.
        let starts_message = match next.head {
            _ if self.state == State::Python => false,
            Some(_) if next.line.len() == text.len() + 1 => true,
            Some(head) if head.is_placed() => true,
            Some(head) if head.has_time() => is_indented(first.line),
            Some(_) => first.head.is_some() && next.word_end() == first.word_end() && !first.has_time(),
            None => self.state == State::None && is_indented(first.line) && first.head.is_none(),
        };
        let is_frame = matches!(self.state, State::Thrown | State::Named)
            && ["at ", "from ", "... "].iter().any(|start| text.starts_with(start));
        (!starts_message).then_some(match self.state {
            _ if is_frame => State::Frames,
            State::None if is_syntax_error(next.line) => State::Python,
            state => state,
        })
    }

    /// True if a line that starts with a mere severity, such as `ERROR: no such table`, is text of this message.
    fn takes_bare(self, first: Opening<'_>, next: Opening<'_>) -> bool {
        let is_quoted = match self.state {
            // `java.util.logging` starts its second line with the severity.
            State::None => return next.head.is_some_and(Head::is_bare) && self.guesses == 0 && is_java_logging(first),
            State::Thrown => true,
            State::Raised => first.head.is_some(),
            _ => false,
        };
        let is_foreign = next.head.is_some_and(Head::is_bare) && !first.head.is_some_and(Head::is_bare);
        is_quoted && is_foreign && next.is_at_least(Severity::WARNING)
    }
}

/// `Mar 04, 2025 5:06:07 AM shop.Cart pay`
fn is_java_logging(first: Opening<'_>) -> bool {
    first.head.is_some_and(|head| head.has_time() && head.severity.is_none()) && first.line.get(6..8) == Some(", ")
}

/// True if a record without a layout reports a failure. `first` is its first line, and `more` the others.
pub fn is_failure(first: &str, more: &str) -> bool {
    let has_trace = !more.is_empty() && matches!(first_state(first), State::Python | State::Thrown | State::Named);
    has_trace || has_stack_trace(more) || crash(first).is_some() || is_rails_error(first)
}

/// True if these lines have a stack trace of Python or Go, or a frame of JavaScript, the JVM or .NET.
pub fn has_stack_trace(lines: &str) -> bool {
    lines.lines().any(|line| {
        let is_frame = is_indented(line) && line.trim_ascii_start().starts_with("at ");
        let has_place = || line.contains('(') || line.trim_end_matches([' ', '{']).ends_with(char::is_numeric);
        (is_frame && has_place()) || matches!(start(line), Some(State::Python | State::Go))
    })
}

/// True for an indented line, and for the first line of a stack trace.
pub fn is_part(line: &str) -> bool {
    is_indented(line) || first_state(line) != State::None || is_exception(first_word(line))
}

/// True for the line with which a Python traceback begins.
pub fn starts_traceback(line: &str) -> bool {
    line.strip_prefix("  + Exception Group ").unwrap_or(line).starts_with(TRACEBACK) || is_syntax_error(line)
}

/// `  File "cart.py", line 3`: a script that cannot be compiled has no function to name, and no traceback.
fn is_syntax_error(line: &str) -> bool {
    line.starts_with("  File \"") && line.trim_ascii_end().trim_end_matches(char::is_numeric).ends_with("\", line ")
}

/// True if a traceback in these lines starts at the outermost frame, as that of an uncaught exception does. A logged
/// one starts at the function that caught it.
pub fn is_uncaught(lines: &str) -> bool {
    let mut frames = lines.split(TRACEBACK).skip(1).filter_map(|traceback| traceback.lines().nth(1));
    lines.lines().nth(1).is_some_and(is_syntax_error)
        || frames
            .any(|frame| ["in <module>", "in _run_module_as_main"].iter().any(|end| frame.trim_end().ends_with(end)))
}

fn first_state(line: &str) -> State {
    crash(line).or_else(|| start(line)).or_else(|| is_script_error(line).then_some(State::Named)).unwrap_or_default()
}

/// The state after a line with which a program dies. It is a message of its own.
fn crash(line: &str) -> Option<State> {
    if line.starts_with("panic: ") || line.starts_with("fatal error: ") {
        Some(State::Go)
    } else if line.starts_with("thread '") && line.contains(" panicked at ") {
        Some(if line.ends_with(':') { State::RustPanic } else { State::Frames })
    } else if line.starts_with("Exception in thread ") || line.starts_with("Unhandled exception. ") {
        Some(State::Thrown)
    } else if is_node_source(line) {
        Some(State::NodeSource)
    } else {
        ruby_frame(line).is_some_and(|method| method.contains("': ") && line.ends_with(')')).then_some(State::Thrown)
    }
}

/// The state after a line with which a stack trace begins or goes on.
fn start(line: &str) -> Option<State> {
    let name = first_word(line);
    if starts_traceback(line) {
        Some(State::Python)
    } else if line.starts_with("goroutine ") && line.ends_with("]:") {
        Some(State::Go)
    } else if is_exception(name) && name.contains('.') && is_dotted_name(name) {
        // .NET may add a code in parentheses.
        let rest = &line[name.len()..];
        (!rest.starts_with(' ') || rest.starts_with(" (0x")).then_some(State::Thrown)
    } else if line.starts_with("Caused by: ") || line == "Require stack:" {
        Some(State::Thrown)
    } else {
        let is_frame = CONTINUATIONS.iter().any(|start| line.starts_with(start)) || ruby_frame(line).is_some();
        is_frame.then_some(State::Frames)
    }
}

/// A message of its own in JSON, syslog, logfmt or an access log.
fn is_structured(line: &str, state: State) -> bool {
    match line.as_bytes() {
        // A term of Erlang.
        [b'{', b'a'..=b'z', ..] => false,
        // An exception may quote the body of a response.
        [b'{', .., b'}'] => {
            state != State::Thrown || ["\"msg\"", "\"level\"", "\"@t"].iter().any(|it| line.contains(it))
        }
        [b'<', b'0'..=b'9', ..] => true,
        _ => {
            let is_logfmt = ["time=", "ts=", "t=", "level=", "msg="].iter().any(|key| line.starts_with(key));
            is_logfmt || (has_clock(line) && line.contains("] \""))
        }
    }
}

/// `TypeError: …` and `Error [ERR_X]: …` in JavaScript, and an exception as Rails logs it.
fn is_script_error(line: &str) -> bool {
    let name = first_word(line);
    let rest = &line[name.len()..];
    let is_whole = rest.is_empty() || rest.starts_with(": ") || rest.starts_with(" [");
    (is_exception(name) && is_whole && name.bytes().all(|byte| byte.is_ascii_alphanumeric())) || is_rails_error(line)
}

/// `ActiveRecord::RecordNotFound (Couldn't find Cart):`
fn is_rails_error(line: &str) -> bool {
    let Some((name, _)) = line.ends_with("):").then(|| untagged(line).split_once(" (")).flatten() else { return false };
    (is_exception(name) || name.contains("::")) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b':')
}

/// Without the tags that Rails puts before every line.
fn untagged(mut line: &str) -> &str {
    while let Some((_, rest)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        line = rest.trim_ascii_start();
    }
    line
}

/// What follows `in` in `app/cart.rb:3:in 'pay'`.
fn ruby_frame(line: &str) -> Option<&str> {
    let (place, method) = line.ends_with(['\'', ')']).then(|| untagged(line).split_once(":in "))??;
    let is_place = place.trim_end_matches(|c: char| c.is_ascii_digit()).ends_with(':') && !place.contains(": ");
    (is_place && method.starts_with(['`', '\''])).then_some(method)
}

/// `/app/cart.js:3`, above the source code at which Node dies.
fn is_node_source(line: &str) -> bool {
    let Some(path) = line.trim_end_matches(|c: char| c.is_ascii_digit()).strip_suffix(':') else { return false };
    let is_script = [".js", ".mjs", ".cjs", ".ts"].iter().any(|end| path.ends_with(end));
    let is_absolute = path.starts_with('/') || path.starts_with("file:") || path.get(1..3) == Some(":\\");
    path.len() + 1 < line.len() && ((is_script && is_absolute) || path.starts_with("node:") || path == "[eval]")
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

fn first_word(line: &str) -> &str {
    &line[..memchr::memchr2(b':', b' ', line.as_bytes()).unwrap_or(line.len())]
}

fn is_exception(name: &str) -> bool {
    ["Exception", "Error", "Throwable"].iter().any(|end| name.ends_with(end))
}

fn is_dotted_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "._$<>".contains(c))
}

/// `main.(*Cart).pay(0xc000012345, {0x1, 0x2})`
fn is_call(line: &str) -> bool {
    line.ends_with(')') && line.split_once('(').is_some_and(|(name, _)| !name.contains(' '))
}
