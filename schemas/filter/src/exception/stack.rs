//! Parses the stack traces of Python, the JVM, JavaScript, .NET, Go and Rust. The trace can be preceded by a log line.
use super::library;
use std::cmp::Reverse;
use std::collections::VecDeque;

/// The prefixes with which JVM loggers, Node and its logger pino introduce the next exception of a *chain*: an
/// exception and its causes.
const CAUSE_PREFIXES: [&str; 4] = ["Caused by: ", "caused by: ", "[cause]: ", "Wrapped by: "];
/// The type given to the panics of Go and Rust.
const PANIC: &str = "panic";

/// One exception of a stack trace.
#[derive(Debug, Default)]
pub struct Raised<'a> {
    /// The exception's type. Empty if the trace does not name one.
    pub kind: &'a str,
    /// The first line of the exception's message.
    pub message: &'a str,
    /// The calls, innermost first.
    pub frames: Vec<Frame<'a>>,
}

/// One call in a stack trace. Fields that the trace does not provide are empty.
#[derive(Debug, Default)]
pub struct Frame<'a> {
    /// The function's name, with the class or module if the language prints one.
    pub function: &'a str,
    /// The path or URL of the source file.
    pub path: &'a str,
    /// The line number, as printed.
    pub line: &'a str,
    /// The column number for JavaScript, and 0 for other languages.
    pub column: u32,
    /// True if the frame is in application code, rather than in a library or the runtime.
    pub is_own: bool,
}

impl Frame<'_> {
    /// Returns `file:line`, or `Class.function` if the frame has no line number. The directory is left out, because it
    /// differs between releases.
    pub(super) fn place(&self) -> String {
        if self.line.is_empty() {
            let start = self.function.rmatch_indices('.').nth(1).map_or(0, |(at, _)| at + 1);
            return self.function[start..].to_owned();
        }
        format!("{}:{}", self.path.rsplit(['/', '\\']).next().unwrap_or_default(), self.line)
    }
}

/// Returns the exception in a text, followed by its causes. Returns `None` if the text has no frame.
pub(super) fn parse(text: &str) -> Option<Vec<Raised<'_>>> {
    if !text.contains('\n') {
        return None;
    }
    let mut chains = [python, rust, go, frames_with_at].into_iter().map(|language| language(text));
    chains.find(|chain| chain.iter().any(|raised| !raised.frames.is_empty()))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns the path and line of `a.js:7` or `a.js:7:12`.
fn path_and_line(place: &str) -> Option<(&str, &str)> {
    let (path, number) = place.rsplit_once(':').filter(|(_, number)| is_number(number))?;
    Some(path.rsplit_once(':').filter(|(_, number)| is_number(number)).unwrap_or((path, number)))
}

/// Parses a Python traceback, which has the innermost frame last, followed by the type. Causes are printed before the
/// exception. The members of an exception group are printed after the group, with `|` before each line.
fn python(text: &str) -> Vec<Raised<'_>> {
    let mut chain = VecDeque::new();
    let mut frames = Vec::new();
    let mut frame_indent = 0;
    let mut is_in_group = false;
    for whole in text.lines() {
        let line = whole.trim_start_matches([' ', '|']);
        let indent = whole.len() - line.len();
        if let Some((path, rest)) = line.strip_prefix("File \"").and_then(|rest| rest.split_once("\", line ")) {
            let (line, function) = rest.split_once(", in ").unwrap_or((rest, ""));
            frames.push(Frame { function, path, line, column: 0, is_own: !library::has_path(path) });
            frame_indent = indent;
        } else if line.starts_with("+-+") {
            is_in_group = true;
        } else if !frames.is_empty() && indent < frame_indent && !line.is_empty() {
            let (kind, message) = line.split_once(':').unwrap_or((line, ""));
            let raised = Raised { kind, message: message.trim(), frames: frames.drain(..).rev().collect() };
            is_in_group &= indent > 0;
            if is_in_group { chain.push_back(raised) } else { chain.push_front(raised) }
        }
    }
    if !frames.is_empty() {
        frames.reverse();
        chain.push_front(Raised { frames, ..Raised::default() });
    }
    chain.into()
}

