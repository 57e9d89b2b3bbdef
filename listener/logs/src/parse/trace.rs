//! Decides whether a line continues the previous message, as part of a stack trace or as more of the message's text.
//!
//! [`Trace`] is a state machine that sees each line of a record:
//!
//! ```text
//! 05:06:07 ERROR payment failed         None
//! Traceback (most recent call last):    Python
//!   File "cart.py", line 3, in pay      Python
//! ValueError: no card                   Raised
//! 05:06:08 INFO retrying                starts a new record
//! ```
use super::head::{Head, has_clock};
use super::layout::Continuation;
use metlog_model::wire::Severity;

/// The starts of lines that always continue the previous message.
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
/// The most lines that are joined on a guess, so that a wrong guess cannot swallow a log. The first limit applies after
/// a line with a layout. The second applies between an exception and its frames, if no line has a layout.
const GUESSES_MAX: u8 = 100;
const GUESSES_WITHOUT_LAYOUT_MAX: u8 = 8;

/// A line, together with its head if it has one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Opening<'l> {
    pub line: &'l str,
    pub head: Option<&'l Head>,
}

/// Which messages may be continued, on a guess, by a line without a layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Guess {
    Never,
    /// Only errors, and messages whose layout says that they are continued.
    Cautiously,
    /// All messages that start with a time, because the file has shown that its messages start that way.
    Always,
}

/// The state of a record after the lines that it has so far.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Trace {
    state: State,
    /// How many lines were joined on a guess.
    guesses: u8,
    /// Whether the record's last line is blank.
    follows_blank: bool,
    /// Whether the record's last line was joined although it may as well be a message of its own.
    is_in_doubt: bool,
    /// Whether the record has more than one line.
    is_continued: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// No stack trace has begun.
    #[default]
    None,
    /// In the frames of a Python traceback, which end with the exception.
    Python,
    /// In the text of the exception that ends a Python traceback.
    Raised,
    /// In the text of an exception whose frames are still to come.
    Thrown,
    /// After a line such as `TypeError: …`, which frames may or may not follow.
    Named,
    /// After the file name that Node prints when it dies. The line of source code comes next.
    NodeSource,
    /// In Go's list of goroutines and their calls.
    Go,
    /// After the first line of a Rust panic. The panic's message comes next.
    RustPanic,
    /// In any other part of a stack trace.
    Frames,
}

impl Opening<'_> {
    /// Whether the line has a severity that is as severe as `least` or more so. A lower number is more severe.
    fn is_at_least(&self, least: Severity) -> bool {
        self.head.and_then(|head| head.severity).is_some_and(|severity| severity.number() <= least.number())
    }

    fn has_time(&self) -> bool {
        self.head.is_some_and(Head::has_time)
    }

    /// What the line's layout says about a following line that has no layout.
    fn continuation(&self) -> Continuation {
        self.head.map_or(Continuation::Possible, |head| head.layout.continuation)
    }

    /// The offset at which the line's first word ends.
    fn word_end(&self) -> usize {
        let text = self.line.trim_ascii_start();
        self.line.len() - text.len() + first_word(text).len()
    }

    /// Whether the line is below warning level and starts no stack trace. A program would not log a traceback with such
    /// a message.
    pub(crate) fn is_harmless(&self) -> bool {
        !self.is_at_least(Severity::WARNING) && first_state(self.line) == State::None
    }
}

impl Trace {
    /// The state after the first line of a record.
    pub(crate) fn after_first(first: Opening<'_>) -> Trace {
        Trace { state: if first.head.is_some() { State::None } else { first_state(first.line) }, ..Trace::default() }
    }

    /// The state after the line `next`, or `None` if `next` starts a new record. `first` is the current record's first
    /// line.
    pub(super) fn after(self, first: Opening<'_>, next: Opening<'_>, guess: Guess) -> Option<Trace> {
        let line = next.line.trim_ascii_end();
        let join_in = |state| Some(self.joined_in(state));
        // First, the lines that are decided by where they stand or by how they are indented.
        match self.state {
            State::RustPanic => return join_in(State::Frames),
            State::NodeSource => return join_in(State::Thrown),
            _ if line.is_empty() => return Some(Trace { follows_blank: true, ..self }),
            _ if is_indented(line) => return join_in(self.after_indented(first, next)?),
            // Elasticsearch writes each frame of a stack trace on its own line within the JSON.
            _ if first.line.starts_with("{\"") && line.starts_with('"') => return join_in(self.state),
            _ => (),
        }

        // A line with a head of its own usually starts a new record.
        if let Some(head) = next.head {
            // The exceptions are a logger's own continuation lines, such as PostgreSQL's `DETAIL:`, and quoted errors.
            let continues = first.head.is_some_and(|own| head.continues(line, own, first.line, self.is_continued));
            return if continues {
                join_in(self.state)
            } else if self.joins_bare_severity(first, next) {
                // Outside a stack trace, this is the second line of `java.util.logging`, which has the message's text.
                let is_in_trace = self.state != State::None;
                self.join_on_guess(first).map(|next| Trace { is_in_doubt: next.is_in_doubt && is_in_trace, ..next })
            } else {
                None
            };
        }

        self.after_headless(first, line, guess)
    }

