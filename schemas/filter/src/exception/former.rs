//! Computes the name that earlier releases gave to an exception, such as `Timeout at app.py:17`.
//!
//! Those releases stored a user's decision about an exception, such as to ignore it, under this name. The rules here
//! must not change, even where they give a poor name, or the stored decisions would no longer be found.

const TYPE_FIELDS: [&str; 3] = ["exception.type", "err.type", "error.type"];
const STACK_FIELDS: [&str; 4] = ["exception.stacktrace", "err.stack", "error.stack", "error.stack_trace"];
/// Path fragments that mark a frame as a library's. Such frames make poor names, because many unrelated errors are
/// raised in the same library.
const LIBRARIES: [&str; 6] = ["site-packages", "dist-packages", "/lib/python", "node_modules", "node:", "java.base/"];

/// Returns the former name of a message's exception, or an empty string if these rules find no exception.
pub(super) fn name<'a>(payload: &str, fields: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut kind = None;
    let mut stack = None;
    for (key, value) in fields {
        kind = kind.or(TYPE_FIELDS.contains(&key).then_some(value));
        stack = stack.or(STACK_FIELDS.contains(&key).then_some(value));
    }
    describe(kind, stack.unwrap_or(payload))
}

fn describe(kind: Option<&str>, stack: &str) -> String {
    let raised = python(stack).or_else(|| java_or_javascript(stack));
    let Some(kind) = kind.or(raised.as_ref().map(|(kind, _)| *kind)) else { return String::new() };
    // Drop the module from a type such as `db.Timeout`. A stack trace includes the module but a field may not, and both
    // must give the same name.
    let kind = kind.rsplit('.').next().filter(|kind| !kind.is_empty()).unwrap_or("Exception");
    raised.map_or_else(|| kind.to_owned(), |(_, place)| format!("{kind} at {place}"))
}

/// Returns the type and place of a Python exception. Python prints the innermost frame last, followed by the type.
fn python(stack: &str) -> Option<(&str, String)> {
    let last = stack.rfind("\n  File \"")?;
    let kind = stack[last + 1..].lines().find(|line| !line.starts_with(' ')).and_then(|line| line.split(':').next());
    // Use only the last traceback. The earlier ones belong to the exception's causes.
    let own = &stack[stack[..last].rfind("Traceback (most").unwrap_or(0)..];
    let frames = own.lines().rev().filter_map(|line| {
        let (path, rest) = line.strip_prefix("  File \"")?.split_once("\", line ")?;
        Some((path, rest.split(',').next()?))
    });
    Some((kind.unwrap_or_default(), place(frames)?))
}

/// Returns the type and place of a Java or JavaScript exception. The type is printed first, followed by the innermost
/// frame: `at a.B.c(B.java:7)` or `at c (/a/b.js:7:12)`.
fn java_or_javascript(stack: &str) -> Option<(&str, String)> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let frames = stack.lines().filter(|line| line.starts_with([' ', '\t'])).filter_map(|line| {
        let frame = line.trim_start().strip_prefix("at ")?.trim_end_matches([')', '{', ' ']);
        let (path, number) = frame.rsplit_once(':').filter(|(_, number)| is_number(number))?;
        Some(path.rsplit_once(':').filter(|(_, number)| is_number(number)).unwrap_or((path, number)))
    });
    let place = place(frames)?;
    let mut words = stack.split([' ', '\n', ':']);
    let kind = words.find(|word| word.ends_with("Error") || (word.ends_with("Exception") && *word != "Exception"));
    Some((kind.unwrap_or_default(), place))
}

/// Returns the file and line of the innermost frame in application code. If all frames are in libraries, the innermost
/// of them is used. The directory is left out, since it differs between the application's releases.
fn place<'s>(mut frames: impl Iterator<Item = (&'s str, &'s str)>) -> Option<String> {
    let innermost = frames.next()?;
    let is_own = |(path, _): &(&str, &str)| !LIBRARIES.iter().any(|library| path.contains(library));
    let (path, line) = std::iter::once(innermost).chain(frames).find(is_own).unwrap_or(innermost);
    Some(format!("{}:{line}", path.rsplit(['/', '\\', '(']).next()?))
}

#[cfg(test)]
mod tests {
    use super::describe;

    #[test]
    fn names_the_type_and_the_innermost_frame_of_the_application() {
        let python = "Exception on /a [GET]\nTraceback (most recent call last):\n  File \"/srv/old.py\", line 1, in f\nKeyError: 1\n\n\
                      During handling of the above exception, another exception occurred:\n\nTraceback (most recent call last):\n  \
                      File \"/srv/v2/app.py\", line 17, in note\n    db.get()\n  \
                      File \"/venv/lib/python3.13/site-packages/db.py\", line 3, in get\n    raise Timeout\ndb.Timeout: after 30s";
        let node = "TypeError: x is 5:7\n    at parse (/srv/node_modules/a/a.js:1:2)\n    at file:///srv/app.mjs:12:9\n    at b (/srv/b.js:3:4)";
        let java = "Exception in thread \"main\" java.io.IOException: no\n\tat java.base/java.io.File.a(File.java:9)\n\tat a.B.c(B.java:7)";
        for (kind, stack, expected) in [
            (None, python, "Timeout at app.py:17"),
            (None, python.replace('\n', "\r\n").as_str(), "Timeout at app.py:17"),
            (Some("Slow"), python, "Slow at app.py:17"),
            (None, node, "TypeError at app.mjs:12"),
            (None, "Error: x\n    at a (node:net:4:2)", "Error at node:net:4"),
            (None, java, "IOException at B.java:7"),
            (Some("KeyError"), "no frames", "KeyError"),
            (None, "a TypeError came\n  at noon", ""),
        ] {
            assert_eq!(describe(kind, stack), expected, "{stack}");
        }
    }
}
