//! Decodes Zipkin's v1 and v2 JSON. A span is v1 if it has `binaryAnnotations`, or annotations with endpoints. List
//! items that are not spans are refused individually.
//!
//! Each item is parsed as a `JsonSpan`, which has the fields of both versions, and is then converted to a `V1Span` or
//! to a v2 `Span`. Both of those types write themselves as rows. Rows and counts go to `out`: `out.reject(entry,
//! reason, count, bytes)` counts refused spans, where `entry` is the input's place in the journal and its time of
//! receipt, and `bytes` is the offending input.
use super::span::{Endpoint, Span, id};
use super::v1::{self, Annotation, BinaryAnnotation, V1Span};
use crate::cost::{ATTRIBUTE_BYTES, EVENT_BYTES, SPAN_BYTES, Scale, WORKING_BYTES, count_bytes};
use crate::metlog_json::{array_items, each_array_item, replace_surrogates};
use crate::{Decoded, Entry};
use metlog_model::span::SpanKind;
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use std::borrow::Cow;
use std::fmt;

/// Weighs a JSON array of spans, without its text. Nearly every span, annotation and tag follows a comma.
pub(super) fn weigh(list: &[u8], scale: &mut Scale<'_>) {
    let commas = |json| count_bytes(json, |byte| byte == b',');
    if !scale.is_exact {
        scale.cost.own += list.len() / 2;
        scale.doubt += (commas(list) + 1) * (SPAN_BYTES + WORKING_BYTES);
        return;
    }
    // Nothing of an invalid array is decoded.
    let _ = each_array_item(list, |span| {
        let objects = count_bytes(span, |byte| byte == b'{' || byte == b'[');
        let members = commas(span);
        // Commas in a tag's text, as in SQL, are no parts. A part has quotes or brackets.
        let parts = members.min(objects + count_bytes(span, |byte| byte == b'"') / 2);
        scale.add_item(SPAN_BYTES + objects * (EVENT_BYTES - ATTRIBUTE_BYTES) + parts * ATTRIBUTE_BYTES, parts);
        true
    });
}

/// Decodes a JSON array of spans.
pub(super) fn decode(list: &[u8], entry: Entry, out: &mut Decoded) {
    // JSON may escape half of a surrogate pair, which a Rust string cannot hold. `repaired` is a copy in which such
    // escapes are replaced, or `None` if there are none.
    let repaired = replace_surrogates(list);
    let Ok(items) = array_items(repaired.as_deref().unwrap_or(list)) else {
        return out.reject(entry, "zipkin_not_json", 1, list);
    };
    for item in items {
        if let Err(reason) = write(item, entry, out) {
            out.reject(entry, reason, 1, item);
        }
    }
}

/// Appends a span's rows, or returns the refusal reason for an invalid span or id. `item` is the span's JSON.
fn write(item: &[u8], entry: Entry, out: &mut Decoded) -> Result<(), &'static str> {
    let span = serde_json::from_slice::<JsonSpan<'_>>(item).map_err(|_| "zipkin_not_a_span")?;
    // An id that is present must be hexadecimal of the right length. The `parent_id` of a root span is all zeros.
    let trace_id = id(&span.trace_id.0).ok_or("zipkin_bad_trace_id")?;
    let span_id = id(&span.id.0).ok_or("zipkin_bad_span_id")?;
    let parent_id = match &*span.parent_id.0 {
        "" => [0; 8],
        digits => id(digits).ok_or("zipkin_bad_parent_id")?,
    };
    let is_v1 = !span.binary_annotations.is_empty() || span.annotations.iter().any(|event| event.endpoint.is_some());
    if is_v1 {
        let mut v1_span = V1Span { trace_id, id: span_id, parent_id, name: span.name.0, ..V1Span::default() };
        v1_span.timestamp = span.timestamp;
        v1_span.duration = span.duration;
        v1_span.debug = span.debug;
        v1_span.annotations = span.annotations.into_iter().map(JsonAnnotation::into_v1).collect();
        v1_span.binary_annotations = span.binary_annotations.into_iter().map(JsonBinary::into_v1).collect();
        v1::write(&v1_span, entry, out, item);
        return Ok(());
    }
    let v2_span = Span {
        trace_id,
        id: span_id,
        parent_id,
        name: span.name.0,
        kind: SpanKind::of_word(&span.kind.0).unwrap_or_default(),
        timestamp: span.timestamp,
        duration: span.duration,
        local: span.local_endpoint.map(JsonEndpoint::endpoint).unwrap_or_default(),
        remote: span.remote_endpoint.map(JsonEndpoint::endpoint).unwrap_or_default(),
        annotations: span.annotations.into_iter().map(|event| (event.timestamp, event.value.0)).collect(),
        tags: span.tags.0,
        debug: span.debug,
        shared: span.shared,
    };
    v2_span.write(entry, out, item);
    Ok(())
}

