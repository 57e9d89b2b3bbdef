//! Weighs an OTLP request: estimates the memory of its rows from its structure.
//!
//! Invalid protobuf ends only the message in which it occurs, so at least as much is weighed as a decoder reads.
//!
//! A resource and a scope are *common* to their items, and the three tables hold them differently:
//!
//! ```text
//! table      shared by the rows              repeated in each row
//! messages   the attributes of both          the names of service and host; all attributes if a key would occur twice
//! spans      the resource                    the service's name, the scope
//! metrics    a large resource                the host's name, the scope, a small resource
//! ```
use super::fields::{
    any_field, data_field, event_field, exponential_field, histogram_field, link_field, list_field, log_field,
    metric_field, number_field, pair_field, request_field, resource_field, resource_group_field, scope_field,
    scope_group_field, span_field, summary_field,
};
use super::nested::{flatten, flattened_bytes_max};
use super::proto::{Cursor, fields, values};
use super::value::{KEY_TAG, STRING_TAG, VALUE_TAG, attribute};
use super::{DEPTH_MAX, Signal, is_metric_data};
use crate::Revision;
use crate::cost::{
    ATTRIBUTE_BYTES, EVENT_BYTES, LINK_BYTES, MESSAGE_BYTES, POINT_BYTES, SPAN_BYTES, Scale, Terms, count_bytes,
    estimate,
};
use metlog_model::span::Value as AttributeValue;
use metlog_model::table::metrics::COPIED_RESOURCE_BYTES_MAX;
use std::borrow::Cow;
use std::collections::HashSet;
use std::hash::{BuildHasher, Hash, Hasher};

/// The most text that a number becomes.
const NUMBER_BYTES: usize = 24;
/// What a row may keep for each byte of an exponential histogram's buckets.
const BUCKET_BYTES: usize = 24;
/// The length of the prefix that the key of a common attribute gets, such as `resource.`.
const PREFIX_BYTES: usize = 10;
const RESOURCE_PREFIX: &str = "resource.";
const SCOPE_PREFIX: &str = "scope.";
/// Up to this many keys of a resource or scope are compared. More are assumed to have a repeated one.
const COMPARED_KEYS_MAX: usize = 1_024;
/// The size of an item as a value of its own, such as a `Message`, without its text.
const OWNED_ITEM_BYTES: usize = 1_024;
/// The size of an attribute as a value of its own, without its text.
const OWNED_ATTRIBUTE_BYTES: usize = 64;
/// The most memory that the description of a request may take.
pub(crate) const DESCRIPTION_BYTES_MAX: usize = 512 << 20;

/// Checks that a request's items take at most `bytes_max`, as separate values that each have their resource and scope.
pub(crate) fn check_copies(signal: Signal, request: &[u8], bytes_max: usize) -> Result<(), String> {
    let cost = estimate(signal.code(), std::iter::once(request), &Terms::new(bytes_max));
    let bytes = cost.items * OWNED_ITEM_BYTES + cost.repeated + cost.shared + cost.working;
    if bytes > bytes_max { Err(format!("its {} items would take {} MiB", cost.items, bytes >> 20)) } else { Ok(()) }
}

/// The memory of one span's own copy of the resource in a `ResourceSpans`.
pub(super) fn resource_copy_bytes(group: &[u8]) -> usize {
    Common::from_resource(Signal::Traces, group).copy_bytes()
}

/// The memory of one span's own copy of the scope in a `ScopeSpans`.
pub(super) fn scope_copy_bytes(group: &[u8]) -> usize {
    Common::from_scope(Signal::Traces, group).copy_bytes()
}

