//! Renders the message templates of Serilog, in which `{Name}` stands for a property of the line.
//!
//! ```text
//! {"@mt":"{User} has {Ids}","User":"ann","Ids":[1,2]}   =>   ann has [1, 2]
//! ```
use crate::lines::LINE_BYTES_MAX;
use crate::record::{Fields, Record};
use std::borrow::Cow;

/// Limits the placeholders that are filled, because each one needs a search of the fields.
const PLACEHOLDERS_MAX: usize = 100;

/// Replaces the record's payload with its rendered template. Returns false if the record has no template.
pub(super) fn render(record: &mut Record) -> bool {
    let Record { fields, payload, .. } = record;
    // Serilog's compact format has the properties at the top level. Its other format has them under `Properties`.
    let (template, prefix) = if let Some(template) = fields.get("@mt") {
        (template, "")
    } else if let Some(template) = fields.get("MessageTemplate") {
        (template, "Properties.")
    } else {
        return false;
    };
    let mut rest = template;
    payload.clear();
    for _ in 0..PLACEHOLDERS_MAX {
        if payload.len() >= LINE_BYTES_MAX {
            break;
        }
        let Some(at) = rest.find(['{', '}']) else { break };
        payload.push_str(&rest[..at]);
        let (brace, after_brace) = rest[at..].split_at(1);
        if let Some(after) = after_brace.strip_prefix(brace) {
            // A doubled brace stands for itself.
            payload.push_str(brace);
            rest = after;
        } else if brace == "{"
            && let Some((value, after)) = placeholder(after_brace, fields, prefix)
        {
            payload.push_str(&value);
            rest = after;
        } else {
            payload.push_str(brace);
            rest = after_brace;
        }
    }
    payload.push_str(rest);
    true
}

/// Reads the rest of a placeholder such as `{@User:l}`, after its `{`. Returns the property's value and the text after
/// the placeholder, or `None` if the line has no such property.
fn placeholder<'f, 't>(text: &'t str, fields: &'f Fields, prefix: &str) -> Option<(Cow<'f, str>, &'t str)> {
    let (inside, after) = text.split_once('}')?;
    // `@` and `$` say how a value was captured. A format follows `:`, and an alignment follows `,`.
    let name = inside.trim_start_matches(['@', '$']).split([':', ',']).next()?;
    Some((property(fields, prefix, name)?, after))
}

/// The value of a property. An object or a list is reassembled from its flattened fields, such as `Ids[0]`.
fn property<'f>(fields: &'f Fields, prefix: &str, name: &str) -> Option<Cow<'f, str>> {
    // The fields whose keys begin with the name. `path` is the rest of a key: empty for a plain value, `[0]` for an
    // item of a list, and `.city` for a member of an object.
    let parts = fields.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.strip_prefix(name)?, value)));
    if let Some((_, value)) = parts.clone().find(|(path, _)| path.is_empty()) {
        return Some(value.into());
    }
    let parts = parts.filter(|(path, _)| path.starts_with(['.', '[']));
    let (first_path, _) = parts.clone().next()?;
    let (open, close) = if first_path.starts_with('[') { ('[', ']') } else { ('{', '}') };
    let members = Vec::from_iter(parts.map(|(path, value)| member(path, value)));
    Some(format!("{open}{}{close}", members.join(", ")).into())
}

/// Formats an item of a list as `value`, and a member of an object as `path: value`.
fn member(path: &str, value: &str) -> String {
    let is_item = path.ends_with(']') && !path.contains('.');
    if is_item { value.to_owned() } else { format!("{}: {value}", path.trim_start_matches('.')) }
}
