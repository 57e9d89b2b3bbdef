//! Parses one Metlog JSON message into a row, value by value.
//!
//! Nested values are *flattened* into fields: `{"user": {"id": 7}}` becomes `user.id = 7`. A *member* is an entry of
//! the message's `fields`, or a top-level key that has no column. If flattening a member would exceed the limits in the
//! parent module, the member is kept whole, as JSON text.
//!
//! The limits make a member's outcome one of three:
//!
//! ```text
//! member               condition                        what the row gets
//! "user": {"id": 7}    within the limits                the field user.id = 7
//! "user": {"id": 7}    over the budget when flattened   the field user = {"id": 7}
//! "user": {"id": 7}    the row has FIELDS_MAX fields    a part of the JSON text in the last field, REST
//! ```
//!
//! Most methods take a `Peek`, the kind of the value at which the lexer stands, and consume that value. `Text` names
//! one of the row's text columns.
use super::lexer::Lexer;
use super::{DEPTH_MAX, FIELDS_MAX, PATH_BYTES_MAX, REST, Refusal, timestamp};
use jiter::Peek;
use metlog_model::rows::{Row, Text};
use metlog_wire::Severity;
use std::fmt::Write;

/// A message being parsed.
pub(super) struct Reading<'t, 'b, 'r> {
    pub text: &'t str,
    pub lexer: Lexer<'t>,
    /// The current field's key.
    pub path: &'b mut String,
    /// A stack of the containers that `skip` is inside: true for an object, false for an array.
    pub open: &'b mut Vec<bool>,
    pub row: &'b mut Row<'r>,
    /// Members beyond [`FIELDS_MAX`], each as `"key":value,`.
    pub rest: &'b mut String,
    /// How many more bytes of keys and values the flattening of this message may produce.
    pub budget: usize,
    /// The size of the row's fields, by [`Row::field_bytes`], above which the current member is over the budget.
    pub bytes_max: usize,
    /// True if the current member is too large to flatten. The member is then read to its end and kept as text.
    pub is_over_budget: bool,
    /// How many members have the key `payload`. Only the last is in the row.
    pub payloads: usize,
    /// True if a null gives no field.
    pub skips_nulls: bool,
    /// True once a null has given no field.
    pub has_nulls: bool,
}

/// The top-level keys of a message that map to columns. `Other` is any other key.
#[derive(Clone, Copy)]
enum Key {
    Type,
    Timestamp,
    Logger,
    Severity,
    Payload,
    Fields,
    EnvVersion,
    Pid,
    Hostname,
    Tokens,
    Other,
}

fn key_of(key: &str) -> Key {
    match key {
        "type" => Key::Type,
        "timestamp" => Key::Timestamp,
        "logger" => Key::Logger,
        "severity" => Key::Severity,
        "payload" => Key::Payload,
        "fields" => Key::Fields,
        "env_version" => Key::EnvVersion,
        "metlog_pid" | "pid" => Key::Pid,
        "metlog_hostname" | "hostname" => Key::Hostname,
        "tokens" => Key::Tokens,
        _ => Key::Other,
    }
}

