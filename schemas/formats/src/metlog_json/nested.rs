//! Applies privacy rules to JSON that a message holds as text. With `email` masked, `{"user": {"email": "a@b.org"}}`
//! becomes `{"user":{"email":"***"}}`.
//!
//! Such JSON text occurs in values that are too deep or too long to become fields (see the parent module), in payloads
//! and tokens that are objects or arrays, and in any string from a sender that is itself JSON. The output is compact,
//! with no unnecessary escapes.
//!
//! A value's *path* is the key of the field that holds the text, followed by the keys and indexes that lead to the
//! value, as in `body.users[0].email`. The rewriter copies the text value by value, and asks the rules about each path.
//! A `Peek` is the kind of the parser's next value.
use jiter::{Jiter, JiterError, Peek};
use serde_json::Value;

/// Maximum depth inspected.
pub const NESTED_DEPTH_MAX: usize = 128;
/// Maximum length in bytes of a value's path, which is scanned once per nested value.
pub const NESTED_PATH_BYTES_MAX: usize = 4_096;

/// An error for JSON text that cannot be inspected: deeper than [`NESTED_DEPTH_MAX`], or with paths longer than
/// [`NESTED_PATH_BYTES_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unreadable;

/// The privacy rules as the JSON rewriter sees them: which values to redact, and what to put in their place.
pub trait Taken {
    /// True if a value must be redacted; such a value is called *covered*.
    ///
    /// Take the field `body` with the text `{"user": {"email": "…"}}`. For the email address, `path` is
    /// `body.user.email`, `within` is `user.email`, and `name` is `email`. An array item has an empty `name`.
    fn covers(&self, path: &str, within: &str, name: &str) -> bool;

    /// The replacement for a covered value, or `None` to remove the value. `value` is a string's contents, or the raw
    /// JSON of any other value.
    fn put(&self, value: &str) -> Option<String>;

    /// Called with each key, each string's contents, and the raw text of every other scalar.
    fn inspect(&self, _text: &str) {}
}

/// Rewritten JSON text.
#[derive(Debug, PartialEq, Eq)]
pub struct Rewritten {
    /// Compact JSON.
    pub text: String,
    /// True if anything was redacted.
    pub is_changed: bool,
}

/// True if a string may be JSON with nested values.
pub fn may_nest(text: &str) -> bool {
    text.trim_ascii_start().starts_with(['{', '['])
}

/// Redacts the text of the field `key`; `None` if the text is not a JSON object or array.
///
/// # Errors
/// [`Unreadable`], if the JSON is too deep or its paths are too long.
pub fn rewritten(key: &str, text: &str, rules: &dyn Taken) -> Result<Option<Rewritten>, Unreadable> {
    if !may_nest(text) {
        return Ok(None);
    }
    // The parser refuses half a surrogate pair, so any such escape is first replaced by U+FFFD.
    let repaired = super::surrogates::replaced(text);
    let text = repaired.as_deref().unwrap_or(text);
    let jiter = Jiter::new(text.as_bytes()).with_allow_inf_nan();
    let mut rewriter = Rewriter { text, jiter, rules, out: String::new(), path: key.to_owned(), is_changed: false };
    match rewriter.document(key.len()) {
        Ok(()) => Ok(Some(Rewritten { text: rewriter.out, is_changed: rewriter.is_changed })),
        Err(Stop::NotJson) => Ok(None),
        Err(Stop::Unreadable) => Err(Unreadable),
    }
}

/// Why rewriting stopped early.
enum Stop {
    NotJson,
    Unreadable,
}

impl From<JiterError> for Stop {
    fn from(_: JiterError) -> Stop {
        Stop::NotJson
    }
}

/// Copies JSON from `jiter` to `out`, replacing or removing covered values.
struct Rewriter<'t> {
    text: &'t str,
    jiter: Jiter<'t>,
    rules: &'t dyn Taken,
    out: String,
    /// The current value's path.
    path: String,
    is_changed: bool,
}

/// The current value's position.
#[derive(Clone, Copy)]
struct Position {
    depth: usize,
    /// The length in bytes of the field's own key, with which every path starts.
    root: usize,
    /// True inside a redacted value, where no further matching is needed.
    is_redacted: bool,
}

