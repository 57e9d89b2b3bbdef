//! The series that a data point belongs to: its tags, and its identity by OpenTelemetry's data model.
//!
//! The identity is a byte string under which the listener stores a cumulative series' last total. The identity
//! distinguishes more than the tags do: points with `status=200` and with `status="200"` have the same tags, but belong
//! to different series. Such differences, which no tag shows, are called *details* here.
//!
//! An identity is a sequence of protobuf fields, in two parts:
//!
//! ```text
//! first part    name, kind, host name, tags, histogram bounds
//! second part   the scope's version and attributes, details
//! ```
//!
//! The first revision of the decoding rules (`Revision::First`) used only the first part. Saved state may still hold a
//! total under that shorter identity, so a series offers both.
//!
//! Each tag carries a `TagSource`: the tag's `Origin`, such as the point or the resource, and whether its key was
//! *numbered*, as in `key#2`, to make the key unique. `each(message, number, visit)` calls `visit` with every value of
//! one protobuf field.
use super::super::otlp::fields::{resource_field, resource_group_field, scope_field, scope_group_field};
use super::super::otlp::nested::text;
use super::super::otlp::proto::{Cursor, Malformed, put_bytes};
use super::super::otlp::{each, value};
use super::super::{Revision, SeriesId};
use super::point::{Point, PointKind};
use metlog_model::sent::{Origin, TagSource};
use metlog_model::span::Value;
use std::collections::{HashMap, HashSet};
use std::ops::Range;

/// The protobuf fields in which an identity is encoded. A tag's value has the number after its key's.
mod identity_field {
    pub(super) const NAME: u32 = 1;
    pub(crate) const KIND: u32 = 2;
    pub(crate) const HOSTNAME: u32 = 3;
    pub(crate) const TAG_KEY: u32 = 4;
    pub(crate) const BOUND: u32 = 6;
    pub(crate) const SCOPE_TAG_KEY: u32 = 7;
    pub(super) const DETAIL: u32 = 9;
}

/// The maximum bytes of a schema URL that go into an identity. The limit is needed because every point repeats the URL.
const SCHEMA_URL_BYTES_MAX: usize = 256;

/// What an attribute is taken to cost beside its key and value.
const ATTRIBUTE_BYTES: usize = 16;

/// The typical size of an identity without its resource, used as the initial capacity.
const IDENTITY_BYTES_USUAL: usize = 512;

type Tags = Vec<(String, String)>;

/// The part of a request that a detail comes from. Do not reorder the variants: state files hold hashes of their
/// numbers.
#[derive(Debug, Clone, Copy)]
enum DetailSource {
    Resource,
    Scope,
    Point,
}

/// A tag's key and value, and where the tag came from.
type Sourced = ((String, String), TagSource);

/// Pairs a tag with its origin. The key is not numbered yet.
fn sourced(tag: (String, String), origin: Origin) -> Sourced {
    (tag, TagSource { origin, is_numbered: false })
}

/// The tags and details of a resource or of a scope.
#[derive(Debug, Default)]
struct Attributes {
    /// The tags in an identity's first part: the resource's attributes, or the scope's name.
    tags: Vec<Sourced>,
    /// The details that distinguish series although no tag shows them: the schema URL, and each attribute's origin and
    /// type. Sorted.
    details: Vec<Vec<u8>>,
    /// The size in bytes of every tag that [`Attributes::count_tag`] has made.
    bytes: usize,
}

impl Attributes {
    /// Makes a tag, and adds the tag's size to `bytes`.
    fn count_tag(&mut self, key: String, value: String, origin: Origin) -> Sourced {
        self.bytes += key.len() + value.len();
        sourced((key, value), origin)
    }

    /// Adds the schema URL in `field` of `message` as a detail, with the type letter `u`; see [`detail`].
    fn add_schema_url(&mut self, source: DetailSource, message: &[u8], field: u32) {
        let mut url: &[u8] = &[];
        // No row shows the URL, so an invalid URL is no reason to reject a point.
        let _ = each(message, field, |found| {
            url = found;
            Ok(())
        });
        self.details.push([&[source as u8, b'u'], &url[..url.len().min(SCHEMA_URL_BYTES_MAX)]].concat());
    }
}

/// What the points of a resource share.
#[derive(Debug, Default)]
pub(super) struct Resource {
    pub hostname: String,
    attributes: Attributes,
}

