//! Field values: strings, or numbers and booleans formatted as strings.
use crate::text::InlineText;
use std::borrow::Cow;
use std::fmt::Write;

/// Enough bytes for every number but an extreme float.
const NUMBER_BYTES_INLINE: usize = 40;

/// A field value. Converts from strings, integers, floats, `bool`, `char` and an `Option` of these, whose `None` gives
/// no field. Use `to_string()` for other types.
#[derive(Debug, Clone)]
pub struct Value<'a>(Repr<'a>);

#[derive(Debug, Clone)]
enum Repr<'a> {
    Text(Cow<'a, str>),
    Number(InlineText<NUMBER_BYTES_INLINE>),
    Absent,
}

impl Value<'_> {
    /// Returns the value as it is sent.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Repr::Text(text) => text,
            Repr::Number(text) => text.as_str(),
            Repr::Absent => "",
        }
    }

    #[inline]
    pub(crate) fn is_absent(&self) -> bool {
        matches!(self.0, Repr::Absent)
    }
}

impl Default for Value<'_> {
    fn default() -> Self {
        Value(Repr::Text(Cow::Borrowed("")))
    }
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Value<'a> {
        Value(Repr::Text(text.into()))
    }
}

impl<'a> From<&'a String> for Value<'a> {
    fn from(text: &'a String) -> Value<'a> {
        Value(Repr::Text(text.into()))
    }
}

impl From<String> for Value<'_> {
    fn from(text: String) -> Self {
        Value(Repr::Text(text.into()))
    }
}

impl<'a> From<Cow<'a, str>> for Value<'a> {
    fn from(text: Cow<'a, str>) -> Value<'a> {
        Value(Repr::Text(text))
    }
}

impl<'a, T: Into<Value<'a>>> From<Option<T>> for Value<'a> {
    fn from(value: Option<T>) -> Value<'a> {
        value.map_or(Value(Repr::Absent), Into::into)
    }
}

macro_rules! from_number {
    ($($number:ty),+) => {
        $(
            impl From<$number> for Value<'_> {
                fn from(number: $number) -> Self {
                    let mut text = InlineText::default();
                    let _ = write!(text, "{number}"); // an `InlineText` never fails
                    Value(Repr::Number(text))
                }
            }
        )+
    };
}

from_number!(i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize, f32, f64, bool, char);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values() {
        let values = [(-7).into(), u128::MAX.into(), 2.5.into(), true.into(), 'é'.into(), "text".into()];
        let texts = values.iter().map(Value::as_str);
        assert!(texts.eq(["-7", "340282366920938463463374607431768211455", "2.5", "true", "é", "text"]));
        assert_eq!(Value::from(f64::MAX).as_str().len(), 309);
    }

    /// Rust's fields are not nested, so it has only the vectors without containers.
    #[test]
    fn none_gives_no_field_as_in_the_shared_vectors() {
        use serde_json::Value as Json;

        let vectors = std::fs::read("../schemas/examples/client.values.json").unwrap();
        let vectors: Vec<Json> = serde_json::from_slice(&vectors).unwrap();
        let (destination, captured) = crate::Destination::capture();
        let client = crate::Client::new(crate::Config::default().destination(destination).statsd(false)).unwrap();
        let mut expected = Vec::new();
        for case in &vectors {
            let fields = case["fields"].as_object().unwrap();
            if fields.values().any(Json::is_object) {
                continue;
            }
            let mut message = client.message("");
            for (key, value) in fields {
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                message = message.field(key, (!value.is_null()).then_some(text));
            }
            message.send();
            expected.push(case["pairs"].clone());
        }

        drop(client);
        let pairs: Vec<Json> = captured.messages().iter().map(|message| serde_json::json!(*message.fields)).collect();
        assert_eq!(pairs, expected);
    }
}
