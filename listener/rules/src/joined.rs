//! Finds an exception or crash in the later lines of a message, so that a rule that drops the first line keeps it.
//!
//! A stack trace that another thread prints, or a shell's report of a crash, has no time or severity of its own. So the
//! parser joins it to whichever line came before, which may well be a health check:
//!
//! ```text
//! 12:00:01 INFO GET /health 200        a rule drops this line
//! java.lang.NullPointerException       the *failure* from here on is kept, as an error
//!     at shop.Cart.total(Cart.java:7)
//! ```
use metlog_filter::row::{Row, RowFilter};
use metlog_logs::parse::GUESSED_FIELD;
use metlog_logs::parse::unpacked::ORIGINAL_FIELD;
use metlog_model::wire::Severity;
use regex::Regex;
use std::sync::LazyLock;

/// Where OpenTelemetry keeps a stack trace, and queries look for one.
const STACK_FIELD: &str = "exception.stacktrace";

/// The first line of an exception or a panic. One example for each row of the pattern:
///
/// ```text
/// java.io.IOException: closed
/// Traceback (most recent call last):
/// Exception in thread "main"
/// panic: runtime error
/// cart.rb:7:in `total'
/// ```
static EXCEPTION: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r#"(?x)^(?:
            [\w.$:\\]*(?:Exception|Error|Throwable)(?::|$|\ [(\[])
            | (?:\ \ \+\ Exception\ Group\ )?Traceback\ \(most | \ \ File\ ".*",\ line\ \d
            | Exception\ in\ thread | Unhandled\ [eE]xception | Caused\ by: | Uncaught\ | \*\*\ \(
            | panic: | goroutine\ \d+\ \[ | thread\ '.*\ panicked\ at | (?i:stack\ (?:back)?trace):
            | \S+:\d+:in\ [`']
        )"#,
    )
});

/// A frame of a stack trace, which follows the line that names the exception. For example, after an indent:
/// `at shop.Cart.total(Cart.java:7)`, `from cart.rb:7:in total` or `#1 0x55d0`.
/// Without an indent: `#0 /app/cart.php(7)`.
static FRAME: LazyLock<Regex> = LazyLock::new(|| compile(r"^\s+(?:at \S.*[(:]|from \S+:\d+:in |#\d+ +0x)|^#\d+ \S"));

/// The messages that a runtime, the C library or a shell prints when a process dies.
static CRASH: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x)(?i:segmentation\ fault | segfault | core\ dumped | bus\ error | illegal\ instruction | out\ of\ memory
                | floating\ point\ exception | stack\ overflow | stack\ smashing | fatal\ (?:\w+\ )?error
                | assertion\ (?:.*\ )?failed | double\ free)
            | \b(?:Aborted|Killed|Abort\ trap|SIG(?:SEGV|ABRT|BUS|ILL|FPE|KILL|TRAP))\b
            | terminat(?:e\ called|ing\ (?:with|due\ to)\ uncaught) | Sanitizer: | ^(?:free|malloc|realloc)\(\):",
    )
});

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a constant pattern is valid")
}

/// True if the row's later lines have a failure that the filter would not select as a message of its own.
pub(super) fn has_spared_failure(row: &Row<'_>, filter: &RowFilter) -> bool {
    failure_in(row.payload).is_some_and(|payload| {
        !filter.matches(&Row { payload, severity: severity_of_rest(row, true), ..without_own_fields(row) })
    })
}

/// Cuts the row down to the failure in its later lines.
pub(super) fn keep_failure(row: &mut Row<'_>) {
    if let Some(failure) = failure_in(row.payload) {
        row.payload = failure;
        row.severity = severity_of_rest(row, true);
        forget_former_lines(row);
    }
}

/// The severity of a row's later lines: with a failure at least an error, and otherwise that of a line that states
/// none.
pub(super) fn severity_of_rest(row: &Row<'_>, has_failure: bool) -> Severity {
    match has_failure {
        false => Severity::default(),
        // As in syslog, a higher number is less severe.
        true if row.severity.number() > Severity::ERROR.number() => Severity::ERROR,
        true => row.severity,
    }
}

/// Removes the fields that repeat or count the lines which the payload had before some were dropped.
pub(super) fn forget_former_lines(row: &mut Row<'_>) {
    row.own.retain(|(key, _)| ![ORIGINAL_FIELD, GUESSED_FIELD].contains(key));
}

/// True if any of the lines, including the first, begins an exception or reports a crash.
pub(super) fn is_or_has_failure(lines: &str) -> bool {
    let mut all = lines.lines();
    all.next().is_some_and(begins_failure) || all.any(|line| FRAME.is_match(line) || begins_failure(line))
}

fn begins_failure(line: &str) -> bool {
    EXCEPTION.is_match(line.trim_ascii_end()) || CRASH.is_match(line)
}

/// The row without its own fields, which were parsed from the first line. The shared fields, such as the file's name,
/// stay, since they describe the failure too.
pub(super) fn without_own_fields<'a>(row: &Row<'a>) -> Row<'a> {
    Row { own: Vec::new(), ..row.clone() }
}

/// Gives the row a new payload, without losing the lines that were joined to the old one. If `text` was taken from the
/// end of a line, the payload keeps the lines after it. Otherwise a failure in those lines goes into a field.
pub(super) fn replace_payload<'a>(row: &mut Row<'a>, text: &'a str) {
    let former = std::mem::replace(&mut row.payload, text);
    // If `text` is a slice of the former payload, its address gives its offset there.
    let start = text.as_ptr().addr().checked_sub(former.as_ptr().addr());
    let after = start.and_then(|start| former.get(start + text.len()..));
    if let (Some(start), Some(after)) = (start, after)
        && after.trim_start_matches([' ', '\t', '\r']).starts_with('\n')
    {
        row.payload = &former[start..];
    } else if let Some(failure) = failure_in(former).filter(|failure| !text.contains(failure)) {
        row.own.push((STACK_FIELD, failure));
    }
}

/// The payload from the start of a failure on. `None` if no failure follows the first line, or the first line itself
/// begins an exception.
pub(super) fn failure_in(payload: &str) -> Option<&str> {
    let (first, mut rest) = payload.split_once('\n')?;
    if EXCEPTION.is_match(first.trim_ascii_end()) {
        return None;
    }
    // The text from the last unindented line on. If a stack frame follows, that line names the exception.
    let mut from_unindented = None;
    while !rest.is_empty() {
        let (line, after) = rest.split_once('\n').unwrap_or((rest, ""));
        if FRAME.is_match(line) {
            if from_unindented.is_some() {
                return from_unindented;
            }
        } else if begins_failure(line) {
            return Some(rest);
        } else if line.starts_with(|c: char| !c.is_whitespace()) {
            from_unindented = Some(rest);
        }
        rest = after;
    }
    None
}