    /// The state after a `line` that has neither a head nor an indentation, or `None` if the line starts a new record.
    #[inline]
    fn after_headless(self, first: Opening<'_>, line: &str, guess: Guess) -> Option<Trace> {
        let join_in = |state| Some(self.joined_in(state));
        // First, the known parts of stack traces.
        let name = first_word(line);
        let may_name_exception =
            is_dotted_name(name) && (name.len() == line.len() || line[name.len()..].starts_with(": "));
        let is_in_trace = self.state != State::None;
        match self.state {
            _ if is_structured(line, self.state) || crash(line).is_some() => return None,
            State::Python if may_name_exception => return join_in(State::Raised),
            State::Go if is_call(line) || GO.iter().any(|start| line.starts_with(start)) => return join_in(State::Go),
            _ if matches!(line, "}" | "]") || (is_in_trace && untagged(line).is_empty()) => return join_in(self.state),
            _ => (),
        }
        if let Some(state) = trace_start(line) {
            return join_in(state);
        }
        if is_script_error(line) {
            // An error that follows no warning or exception is a message of its own.
            let belongs = first.is_at_least(Severity::WARNING) || self.state == State::Thrown;
            return if belongs { join_in(State::Thrown) } else { None };
        }

        // If messages start with a head, a line without one can be joined: more of an exception's text, or a Go
        // function.
        let is_function = !line.contains(char::is_whitespace)
            && line.contains('.')
            && !line.starts_with(|c: char| c.is_ascii_digit());
        let layout_continues = first.continuation() == Continuation::Certain && guess != Guess::Never;
        if first.head.is_some() && (is_in_trace || is_function || layout_continues) {
            let is_dated = line.trim_start_matches('[').starts_with(|c: char| c.is_ascii_digit()) && has_clock(line);
            let is_in_doubt = !layout_continues && !self.is_before_frames();
            return if is_dated { None } else { Some(Trace { is_in_doubt, ..self.joined_in(self.state) }) };
        }

        // Any other line can only be joined on a guess.
        let may_be_more_text = match guess {
            _ if self.is_before_frames() => true,
            _ if !first.has_time() || first.continuation() == Continuation::Never => false,
            Guess::Never => false,
            _ if first.is_at_least(Severity::ERROR) => true,
            Guess::Cautiously => false,
            Guess::Always => !self.follows_blank,
        };
        if may_be_more_text && !has_clock(line) { self.join_on_guess(first) } else { None }
    }

    /// The trace after one more line has been joined, which leads to `state`.
    #[inline]
    fn joined_in(self, state: State) -> Trace {
        Trace { state, follows_blank: false, is_in_doubt: false, is_continued: true, ..self }
    }

    /// Whether the record is in the text of an exception, which its frames would follow.
    fn is_before_frames(self) -> bool {
        matches!(self.state, State::Thrown | State::Named)
    }

    /// Whether the record ends with a line such as `Error: …` and some text, and no frames have confirmed the join yet.
    pub(crate) fn awaits_frames(self) -> bool {
        self.state == State::Named
    }

    /// Whether the record's last line may as well be a message of its own.
    pub(super) fn is_in_doubt(self) -> bool {
        self.is_in_doubt
    }

    /// Joins one more line on a guess, unless the limit of guesses has been reached.
    fn join_on_guess(self, first: Opening<'_>) -> Option<Trace> {
        let guesses_max = if first.head.is_some() { GUESSES_MAX } else { GUESSES_WITHOUT_LAYOUT_MAX };
        let is_in_doubt = !self.is_before_frames();
        (self.guesses < guesses_max).then(|| Trace {
            guesses: self.guesses + 1,
            follows_blank: false,
            is_in_doubt,
            ..self
        })
    }

