//! Recognises the lines of Java, Python, Go and Rust stack traces.
use super::plain::starts_message;

/// Lines that belong to the one before, wherever they appear.
const CONTINUATIONS: [&str; 7] = [
    "Caused by:",
    "During handling of the above exception",
    "The above exception was the direct cause",
    "stack backtrace:",
    "Stack backtrace:",
    "note: run with `RUST_BACKTRACE",
    "note: Some details are omitted",
];
/// Lines of a Go stack trace that are neither indented nor calls.
const GO: [&str; 5] = ["created by ", "[signal ", "exit status ", "runtime stack:", "...additional frames elided"];

/// What the lines of a record so far lead one to expect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Trace {
    /// No stack trace has begun.
    #[default]
    None,
    /// The frames of a traceback, which end with the exception.
    Python,
    /// Goroutines and their calls.
    Go,
    /// The message of a Rust panic.
    RustPanic,
    /// Any other part of a stack trace.
    Other,
}

impl Trace {
    /// The state after the first line of a record.
    pub fn after_first(line: &str) -> Trace {
        crash(line).or_else(|| start(line)).unwrap_or_default()
    }

    /// The state after a line, or `None` if the line starts a record. `first` is the first line of this one.
    pub fn after(self, first: &str, line: &str) -> Option<Trace> {
        let line = line.trim_ascii_end();
        if self == Trace::RustPanic {
            return Some(Trace::Other);
        }
        if line.is_empty() {
            return Some(self);
        }
        if is_indented(line) {
            // Some loggers pad the severity at the start of a line, and some programs indent every line.
            return ((self != Trace::None || !is_indented(first)) && !starts_message(line)).then_some(self);
        }
        if crash(line).is_some() || line.starts_with(|c: char| c.is_ascii_digit() || c == '{') {
            return None;
        }
        let name = first_word(line);
        let is_bare = name.len() == line.len();
        match self {
            Trace::Python if is_dotted_name(name) && (is_bare || line[name.len()..].starts_with(": ")) => {
                return (!starts_message(line)).then_some(Trace::Other);
            }
            Trace::Go if is_call(line) || GO.iter().any(|start| line.starts_with(start)) => return Some(self),
            _ if matches!(line, "}" | "]") => return Some(self),
            _ => (),
        }
        // If messages can be told by their start, the rest of an exception's text and Go's function names can be too.
        let is_function = !line.contains(' ') && line.contains('.');
        let follows = || (self != Trace::None || is_function) && starts_message(first) && !starts_message(line);
        start(line).or_else(|| follows().then_some(self))
    }
}

/// The state after a line with which a program dies. It is a message of its own.
pub fn crash(line: &str) -> Option<Trace> {
    if line.starts_with("panic: ") || line.starts_with("fatal error: ") {
        Some(Trace::Go)
    } else if line.starts_with("thread '") && line.contains(" panicked at ") {
        Some(if line.ends_with(':') { Trace::RustPanic } else { Trace::Other })
    } else {
        line.starts_with("Exception in thread ").then_some(Trace::Other)
    }
}

/// True for an indented line, and for the first line of a stack trace.
pub fn is_part(line: &str) -> bool {
    is_indented(line) || Trace::after_first(line) != Trace::None || is_exception(first_word(line))
}

/// The state after a line with which a stack trace begins or goes on.
fn start(line: &str) -> Option<Trace> {
    let name = first_word(line);
    if line.starts_with("Traceback (most recent call last)") {
        Some(Trace::Python)
    } else if line.starts_with("goroutine ") && line.ends_with("]:") {
        Some(Trace::Go)
    } else {
        let is_class = is_exception(name) && name.contains('.') && is_dotted_name(name);
        let is_thrown = is_class && !line[name.len()..].starts_with(' ');
        (is_thrown || CONTINUATIONS.iter().any(|start| line.starts_with(start))).then_some(Trace::Other)
    }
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
