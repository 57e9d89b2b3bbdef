//! Takes JSON apart without building a tree of values, which would need many times the memory of the text.
//!
//! A value is the slice of its text. The text must be valid JSON without lone surrogates. A value that is missing, or
//! has another type than was asked for, counts as empty.
use jiter::Jiter;

fn parser(json: &[u8]) -> Jiter<'_> {
    Jiter::new(json).with_allow_inf_nan()
}

/// Moves past the next value, and returns it.
fn next_value<'j>(parser: &mut Jiter<'j>, json: &'j [u8]) -> Option<&'j [u8]> {
    let peek = parser.peek().ok()?;
    let start = parser.current_index();
    parser.known_skip(peek).ok()?;
    Some(&json[start..parser.current_index()])
}

/// Returns the items of an array.
pub(crate) fn items(array: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut parser = parser(array);
    let mut has_next = matches!(parser.next_array(), Ok(Some(_)));
    std::iter::from_fn(move || {
        let item = if has_next { next_value(&mut parser, array) } else { None };
        has_next = item.is_some() && matches!(parser.array_step(), Ok(Some(_)));
        item
    })
}

/// Returns the keys and values of an object.
pub(crate) fn members(object: &[u8]) -> impl Iterator<Item = (String, &[u8])> {
    let mut parser = parser(object);
    let mut key = parser.next_object().ok().flatten().map(str::to_owned);
    std::iter::from_fn(move || {
        let member = (key.take()?, next_value(&mut parser, object)?);
        key = parser.next_key().ok().flatten().map(str::to_owned);
        Some(member)
    })
}

/// Returns an object's values for `keys`. A value is empty if it is missing or null.
pub(crate) fn pick<'j, const N: usize>(object: &'j [u8], keys: [&str; N]) -> [&'j [u8]; N] {
    let mut values: [&[u8]; N] = [&[]; N];
    for (key, value) in members(object).filter(|(_, value)| *value != b"null") {
        if let Some(place) = keys.iter().position(|wanted| *wanted == key) {
            values[place] = value;
        }
    }
    values
}

/// Returns the content of a string, and any other value as it is written.
pub(crate) fn text(value: &[u8]) -> String {
    serde_json::from_slice(value).unwrap_or_else(|_| String::from_utf8_lossy(value).into_owned())
}