/// Parses a Rust panic or backtrace. A panic has a place and a message. A backtrace has numbered functions, each of
/// which may be followed by a line with its place.
fn rust(text: &str) -> Vec<Raised<'_>> {
    let (before, backtrace) = text.split_once("tack backtrace:").unwrap_or((text, ""));
    let mut frames: Vec<Frame<'_>> = Vec::new();
    for line in backtrace.lines().map(str::trim) {
        if let Some((_, function)) = line.split_once(": ").filter(|(number, _)| is_number(number)) {
            // A full backtrace prints `address - name::hash`. Keep only the name.
            let function = function.rsplit(" - ").next().unwrap_or_default().trim();
            let hashed = function.rsplit_once("::h").filter(|(_, hash)| u64::from_str_radix(hash, 16).is_ok());
            let function = hashed.filter(|(_, hash)| hash.len() == 16).map_or(function, |(name, _)| name);
            frames.push(Frame { function, is_own: !library::has_rust_function(function), ..Frame::default() });
        } else if let Some((path, line)) = line.strip_prefix("at ").and_then(path_and_line)
            && let Some(frame) = frames.last_mut()
        {
            *frame = Frame { path, line, is_own: frame.is_own && !library::has_path(path), ..*frame };
        }
    }
    let Some((_, panic)) = before.split_once(" panicked at ") else {
        return vec![Raised { kind: "Error", message: before.lines().next().unwrap_or_default(), frames }];
    };
    let mut lines = panic.lines();
    let first = lines.next().unwrap_or_default();
    // Before Rust 1.73, the message came before the place, in quotes.
    let quoted = first.strip_prefix('\'').and_then(|rest| rest.rsplit_once("', "));
    let (message, place) = quoted.unwrap_or_else(|| (lines.next().unwrap_or_default(), first.trim_end_matches(':')));
    if let Some((path, line)) = path_and_line(place) {
        let is_own = !library::has_path(path);
        // Give the panic's place to the innermost application frame, if that has none. If the backtrace has no such
        // frame, the place becomes a frame of its own.
        match frames.iter_mut().find(|frame| frame.is_own) {
            Some(frame) if frame.path.is_empty() && is_own => *frame = Frame { path, line, ..*frame },
            Some(_) => {}
            None => frames.insert(0, Frame { function: "", path, line, column: 0, is_own }),
        }
    }
    vec![Raised { kind: PANIC, message, frames }]
}

/// Parses a Go trace, in which each function is followed by an indented line with its place. Only the first goroutine
/// is read.
fn go(text: &str) -> Vec<Raised<'_>> {
    if !text.contains(".go:") {
        return Vec::new();
    }
    let mut raised = Raised { kind: "error", ..Raised::default() };
    for (call, next) in text.lines().zip(text.lines().skip(1)) {
        if !raised.frames.is_empty() && (call.is_empty() || call.starts_with("created by ")) {
            break;
        }
        let place = next.split(" +0x").next().filter(|_| next.starts_with(['\t', ' ']));
        if let Some((path, line)) = place.and_then(|it| path_and_line(it.trim())).filter(|it| it.0.ends_with(".go")) {
            let function = call.strip_suffix(')').and_then(|it| it.rsplit_once('(')).map_or(call, |(name, _)| name);
            if function == PANIC {
                // The frames so far belong to the handler that recovered from the panic.
                raised.frames.clear();
                raised.kind = PANIC;
            }
            let is_own = !library::has_go_function(function) && !library::has_path(path);
            raised.frames.push(Frame { function, path, line, column: 0, is_own });
        } else if raised.frames.is_empty()
            && raised.message.is_empty()
            && let Some(at) = call.find(PANIC).or(call.find("fatal error"))
            && let Some((_, message)) = call[at..].split_once(": ")
        {
            raised.kind = PANIC;
            raised.message = message;
        }
    }
    vec![raised]
}

/// Parses a JVM, JavaScript or .NET trace. These print the type first, and then a line beginning with `at` for each
/// frame.
fn frames_with_at(text: &str) -> Vec<Raised<'_>> {
    let mut chain = vec![Raised::default()];
    // The lines before the first frame or cause.
    let mut head = Vec::new();
    // The index in `chain` of the exception that the next frame belongs to.
    let mut current: usize = 0;
    // The JVM lists secondary exceptions under `Suppressed:`. They are not causes, and are skipped. While one is being
    // skipped, this is its indentation.
    let mut suppressed = None;
    for whole in text.lines() {
        // .NET introduces each cause with `--->`, possibly several on one line.
        let mut pieces = whole.split("---> ");
        let line = pieces.next().unwrap_or_default().trim();
        let indent = whole.len() - whole.trim_start().len();
        suppressed = suppressed.filter(|start| indent >= *start);
        if line.starts_with("Suppressed: ") {
            suppressed = suppressed.or(Some(indent));
        }
        if suppressed.is_some() {
            continue;
        }
        let cause = CAUSE_PREFIXES.iter().find_map(|prefix| line.strip_prefix(prefix));
        if let Some(frame) = line.strip_prefix("at ").filter(|_| indent > 0).and_then(frame_after_at) {
            chain[current].frames.push(frame);
        } else if line.starts_with("--- End of inner exception") {
            // .NET prints the frames of the innermost cause first. After this line come those of the exception that it
            // caused.
            current = current.saturating_sub(1);
        } else if cause.is_none() && chain.len() == 1 && chain[0].frames.is_empty() {
            head.push(line);
        }
        for (kind, message) in cause.into_iter().chain(pieces).filter_map(|cause| heading(&[cause])) {
            current = chain.len();
            chain.push(Raised { kind, message, frames: Vec::new() });
        }
    }
    if chain.iter().any(|raised| !raised.frames.is_empty()) {
        (chain[0].kind, chain[0].message) = heading(&head).unwrap_or_default();
    }
    chain
}