    /// The state after an indented line, or `None` if the line starts a new record despite its indentation.
    fn after_indented(self, first: Opening<'_>, next: Opening<'_>) -> Option<State> {
        let text = next.line.trim_ascii_start();
        // Some loggers pad the severity at the start of a line, and some programs indent every line.
        let starts_message = match next.head {
            _ if self.state == State::Python => false,
            // An indentation of one character is only padding.
            Some(_) if next.line.len() == text.len() + 1 => true,
            Some(head) if head.is_placed() => true,
            // The head lines up with that of the first line, so the indentation is padding here too.
            Some(head) if first.head.is_some_and(|own| head.is_aligned_with(next.line, own, first.line)) => true,
            Some(head) if head.has_time() => is_indented(first.line),
            // Right-aligned severities, such as `ERROR` and ` WARN`, end at the same offset.
            Some(_) => first.head.is_some() && next.word_end() == first.word_end() && !first.has_time(),
            None => self.state == State::None && is_indented(first.line) && first.head.is_none(),
        };
        let is_frame = self.is_before_frames() && ["at ", "from ", "... "].iter().any(|start| text.starts_with(start));
        if starts_message {
            return None;
        }
        Some(match self.state {
            _ if is_frame => State::Frames,
            State::None if is_syntax_error(next.line) => State::Python,
            state => state,
        })
    }

    /// Whether a line that starts with only a severity, such as `ERROR: no such table`, is more text of this message.
    fn joins_bare_severity(self, first: Opening<'_>, next: Opening<'_>) -> bool {
        // The text of an exception may quote another program's warning or error.
        let is_in_exception_text = match self.state {
            // `java.util.logging` starts its second line with the severity.
            State::None => return next.head.is_some_and(Head::is_bare) && self.guesses == 0 && is_java_logging(first),
            State::Thrown => true,
            State::Raised => first.head.is_some(),
            _ => false,
        };
        // A bare severity is foreign to a log whose own messages begin with more than that.
        let is_foreign = next.head.is_some_and(Head::is_bare) && !first.head.is_some_and(Head::is_bare);
        is_in_exception_text && is_foreign && next.is_at_least(Severity::WARNING)
    }
}

/// Whether the line is the header of `java.util.logging`, such as `Mar 04, 2025 5:06:07 AM shop.Cart pay`.
fn is_java_logging(first: Opening<'_>) -> bool {
    let has_comma_after_day = first.line.get("Mar 04".len().."Mar 04, ".len()) == Some(", ");
    first.head.is_some_and(|head| head.has_time() && head.severity.is_none()) && has_comma_after_day
}

/// Whether a record without a layout reports a failure. `first` is the record's first line, and `more` is the rest.
pub(super) fn is_failure(first: &str, more: &str) -> bool {
    let has_trace = !more.is_empty() && matches!(first_state(first), State::Python | State::Thrown | State::Named);
    has_trace || has_stack_trace(more) || crash(first).is_some() || is_rails_error(first)
}

/// True if these lines have a stack trace of Python or Go, or a frame of JavaScript, the JVM or .NET.
pub(crate) fn has_stack_trace(lines: &str) -> bool {
    lines.lines().any(|line| {
        let is_frame = is_indented(line) && line.trim_ascii_start().starts_with("at ");
        let has_place = || line.contains('(') || line.trim_end_matches([' ', '{']).ends_with(char::is_numeric);
        (is_frame && has_place()) || matches!(trace_start(line), Some(State::Python | State::Go))
    })
}

/// True for an indented line, and for the first line of a stack trace.
pub(super) fn is_part(line: &str) -> bool {
    is_indented(line) || first_state(line) != State::None || is_exception(first_word(line))
}

/// True for the line with which a Python traceback begins.
pub(crate) fn starts_traceback(line: &str) -> bool {
    line.strip_prefix("  + Exception Group ").unwrap_or(line).starts_with(TRACEBACK) || is_syntax_error(line)
}

/// Matches `  File "cart.py", line 3`. Python prints no function and no traceback for a script that does not compile.
fn is_syntax_error(line: &str) -> bool {
    line.starts_with("  File \"") && line.trim_ascii_end().trim_end_matches(char::is_numeric).ends_with("\", line ")
}

/// Whether a traceback in these lines starts at the outermost frame, which shows an uncaught exception. The traceback
/// of a logged exception starts at the function that caught it.
pub(crate) fn is_uncaught(lines: &str) -> bool {
    let mut frames = lines.split(TRACEBACK).skip(1).filter_map(|traceback| traceback.lines().nth(1));
    lines.lines().nth(1).is_some_and(is_syntax_error)
        || frames
            .any(|frame| ["in <module>", "in _run_module_as_main"].iter().any(|end| frame.trim_end().ends_with(end)))
}

