//! Which exceptions are the same bug: those with the same type, causes, and functions of the application.
//!
//! **Invariant.** Decisions are stored under a group's ID, so a change to these rules must leave a way to compute the
//! ID that a release gave it.
use super::{Frame, Raised, Thrown, former, read, short_kind};
use metlog_search::pattern;
use regex::Regex;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::sync::LazyLock;

/// How many of a file's directories count. Those further up depend on where the application is installed.
const DIRECTORIES: usize = 2;
/// A part of a file's name that is this long and has a digit is taken for a bundler's hash.
const HASH_BYTES_MIN: usize = 8;
/// Parts of the names that compilers and runtimes give to functions without one.
const ANONYMOUS: [&str; 7] = ["<anonymous>", "<lambda>", "<module>", "lambda$", "$lambda", ">b__", "{closure"];
/// The types whose text quotes the code. That of others quotes data.
const QUOTING_CODE: [&str; 5] = ["TypeError", "ReferenceError", "NullPointerException", "AttributeError", "NameError"];

/// The data in a text: what is quoted, and a single word after the last colon. An apostrophe within a word is no quote.
static DATA: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"\B'.*?'\B|"[^"]*"|: [^\sA-Z]\S*$"#).expect("a constant pattern is valid"));

/// How Ruby and PHP name a method that does not exist. The object that follows in Ruby is data.
static MISSING_METHOD: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^undefined [a-z ]*method [`'][^']*'|^Call to [^(]*").expect("a constant pattern is valid")
});
/// A variable with up to three characters, between what JavaScript's errors say around one.
static MANGLED_WORD: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(^|[ (\[]|(?:of|access|evaluating) ')[A-Za-z_$][A-Za-z0-9_$]{0,2}([.(\[\]']| is )")
        .expect("a constant pattern is valid")
});

/// What one occurrence says about the bug behind it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Identifies the bug: 16 hexadecimal digits that all its occurrences share.
    pub id: String,
    /// Its type and place, which changes when the line moves.
    pub name: String,
    /// Its type, as it was reported.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its name in earlier releases; may be empty.
    pub former_name: String,
    /// Its ID under the first rules, if that was another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_id: Option<String>,
    /// A hash of each thing that the ID depends on, with the outermost call last. Python prints only the calls that an
    /// exception has left so far, so this is a prefix of the same in a report from further up.
    pub parts: String,
}

impl Group {
    /// The length of each of its `parts`, of which the first is its type.
    pub const PART_DIGITS: usize = 8;

    /// The group of a message's exception, if it has one.
    pub fn of(payload: &str, fields: &[(&str, &str)]) -> Option<Group> {
        read(payload, fields.iter().copied(), |thrown| {
            let id_of = |parts: &[String]| format!("{:016x}", hash(&parts.join("\n")));
            let first = first_parts(thrown);
            let refined = refined_parts(thrown).filter(|refined| *refined != first);
            let former_id = refined.is_some().then(|| id_of(&first));
            let parts = refined.unwrap_or(first);
            Group {
                id: id_of(&parts),
                former_id,
                name: thrown.name(),
                kind: thrown.kind.to_owned(),
                former_name: former::name(payload, fields.iter().copied()),
                parts: parts.iter().map(|part| format!("{:08x}", hash(part) >> 32)).collect(),
            }
        })
    }
}

/// FNV-1a, which is the same in every release.
fn hash(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

/// The parts under the first rules, which still hold for most exceptions.
fn first_parts(thrown: &Thrown<'_>) -> Vec<String> {
    if thrown.is_of_script { vec![short_kind(thrown.kind).to_owned()] } else { parts(thrown, calls, false) }
}

/// The parts of an exception for which the first rules merge or split bugs.
fn refined_parts(thrown: &Thrown<'_>) -> Option<Vec<String>> {
    if thrown.chain.is_empty() && !thrown.stack.is_empty() {
        let message = thrown.message.lines().next().unwrap_or_default();
        let text = masked(&Raised { kind: thrown.kind, message, frames: Vec::new() });
        return Some(vec![short_kind(thrown.kind).to_owned(), text]);
    }
    // Tasks fail in any order.
    let is_of_tasks =
        |raised: &Raised<'_>| ["ExceptionGroup", "AggregateException"].iter().any(|it| raised.kind.ends_with(it));
    if thrown.chain.iter().flat_map(|raised| &raised.frames).any(|frame| frame.is_own && is_minified(frame)) {
        Some(parts(thrown, minified_calls, false))
    } else if thrown.chain.iter().flat_map(|raised| &raised.frames).any(is_of_coroutines) {
        Some(parts(thrown, coroutine_calls, false))
    } else if thrown.is_of_script {
        Some(parts(thrown, script_calls, false))
    } else {
        thrown.chain.iter().any(is_of_tasks).then(|| parts(thrown, calls, true))
    }
}

fn parts(thrown: &Thrown<'_>, calls: fn(&Raised<'_>, bool) -> Vec<String>, sorts_causes: bool) -> Vec<String> {
    let Some((outermost, causes)) = thrown.chain.split_first() else { return vec![short_kind(thrown.kind).to_owned()] };
    // Node's spans have an error's code as its type, and its logs have its class, but both have the same stack trace.
    let is_unnamed = matches!(outermost.kind, "" | "error");
    let mut parts = vec![short_kind(if is_unnamed { thrown.kind } else { outermost.kind }).to_owned()];
    let has_own = thrown.chain.iter().flat_map(|raised| &raised.frames).any(|frame| frame.is_own);
    let described = causes.iter().map(|cause| format!("{} {}", cause.kind, calls(cause, has_own).join(" ")));
    parts.extend(distinct(described));
    if sorts_causes {
        parts[1..].sort_unstable();
    }
    parts.extend(calls(outermost, has_own));
    parts
}

/// Without repetitions, so that the depth of a recursion or the number of failed tasks does not count.
fn distinct(parts: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = HashSet::new();
    parts.filter(|part| seen.insert(part.clone())).collect()
}

/// The application's calls, the innermost first. If no exception of the chain has one, the application is probably
/// installed like a library, and all calls count.
fn calls(raised: &Raised<'_>, has_own: bool) -> Vec<String> {
    let mut own = raised.frames.iter().filter(|frame| frame.is_own || !has_own).peekable();
    // Only the text tells bugs apart if no function does, as with the handlers of a router and Node's network errors.
    let says_little = |frame: &&Frame<'_>| is_anonymous(frame.function) || frame.path.starts_with("node:");
    let needs_text = own.peek().is_some_and(says_little);
    // Go has one type for all the faults that its runtime detects.
    let text = (needs_text || raised.message.starts_with("runtime error: ")).then(|| masked(raised));
    distinct(text.into_iter().chain(own.map(call)))
}

/// Like [`calls`], for what `scripts` reads.
fn script_calls(raised: &Raised<'_>, has_own: bool) -> Vec<String> {
    let own = Vec::from_iter(raised.frames.iter().filter(|frame| frame.is_own || !has_own));
    // A built-in function has the place of its caller. Ruby calls the block of a route `block in <class:App>`.
    let mut innermost = own.iter().take_while(|frame| frame.path == own[0].path && frame.line == own[0].line);
    let says_little = innermost.any(|frame| is_anonymous(frame.function) || frame.function.ends_with('>'));
    let missing = MISSING_METHOD.find(raised.message).map(|found| found.as_str().replace('`', "'"));
    let text = missing.or_else(|| says_little.then(|| masked(raised)));
    // Rails compiles a template into a method with numbers in its name.
    let calls = own.iter().map(|frame| match frame.function.contains("_app_views_") {
        true => call(&Frame { function: "", ..**frame }),
        false => call(frame),
    });
    distinct(text.into_iter().chain(calls))
}

fn is_of_coroutines(frame: &Frame<'_>) -> bool {
    ["kotlin.coroutines.", "kotlinx.coroutines."].iter().any(|package| frame.function.starts_with(package))
}

/// Like [`calls`], for Kotlin's coroutines. One that was suspended has lost its callers, so only the innermost call is
/// in every occurrence. The start of the text, which is rarely data, stands in for the callers.
fn coroutine_calls(raised: &Raised<'_>, _has_own: bool) -> Vec<String> {
    // Beyond these is whoever happened to run the coroutine.
    let is_dispatch = |frame: &Frame<'_>| {
        is_of_coroutines(frame) && [".resumeWith", ".run"].iter().any(|name| frame.function.ends_with(name))
    };
    let mut inside = raised.frames.iter().take_while(|frame| !is_dispatch(frame));
    // In debug mode, made-up frames mark where a coroutine was suspended.
    let innermost = inside.find(|frame| frame.is_own && !frame.function.starts_with("_COROUTINE."));
    let text = masked(raised);
    match innermost {
        Some(frame) if frame.function.ends_with(".invokeSuspend") || is_anonymous(frame.function) => {
            vec![text, call(frame)]
        }
        Some(frame) => vec![text.split(' ').next().unwrap_or_default().to_owned(), call(frame)],
        None if has_fixed_timeout(raised) => vec![raised.message.to_owned()],
        None => vec![text],
    }
}