impl Resource {
    /// Reads the resource of a `ResourceMetrics`.
    pub(super) fn read(resource_metrics: &[u8]) -> Result<Resource, Malformed> {
        let mut resource = Resource::default();
        each(resource_metrics, resource_group_field::RESOURCE, |encoded| {
            each(encoded, resource_field::ATTRIBUTES, |pair| resource.add_attribute(pair))
        })?;
        resource.attributes.add_schema_url(DetailSource::Resource, resource_metrics, resource_group_field::SCHEMA_URL);
        resource.attributes.details.sort_unstable();
        Ok(resource)
    }

    /// Adds an attribute as a tag, except that `host.name` becomes the host name.
    fn add_attribute(&mut self, pair: &[u8]) -> Result<(), Malformed> {
        match value::attribute(pair)? {
            ("host.name", Value::Str(name)) if self.hostname.is_empty() => self.hostname = name.to_owned(),
            (key, value) => {
                self.attributes.details.push(detail(DetailSource::Resource, key, value));
                let tag = self.attributes.count_tag(key.to_owned(), text(value)?, Origin::Resource);
                self.attributes.tags.push(tag);
            }
        }
        Ok(())
    }
}

/// What the points of a resource and scope share. The resource is borrowed, since it may have very many scopes.
#[derive(Debug)]
pub(super) struct Shared<'r> {
    pub resource: &'r Resource,
    scope: Attributes,
    /// The scope's version and attributes, sorted. They are in an identity's second part.
    scope_tags: Vec<Sourced>,
}

impl<'r> Shared<'r> {
    /// Reads the scope of a `ScopeMetrics`.
    pub(super) fn read(
        resource: &'r Resource,
        scope_metrics: &[u8],
        revision: Revision,
    ) -> Result<Shared<'r>, Malformed> {
        let mut shared = Shared { resource, scope: Attributes::default(), scope_tags: Vec::new() };
        each(scope_metrics, scope_group_field::SCOPE, |scope| shared.add_name(scope))?;
        // The first revision identifies a scope by its name alone, without its version, attributes and schema URL.
        if revision != Revision::First {
            shared.scope.add_schema_url(DetailSource::Scope, scope_metrics, scope_group_field::SCHEMA_URL);
            each(scope_metrics, scope_group_field::SCOPE, |scope| shared.add_version_and_attributes(scope))?;
            shared.scope_tags.sort();
            shared.scope.details.sort();
        }
        Ok(shared)
    }

    /// The size of the tags' keys and values, of which each point gets a copy.
    pub(crate) fn tag_bytes(&self) -> usize {
        self.resource.attributes.bytes + self.scope.bytes
    }

    /// What else each point copies: the host name, and [`ATTRIBUTE_BYTES`] for each attribute, even an empty one.
    pub(super) fn other_bytes(&self) -> usize {
        let attributes = self.resource.attributes.details.len() + self.scope.details.len();
        self.resource.hostname.len() + ATTRIBUTE_BYTES * attributes
    }

    /// Adds the name of an `InstrumentationScope`.
    fn add_name(&mut self, scope: &[u8]) -> Result<(), Malformed> {
        each(scope, scope_field::NAME, |name| {
            if let Some(tag) = self.scope_tag("name", name)? {
                self.scope.tags.push(tag);
            }
            Ok(())
        })
    }

    /// Adds the version and the attributes of an `InstrumentationScope`.
    fn add_version_and_attributes(&mut self, scope: &[u8]) -> Result<(), Malformed> {
        each(scope, scope_field::VERSION, |version| {
            if let Some(tag) = self.scope_tag("version", version)? {
                self.scope_tags.push(tag);
            }
            Ok(())
        })?;
        each(scope, scope_field::ATTRIBUTES, |pair| {
            let (key, value) = value::attribute(pair)?;
            self.scope.details.push(detail(DetailSource::Scope, key, value));
            let tag = self.scope.count_tag(format!("otel.scope.{key}"), text(value)?, Origin::Scope);
            self.scope_tags.push(tag);
            Ok(())
        })
    }

    /// The tag `otel.scope.<key>`; `None` if the value is empty.
    fn scope_tag(&mut self, key: &str, value: &[u8]) -> Result<Option<Sourced>, Malformed> {
        let value = std::str::from_utf8(value).map_err(|_| Malformed)?;
        if value.is_empty() {
            return Ok(None);
        }
        Ok(Some(self.scope.count_tag(format!("otel.scope.{key}"), value.to_owned(), Origin::Scope)))
    }
}

/// A point's series.
#[derive(Debug)]
pub(super) struct Series {
    /// The tags, sorted, with unique keys.
    pub tags: Tags,
    /// The source of each tag, in the same order.
    pub sources: Vec<TagSource>,
    identity: Vec<u8>,
    /// The length of the prefix of `identity` that `Revision::First` used as the whole identity.
    first_revision_bytes: usize,
    /// The end of the name's field in `identity`.
    name_end: usize,
    /// Where the point's own attributes are, in the order of the tags. `None` if a key was numbered.
    places: Option<Vec<Place>>,
    kind: PointKind,
    bounds: Vec<f64>,
    /// The buffer in which the next identity is written.
    spare: Vec<u8>,
}