/// The state after a record's first line, if that line has no head.
fn first_state(line: &str) -> State {
    crash(line)
        .or_else(|| trace_start(line))
        .or_else(|| is_script_error(line).then_some(State::Named))
        .unwrap_or_default()
}

/// The state after a line that reports a program's crash. Such a line always starts a new message.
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
        // Ruby reports a crash as `cart.rb:3:in 'pay': no card (RuntimeError)`.
        let is_ruby_crash = ruby_frame(line).is_some_and(|method| method.contains("': ") && line.ends_with(')'));
        is_ruby_crash.then_some(State::Thrown)
    }
}

/// The state after a line that begins or continues a stack trace.
fn trace_start(line: &str) -> Option<State> {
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

/// Whether the line is a message of its own in JSON, syslog, logfmt or an access log's format.
fn is_structured(line: &str, state: State) -> bool {
    match line.as_bytes() {
        // An Erlang term, not JSON.
        [b'{', b'a'..=b'z', ..] => false,
        // An exception may quote the body of a response.
        [b'{', .., b'}'] => {
            state != State::Thrown || ["\"msg\"", "\"level\"", "\"@t"].iter().any(|key| line.contains(key))
        }
        [b'<', b'0'..=b'9', ..] => true,
        _ => {
            let is_logfmt = ["time=", "ts=", "t=", "level=", "msg="].iter().any(|key| line.starts_with(key));
            is_logfmt || (has_clock(line) && line.contains("] \""))
        }
    }
}

/// Matches JavaScript's `TypeError: …` and `Error [ERR_X]: …`, and an exception as Rails logs it.
fn is_script_error(line: &str) -> bool {
    let name = first_word(line);
    let rest = &line[name.len()..];
    let is_whole = rest.is_empty() || rest.starts_with(": ") || rest.starts_with(" [");
    (is_exception(name) && is_whole && name.bytes().all(|byte| byte.is_ascii_alphanumeric())) || is_rails_error(line)
}

/// Matches a line such as `ActiveRecord::RecordNotFound (Couldn't find Cart):`.
fn is_rails_error(line: &str) -> bool {
    if !line.ends_with("):") {
        return false;
    }
    let Some((name, _)) = untagged(line).split_once(" (") else { return false };
    (is_exception(name) || name.contains("::")) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b':')
}

/// Strips the tags in brackets that Rails puts before every line.
fn untagged(mut line: &str) -> &str {
    while let Some((_, rest)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        line = rest.trim_ascii_start();
    }
    line
}

/// Matches a Ruby frame such as `app/cart.rb:3:in 'pay'`, and returns the text after `in`.
fn ruby_frame(line: &str) -> Option<&str> {
    if !line.ends_with(['\'', ')']) {
        return None;
    }
    let (place, method) = untagged(line).split_once(":in ")?;
    let is_place = place.trim_end_matches(|c: char| c.is_ascii_digit()).ends_with(':') && !place.contains(": ");
    (is_place && method.starts_with(['`', '\''])).then_some(method)
}

/// Matches a location such as `/app/cart.js:3`, which Node prints above the source line at which it dies.
fn is_node_source(line: &str) -> bool {
    let Some(path) = line.trim_end_matches(|c: char| c.is_ascii_digit()).strip_suffix(':') else { return false };
    let is_script = [".js", ".mjs", ".cjs", ".ts"].iter().any(|end| path.ends_with(end));
    let is_absolute = path.starts_with('/') || path.starts_with("file:") || path.get(1..3) == Some(":\\");
    path.len() + 1 < line.len() && ((is_script && is_absolute) || path.starts_with("node:") || path == "[eval]")
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

/// The text before the first colon or space.
fn first_word(line: &str) -> &str {
    &line[..memchr::memchr2(b':', b' ', line.as_bytes()).unwrap_or(line.len())]
}

fn is_exception(name: &str) -> bool {
    ["Exception", "Error", "Throwable"].iter().any(|end| name.ends_with(end))
}

fn is_dotted_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "._$<>".contains(c))
}

/// Matches a call in a Go stack trace, such as `main.(*Cart).pay(0xc000012345, {0x1, 0x2})`.
fn is_call(line: &str) -> bool {
    line.ends_with(')') && line.split_once('(').is_some_and(|(name, _)| !name.contains(' '))
}