/// Parses the text after `at`: `a.B.c(B.java:7) ~[app.jar:1]`, `A.B.C(String s) in /a/B.cs:line 7`, `c (/a/b.js:7:12)`
/// or `/a/b.js:7:12`.
fn frame_after_at(text: &str) -> Option<Frame<'_>> {
    let text = text.trim_end_matches(['{', ' ', ',']);
    let text = text.strip_prefix("async ").unwrap_or(text);
    if let Some((method, rest)) = text.split_once('(').filter(|(name, _)| !name.contains(' '))
        && let Some((inside, after)) = rest.split_once(')')
        && !after.starts_with('/')
    {
        let of_dotnet = after.strip_prefix(" in ").and_then(|place| place.rsplit_once(":line "));
        let (path, line) = of_dotnet.or_else(|| path_and_line(inside)).unwrap_or_default();
        // Strip the class loader and module that the JVM may print first, and the address (`/0x…`) of a lambda's class.
        let function = method.split("/0x").next().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
        return Some(Frame { function, path, line, column: 0, is_own: !library::has_method(function) });
    }
    let (function, place) = text.strip_suffix(')').and_then(|it| it.split_once(" (")).unwrap_or(("", text));
    javascript_frame(function, place)
}

pub(super) fn javascript_frame<'a>(function: &'a str, place: &'a str) -> Option<Frame<'a>> {
    let (path, line) = path_and_line(place)?;
    let column = place.get(path.len() + line.len() + 2..).and_then(|digits| digits.parse().ok()).unwrap_or(0);
    Some(Frame { function, path, line, column, is_own: !library::has_path(path) })
}

/// Returns the type and message of the exception from the lines before its frames. Words such as `Error` may also occur
/// in a preceding log line or in the message. The word that looks most like a type is chosen, and the first one in a
/// tie.
pub(super) fn heading<'a>(lines: &[&'a str]) -> Option<(&'a str, &'a str)> {
    let is_in_word = |c: char| c.is_alphanumeric() || "._$+`".contains(c);
    let mut candidates = Vec::new();
    for line in lines {
        let mut end = 0;
        for piece in line.split_inclusive(|c| !is_in_word(c)) {
            let is_first = end == 0;
            let word = piece.trim_end_matches(|c| !is_in_word(c));
            let rest = &line[end + word.len()..];
            end += piece.len();
            let last = word.rsplit('.').next().unwrap_or_default();
            let has_suffix = ["Error", "Exception", "Throwable"].iter().any(|suffix| last.ends_with(suffix));
            // An error code may stand between the type and the colon: in brackets for Node, in parentheses for .NET.
            let has_colon = rest.starts_with(':') || rest.starts_with(" [") || rest.starts_with(" (");
            let is_capitalised = last.starts_with(char::is_uppercase) && last.contains(char::is_lowercase);
            let is_heading = is_first && (has_colon || rest.is_empty()) && is_capitalised;
            if has_suffix || is_heading {
                let is_specific = !matches!(word, "Error" | "Exception");
                let is_qualified = word != last;
                // The signs of a type, strongest first. A heading is a capitalised word that starts a line, and is
                // followed by a colon, a code in brackets, or nothing.
                let rank = [
                    is_heading && has_suffix,
                    is_heading && is_qualified,
                    has_suffix && has_colon,
                    is_heading,
                    is_specific,
                ];
                candidates.push((Reverse(rank), word, rest));
            }
        }
    }
    let (_, kind, rest) = candidates.into_iter().min_by_key(|(rank, ..)| *rank)?;
    Some((kind, rest.split_once(':').map_or("", |(_, message)| message.trim())))
}
