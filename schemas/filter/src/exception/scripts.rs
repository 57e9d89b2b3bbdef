//! Parses the stack traces of Ruby, PHP, Firefox and Safari. The trace can be preceded by a log line.
use super::library;
use super::stack::{Frame, Raised, javascript_frame};
use crate::constant;
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// Matches a Ruby frame. In a library's frame, the web framework Rails puts the library's name and version (`gem`)
/// before the path. For an uncaught exception, the message and type (`said`) follow the first frame on the same line.
static RUBY_FRAME: LazyLock<Regex> = LazyLock::new(|| {
    constant(r"(?<gem>\([0-9][^ )]*\) )?(?<path>[^ \t]+):(?<line>[0-9]+):in [`'](?<function>[^']*)'(?:: (?<said>.*))?")
});
/// Match a *heading*, the line with an exception's type and message. The three forms are `KeyError (message):` from
/// Rails, `message (KeyError)` from plain Ruby or its logger, and `KeyError: message` from Sidekiq, a job queue.
static RUBY_HEADINGS: LazyLock<[Regex; 3]> = LazyLock::new(|| {
    let kind = "(?<kind>(?:[A-Z][A-Za-z0-9_]*::)*[A-Z][A-Z0-9]*[a-z][A-Za-z0-9_]*)";
    [
        constant(&format!(r"(?:^| ){kind} \((?<message>.*)\):$")),
        constant(&format!(r"^(?:.* -- [^:]*: )?(?<message>.*) \({kind}\)$")),
        constant(&format!(r"(?:^| ){kind}(?:: | - | \()(?<message>.*)")),
    ]
});
static PHP_CALL: LazyLock<Regex> = LazyLock::new(|| {
    constant(r"^#[0-9]+ (?:(?:(?<path>.+?)\((?<line>[0-9]+)\)|\[internal function\]): (?<function>[^(]*)|\{main\})")
});
/// Match a PHP heading, whose message may span several lines. The first form is from Monolog, a logging library. The
/// other two are PHP's own, for an uncaught exception and for one that is printed as text.
static PHP_HEADINGS: LazyLock<[Regex; 3]> = LazyLock::new(|| {
    let kind = r"(?<kind>[A-Za-z_\\][A-Za-z0-9_\\]*)";
    let rest = r"(?<message>[^\r\n]*)(?s:.*) (?:in|at) (?<path>[^ \n]+):(?<line>[0-9]+)";
    [
        constant(&format!(r"\[object\] \({kind}\(code: [^)]*\): {rest}")),
        constant(&format!(r"(?m)(?:Uncaught|^Next) {kind}(?:: )?{rest}")),
        constant(&format!(r"(?m)(?:^|[\]:] )(?<kind>[A-Z][A-Z0-9\\]*[a-z][A-Za-z0-9_\\]*)(?:: {rest}| in )")),
    ]
});

/// Returns the exception in a text, followed by its causes. Returns `None` if the text has no frame.
pub(super) fn parse(text: &str) -> Option<Vec<Raised<'_>>> {
    if !text.contains('\n') {
        return None;
    }
    let mut chains = [ruby, php, browser].into_iter().map(|language| language(text));
    chains.find(|chain| chain.iter().any(|raised| !raised.frames.is_empty()))
}

/// Returns a named capture group, or an empty string if the group did not match.
fn part<'a>(found: &Captures<'a>, name: &str) -> &'a str {
    found.name(name).map_or("", |part| part.as_str())
}

/// Returns the exception that a heading names, still without frames.
fn announced<'a>(heading: &Captures<'a>) -> Raised<'a> {
    Raised { kind: part(heading, "kind"), message: part(heading, "message"), frames: Vec::new() }
}

/// Parses a Ruby trace, which has the innermost frame first and each cause after the exception that it caused.
fn ruby(text: &str) -> Vec<Raised<'_>> {
    let mut chain: Vec<Raised<'_>> = Vec::new();
    if !text.contains(":in ") {
        return chain;
    }
    // The lines that are not frames. One of them may be the heading.
    let mut head = Vec::new();
    for line in text.lines().map(str::trim) {
        let Some(found) = RUBY_FRAME.captures(line) else {
            head.push(line);
            continue;
        };
        let said = part(&found, "said");
        if let Some(heading) = RUBY_HEADINGS[1].captures(said) {
            chain.push(announced(&heading));
        } else if chain.is_empty() && !said.starts_with("warning: ") {
            let heading = RUBY_HEADINGS.iter().find_map(|form| head.iter().find_map(|line| form.captures(line)));
            chain.push(heading.as_ref().map(announced).unwrap_or_default());
        }
        let path = part(&found, "path");
        let is_own = found.name("gem").is_none() && !library::has_ruby_path(path);
        if let Some(raised) = chain.last_mut() {
            raised.frames.push(Frame {
                function: part(&found, "function"),
                path,
                line: part(&found, "line"),
                column: 0,
                is_own,
            });
        }
    }
    chain
}

/// Parses a PHP trace. Each numbered line has a function and the place that *called* it, whereas a [`Frame`] has a
/// place *within* its function. So each function takes the place from the line before, and the first takes the
/// heading's:
///
/// ```text
/// Uncaught Error: no in /a.php:3
/// #0 /b.php(7): pay()               the frame of pay is at /a.php:3
/// #1 {main}                         this frame is at /b.php:7
/// ```
fn php(text: &str) -> Vec<Raised<'_>> {
    let mut chain: Vec<Raised<'_>> = Vec::new();
    if !text.contains("#0 ") {
        return chain;
    }
    let mut place = ["", ""];
    // The byte range of the text since the last numbered line, where the next exception's heading may be.
    let mut head = 0..0;
    for whole in text.split_inclusive('\n') {
        let before = &text[head.clone()];
        head.end += whole.len();
        let Some(call) = PHP_CALL.captures(whole.trim()) else { continue };
        head.start = head.end;
        if call[0].starts_with("#0 ") {
            let heading = PHP_HEADINGS.iter().find_map(|form| form.captures(before));
            place = heading.as_ref().map(|found| [part(found, "path"), part(found, "line")]).unwrap_or_default();
            chain.push(heading.as_ref().map(announced).unwrap_or_default());
        }
        let [path, line] = std::mem::replace(&mut place, [part(&call, "path"), part(&call, "line")]);
        // Since PHP 8.4, a closure's name includes its file and line, which change between deployments.
        let function = Some(part(&call, "function")).filter(|name| !name.contains("{closure")).unwrap_or("{closure}");
        if let Some(raised) = chain.last_mut() {
            // A function without a path is application code if its caller is.
            let is_own = !library::has_path(if path.is_empty() { place[0] } else { path });
            raised.frames.push(Frame { function, path, line, column: 0, is_own });
        }
    }
    // PHP prints causes before the exception, but Monolog prints them after it.
    if !text.contains("[previous exception]") {
        chain.reverse();
    }
    chain
}

/// Parses a Firefox or Safari trace. These have lines like `function@https://host/file.js:7:12`, and neither a type nor
/// a message.
fn browser(text: &str) -> Vec<Raised<'_>> {
    let calls = text.lines().filter_map(|line| line.trim().split_once('@')).filter(|(_, place)| place.contains("://"));
    let frames =
        calls.filter_map(|(function, place)| javascript_frame(function, place)).filter(|frame| frame.column > 0);
    vec![Raised { frames: frames.collect(), ..Raised::default() }]
}