/// Where a [`Series`] has one of the point's own attributes.
#[derive(Debug)]
struct Place {
    /// The indexes among the point's attributes, and among the tags.
    attribute: usize,
    tag: usize,
    /// See [`type_letter`].
    letter: u8,
    /// The value's field in the identity.
    field: Range<usize>,
}

impl Series {
    /// Builds a point's tags and identity. If keys collide, the point's own tag keeps its name, and the others get a
    /// suffix.
    pub(super) fn new(
        name: &str,
        unit: &str,
        kind: PointKind,
        shared: &Shared<'_>,
        point: &Point<'_>,
    ) -> Result<Series, Malformed> {
        let resource = &shared.resource.attributes;
        let shared_tags = resource.tags.len() + shared.scope.tags.len() + shared.scope_tags.len();
        // The point's own tags come first, because the first of several equal keys keeps its name.
        let mut tags = Vec::with_capacity(point.attributes.len() + shared_tags + 1);
        let mut point_details = Vec::new();
        let mut own_keys = Vec::with_capacity(point.attributes.len());
        for pair in &point.attributes {
            let (key, value) = value::attribute(pair)?;
            own_keys.push((key, own_keys.len(), type_letter(value)));
            point_details.push(detail(DetailSource::Point, key, value));
            let origin = if matches!(value, Value::Str(_)) { Origin::Point } else { Origin::TypedPoint };
            tags.push(sourced((key.to_owned(), text(value)?), origin));
        }
        tags.extend_from_slice(&resource.tags);
        tags.extend_from_slice(&shared.scope.tags);
        if !unit.is_empty() {
            tags.push(sourced(("unit".to_owned(), unit.to_owned()), Origin::Unit));
        }
        number_and_sort(&mut tags);

        // The listener's saved state holds hashes of these bytes, so the layout must not change.
        let mut identity = Vec::with_capacity(IDENTITY_BYTES_USUAL + 2 * shared.tag_bytes());
        put_bytes(identity_field::NAME, name.as_bytes(), &mut identity);
        let name_end = identity.len();
        put_bytes(identity_field::KIND, &[kind as u8], &mut identity);
        put_bytes(identity_field::HOSTNAME, shared.resource.hostname.as_bytes(), &mut identity);
        let mut own_fields = Vec::with_capacity(own_keys.len());
        put_tags(identity_field::TAG_KEY, &tags, &mut identity, &mut own_fields);
        for bound in &point.bounds {
            put_bytes(identity_field::BOUND, &bound.to_le_bytes(), &mut identity);
        }
        let first_revision_bytes = identity.len();
        // The scope's version and attributes join the tags only now, so that they do not change the first part.
        if !shared.scope_tags.is_empty() {
            put_tags(identity_field::SCOPE_TAG_KEY, &shared.scope_tags, &mut identity, &mut own_fields);
            tags.extend_from_slice(&shared.scope_tags);
            number_and_sort(&mut tags);
        }
        // A detail starts with its source, so the details of the resource, the scope and the point are sorted in that
        // order.
        point_details.sort_unstable();
        for detail in resource.details.iter().chain(&shared.scope.details).chain(&point_details) {
            put_bytes(identity_field::DETAIL, detail, &mut identity);
        }

        let (tags, sources): (Tags, Vec<TagSource>) = tags.into_iter().unzip();
        own_keys.sort_unstable();
        let own_tags = (0..tags.len()).filter(|tag| is_own(sources[*tag]));
        let places = own_keys.into_iter().zip(own_tags).zip(own_fields);
        let places = places.map(|(((_, attribute, letter), tag), field)| Place { attribute, tag, letter, field });
        let places = sources.iter().all(|source| !source.is_numbered).then(|| places.collect());
        let bounds = point.bounds.clone();
        Ok(Series { tags, sources, identity, first_revision_bytes, name_end, places, kind, bounds, spare: Vec::new() })
    }