impl Rewriter<'_> {
    /// Rewrites the whole text. `root` is the length of the field's key at the start of the path.
    fn document(&mut self, root: usize) -> Result<(), Stop> {
        let peek = self.jiter.peek()?;
        self.value(peek, Position { depth: 1, root, is_redacted: false })?;
        Ok(self.jiter.finish()?)
    }

    /// Copies the next value, whose kind is `peek`, to `out`. Covered values inside the value are redacted.
    fn value(&mut self, peek: Peek, position: Position) -> Result<(), Stop> {
        if position.depth > NESTED_DEPTH_MAX || self.path.len() > NESTED_PATH_BYTES_MAX {
            return Err(Stop::Unreadable);
        }
        match peek {
            Peek::Object => self.object(position)?,
            Peek::Array => self.array(position)?,
            Peek::String => {
                let string = self.jiter.known_str()?;
                self.rules.inspect(string);
                self.out.push_str(&Value::from(string).to_string());
            }
            _ => {
                let start = self.jiter.current_index();
                match peek {
                    Peek::True | Peek::False => self.jiter.known_bool(peek).map(drop)?,
                    Peek::Null => self.jiter.known_null()?,
                    _ => self.jiter.known_number_bytes(peek).map(drop)?,
                }
                let scalar = self.text.get(start..self.jiter.current_index()).ok_or(Stop::NotJson)?;
                self.rules.inspect(scalar);
                self.out.push_str(scalar);
            }
        }
        Ok(())
    }

    /// Copies an object. While a member is copied, `path` ends with `.key`.
    fn object(&mut self, position: Position) -> Result<(), Stop> {
        let length = self.path.len();
        self.out.push('{');
        let mut key = self.jiter.known_object()?.map(str::to_owned);
        while let Some(name) = key {
            self.rules.inspect(&name);
            self.path.push('.');
            let name_start = self.path.len();
            self.path.push_str(&name);
            let prefix = format!("{}:", Value::from(name));
            self.child(&prefix, name_start, position)?;
            self.path.truncate(length);
            key = self.jiter.next_key()?.map(str::to_owned);
        }
        self.out.push('}');
        Ok(())
    }

    /// Copies an array. While an item is copied, `path` ends with `[index]`.
    fn array(&mut self, position: Position) -> Result<(), Stop> {
        let length = self.path.len();
        self.out.push('[');
        let mut next = self.jiter.known_array()?;
        let mut index = 0usize;
        while next.is_some() {
            self.path.push_str(&format!("[{index}]"));
            // An item has no key, so its prefix and its name are empty.
            self.child("", self.path.len(), position)?;
            self.path.truncate(length);
            next = self.jiter.array_step()?;
            index += 1;
        }
        self.out.push(']');
        Ok(())
    }

    /// Rewrites an object's member or an array's item. `prefix` is the text that precedes the value, such as `"key":`,
    /// and `name_start` is the offset of the member's name in the path.
    fn child(&mut self, prefix: &str, name_start: usize, position: Position) -> Result<(), Stop> {
        let peek = self.jiter.peek()?;
        let start = self.jiter.current_index();
        let length_before = self.out.len();
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
        self.out.push_str(prefix);
        let path = self.path.as_str();
        let within = self.path[position.root..].trim_start_matches('.');
        let is_covered = !position.is_redacted && self.rules.covers(path, within, &path[name_start..]);
        let value_start = self.out.len();
        let is_redacted = position.is_redacted || is_covered;
        // A covered value is copied too, which moves the parser past the value. The copy is then replaced or removed.
        self.value(peek, Position { depth: position.depth + 1, is_redacted, ..position })?;
        if is_covered {
            self.is_changed = true;
            let raw = self.text.get(start..self.jiter.current_index()).ok_or(Stop::NotJson)?;
            let string = if peek == Peek::String { serde_json::from_str::<String>(raw).ok() } else { None };
            match self.rules.put(string.as_deref().unwrap_or(raw)) {
                Some(replacement) => self.out.replace_range(value_start.., &Value::from(replacement).to_string()),
                None => self.out.truncate(length_before),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Secret;

    impl Taken for Secret {
        fn covers(&self, path: &str, within: &str, name: &str) -> bool {
            assert!(path.ends_with(within) && path.ends_with(name));
            name == "email" || within == "list[1]"
        }
        fn put(&self, value: &str) -> Option<String> {
            (value != "gone").then(|| format!("<{}>", value.len()))
        }
    }

    fn check(text: &str, expected: Option<&str>) {
        let found = rewritten("k", text, &Secret).unwrap();
        assert_eq!(found.map(|found| found.text).as_deref(), expected, "{text}");
    }

    #[test]
    fn what_is_covered_is_replaced_or_left_out() {
        check(
            r#"{"a": 1, "email": "jo", "b": [true, null, -1.5e3]}"#,
            Some(r#"{"a":1,"email":"<2>","b":[true,null,-1.5e3]}"#),
        );
        check(r#"{"em\u0061il": "g\u006fne", "b": "\u0041\n\""}"#, Some(r#"{"b":"A\n\""}"#));
        check(r#"{"a": 1, "email": "gone"}"#, Some(r#"{"a":1}"#));
        check(r#"[{"x": {"email": {"of": ["jo"]}}}]"#, Some(r#"[{"x":{"email":"<14>"}}]"#));
        check(r#"{"list": [1, "gone", 3]}"#, Some(r#"{"list":[1,3]}"#));
        check("[NaN,{}, [ ]]", Some("[NaN,{},[]]"));
    }

    #[test]
    fn what_is_no_json_is_nothing() {
        for text in ["", "email", "[info] email", r#"{"email": "jo""#, r#"{"a":1} x"#, "{'a':1}", "\"email\""] {
            check(text, None);
        }
        let same = rewritten("k", r#"{"a":[1]}"#, &Secret).unwrap().unwrap();
        assert!(!same.is_changed && same.text == r#"{"a":[1]}"#);
    }

    /// Connection threads have 1 MiB of stack.
    #[test]
    fn the_deepest_text_needs_little_stack() {
        let deep = format!("{}0{}", r#"{"a":"#.repeat(NESTED_DEPTH_MAX - 1), "}".repeat(NESTED_DEPTH_MAX - 1));
        let thread = std::thread::Builder::new().stack_size(512 << 10);
        let rewritten = thread.spawn(move || rewritten("k", &deep, &Secret).map(|found| found.is_some()));
        assert_eq!(rewritten.unwrap().join().unwrap(), Ok(true));
    }

    #[test]
    fn what_is_too_deep_is_told() {
        let deep = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        assert!(rewritten("k", &deep(NESTED_DEPTH_MAX), &Secret).is_ok());
        assert_eq!(rewritten("k", &deep(NESTED_DEPTH_MAX + 1), &Secret), Err(Unreadable));
        assert_eq!(rewritten("k", &"[".repeat(1 << 20), &Secret), Err(Unreadable));
        let long = format!(r#"{{"{}":{{"a":1}}}}"#, "k".repeat(NESTED_PATH_BYTES_MAX));
        assert_eq!(rewritten("k", &long, &Secret), Err(Unreadable));
    }
}
