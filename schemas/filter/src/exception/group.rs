//! Groups exceptions by the bug behind them. Two exceptions are in the same group if they have the same type, the same
//! causes and the same application functions. For a `KeyError` raised in `pay` at `/srv/v1/shop/cart.py:17`:
//!
//! | another exception | same group? |
//! |---|---|
//! | `KeyError` in `pay` at `/srv/v2/shop/cart.py:21` | yes: line numbers and release directories are ignored |
//! | `KeyError` in `refund` at `/srv/v1/shop/cart.py:40` | no: the function differs |
//! | `TypeError` in `pay` at `/srv/v1/shop/cart.py:17` | no: the type differs |
//!
//! A group's ID is a hash of its parts: the type, the causes, the functions and, in some cases, the message without its
//! variable data. There are two sets of rules for choosing the parts. The *first* rules apply by default. The *refined*
//! rules replace them for the kinds of stack trace that they group badly, such as minified JavaScript. The ID under the
//! first rules is then still computed, as [`Group::former_id`].
//!
//! **Invariant.** A user's decision about a group, such as to ignore it, is stored under the group's ID. After any
//! change to the rules, it must still be possible to compute the ID that each earlier release gave to the group.
use super::{Frame, Raised, Thrown, former, read, short_kind};
use metlog_search::pattern;
use regex::regex;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::hash::Hasher;

/// How many directories above a frame's source file count towards the ID. Higher ones depend on where the application
/// is installed.
const DIRECTORIES: usize = 2;
/// JavaScript bundlers put a hash into file names, as in `app.3f9a1c2b.js`. A piece of a file name is taken for such a
/// hash if it is at least this long and contains a digit.
const HASH_BYTES_MIN: usize = 8;
/// Fragments of the names that compilers and runtimes give to anonymous functions.
const ANONYMOUS: [&str; 7] = ["<anonymous>", "<lambda>", "<module>", "lambda$", "$lambda", ">b__", "{closure"];
/// Exception types whose messages put identifiers from the code in quotes. Other types quote data, which varies.
const QUOTING_CODE: [&str; 5] = ["TypeError", "ReferenceError", "NullPointerException", "AttributeError", "NameError"];

/// The group of one occurrence of an exception.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Identifies the bug: 16 hexadecimal digits that are the same for every occurrence.
    pub id: String,
    /// The exception's type and place, such as `KeyError at cart.py:17`. Unlike the ID, the name changes when the line
    /// moves.
    pub name: String,
    /// The exception's type, as reported.
    #[serde(rename = "type")]
    pub kind: String,
    /// The name that earlier releases gave to the exception. May be empty.
    pub former_name: String,
    /// The ID under the first rules, if the refined rules give a different one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_id: Option<String>,
    /// True if the exception was reported without a stack trace, so that only its type and message count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_stack: bool,
    /// The concatenated hashes of the parts that make up the ID, with the outermost call last.
    ///
    /// This lets a caller recognise one exception that was logged twice. A Python traceback has only the calls that the
    /// exception has unwound so far. If the exception is logged again further up the stack, it has more calls and so
    /// another ID, but the earlier `parts` are a prefix of the later ones.
    pub parts: String,
}

impl Group {
    /// The number of digits of each hash in `parts`. The first hash is of the exception's type.
    pub const PART_DIGITS: usize = 8;

    /// Returns true if the text has the form of a group's ID, which no exception's name has.
    pub(crate) fn is_id(text: &str) -> bool {
        text.len() == 16 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    }

    /// Returns the group of a message's exception, or `None` if the message reports no exception.
    pub fn from_message(payload: &str, fields: &[(&str, &str)]) -> Option<Group> {
        read(payload, fields.iter().copied(), |thrown| {
            let id_of = |parts: &[String]| format!("{:016x}", hash(&parts.join("\n")));
            let first = first_parts(thrown);
            let refined = refined_parts(thrown).filter(|refined| *refined != first);
            let former_id = refined.is_some().then(|| id_of(&first));
            let parts = refined.unwrap_or(first);
            Group {
                id: id_of(&parts),
                former_id,
                lacks_stack: thrown.stack.is_empty(),
                name: thrown.name(),
                kind: thrown.kind.to_owned(),
                former_name: former::name(payload, fields.iter().copied()),
                parts: parts.iter().map(|part| format!("{:08x}", hash(part) >> 32)).collect(),
            }
        })
    }
}