    /// Turns this into the series of another point of the same resource and scope, if the two differ only in the name
    /// and in the values of their own attributes. That is usual for neighbours, and needs no sorting or allocation.
    pub(super) fn reuse(mut self, name: &str, unit: &str, kind: PointKind, point: &Point<'_>) -> Option<Series> {
        let places = self.places.as_mut()?;
        let unit_at = self.sources.iter().position(|source| source.origin == Origin::Unit);
        let has_same_unit = unit_at.map_or(unit.is_empty(), |at| self.tags[at].1 == unit);
        let bits = |bound: &f64| bound.to_bits();
        let has_same_bounds = self.bounds.iter().map(bits).eq(point.bounds.iter().map(bits));
        if kind != self.kind || places.len() != point.attributes.len() || !has_same_unit || !has_same_bounds {
            return None;
        }

        // The identity is copied, except for the name and the values. `copied` is the end of what has been handled.
        let identity = &mut self.spare;
        identity.clear();
        put_bytes(identity_field::NAME, name.as_bytes(), identity);
        let mut copied = self.name_end;
        self.name_end = identity.len();
        for place in places {
            let (key, value) = value::attribute(point.attributes[place.attribute]).ok()?;
            let (known_key, tag) = &mut self.tags[place.tag];
            if key != known_key || type_letter(value) != place.letter {
                return None;
            }
            match value {
                Value::Str(value) => value.clone_into(tag),
                value => *tag = text(value).ok()?,
            }
            identity.extend_from_slice(&self.identity[copied..place.field.start]);
            copied = place.field.end;
            let start = identity.len();
            put_bytes(identity_field::TAG_KEY + 1, tag.as_bytes(), identity);
            place.field = start..identity.len();
        }
        self.first_revision_bytes = identity.len() + (self.first_revision_bytes - copied);
        identity.extend_from_slice(&self.identity[copied..]);
        std::mem::swap(&mut self.identity, &mut self.spare);
        Some(self)
    }

    /// The whole identity and its first part, under which the listener looks up the series' last total.
    pub(super) fn id(&self) -> SeriesId<'_> {
        SeriesId { bytes: &self.identity, first_revision: &self.identity[..self.first_revision_bytes] }
    }
}

impl SeriesId<'_> {
    /// True if the series may be another program's total, which goes on when its reporter restarts with a new start
    /// time. That holds for a receiver of the Collector, and for a sender that is no SDK and names a fixed instance.
    pub fn may_be_relayed(&self) -> bool {
        let is_receiver = |scope: &str| scope.starts_with("otelcol/") || scope.contains("/receiver/");
        let names_instance = self.tag("service.instance.id").is_some();
        self.tag("otel.scope.name").is_some_and(is_receiver)
            || (names_instance && self.tag("telemetry.sdk.name").is_none())
    }

    /// The value of a tag in the identity's first part.
    fn tag(&self, key: &str) -> Option<&str> {
        let mut cursor = Cursor::new(self.bytes);
        while let Some((number, field)) = cursor.next().ok()? {
            if number == identity_field::TAG_KEY && field.text() == Ok(key) {
                let (_, value) = cursor.next().ok()??;
                return value.text().ok();
            }
        }
        None
    }
}

/// True for a tag that is one of the point's own attributes.
fn is_own(source: TagSource) -> bool {
    matches!(source.origin, Origin::Point | Origin::TypedPoint)
}

/// Appends each tag to an identity: the key as the protobuf field `field`, and the value as `field + 1`. Adds the
/// places of the values of the point's own tags to `own_fields`.
fn put_tags(field: u32, tags: &[Sourced], to: &mut Vec<u8>, own_fields: &mut Vec<Range<usize>>) {
    for ((key, value), source) in tags {
        put_bytes(field, key.as_bytes(), to);
        let start = to.len();
        put_bytes(field + 1, value.as_bytes(), to);
        if is_own(*source) {
            own_fields.push(start..to.len());
        }
    }
}

/// Encodes an attribute's source, type and key. SDKs treat `200` and `"200"` as different series, although the text is
/// the same.
fn detail(source: DetailSource, key: &str, value: Value<'_>) -> Vec<u8> {
    [&[source as u8, type_letter(value)], key.as_bytes()].concat()
}

/// The letter that stands for a value's type in a detail.
fn type_letter(value: Value<'_>) -> u8 {
    match value {
        Value::Str(_) => b's',
        Value::Int(_) => b'i',
        Value::Double(_) => b'd',
        Value::Bool(_) => b'b',
        Value::Bytes(_) => b'x',
        Value::Nested(_) => b'j',
        Value::Empty | Value::Missing => b'e',
    }
}

/// Renames repeated keys to `key#2`, `key#3` and so on, and sorts the tags.
fn number_and_sort(tags: &mut [Sourced]) {
    let mut keys: Vec<&str> = tags.iter().map(|((key, _), _)| key.as_str()).collect();
    keys.sort_unstable();
    if keys.windows(2).any(|pair| pair[0] == pair[1]) {
        number_duplicates(tags);
    }
    tags.sort();
}

