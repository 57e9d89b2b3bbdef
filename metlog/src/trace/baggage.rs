//! Parses and writes the W3C `baggage` header, whose key-value pairs travel with a trace from service to service:
//! `baggage: user=ann,region=eu;ttl=60` has two *members*, of which the second has a *property*. Jaeger's headers use
//! the same percent encoding.
use crate::text::hex;

/// The most members that are propagated.
const ITEMS_MAX: usize = 512;
/// The maximum total size of the propagated members.
const BYTES_MAX: usize = 8_192;

/// One baggage member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Item {
    pub(super) key: String,
    pub(super) value: String,
    /// The member's properties as they are written in a header, each as `;name` or `;name=value`.
    properties: String,
}

impl Item {
    #[cfg(test)]
    pub(super) fn new(key: String, value: String) -> Item {
        Item { key, value, properties: String::new() }
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.value.len() + self.properties.len()
    }
}

/// Adds the members of the `baggage` headers, skipping any that are malformed or exceed the limits.
pub(super) fn parse<'h>(headers: impl Iterator<Item = &'h str>, items: &mut Vec<Item>) {
    for member in headers.flat_map(|header| header.split(',')).take(ITEMS_MAX) {
        let (pair, properties) = member.split_once(';').unwrap_or((member, ""));
        if let Some((key, value)) = pair.split_once('=').filter(|(key, _)| is_token(key.trim())) {
            let properties = properties.split(';').filter_map(property).collect();
            push(Item { key: key.trim().to_owned(), value: decoded(value.trim()), properties }, items);
        }
    }
}

/// Normalizes a property; `None` if it is malformed.
fn property(text: &str) -> Option<String> {
    let (key, value) = match text.split_once('=') {
        Some((key, value)) => (key.trim(), Some(value.trim())),
        None => (text.trim(), None),
    };
    let value = value.map(|value| format!("={}", encoded(&decoded(value)))).unwrap_or_default();
    is_token(key).then(|| format!(";{key}{value}"))
}

/// Adds an item without properties, within the limits of [`push`].
pub(super) fn add(key: &str, value: &str, items: &mut Vec<Item>) {
    push(Item { key: key.to_owned(), value: value.to_owned(), properties: String::new() }, items);
}

/// Adds an item if it is within the limits. If the key is already present, the first value is kept.
fn push(item: Item, items: &mut Vec<Item>) {
    let bytes: usize = items.iter().map(Item::bytes).sum();
    let fits = items.len() < ITEMS_MAX && bytes + item.bytes() <= BYTES_MAX;
    if fits && !item.key.is_empty() && !items.iter().any(|known| known.key == item.key) {
        items.push(item);
    }
}

/// Formats the `baggage` header, with as many items as fit.
pub(super) fn write(items: &[Item]) -> String {
    let mut members = Vec::new();
    let mut bytes = 0;
    for item in items.iter().filter(|item| is_token(&item.key)) {
        let member = format!("{}={}{}", item.key, encoded(&item.value), item.properties);
        // Each member is counted with a comma. The last member has none, so the limit is one byte higher.
        bytes += member.len() + 1;
        if bytes > BYTES_MAX + 1 {
            break;
        }
        members.push(member);
    }
    members.join(",")
}

/// True for an HTTP token.
pub(super) fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

/// Decodes `%xx` escapes, replacing invalid UTF-8.
pub(super) fn decoded(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let digit = |byte: &u8| char::from(*byte).to_digit(16).unwrap_or_default();
        match (first, after) {
            (b'%', [high, low, after @ ..]) if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                bytes.push((digit(high) << 4 | digit(low)) as u8);
                rest = after;
            }
            _ => {
                bytes.push(*first);
                rest = after;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Percent-encodes all but letters, digits and `-._~`, like the other clients.
pub(super) fn encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push('%');
            encoded.push_str(&hex(&[byte]).to_ascii_uppercase());
        }
    }
    encoded
}
