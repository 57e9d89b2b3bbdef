//! Applies privacy rules to a list of spans in JSON. Converting a span for the rules costs several times as much as
//! decoding it, so the spans that no rule can change stay in the list, and only the others are converted.
//!
//! The check reads the JSON itself, and passes only the members of v2 that it knows. So a span that stays has no text
//! that the rules have not seen.
use super::Zipkin;
use crate::{Redacted, Redactor};
use jiter::{Jiter, JiterError, Peek};
use metlog_model::privacy::TEXT_KEY;
use metlog_model::span::redact::TYPE;

/// The keys under which a row has the parts of a span's local and remote endpoint, and of any span.
const LOCAL_KEYS: [&str; 2] = ["host.ip", "zipkin.local"];
const REMOTE_KEYS: [&str; 4] = ["peer.service", "net.peer.ip", "net.peer.port", "zipkin.remote"];
const OTHER_KEYS: [&str; 4] = ["zipkin.timestamp", "zipkin.tags", "zipkin.debug", "zipkin.shared"];

/// The rules may change the span, or the check does not know its JSON.
struct MayChange;

impl From<JiterError> for MayChange {
    fn from(_: JiterError) -> MayChange {
        MayChange
    }
}

pub(super) fn redact(list: &[u8], rules: &dyn Redactor) -> Redacted {
    let may_cover_extras = OTHER_KEYS.iter().any(|key| rules.may_change_field(key, ""));
    let lists = if may_cover_extras { None } else { split(list, rules) };
    let Some(Lists { unchanged, others }) = lists else { return crate::spans::redact::<Zipkin>(list, rules) };

    let redacted = closed(others).map(|list| crate::spans::redact::<Zipkin>(&list, rules));
    Redacted { datagram: closed(unchanged), ..redacted.unwrap_or_default() }
}

/// The spans of a list, in two JSON arrays that lack their closing brackets. An array without spans has no bytes.
struct Lists {
    unchanged: Vec<u8>,
    others: Vec<u8>,
}

/// Checks each span of a list; `None` if the list is empty, or is not strictly JSON.
fn split(list: &[u8], rules: &dyn Redactor) -> Option<Lists> {
    let mut lists = Lists { unchanged: Vec::with_capacity(list.len()), others: Vec::new() };
    let mut rest = list.strip_prefix(b"[")?;
    let mut check = Check { json: Jiter::new(rest), rules, key: String::new() };
    loop {
        // The check also finds the end of a span that passes, so that only the others are read twice.
        check.json = Jiter::new(rest);
        let is_unchanged = check.span().is_ok();
        if !is_unchanged {
            check.json = Jiter::new(rest);
            check.json.next_skip().ok()?;
        }
        let (span, after) = rest.split_at(check.json.current_index());
        let to = if is_unchanged { &mut lists.unchanged } else { &mut lists.others };
        to.push(if to.is_empty() { b'[' } else { b',' });
        to.extend_from_slice(span);

        match after.trim_ascii() {
            [b',', later @ ..] => rest = later,
            b"]" => return Some(lists),
            _ => return None,
        }
    }
}

/// Completes one of the [`Lists`]; `None` if it has no spans.
fn closed(mut list: Vec<u8>) -> Option<Vec<u8>> {
    if list.is_empty() {
        return None;
    }
    list.push(b']');
    Some(list)
}

fn unchanged_if(condition: bool) -> Result<(), MayChange> {
    if condition { Ok(()) } else { Err(MayChange) }
}

/// Shows the parts of one span to the rules.
struct Check<'c> {
    json: Jiter<'c>,
    rules: &'c dyn Redactor,
    /// A reusable buffer for the key of a tag.
    key: String,
}

impl Check<'_> {
    fn span(&mut self) -> Result<(), MayChange> {
        let mut has_service = false;
        let mut member = self.json.next_object()?;
        while let Some(name) = member {
            match name {
                "traceId" | "id" | "parentId" => {
                    unchanged_if(self.json.next_str()?.bytes().all(|byte| byte.is_ascii_hexdigit()))?
                }
                "timestamp" | "duration" | "debug" | "shared" => self.number_or_flag()?,
                "name" | "kind" => self.text()?,
                "localEndpoint" => has_service = self.endpoint(&LOCAL_KEYS)?,
                "remoteEndpoint" => _ = self.endpoint(&REMOTE_KEYS)?,
                "annotations" => self.annotations()?,
                "tags" => self.tags()?,
                _ => return Err(MayChange),
            }
            member = self.json.next_key()?;
        }
        unchanged_if(has_service)
    }

    fn number_or_flag(&mut self) -> Result<(), MayChange> {
        let peek = self.json.peek()?;
        unchanged_if(peek.is_num() || peek == Peek::True || peek == Peek::False)?;
        Ok(self.json.known_skip(peek)?)
    }

    fn text(&mut self) -> Result<(), MayChange> {
        unchanged_if(!self.rules.may_change_field(TEXT_KEY, self.json.next_str()?))
    }

    /// Checks an endpoint whose parts a row has under these `keys`. Returns whether the endpoint names a service.
    fn endpoint(&mut self, keys: &[&str]) -> Result<bool, MayChange> {
        self.json.peek()?;
        let start = self.json.current_index();
        let mut has_service = false;
        let mut has_address = false;
        let mut member = self.json.next_object()?;
        while let Some(name) = member {
            let is_service = name == "serviceName";
            has_service |= is_service;
            has_address |= !is_service;
            match name {
                "serviceName" => {
                    let service = self.json.next_str()?;
                    let rules = self.rules;
                    unchanged_if(!rules.may_drop(TYPE, service) && !rules.may_change_field("service.name", service))?;
                }
                "ipv4" | "ipv6" => self.text()?,
                "port" => {
                    let digits = str::from_utf8(self.json.next_number_bytes()?).map_err(|_| MayChange)?;
                    unchanged_if(!self.rules.may_change_field(TEXT_KEY, digits))?;
                }
                _ => return Err(MayChange),
            }
            member = self.json.next_key()?;
        }

        // The last key is that of an extra with the endpoint's JSON. Of a local endpoint, only an address makes one.
        if let [attributes @ .., extra] = keys
            && (has_address || keys != LOCAL_KEYS)
        {
            let json = str::from_utf8(self.json.slice_to_current(start)).map_err(|_| MayChange)?;
            unchanged_if(!attributes.iter().any(|key| self.rules.may_change_field(key, "")))?;
            unchanged_if(!self.rules.may_change_field(extra, json))?;
        }
        Ok(has_service)
    }

    fn annotations(&mut self) -> Result<(), MayChange> {
        let mut item = self.json.next_array()?;
        while item.is_some() {
            let mut member = self.json.next_object()?;
            while let Some(name) = member {
                match name {
                    "timestamp" => self.number_or_flag()?,
                    "value" => self.text()?,
                    _ => return Err(MayChange),
                }
                member = self.json.next_key()?;
            }
            item = self.json.array_step()?;
        }
        Ok(())
    }

    fn tags(&mut self) -> Result<(), MayChange> {
        let mut member = self.json.next_object()?;
        while let Some(key) = member {
            key.clone_into(&mut self.key);
            unchanged_if(!self.rules.may_change_field(&self.key, self.json.next_str()?))?;
            member = self.json.next_key()?;
        }
        Ok(())
    }
}