/// Weighs a request.
pub(crate) fn weigh(signal: Signal, request: &[u8], scale: &mut Scale<'_>) {
    scale.cost.own += request.len();
    // The hashes of the resources and scopes that the rows hold. A Collector's batch repeats them many times.
    let mut held = HashSet::new();
    for group in values(request, request_field::RESOURCES) {
        let mut resource = Common::from_resource(signal, group);
        if signal == Signal::Logs {
            resource.repeated += copied_resource_bytes(group, scale.copied_keys);
        }
        resource.hash = held.hasher().hash_one(if resource.is_split { group } else { resource.encoded });
        for scope_group in values(group, resource_group_field::SCOPES) {
            let mut scope = Common::from_scope(signal, scope_group);
            if signal == Signal::Logs && scale.copied_keys.iter().any(|key| key.starts_with(SCOPE_PREFIX)) {
                scope.repeated += scope.bytes;
            }
            scope.bytes += scale.constant_bytes();
            scale.work_on(resource.parts + scope.parts);
            let items_before = scale.cost.items;
            let items = values(scope_group, scope_group_field::ITEMS);
            let (held_hash, held_bytes) = match signal {
                Signal::Logs => {
                    add_records(items, &resource, &scope, scale);
                    (held.hasher().hash_one((resource.hash, scope.encoded)), resource.bytes + scope.bytes)
                }
                Signal::Traces => {
                    add_spans(items, &resource, &scope, scale);
                    (resource.hash, resource.bytes)
                }
                Signal::Metrics => {
                    items.for_each(|metric| add_metric(metric, &resource, &scope, &mut held, scale));
                    continue;
                }
            };
            // Shared text is held twice: in its column, and in the index that finds it again.
            if scale.cost.items > items_before && (scope.is_split || held.insert(held_hash)) {
                scale.cost.own += 2 * held_bytes;
            }
        }
        scale.work_on(resource.parts);
    }
}

/// The size of the attributes of a group's resource that rules copy into each log record, whole or in part.
fn copied_resource_bytes(group: &[u8], copied_keys: &[&str]) -> usize {
    let mut bytes = 0;
    for copied_key in copied_keys.iter().filter_map(|key| key.strip_prefix(RESOURCE_PREFIX)) {
        let resources = values(group, resource_group_field::RESOURCE);
        for pair in resources.flat_map(|resource| values(resource, resource_field::ATTRIBUTES)) {
            if copied_key.as_bytes().starts_with(split_pair(pair).0) {
                bytes += pair.len().max(attribute_bytes(pair));
            }
        }
    }
    bytes
}

/// The key of a `KeyValue`, and its `AnyValue` if that is a list or a map.
#[inline(always)]
fn split_pair(pair: &[u8]) -> (&[u8], Option<&[u8]>) {
    // Nearly every attribute is a short key and a short string.
    if let [KEY_TAG, length @ ..0x80, rest @ ..] = pair
        && let Some((key, [VALUE_TAG, ..0x80, STRING_TAG, length, text @ ..])) = rest.split_at_checked((*length).into())
        && text.len() == usize::from(*length)
        && usize::from(rest[key.len() + 1]) == text.len() + 2
    {
        return (key, None);
    }
    let (key, any) = key_and_value(pair);
    (key, is_nested(any).then_some(any))
}

#[inline]
fn key_and_value(pair: &[u8]) -> (&[u8], &[u8]) {
    let mut key = &pair[..0];
    let mut any = key;
    for (number, bytes) in fields(pair) {
        match number {
            pair_field::KEY => key = bytes,
            pair_field::VALUE => any = bytes,
            _ => (),
        }
    }
    (key, any)
}

#[inline]
fn is_nested(any: &[u8]) -> bool {
    fields(any).any(|(number, _)| matches!(number, any_field::LIST | any_field::MAP))
}

/// What a list or a map becomes.
#[derive(Default)]
struct Nested {
    /// The size of the value as JSON.
    text: usize,
    /// The size of the keys and texts of the scalars, if each becomes a field.
    flattened: usize,
    scalars: usize,
}

impl Nested {
    fn new(key: &[u8], any: &[u8]) -> Nested {
        let mut nested = Nested::default();
        nested.add(any, key.len(), DEPTH_MAX);
        nested.flattened = nested.flattened.min(flattened_bytes_max(key.len() + any.len()));
        nested
    }

    /// Adds a value whose flattened key has `path_bytes`, and that may have `depth` more levels.
    fn add(&mut self, any: &[u8], path_bytes: usize, depth: usize) {
        if depth == 0 || !is_nested(any) {
            let bytes = if any.first() == Some(&STRING_TAG) { json_bytes(any) } else { (3 * any.len()).max(4) };
            self.text += bytes + 1;
            self.flattened += path_bytes + bytes.min(any.len() + NUMBER_BYTES);
            self.scalars += 1;
            return;
        }
        for (number, members) in fields(any) {
            self.text += 3;
            for member in values(members, list_field::VALUES) {
                let (key, any) = if number == any_field::MAP { key_and_value(member) } else { (&b"[100]"[..], member) };
                if number == any_field::MAP {
                    self.text += json_bytes(key) + 3;
                }
                self.add(any, path_bytes + key.len() + 1, depth - 1);
            }
        }
    }
}