/// `withTimeout` fails on a timer's thread, so only its limit tells one call from another. A limit that is not round was
/// probably computed, and differs each time.
fn has_fixed_timeout(raised: &Raised<'_>) -> bool {
    let limit = raised.message.strip_prefix("Timed out waiting for ").and_then(|rest| rest.strip_suffix(" ms"));
    limit.is_some_and(|digits| digits.trim_end_matches('0').len() <= 2)
}

/// True if a frame's line is longer than people write them, or its names look like those of a minifier.
fn is_minified(frame: &Frame<'_>) -> bool {
    let is_mangled = (1..=2).contains(&frame.function.rsplit('.').next().unwrap_or_default().len());
    let is_first_line = frame.line == "1";
    frame.column > 300
        || (frame.column > 100 && (is_mangled || is_first_line))
        || (frame.column > 0 && (frame.path.contains(".min.") || (is_mangled && is_first_line)))
}

/// Like [`calls`], for minified JavaScript. Each build renames its files, functions and variables, which leaves the
/// text and the names of methods.
fn minified_calls(raised: &Raised<'_>, has_own: bool) -> Vec<String> {
    let message = MANGLED_WORD.replace_all(raised.message, "$1$2");
    let text = masked(&Raised { kind: raised.kind, message: &message, frames: Vec::new() });
    let own = raised.frames.iter().filter(|frame| frame.is_own || !has_own);
    let names = own.flat_map(|frame| frame.function.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let kept = names.filter(|name| name.len() > 3 && !matches!(*name, "Object" | "anonymous" | "async"));
    distinct([text].into_iter().chain(kept.map(str::to_owned)))
}

fn is_anonymous(function: &str) -> bool {
    let is_of_go = function.split(".func").skip(1).any(|after| after.starts_with(|c: char| c.is_ascii_digit()));
    function.is_empty() || is_of_go || ANONYMOUS.iter().any(|part| function.contains(part))
}

/// An exception's text without the data in it.
fn masked(raised: &Raised<'_>) -> String {
    let unquoted = DATA.replace_all(raised.message, "");
    let quotes_code = QUOTING_CODE.contains(&short_kind(raised.kind));
    let mut masked = String::new();
    pattern::write(if quotes_code { raised.message } else { &unquoted }, &mut masked);
    masked
}

/// A frame without what changes from one release to the next: its line, the directory of the release, a bundler's hash,
/// and the numbers that compilers give to anonymous functions.
fn call(frame: &Frame<'_>) -> String {
    let has_digit = |text: &str| text.contains(|c: char| c.is_ascii_digit());
    let mut elements = frame.path.rsplit(['/', '\\']);
    let file = elements.next().and_then(|file| file.split('?').next()).unwrap_or_default();
    let file = file.split(['.', '-']).filter(|part| part.len() < HASH_BYTES_MIN || !has_digit(part));
    let directories = elements.filter(|name| !has_digit(name) && !matches!(*name, "" | "." | "file:"));
    let module: Vec<&str> = file.chain(directories.take(DIRECTORIES)).collect();
    let is_generated = is_anonymous(frame.function) || frame.function.contains(['$', '<']);
    let function: String = frame.function.chars().filter(|c| !(is_generated && c.is_ascii_digit())).collect();
    format!("{} {function}", module.join("/"))
}