/// A span with the fields of both v1 and v2.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct JsonSpan<'a> {
    // `borrow` ties `'a` to the input for the whole struct, so one field of each struct states it.
    #[serde(borrow)]
    trace_id: Text<'a>,
    id: Text<'a>,
    parent_id: Text<'a>,
    name: Text<'a>,
    kind: Text<'a>,
    #[serde(deserialize_with = "number")]
    timestamp: u64,
    #[serde(deserialize_with = "number")]
    duration: u64,
    local_endpoint: Option<JsonEndpoint<'a>>,
    remote_endpoint: Option<JsonEndpoint<'a>>,
    #[serde(deserialize_with = "or_default")]
    annotations: Vec<JsonAnnotation<'a>>,
    #[serde(deserialize_with = "or_default")]
    binary_annotations: Vec<JsonBinary<'a>>,
    tags: Pairs<'a>,
    #[serde(deserialize_with = "or_default")]
    debug: bool,
    #[serde(deserialize_with = "or_default")]
    shared: bool,
}

/// The service and network address of one end of a call.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct JsonEndpoint<'a> {
    #[serde(borrow)]
    service_name: Text<'a>,
    ipv4: Text<'a>,
    ipv6: Text<'a>,
    #[serde(deserialize_with = "number")]
    port: u64,
}

impl<'a> JsonEndpoint<'a> {
    fn endpoint(self) -> Endpoint<'a> {
        let port = u16::try_from(self.port).unwrap_or(0);
        Endpoint { service: self.service_name.0, ipv4: self.ipv4.0, ipv6: self.ipv6.0, port }
    }
}

/// An event in a span. Only v1 gives an annotation an endpoint.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct JsonAnnotation<'a> {
    #[serde(deserialize_with = "number")]
    timestamp: u64,
    #[serde(borrow)]
    value: Text<'a>,
    endpoint: Option<JsonEndpoint<'a>>,
}

impl<'a> JsonAnnotation<'a> {
    fn into_v1(self) -> Annotation<'a> {
        Annotation {
            timestamp: self.timestamp,
            value: self.value.0,
            endpoint: self.endpoint.map(JsonEndpoint::endpoint),
        }
    }
}

/// A binary annotation, which is v1's form of a tag or of a peer's address.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct JsonBinary<'a> {
    #[serde(borrow)]
    key: Text<'a>,
    value: Text<'a>,
    endpoint: Option<JsonEndpoint<'a>>,
}

impl<'a> JsonBinary<'a> {
    fn into_v1(self) -> BinaryAnnotation<'a> {
        BinaryAnnotation { key: self.key.0, value: self.value.0, endpoint: self.endpoint.map(JsonEndpoint::endpoint) }
    }
}

/// Reads a number that is not negative. Null counts as 0, and a fraction is truncated.
fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let number = Option::<serde_json::Number>::deserialize(deserializer)?.unwrap_or_else(|| 0.into());
    if let Some(integer) = number.as_u64() {
        return Ok(integer);
    }
    // 1e19 is the largest power of ten that fits a `u64`.
    match number.as_f64() {
        Some(float) if (0.0..1e19).contains(&float) => Ok(float as u64),
        _ => Err(serde::de::Error::custom("a negative number")),
    }
}

/// A flag or a list that may be null.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// A string, borrowed if it has no escapes. Numbers, `true`, `false` and null are also read as strings.
#[derive(Debug, Default)]
struct Text<'a>(Cow<'a, str>);

impl<'de: 'a, 'a> Deserialize<'de> for Text<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Read;
        impl<'de> Visitor<'de> for Read {
            type Value = Text<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a text")
            }
            fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
                Ok(Text(Cow::Borrowed(text)))
            }
            fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
                Ok(Text(Cow::Owned(text.to_owned())))
            }
            fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
                Ok(Text(value.to_string().into()))
            }
            fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
                Ok(Text(number.to_string().into()))
            }
            fn visit_u64<E>(self, number: u64) -> Result<Self::Value, E> {
                Ok(Text(number.to_string().into()))
            }
            fn visit_f64<E>(self, number: f64) -> Result<Self::Value, E> {
                Ok(Text(number.to_string().into()))
            }
            fn visit_unit<E>(self) -> Result<Self::Value, E> {
                Ok(Text::default())
            }
        }
        deserializer.deserialize_any(Read)
    }
}

/// An object with string values, in order; keys may repeat.
#[derive(Debug, Default)]
struct Pairs<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'de: 'a, 'a> Deserialize<'de> for Pairs<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Read;
        impl<'de> Visitor<'de> for Read {
            type Value = Pairs<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of strings")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut pairs = Vec::new();
                while let Some(Text(key)) = map.next_key()? {
                    let Text(value) = map.next_value()?;
                    pairs.push((key, value));
                }
                Ok(Pairs(pairs))
            }
            fn visit_unit<E>(self) -> Result<Self::Value, E> {
                Ok(Pairs::default())
            }
        }
        deserializer.deserialize_any(Read)
    }
}