/// Hashes with FNV-1a, because stored IDs need a hash that is the same in every release.
fn hash(text: &str) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(text.as_bytes());
    hasher.finish()
}

/// Returns the parts under the first rules. These rules ignore the frames of Ruby, PHP, Firefox and Safari traces
/// (`is_of_script`), and use only the type there.
fn first_parts(thrown: &Thrown<'_>) -> Vec<String> {
    if thrown.is_of_script { vec![short_kind(thrown.kind).to_owned()] } else { parts(thrown, calls, false) }
}

/// Returns the parts under the refined rules, for the kinds of exception where the first rules merge different bugs or
/// split one. Returns `None` for all other exceptions.
fn refined_parts(thrown: &Thrown<'_>) -> Option<Vec<String>> {
    // A stack trace that is missing or could not be parsed has no functions, so the message has to tell bugs apart.
    if thrown.chain.is_empty() {
        let lacks_stack = thrown.stack.is_empty();
        let message = if lacks_stack { thrown.message.trim() } else { thrown.message };
        let message = message.lines().next().unwrap_or_default();
        let text = masked(&Raised { kind: thrown.kind, message, frames: Vec::new() });
        return (!lacks_stack || !text.is_empty()).then(|| vec![short_kind(thrown.kind).to_owned(), text]);
    }
    // These types collect the failures of concurrent tasks as their causes. Tasks fail in any order, so the causes are
    // sorted to give the same ID each time.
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

/// Returns the parts of an ID: the exception's type, one part for each cause, and the exception's own calls. `calls`
/// chooses the calls of one exception in the chain.
fn parts(thrown: &Thrown<'_>, calls: fn(&Raised<'_>, bool) -> Vec<String>, sorts_causes: bool) -> Vec<String> {
    let Some((outermost, causes)) = thrown.chain.split_first() else { return vec![short_kind(thrown.kind).to_owned()] };
    // In Node, the reported type of one error differs: spans have its code, such as `ENOENT`, and logs have its class.
    // The stack trace is the same in both, so prefer the type that the stack trace names.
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

/// Removes duplicates, so that the ID does not depend on the depth of a recursion or the number of failed tasks.
fn distinct(parts: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = HashSet::new();
    parts.filter(|part| seen.insert(part.clone())).collect()
}

/// Returns the application's distinct calls, innermost first. Where the calls alone do not identify the bug, the
/// message comes before them, with its variable data masked.
///
/// `has_own` is false if neither the exception nor any of its causes has a frame in application code. The application
/// is then probably installed like a library, so all calls count.
fn calls(raised: &Raised<'_>, has_own: bool) -> Vec<String> {
    let mut own = raised.frames.iter().filter(|frame| frame.is_own || !has_own).peekable();
    // An anonymous function, such as a route handler, or a frame inside Node, as in a network error, does not identify
    // a bug. The message has to tell such bugs apart.
    let says_little = |frame: &&Frame<'_>| is_anonymous(frame.function) || frame.path.starts_with("node:");
    let needs_text = own.peek().is_some_and(says_little);
    // Go has one type for all the faults that the runtime detects, so the message counts there too.
    let text = (needs_text || raised.message.starts_with("runtime error: ")).then(|| masked(raised));
    distinct(text.into_iter().chain(own.map(call)))
}

/// Like [`calls`], for the stack traces of Ruby, PHP, Firefox and Safari.
fn script_calls(raised: &Raised<'_>, has_own: bool) -> Vec<String> {
    let own = Vec::from_iter(raised.frames.iter().filter(|frame| frame.is_own || !has_own));
    // As in `calls`, the message is needed if the error was raised in an anonymous function. That function need not be
    // the innermost frame: a built-in function that it called gets a frame too, with the same file and line. So check
    // every frame at that line. A name that ends in `>` counts as anonymous too: Ruby names the block of any route
    // `block in <class:App>`.
    let mut innermost = own.iter().take_while(|frame| frame.path == own[0].path && frame.line == own[0].line);
    let says_little = innermost.any(|frame| is_anonymous(frame.function) || frame.function.ends_with('>'));
    // The name of a missing method identifies the bug, so always include it.
    // The match ends with that name. Ruby then prints the object on which the method was called, which varies.
    let missing_method = regex!(r"^undefined [a-z ]*method [`'][^']*'|^Call to [^(]*");
    let missing = missing_method.find(raised.message).map(|found| found.as_str().replace('`', "'"));
    let text = missing.or_else(|| says_little.then(|| masked(raised)));
    // The web framework Rails compiles a template into a method whose name contains generated numbers, so only the file
    // counts.
    let calls = own.iter().map(|frame| match frame.function.contains("_app_views_") {
        true => call(&Frame { function: "", ..**frame }),
        false => call(frame),
    });
    distinct(text.into_iter().chain(calls))
}

fn is_of_coroutines(frame: &Frame<'_>) -> bool {
    ["kotlin.coroutines.", "kotlinx.coroutines."].iter().any(|package| frame.function.starts_with(package))
}

/// Like [`calls`], for Kotlin's coroutines. Once a coroutine has been suspended, its stack trace lacks the callers, so
/// only the innermost call appears in every occurrence. To tell bugs apart without the callers, the first word of the
/// message is added, since that word is rarely variable data.
fn coroutine_calls(raised: &Raised<'_>, _has_own: bool) -> Vec<String> {
    // The frames beyond the dispatcher belong to whichever code happened to run the coroutine.
    let is_dispatch = |frame: &Frame<'_>| {
        is_of_coroutines(frame) && [".resumeWith", ".run"].iter().any(|name| frame.function.ends_with(name))
    };
    let mut inside = raised.frames.iter().take_while(|frame| !is_dispatch(frame));
    // In debug mode, synthetic frames mark where a coroutine was suspended.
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

/// Returns whether the exception is a timeout with a round limit, such as 1500 ms but not 1523 ms. Kotlin's
/// `withTimeout` fails on a timer thread, whose stack has no application frames. So only the limit tells one call site
/// from another. A limit that is not round was probably computed, and differs each time.
fn has_fixed_timeout(raised: &Raised<'_>) -> bool {
    let limit = raised.message.strip_prefix("Timed out waiting for ").and_then(|rest| rest.strip_suffix(" ms"));
    limit.is_some_and(|digits| digits.trim_end_matches('0').len() <= 2)
}

/// Returns whether a frame looks minified: the line is longer than people write, or the names are a minifier's.
fn is_minified(frame: &Frame<'_>) -> bool {
    let is_mangled = (1..=2).contains(&frame.function.rsplit('.').next().unwrap_or_default().len());
    let is_first_line = frame.line == "1";
    frame.column > 300
        || (frame.column > 100 && (is_mangled || is_first_line))
        || (frame.column > 0 && (frame.path.contains(".min.") || (is_mangled && is_first_line)))
}

/// Like [`calls`], for minified JavaScript. Each build renames files, functions and variables, so only the message and
/// the names of methods are stable.
fn minified_calls(raised: &Raised<'_>, has_own: bool) -> Vec<String> {
    // A variable name of up to three characters, as minifiers produce, in the places where JavaScript's error messages
    // name a variable.
    let mangled_word = regex!(r"(^|[ (\[]|(?:of|access|evaluating) ')[A-Za-z_$][A-Za-z0-9_$]{0,2}([.(\[\]']| is )");
    let message = mangled_word.replace_all(raised.message, "$1$2");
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

/// Returns an exception's message with the variable data masked.
fn masked(raised: &Raised<'_>) -> String {
    // The variable data is quoted text, and a single word after the last colon. An apostrophe within a word does not
    // count as a quote.
    let data = regex!(r#"\B'.*?'\B|"[^"]*"|: [^\sA-Z]\S*$"#);
    let unquoted = data.replace_all(raised.message, "");
    let quotes_code = QUOTING_CODE.contains(&short_kind(raised.kind));
    let mut masked = String::new();
    pattern::write(if quotes_code { raised.message } else { &unquoted }, &mut masked);
    masked
}

/// Describes a frame, leaving out what changes between the application's releases: the line number, the release
/// directory, a bundler's hash, and the numbers that compilers give to anonymous functions.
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