/// Gives each repeated key the first unused suffix.
fn number_duplicates(tags: &mut [Sourced]) {
    let mut seen = HashSet::new();
    // For each repeated key, the last suffix that was tried.
    let mut numbers = HashMap::new();
    for ((key, _), source) in tags {
        if seen.insert(key.clone()) {
            continue;
        }
        source.is_numbered = true;
        let number = numbers.entry(key.clone()).or_insert(1_u64);
        *key = loop {
            *number += 1;
            let candidate = format!("{key}#{number}");
            if seen.insert(candidate.clone()) {
                break candidate;
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::fields::{any_field, pair_field};
    use crate::otlp::proto::put_number;
    use proptest::prelude::*;
    use proptest::sample::select;

    fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
        let mut encoded = Vec::new();
        put_bytes(number, bytes, &mut encoded);
        encoded
    }

    /// An encoded attribute, which is an integer if `value` is one.
    fn attribute(key: &str, value: &str) -> Vec<u8> {
        let mut any = Vec::new();
        match value.parse() {
            Ok(number) => put_number(any_field::INT, number, &mut any),
            Err(_) => put_bytes(any_field::STRING, value.as_bytes(), &mut any),
        }
        [field(pair_field::KEY, key.as_bytes()), field(pair_field::VALUE, &any)].concat()
    }

    fn with_shared(test: impl FnOnce(&Shared<'_>)) {
        let attributes = [("m", "resource"), ("host.name", "web-1")];
        let attributes = attributes.map(|(key, value)| field(resource_field::ATTRIBUTES, &attribute(key, value)));
        let resource = Resource::read(&field(resource_group_field::RESOURCE, &attributes.concat())).unwrap();
        let scope = [field(scope_field::NAME, b"app"), field(scope_field::VERSION, b"1.2")].concat();
        test(&Shared::read(&resource, &field(scope_group_field::SCOPE, &scope), Revision::default()).unwrap());
    }

    #[test]
    fn a_series_is_reused_for_other_values_of_its_keys() {
        let [first, second, other] =
            [("a", "x"), ("a", "longer"), ("b", "x")].map(|(key, value)| attribute(key, value));
        let point = |pair| Point { attributes: vec![pair], ..Point::default() };
        with_shared(|shared| {
            let series = Series::new("calls", "", PointKind::Sum, shared, &point(&first)).unwrap();
            let series = series.reuse("errors", "", PointKind::Sum, &point(&second)).unwrap();
            assert_eq!(series.tags[0], ("a".to_owned(), "longer".to_owned()));
            assert!(series.reuse("errors", "", PointKind::Sum, &point(&other)).is_none());
        });
    }

    /// Mostly the first choice, so that neighbours are often alike.
    fn usually<T: Clone + std::fmt::Debug + 'static>(choices: Vec<T>) -> impl Strategy<Value = T> {
        prop_oneof![6 => Just(choices[0].clone()), 1 => select(choices)]
    }

    proptest! {
        #[test]
        fn a_reused_series_equals_a_new_one(
            points in prop::collection::vec(
                (
                    select(vec!["calls".to_owned(), String::new(), "n".repeat(200)]),
                    usually(vec!["", "ms", "s"]),
                    usually(vec![PointKind::Sum, PointKind::Histogram]),
                    usually(vec![vec![], vec![0.0], vec![-0.0]]),
                    usually(vec![
                        vec!["z", "a", "p"], vec!["a", "z", "p"], vec![], vec!["a"], vec!["a", "a", "p"],
                        vec!["z", "m", "p"], vec!["unit"], vec!["otel.scope.version", "z", "a"],
                    ]),
                    prop::collection::vec(prop_oneof![8 => "[a-c]{0,2}", 2 => "é{60,70}", 1 => "[1-9]{1,3}"], 3),
                ),
                1..30,
            ),
        ) {
            with_shared(|shared| {
                let mut last: Option<Series> = None;
                for (name, unit, kind, bounds, keys, values) in points {
                    let pairs: Vec<_> = keys.iter().zip(&values).map(|(key, value)| attribute(key, value)).collect();
                    let point = Point { attributes: pairs.iter().map(Vec::as_slice).collect(), bounds, ..Point::default() };
                    let new = Series::new(&name, unit, kind, shared, &point).unwrap();
                    let reused = last.and_then(|last| last.reuse(&name, unit, kind, &point));
                    if let Some(reused) = &reused {
                        assert_eq!((reused.id(), &reused.tags, &reused.sources), (new.id(), &new.tags, &new.sources));
                    }
                    last = reused.or(Some(new));
                }
            });
        }
    }
}
