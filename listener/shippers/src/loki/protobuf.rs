//! Reads a request in protobuf, one entry at a time: decoded whole, a body of empty entries would grow fiftyfold.
//!
//! ```text
//! request { repeated stream = 1 }
//! stream  { string labels = 1; repeated entry = 2 }
//! entry   { google.protobuf.Timestamp time = 1; string line = 2; repeated label metadata = 3 }
//! label   { string name = 1; string value = 2 }
//! ```
//!
//! [`Push`] holds the labels of the current stream and the metadata of the current entry, and adds each entry to the
//! batch.
use super::{Push, Time, selector};
use crate::batch::text_of;
use crate::{Batch, Error};
use prost::encoding::{WireType, decode_key, decode_varint};
use std::ops::Range;

// The field numbers of the messages above.
const REQUEST_STREAM: u32 = 1;
const STREAM_ENTRY: u32 = 2;
const ENTRY_TIME: u32 = 1;
const ENTRY_LINE: u32 = 2;
const ENTRY_METADATA: u32 = 3;
const TIMESTAMP_SECONDS: u32 = 1;
const TIMESTAMP_NANOS: u32 = 2;

/// The range of values that are plausible only as seconds since 1970.
const SECONDS: Range<u64> = 100_000_000..10_000_000_000;

/// Adds the entries of a protobuf request that has already been decompressed.
///
/// # Errors
/// If the body is not a valid request or is too large, or if there is no memory for it.
pub fn read(body: &[u8], batch: &mut Batch<'_>) -> Result<(), Error> {
    let mut push = Push::new(batch);
    fields(body, |number, value| if number == REQUEST_STREAM { stream(value.bytes()?, &mut push) } else { Ok(()) })
}

/// Adds the entries of one stream. The labels are one string, such as `{app="cart"}`. Malformed labels are marked as
/// invalid, and do not fail the request.
fn stream(message: &[u8], push: &mut Push<'_, '_>) -> Result<(), Error> {
    push.labels.clear();
    // Read the labels in a first pass, because they may follow the entries.
    let [labels] = texts(message)?;
    if selector::read(&text_of(labels), &mut push.labels).is_none() {
        push.labels.is_invalid = true;
    }
    fields(message, |number, value| if number == STREAM_ENTRY { entry(value.bytes()?, push) } else { Ok(()) })
}

fn entry(message: &[u8], push: &mut Push<'_, '_>) -> Result<(), Error> {
    let mut time = Time::Missing;
    let mut line = &[][..];
    push.metadata.clear();
    fields(message, |number, value| {
        match number {
            ENTRY_TIME => time = timestamp(value.bytes()?)?,
            ENTRY_LINE => line = value.bytes()?,
            ENTRY_METADATA => {
                let [name, value] = texts(value.bytes()?)?;
                push.metadata.push(&text_of(name), &text_of(value));
            }
            _ => (),
        }
        Ok(())
    })?;
    push.entry(time, &text_of(line))
}

/// Reads a `google.protobuf.Timestamp`, and corrects a time that the sender gave in the wrong unit.
fn timestamp(message: &[u8]) -> Result<Time, Error> {
    let mut seconds = 0;
    let mut nanoseconds = 0;
    fields(message, |number, value| {
        match (number, value) {
            (TIMESTAMP_SECONDS, Value::Number(value)) => seconds = value,
            (TIMESTAMP_NANOS, Value::Number(value)) => nanoseconds = value,
            (TIMESTAMP_SECONDS | TIMESTAMP_NANOS, _) => return Err(invalid()),
            _ => (),
        }
        Ok(())
    })?;
    // A negative number is read as a huge unsigned one, and so is invalid.
    Ok(match seconds {
        _ if nanoseconds >= 1_000_000_000 => Time::Invalid,
        _ if SECONDS.contains(&seconds) => Time::At((seconds * 1_000_000 + nanoseconds / 1_000) as i64),
        // The sender used the wrong unit: a larger one instead of nanoseconds, or a smaller one instead of seconds.
        _ if seconds < SECONDS.start => Time::in_any_unit(&(seconds * 1_000_000_000 + nanoseconds).to_string()),
        _ => Time::in_any_unit(&seconds.to_string()),
    })
}

/// The string fields with the numbers 1 to `N`, in that order: for a label, `[name, value]`. A missing field is empty.
fn texts<const N: usize>(message: &[u8]) -> Result<[&[u8]; N], Error> {
    let mut texts = [&[][..]; N];
    fields(message, |number, value| {
        if let Some(text) = texts.get_mut(number as usize - 1) {
            *text = value.bytes()?;
        }
        Ok(())
    })?;
    Ok(texts)
}

/// The value of a protobuf field.
#[derive(Clone, Copy)]
enum Value<'m> {
    Number(u64),
    Bytes(&'m [u8]),
    /// A number of 32 or 64 bits, which no known field has.
    Fixed,
}

impl<'m> Value<'m> {
    fn bytes(self) -> Result<&'m [u8], Error> {
        if let Value::Bytes(bytes) = self { Ok(bytes) } else { Err(invalid()) }
    }
}

/// Calls `each` with the number and the value of every field in a message. Field numbers are at least 1.
fn fields<'m>(mut rest: &'m [u8], mut each: impl FnMut(u32, Value<'m>) -> Result<(), Error>) -> Result<(), Error> {
    while !rest.is_empty() {
        let (number, value) = field(&mut rest).ok_or_else(invalid)?;
        each(number, value)?;
    }
    Ok(())
}

/// Reads the next field, and advances `rest` past it. Returns `None` if the field is malformed.
fn field<'m>(rest: &mut &'m [u8]) -> Option<(u32, Value<'m>)> {
    let (number, kind) = decode_key(rest).ok()?;
    let value = match kind {
        WireType::Varint => Value::Number(decode_varint(rest).ok()?),
        WireType::LengthDelimited => {
            let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
            Value::Bytes(rest.split_off(..length)?)
        }
        WireType::SixtyFourBit | WireType::ThirtyTwoBit => {
            let length = if matches!(kind, WireType::SixtyFourBit) { size_of::<u64>() } else { size_of::<u32>() };
            *rest = rest.get(length..)?;
            Value::Fixed
        }
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    Some((number, value))
}

fn invalid() -> Error {
    Error::Unreadable("it is not a push request in protobuf".to_owned())
}