/// The size of a string in JSON, where a control character takes up to six bytes.
fn json_bytes(text: &[u8]) -> usize {
    let is_rare = |byte| byte < b' ' && byte != b'\n' && byte != b'\t';
    text.len() + count_bytes(text, |byte| matches!(byte, b'"' | b'\\' | b'\n' | b'\t')) + 5 * count_bytes(text, is_rare)
}

/// A resource or a scope, as the rows of one signal hold it.
#[derive(Default)]
struct Common<'a> {
    /// The message, which identifies the resource or scope unless it `is_split` into several messages.
    encoded: &'a [u8],
    is_split: bool,
    /// Identifies a resource within its request.
    hash: u64,
    /// The size of a copy, without `repeated`.
    bytes: usize,
    /// The size of what each row holds even if rows share the rest.
    repeated: usize,
    parts: usize,
    /// The keys of a log record's or a point's common fields, sorted and without their prefix.
    keys: Vec<Cow<'a, [u8]>>,
    /// True if two of those fields may have the same key.
    may_repeat_key: bool,
}

impl<'a> Common<'a> {
    fn from_resource(signal: Signal, group: &'a [u8]) -> Common<'a> {
        Common::new(signal, group, |common, number, pair| {
            if number == resource_field::ATTRIBUTES {
                common.add_attribute(signal, RESOURCE_PREFIX, pair);
            }
        })
    }

    fn from_scope(signal: Signal, group: &'a [u8]) -> Common<'a> {
        Common::new(signal, group, |common, number, bytes| match number {
            scope_field::NAME => common.add_field(signal, b"name", bytes.len() + PREFIX_BYTES),
            scope_field::VERSION => common.add_field(signal, b"version", bytes.len() + PREFIX_BYTES),
            scope_field::ATTRIBUTES => common.add_attribute(signal, SCOPE_PREFIX, bytes),
            _ => (),
        })
    }

    /// Reads the resource or the scope of a group, which both kinds of group have under the same field numbers.
    fn new(signal: Signal, group: &'a [u8], add: impl Fn(&mut Common<'a>, u32, &'a [u8])) -> Common<'a> {
        let mut common = Common::default();
        for (number, bytes) in fields(group) {
            if number == resource_group_field::RESOURCE {
                common.is_split |= !common.encoded.is_empty();
                common.encoded = bytes;
                fields(bytes).for_each(|(number, bytes)| add(&mut common, number, bytes));
            } else if number == resource_group_field::SCHEMA_URL && signal == Signal::Traces {
                common.repeated += bytes.len();
            }
        }
        common.keys.sort_unstable();
        common.may_repeat_key |= common.keys.windows(2).any(|pair| pair[0] == pair[1]);
        common
    }

    fn copy_bytes(&self) -> usize {
        self.bytes + self.repeated + self.parts * OWNED_ATTRIBUTE_BYTES
    }

    fn add_attribute(&mut self, signal: Signal, prefix: &str, pair: &'a [u8]) {
        let (key, nested) = split_pair(pair);
        let Some(any) = nested else {
            match (signal, key) {
                (Signal::Logs, b"service.name" | b"host.name") => {
                    self.repeated += pair.len();
                    return self.add_field(signal, key, 0);
                }
                // Any later `host.name` is an ordinary tag, as is one that is no string.
                (Signal::Metrics, b"host.name")
                    if self.repeated == 0
                        && matches!(attribute(pair), Ok((_, AttributeValue::Str(name))) if !name.is_empty()) =>
                {
                    self.repeated += pair.len();
                    return self.add_field(signal, key, 0);
                }
                (Signal::Traces, b"service.name") => self.repeated += pair.len(),
                // A span keeps a letter for the type of each attribute.
                (Signal::Traces, _) => self.repeated += 1,
                _ => (),
            }
            return self.add_field(signal, key, pair.len());
        };
        let nested = Nested::new(key, any);
        self.add_field(signal, key, key.len() + nested.text);
        if signal == Signal::Traces {
            // A span keeps the encoded value beside its text. The writer takes an index of that value for each row.
            self.bytes += any.len();
            self.repeated += ATTRIBUTE_BYTES;
        } else if signal == Signal::Logs && values(any, any_field::MAP).next().is_some() {
            self.bytes += nested.flattened + nested.scalars * (PREFIX_BYTES + ATTRIBUTE_BYTES);
            self.parts += nested.scalars;
            let path = format!("{prefix}{}", String::from_utf8_lossy(key));
            let mut add = |member: &str, _: &str| self.add_key(Cow::Owned(member.as_bytes()[prefix.len()..].to_vec()));
            // A decoder refuses all records of a malformed resource or scope.
            let _ = flatten(&path, any, &mut add);
        }
    }

    fn add_key(&mut self, key: Cow<'a, [u8]>) {
        if self.keys.len() < COMPARED_KEYS_MAX { self.keys.push(key) } else { self.may_repeat_key = true }
    }

    fn add_field(&mut self, signal: Signal, key: &'a [u8], bytes: usize) {
        self.bytes += bytes + ATTRIBUTE_BYTES;
        self.parts += 1;
        match signal {
            Signal::Logs => self.bytes += PREFIX_BYTES,
            // The second of a point's two attributes `k` becomes `k#2`, which the resource may have too.
            Signal::Metrics => self.may_repeat_key |= key.contains(&b'#'),
            Signal::Traces => return,
        }
        self.add_key(Cow::Borrowed(key));
    }

    /// True if a point's attribute with this key may change the key of one of the resource's tags, as from `k` to `k#2`.
    fn may_be_renamed_by(&self, key: &[u8]) -> bool {
        self.may_repeat_key
            || key.contains(&b'#')
            || self.keys.binary_search_by(|known| known.as_ref().cmp(key)).is_ok()
    }
}

fn add_records<'a>(
    records: impl Iterator<Item = &'a [u8]>,
    resource: &Common<'_>,
    scope: &Common<'_>,
    scale: &mut Scale<'_>,
) {
    for record in records {
        let mut bytes = MESSAGE_BYTES;
        let mut parts = 0;
        let mut may_repeat_key = resource.may_repeat_key || scope.may_repeat_key;
        let mut cursor = Cursor::new(record);
        while let Ok(Some((number, value))) = cursor.next() {
            let field = value.bytes().unwrap_or_default();
            match number {
                log_field::BODY if is_nested(field) => {
                    bytes += Nested::new(b"", field).text.saturating_sub(field.len())
                }
                log_field::ATTRIBUTES => {
                    let (key, nested) = split_pair(field);
                    parts += 1;
                    may_repeat_key |= may_be_common(key, nested.is_some(), scale.constants);
                    if let Some(any) = nested {
                        let nested = Nested::new(key, any);
                        bytes += (nested.text + nested.flattened).saturating_sub(any.len());
                        parts += nested.scalars;
                    }
                }
                // Each of these becomes a field, as often as the record has it. An id doubles in hexadecimal.
                log_field::TRACE_ID | log_field::SPAN_ID | log_field::FLAGS | log_field::DROPPED_ATTRIBUTES => {
                    bytes += field.len() + PREFIX_BYTES;
                    parts += 1;
                }
                _ => (),
            }
        }
        scale.add_item(bytes + parts * ATTRIBUTE_BYTES, parts);
        scale.cost.repeated += resource.repeated + scope.repeated;
        let copies = if may_repeat_key { &mut scale.cost.repeated } else { &mut scale.cost.shared };
        *copies += resource.bytes + scope.bytes;
    }
}

/// True if a log record's attribute may become a field whose key a common or a constant field has too.
#[inline]
fn may_be_common(key: &[u8], is_nested: bool, constants: &[(&str, &str)]) -> bool {
    let is_taken = |other: &[u8]| if is_nested { other.starts_with(key) } else { other == key };
    let is_below = |prefix: &[u8]| key.starts_with(prefix) || (is_nested && prefix.starts_with(key));
    is_below(RESOURCE_PREFIX.as_bytes())
        || is_below(SCOPE_PREFIX.as_bytes())
        || constants.iter().any(|(other, _)| is_taken(other.as_bytes()))
}

/// The size of an attribute of a span or a data point, beside its text on the wire.
#[inline(always)]
fn attribute_bytes(pair: &[u8]) -> usize {
    match split_pair(pair) {
        (_, None) => ATTRIBUTE_BYTES,
        (key, Some(any)) => ATTRIBUTE_BYTES + Nested::new(key, any).text,
    }
}

fn add_spans<'a>(
    spans: impl Iterator<Item = &'a [u8]>,
    resource: &Common<'_>,
    scope: &Common<'_>,
    scale: &mut Scale<'_>,
) {
    for span in spans {
        let mut bytes = SPAN_BYTES;
        let mut parts = 0;
        for (number, field) in fields(span) {
            let (part_bytes, attributes_field) = match number {
                span_field::ATTRIBUTES => (attribute_bytes(field), None),
                span_field::EVENTS => (EVENT_BYTES, Some(event_field::ATTRIBUTES)),
                span_field::LINKS => (LINK_BYTES + field.len(), Some(link_field::ATTRIBUTES)),
                _ => continue,
            };
            bytes += part_bytes;
            parts += 1;
            if let Some(attributes_field) = attributes_field {
                for pair in values(field, attributes_field) {
                    bytes += attribute_bytes(pair);
                    parts += 1;
                }
            }
        }
        scale.add_item(bytes, parts);
        scale.cost.repeated += resource.repeated + scope.repeated + scope.bytes;
        scale.cost.shared += resource.bytes;
    }
}

/// Weighs a metric's points. `held` has the hashes of the resources that rows share so far.
fn add_metric(
    metric: &[u8],
    resource: &Common<'_>,
    scope: &Common<'_>,
    held: &mut HashSet<u64>,
    scale: &mut Scale<'_>,
) {
    let is_name = |number| matches!(number, metric_field::NAME | metric_field::UNIT);
    let name_bytes: usize = fields(metric).filter(|(number, _)| is_name(*number)).map(|(_, name)| name.len()).sum();
    // The decoder remembers each metric that it rejects, even one without points.
    scale.cost.own += MESSAGE_BYTES;
    // The resource's size is an upper bound, so only its excess over a copied resource is sure to be shared.
    let excess = resource.bytes.saturating_sub(COPIED_RESOURCE_BYTES_MAX + resource.parts * ATTRIBUTE_BYTES);
    // The rows of earlier revisions do not record which tags are the resource's, and so share none.
    let shared = if scale.revision >= Revision::Third { excess } else { 0 };
    for (kind, data) in fields(metric).filter(|(number, _)| is_metric_data(*number)) {
        let attributes_field = match kind {
            metric_field::HISTOGRAM => histogram_field::ATTRIBUTES,
            metric_field::EXPONENTIAL_HISTOGRAM => exponential_field::ATTRIBUTES,
            metric_field::SUMMARY => summary_field::ATTRIBUTES,
            _ => number_field::ATTRIBUTES,
        };
        for point in values(data, data_field::POINTS) {
            let mut bytes = POINT_BYTES;
            let mut parts = resource.parts + scope.parts;
            for (number, field) in fields(point) {
                parts += 1;
                bytes += match (kind, number) {
                    _ if number == attributes_field => attribute_bytes(field),
                    (metric_field::HISTOGRAM, histogram_field::BUCKET_COUNTS | histogram_field::BOUNDS) => field.len(),
                    (metric_field::SUMMARY, summary_field::QUANTILES) => NUMBER_BYTES,
                    (
                        metric_field::EXPONENTIAL_HISTOGRAM,
                        exponential_field::POSITIVE | exponential_field::NEGATIVE,
                    ) => field.len() * BUCKET_BYTES,
                    _ => 0,
                };
            }
            scale.add_item(bytes, parts);
            // Points share a resource only if they rename its tags alike.
            if resource.bytes > COPIED_RESOURCE_BYTES_MAX {
                let mut hasher = held.hasher().build_hasher();
                hasher.write_u64(resource.hash);
                let keys = values(point, attributes_field).map(|pair| split_pair(pair).0);
                keys.filter(|key| resource.may_be_renamed_by(key)).for_each(|key| key.hash(&mut hasher));
                if held.insert(hasher.finish()) {
                    scale.cost.own += 2 * resource.bytes;
                }
            }
            scale.cost.shared += shared;
            scale.cost.repeated += resource.bytes - shared + resource.repeated;
            scale.cost.repeated += scope.bytes + scope.repeated + name_bytes;
        }
    }
}
