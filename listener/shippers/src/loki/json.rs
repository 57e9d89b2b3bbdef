//! Reads `{"streams": [{"stream": {LABELS}, "values": [[NANOSECONDS, LINE, {METADATA}]]}]}`.
//!
//! A *stream* is a set of labels with its *entries*, each of which is one log line. [`Push`] holds the labels of the
//! current stream and the metadata of the current entry, and adds each entry to the batch.
use super::{Labels, Push, Time};
use crate::batch::text_of_body;
use crate::{Batch, Error};
use jiter::{Jiter, JiterError, Peek};
use metlog_formats::metlog_json::without_lone_surrogates;

impl From<JiterError> for Error {
    fn from(error: JiterError) -> Error {
        Error::Unreadable(error.to_string())
    }
}

/// Adds the entries of a request in JSON.
///
/// # Errors
/// [`Error`].
pub fn read(body: &[u8], batch: &mut Batch<'_>) -> Result<(), Error> {
    let text = text_of_body(body);
    // The parser would refuse the escape of half a UTF-16 surrogate pair, such as `\ud83d`.
    let text = without_lone_surrogates(&text).map_or(text, Into::into);
    let mut jiter = Jiter::new(text.as_bytes());
    let mut push = Push::new(batch);
    let mut has_streams = false;
    // The parser lends each key only until its next call, so the key is compared at once.
    let mut next = jiter.next_object()?.map(|key| key == "streams");
    while let Some(is_streams) = next {
        if is_streams {
            elements(&mut jiter, |jiter| stream(jiter, &mut push))?;
        } else {
            jiter.next_skip()?;
        }
        has_streams |= is_streams;
        next = jiter.next_key()?.map(|key| key == "streams");
    }
    jiter.finish()?;
    if has_streams { Ok(()) } else { Err(Error::Unreadable("it has no `streams`".to_owned())) }
}

/// Calls `each` for every element of an array. Null counts as empty, because Go writes an empty list that way.
fn elements<'j>(jiter: &mut Jiter<'j>, mut each: impl FnMut(&mut Jiter<'j>) -> Result<(), Error>) -> Result<(), Error> {
    if jiter.peek()? == Peek::Null {
        return Ok(jiter.known_null()?);
    }
    let mut has_element = jiter.next_array()?.is_some();
    while has_element {
        each(jiter)?;
        has_element = jiter.array_step()?.is_some();
    }
    Ok(())
}

/// A key of a stream's object. The parser lends a key only until its next call, so the key is classified at once.
#[derive(Clone, Copy, PartialEq)]
enum StreamKey {
    Labels,
    Values,
    Other,
}

impl StreamKey {
    fn new(key: &str) -> StreamKey {
        match key {
            "stream" => StreamKey::Labels,
            "values" => StreamKey::Values,
            _ => StreamKey::Other,
        }
    }
}

/// Reads one stream. Values that precede the labels are skipped at first, and read once the labels are known.
fn stream(jiter: &mut Jiter<'_>, push: &mut Push<'_, '_>) -> Result<(), Error> {
    let mut has_labels = false;
    let mut has_values = false;
    let mut deferred_values = Vec::new();
    let mut line = String::new();
    push.labels.clear();
    let mut next = jiter.next_object()?.map(StreamKey::new);
    while let Some(key) = next {
        match key {
            StreamKey::Labels => labels(jiter, &mut push.labels)?,
            StreamKey::Values if has_labels => elements(jiter, |jiter| entry(jiter, push, &mut line))?,
            StreamKey::Values => {
                let start = jiter.current_index();
                jiter.next_skip()?;
                deferred_values.push(jiter.slice_to_current(start));
            }
            StreamKey::Other => jiter.next_skip()?,
        }
        has_labels |= key == StreamKey::Labels;
        has_values |= key == StreamKey::Values;
        next = jiter.next_key()?.map(StreamKey::new);
    }
    for values in deferred_values {
        elements(&mut Jiter::new(values), |jiter| entry(jiter, push, &mut line))?;
    }
    if has_values { Ok(()) } else { Err(Error::Unreadable("a stream has no `values`".to_owned())) }
}

/// Reads one entry. `line` is scratch space.
fn entry(jiter: &mut Jiter<'_>, push: &mut Push<'_, '_>, line: &mut String) -> Result<(), Error> {
    let wrong = || Error::Unreadable("an entry must be [timestamp, line] or [timestamp, line, metadata]".to_owned());
    // `next_array` and `array_step` move to the first and the next element, and return `None` at the closing bracket.
    jiter.next_array()?.ok_or_else(wrong)?;
    let time = Time::in_any_unit(text(jiter)?);
    jiter.array_step()?.ok_or_else(wrong)?;
    jiter.next_str()?.clone_into(line);
    push.metadata.clear();
    if jiter.array_step()?.is_some() {
        labels(jiter, &mut push.metadata)?;
        if jiter.array_step()?.is_some() {
            return Err(wrong());
        }
    }
    push.entry(time, line)
}

/// Adds the members of an object to `labels`. Null counts as an empty object.
fn labels(jiter: &mut Jiter<'_>, labels: &mut Labels) -> Result<(), Error> {
    if jiter.peek()? == Peek::Null {
        return Ok(jiter.known_null()?);
    }
    // Each key is copied into a reused buffer, because reading the value invalidates the key.
    let mut name = std::mem::take(&mut labels.name);
    let mut next = jiter.next_object()?;
    while let Some(key) = next {
        key.clone_into(&mut name);
        labels.push(&name, text(jiter)?);
        next = jiter.next_key()?;
    }
    labels.name = name;
    Ok(())
}

/// Reads a string, or any other value as its JSON text, because senders copy numbers into labels. Null gives "".
fn text<'j>(jiter: &'j mut Jiter<'_>) -> Result<&'j str, JiterError> {
    let peek = jiter.peek()?;
    let start = jiter.current_index();
    if peek == Peek::String {
        return jiter.known_str();
    }
    jiter.known_skip(peek)?;
    if peek == Peek::Null {
        return Ok("");
    }
    Ok(str::from_utf8(jiter.slice_to_current(start)).unwrap_or_default())
}