impl Reading<'_, '_, '_> {
    /// Parses the whole text, as described in the parent module.
    pub(super) fn message(&mut self) -> Result<(), Refusal> {
        match self.text.trim_ascii_start().bytes().next() {
            None => return Err(Refusal::Empty),
            Some(b'{') => (),
            Some(b'[' | b'"' | b'0'..=b'9' | b'-' | b't' | b'f' | b'n') => return Err(Refusal::NotAnObject),
            Some(_) => return Err(Refusal::NotJson),
        }
        // Peeking moves the lexer past any white space, to the `{`.
        self.lexer.peek()?;
        let mut has_type = false;
        let mut key = self.lexer.known_object()?;
        while let Some(name) = key {
            let known = key_of(name);
            if let Key::Other = known {
                self.path.clear();
                self.path.push_str(name);
            }
            let peek = self.lexer.peek()?;
            match known {
                Key::Type => has_type = peek != Peek::Null,
                Key::Payload => self.payloads += 1,
                _ => (),
            }
            self.column(known, peek)?;
            key = self.lexer.next_key()?;
        }
        self.lexer.finish()?;
        if !self.rest.is_empty() {
            // The last comma is removed, and the members become one object.
            self.rest.pop();
            self.rest.insert(0, '{');
            self.rest.push('}');
            self.row.field(REST, self.rest);
        }
        if has_type { Ok(()) } else { Err(Refusal::NoType) }
    }

    /// Reads the value of a top-level key.
    fn column(&mut self, key: Key, peek: Peek) -> Result<(), Refusal> {
        match key {
            Key::Type => self.string(Text::Type, peek, Refusal::BadType),
            Key::Logger => self.string(Text::Logger, peek, Refusal::BadLogger),
            Key::Hostname => self.string(Text::Hostname, peek, Refusal::BadHostname),
            Key::EnvVersion if peek.is_num() => self.verbatim(Text::EnvVersion, peek),
            Key::EnvVersion => self.string(Text::EnvVersion, peek, Refusal::BadEnvVersion),
            Key::Payload if peek == Peek::Null || peek == Peek::String => {
                self.string(Text::Payload, peek, Refusal::NotJson)
            }
            Key::Payload => self.verbatim(Text::Payload, peek),
            Key::Timestamp => self.timestamp(peek),
            Key::Severity => self.severity(peek),
            Key::Pid => self.pid(peek),
            Key::Tokens => self.tokens(peek),
            Key::Fields => self.fields(peek),
            Key::Other => {
                let is_fields_itself = false;
                self.add_member(peek, is_fields_itself)
            }
        }
    }

    /// Reads a string or null into a column. Any other value is refused with `refusal`.
    fn string(&mut self, column: Text, peek: Peek, refusal: Refusal) -> Result<(), Refusal> {
        match peek {
            Peek::String => self.row.text(column, self.lexer.known_str()?),
            Peek::Null => {
                self.lexer.known_null()?;
                self.row.text(column, "");
            }
            _ => return Err(refusal),
        }
        Ok(())
    }

    /// Copies the JSON text of any value into a column.
    fn verbatim(&mut self, column: Text, peek: Peek) -> Result<(), Refusal> {
        let start = self.lexer.current_index();
        self.skip(peek)?;
        self.row.text(column, self.text.get(start..self.lexer.current_index()).ok_or(Refusal::NotJson)?);
        Ok(())
    }

    fn timestamp(&mut self, peek: Peek) -> Result<(), Refusal> {
        self.row.timestamp = match peek {
            Peek::String => Some(timestamp::parse(self.lexer.known_str()?.as_bytes())?),
            Peek::Null => {
                self.lexer.known_null()?;
                None
            }
            _ => return Err(Refusal::BadTimestamp),
        };
        Ok(())
    }

    fn severity(&mut self, peek: Peek) -> Result<(), Refusal> {
        let number = match peek {
            Peek::String => self.lexer.known_str()?.trim_ascii().as_bytes(),
            Peek::Null => {
                self.row.severity = Severity::default();
                return Ok(self.lexer.known_null()?);
            }
            _ if peek.is_num() => self.lexer.known_number_bytes(peek)?,
            _ => return Err(Refusal::BadSeverity),
        };
        let &[digit @ b'0'..=b'7'] = number else {
            return Err(Refusal::BadSeverity);
        };
        self.row.severity = Severity::new(digit - b'0').ok_or(Refusal::BadSeverity)?;
        Ok(())
    }

    fn pid(&mut self, peek: Peek) -> Result<(), Refusal> {
        let number = match peek {
            Peek::String => self.lexer.known_str()?.trim_ascii().as_bytes(),
            Peek::Null => {
                self.row.pid = 0;
                return Ok(self.lexer.known_null()?);
            }
            _ if peek.is_num() => self.lexer.known_number_bytes(peek)?,
            _ => return Err(Refusal::BadPid),
        };
        let number = metlog_wire::short::utf8(number).ok().and_then(|number| number.parse().ok());
        self.row.pid = number.ok_or(Refusal::BadPid)?;
        Ok(())
    }

    /// Reads the value of `tokens`: an array of tokens, a single token, or null.
    fn tokens(&mut self, peek: Peek) -> Result<(), Refusal> {
        match peek {
            Peek::Null => Ok(self.lexer.known_null()?),
            Peek::Array => {
                let mut next = self.lexer.known_array()?;
                while let Some(peek) = next {
                    self.token(peek)?;
                    next = self.lexer.array_step()?;
                }
                Ok(())
            }
            _ => self.token(peek),
        }
    }

    /// Adds one token: a string's contents, or the JSON text of any other value.
    fn token(&mut self, peek: Peek) -> Result<(), Refusal> {
        if peek == Peek::String {
            self.row.token(self.lexer.known_str()?);
            return Ok(());
        }
        let start = self.lexer.current_index();
        self.skip(peek)?;
        self.row.token(self.text.get(start..self.lexer.current_index()).ok_or(Refusal::NotJson)?);
        Ok(())
    }

    /// Reads the value of `fields`, and records which of the row's fields came from there.
    fn fields(&mut self, peek: Peek) -> Result<(), Refusal> {
        self.path.clear();
        let from = self.row.field_count();
        let read = self.fields_value(peek);
        self.row.own_fields = from..self.row.field_count();
        read
    }

    /// Adds each entry of `fields` as a member. A `fields` that is not an object is one member, named `fields`.
    fn fields_value(&mut self, peek: Peek) -> Result<(), Refusal> {
        match peek {
            Peek::Null => Ok(self.lexer.known_null()?),
            Peek::Object => {
                let mut next = self.lexer.known_object()?;
                while let Some(key) = next {
                    self.path.push_str(key);
                    let peek = self.lexer.peek()?;
                    let is_fields_itself = false;
                    self.add_member(peek, is_fields_itself)?;
                    self.path.clear();
                    next = self.lexer.next_key()?;
                }
                Ok(())
            }
            _ => {
                self.path.push_str("fields");
                let is_fields_itself = true;
                self.add_member(peek, is_fields_itself)
            }
        }
    }

    /// Adds a member under the key in `path`: flattened if the limits allow, and otherwise as JSON text.
    /// `is_fields_itself` is true if the value is the message's whole `fields`, which then is not an object. An empty
    /// array yields no field in that case.
    fn add_member(&mut self, peek: Peek, is_fields_itself: bool) -> Result<(), Refusal> {
        let fields_before = self.row.field_count();
        let start = self.lexer.current_index();
        if fields_before >= FIELDS_MAX {
            // The row is full, so the member joins the others in `rest`.
            self.skip(peek)?;
            let value = self.text.get(start..self.lexer.current_index()).ok_or(Refusal::NotJson)?;
            let key = serde_json::Value::from(self.path.as_str());
            return write!(self.rest, "{key}:{value},").map_err(|_| Refusal::NotJson);
        }
        if !matches!(peek, Peek::Object | Peek::Array) {
            return self.flatten(peek, 1);
        }
        // The size of a flattened member is not known in advance. So the member is flattened on trial, and the state
        // that undoing the trial needs is saved first.
        let key_bytes = self.path.len();
        let bytes_before = self.row.field_bytes();
        self.bytes_max = bytes_before + self.budget;
        self.is_over_budget = false;
        if is_fields_itself && peek == Peek::Array {
            let first = self.lexer.known_array()?;
            self.flatten_array(first, 1)?;
        } else {
            self.flatten(peek, 1)?;
        }
        if self.check_budget() {
            // Undo the flattening, and keep the member's JSON text instead.
            self.row.truncate_fields(fields_before);
            self.path.truncate(key_bytes);
            let text = self.text.get(start..self.lexer.current_index()).ok_or(Refusal::NotJson)?;
            self.row.field(self.path, text);
        } else {
            self.budget -= self.row.field_bytes() - bytes_before;
        }
        Ok(())
    }

    /// Sets `is_over_budget` if the current member has produced too many bytes or fields, and returns that flag.
    fn check_budget(&mut self) -> bool {
        self.is_over_budget |= self.row.field_bytes() > self.bytes_max || self.row.field_count() > FIELDS_MAX;
        self.is_over_budget
    }

    /// Flattens a value inside a member. Once the member is too large, the value is only skipped, because `add_member`
    /// will keep the member as text.
    fn flatten_or_skip(&mut self, peek: Peek, depth: usize) -> Result<(), Refusal> {
        if self.check_budget() { self.skip(peek) } else { self.flatten(peek, depth) }
    }

    /// Adds the current value, flattened, under the key in `path`. `depth` is the value's nesting depth, which is 1 for
    /// a member. An object or array that is too deep, or whose key is too long, is added as JSON text.
    fn flatten(&mut self, peek: Peek, depth: usize) -> Result<(), Refusal> {
        let may_flatten = depth < DEPTH_MAX && self.path.len() <= PATH_BYTES_MAX;
        match peek {
            Peek::String => self.row.field(self.path, self.lexer.known_str()?),
            Peek::Null if self.skips_nulls => {
                self.has_nulls = true;
                self.lexer.known_null()?;
            }
            Peek::Object if may_flatten => {
                let length = self.path.len();
                let Some(key) = self.lexer.known_object()? else {
                    self.row.field(self.path, "{}");
                    return Ok(());
                };
                self.path.push('.');
                self.path.push_str(key);
                self.flatten_object(length + 1, depth + 1)?;
                self.path.truncate(length);
            }
            Peek::Array if may_flatten => match self.lexer.known_array()? {
                None => self.row.field(self.path, "[]"),
                first => self.flatten_array(first, depth + 1)?,
            },
            _ if peek.is_num() => {
                let number = self.lexer.known_number_bytes(peek)?;
                self.row.field(self.path, metlog_wire::short::utf8(number).map_err(|_| Refusal::NotUtf8)?);
            }
            _ => {
                let start = self.lexer.current_index();
                self.skip(peek)?;
                let text = self.text.get(start..self.lexer.current_index()).ok_or(Refusal::NotJson)?;
                self.row.field(self.path, text);
            }
        }
        Ok(())
    }

    /// Flattens the entries of an object. The first entry's key must already be in `path`, starting at `key_start`.
    fn flatten_object(&mut self, key_start: usize, depth: usize) -> Result<(), Refusal> {
        loop {
            let peek = self.lexer.peek()?;
            self.flatten_or_skip(peek, depth)?;
            self.path.truncate(key_start);
            let Some(key) = self.lexer.next_key()? else { return Ok(()) };
            self.path.push_str(key);
        }
    }

    /// Flattens the elements of an array, under the keys `path[0]`, `path[1]` and so on.
    fn flatten_array(&mut self, first: Option<Peek>, depth: usize) -> Result<(), Refusal> {
        let length = self.path.len();
        let mut next = first;
        let mut index = 0usize;
        while let Some(peek) = next {
            self.path.push('[');
            push_number(self.path, index);
            self.path.push(']');
            self.flatten_or_skip(peek, depth)?;
            self.path.truncate(length);
            next = self.lexer.array_step()?;
            index += 1;
        }
        Ok(())
    }

    /// Skips a value of any depth, without recursion.
    fn skip(&mut self, peek: Peek) -> Result<(), Refusal> {
        self.open.clear();
        // `None` means that a value has just ended, and the enclosing container continues.
        let mut value = Some(peek);
        loop {
            value = match value {
                Some(Peek::Object) => {
                    if self.lexer.known_object()?.is_some() {
                        let is_object = true;
                        self.open.push(is_object);
                        Some(self.lexer.peek()?)
                    } else {
                        None
                    }
                }
                Some(Peek::Array) => {
                    let first = self.lexer.known_array()?;
                    if first.is_some() {
                        let is_object = false;
                        self.open.push(is_object);
                    }
                    first
                }
                Some(peek) => {
                    self.skip_scalar(peek)?;
                    None
                }
                None => match self.open.last() {
                    Some(&is_object) => self.next_in_container(is_object)?,
                    None => return Ok(()),
                },
            };
        }
    }

    /// Moves to the next value of the innermost open container. At the container's end, closes it and returns `None`.
    #[inline]
    fn next_in_container(&mut self, is_object: bool) -> Result<Option<Peek>, Refusal> {
        let next = if is_object {
            let has_member = self.lexer.next_key()?.is_some();
            if has_member { Some(self.lexer.peek()?) } else { None }
        } else {
            self.lexer.array_step()?
        };
        if next.is_none() {
            self.open.pop();
        }
        Ok(next)
    }

    /// Skips a string, number, boolean or null.
    fn skip_scalar(&mut self, peek: Peek) -> Result<(), Refusal> {
        match peek {
            Peek::String => self.lexer.known_str().map(drop)?,
            Peek::True | Peek::False => self.lexer.known_bool(peek).map(drop)?,
            Peek::Null => self.lexer.known_null()?,
            _ => self.lexer.known_number_bytes(peek).map(drop)?,
        }
        Ok(())
    }
}

/// Appends a number in decimal. A single digit, the common case, needs no allocation.
fn push_number(text: &mut String, number: usize) {
    match number {
        0..=9 => text.push(char::from(b'0' + number as u8)),
        _ => text.push_str(&number.to_string()),
    }
}
