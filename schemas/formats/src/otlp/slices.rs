//! Cuts a request of spans into small requests, and joins such requests again.
//!
//! Rules work on rows, each of which has a copy of its resource and scope. Taking a *slice* at a time bounds those
//! copies, however many spans share a large resource.
//!
//! A *group* is a `ResourceSpans` or a `ScopeSpans`. Its *head* is all of it but its scopes or spans.
use super::cost::{resource_copy_bytes, scope_copy_bytes};
use super::fields::{request_field::RESOURCES, resource_group_field::SCOPES, scope_group_field::ITEMS};
use super::proto::{Cursor, Malformed, put_bytes};
use super::{copy, each};
use crate::cost::SPAN_BYTES;
use std::collections::HashMap;

/// A slice ends once its spans, each with a copy of its resource and scope, have this size.
pub(crate) const SLICE_BYTES: usize = 1 << 20;

/// Calls `visit` with requests that together have the spans of `request`, in order. `constant_bytes` is the size of the
/// constant fields that each span's resource gets.
///
/// # Errors
/// If the request's outer structure is invalid, or `visit` fails.
pub fn each_slice(
    request: &[u8],
    constant_bytes: usize,
    mut visit: impl FnMut(&[u8]) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    // The current slice: its finished resources, the finished scopes of its last resource, and the spans of its last
    // scope.
    let mut resources = Vec::new();
    let mut scopes = Vec::new();
    let mut spans = Vec::new();
    let mut slice_bytes = 0;
    each(request, RESOURCES, |resource_group| {
        let resource_head = head(resource_group, SCOPES)?;
        let resource_bytes = resource_copy_bytes(&resource_head) + constant_bytes;
        each(resource_group, SCOPES, |scope_group| {
            let scope_head = head(scope_group, ITEMS)?;
            let added_bytes = SPAN_BYTES + resource_bytes + scope_copy_bytes(&scope_head);
            // Each slice repeats the heads, which may have any amount of unknown fields. That must not be most of it.
            let slice_bytes_max = SLICE_BYTES.max(resource_head.len() + scope_head.len());
            each(scope_group, ITEMS, |span| {
                put_bytes(ITEMS, span, &mut spans);
                slice_bytes += span.len() + added_bytes;
                if slice_bytes >= slice_bytes_max {
                    finish_group(SCOPES, &scope_head, &mut spans, &mut scopes);
                    finish_group(RESOURCES, &resource_head, &mut scopes, &mut resources);
                    visit(&resources)?;
                    resources.clear();
                    slice_bytes = 0;
                }
                Ok(())
            })?;
            finish_group(SCOPES, &scope_head, &mut spans, &mut scopes);
            Ok(())
        })?;
        finish_group(RESOURCES, &resource_head, &mut scopes, &mut resources);
        Ok(())
    })?;
    if resources.is_empty() { Ok(()) } else { visit(&resources) }
}

/// A request under construction, which has each resource once, and each scope once in its resource.
#[derive(Debug, Default)]
pub struct Joined {
    /// The encoded spans of each scope of each resource.
    resources: Groups<Groups<Vec<u8>>>,
}

impl Joined {
    /// Adds the spans of a request.
    ///
    /// # Errors
    /// If the request's outer structure is invalid.
    pub fn add(&mut self, request: &[u8]) -> Result<(), Malformed> {
        each(request, RESOURCES, |resource_group| {
            let scopes = self.resources.content_of(head(resource_group, SCOPES)?);
            each(resource_group, SCOPES, |scope_group| {
                let spans = scopes.content_of(head(scope_group, ITEMS)?);
                each(scope_group, ITEMS, |span| {
                    put_bytes(ITEMS, span, spans);
                    Ok(())
                })
            })
        })
    }

    /// The encoded request; `None` if it has no spans.
    pub fn finish(self) -> Option<Vec<u8>> {
        let mut request = Vec::new();
        for (resource_head, scope_groups) in self.resources.in_order() {
            let mut scopes = Vec::new();
            for (scope_head, mut spans) in scope_groups.in_order() {
                finish_group(SCOPES, &scope_head, &mut spans, &mut scopes);
            }
            finish_group(RESOURCES, &resource_head, &mut scopes, &mut request);
        }
        (!request.is_empty()).then_some(request)
    }
}

/// For each head, its place in the order of first appearance, and the content of all groups with that head.
#[derive(Debug, Default)]
struct Groups<T>(HashMap<Vec<u8>, (usize, T)>);

impl<T: Default> Groups<T> {
    fn content_of(&mut self, head: Vec<u8>) -> &mut T {
        let place = self.0.len();
        let (_, content) = self.0.entry(head).or_insert_with(|| (place, T::default()));
        content
    }

    fn in_order(self) -> impl Iterator<Item = (Vec<u8>, T)> {
        let mut groups = Vec::from_iter(self.0);
        groups.sort_unstable_by_key(|(_, (place, _))| *place);
        groups.into_iter().map(|(head, (_, content))| (head, content))
    }
}

/// The fields of a group, except those with the number `members`.
fn head(group: &[u8], members: u32) -> Result<Vec<u8>, Malformed> {
    let mut head = Vec::new();
    let mut cursor = Cursor::new(group);
    while let Some((number, field)) = cursor.next()? {
        if number != members {
            copy(number, field, &mut head);
        }
    }
    Ok(head)
}

/// Moves the encoded `members` into a group, which is appended as the field `number`. Does nothing without members.
fn finish_group(number: u32, head: &[u8], members: &mut Vec<u8>, to: &mut Vec<u8>) {
    if !members.is_empty() {
        members.splice(..0, head.iter().copied());
        put_bytes(number, members, to);
        members.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::span::proto::{
        InstrumentationScope, KeyValue, Resource, ResourceSpans, ScopeSpans, Span, TracesData,
    };
    use proptest::collection::vec;
    use proptest::prelude::*;
    use prost::Message as _;

    /// Each span's name, with the size of its resource's only key, and its scope's name.
    fn spans_in(request: &[u8]) -> Vec<(String, usize, String)> {
        let mut spans = Vec::new();
        for group in TracesData::decode(request).unwrap().resource_spans {
            let key_bytes = group.resource.unwrap().attributes[0].key.len();
            for scope_group in group.scope_spans {
                let scope = scope_group.scope.unwrap().name;
                spans.extend(scope_group.spans.into_iter().map(|span| (span.name, key_bytes, scope.clone())));
            }
        }
        spans
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// A group is the size of its resource, and the name and the number of spans of each scope.
        #[test]
        fn slices_are_small_and_join_to_the_same_spans(
            groups in vec((prop::sample::select(vec![1, 9_000, 60_000]), vec(("[ab]", 0..60_usize), 0..3)), 0..6),
        ) {
            let mut names = 0..;
            let mut data = TracesData::default();
            for (key_bytes, scopes) in groups {
                let attributes = vec![KeyValue { key: "k".repeat(key_bytes), value: None }];
                let mut group = ResourceSpans { resource: Some(Resource { attributes, ..Resource::default() }), ..ResourceSpans::default() };
                for (name, count) in scopes {
                    let scope = Some(InstrumentationScope { name, ..InstrumentationScope::default() });
                    let spans = names.by_ref().take(count).map(|name| Span { name: name.to_string(), ..Span::default() });
                    group.scope_spans.push(ScopeSpans { scope, spans: spans.collect(), ..ScopeSpans::default() });
                }
                data.resource_spans.push(group);
            }
            let request = data.encode_to_vec();
            let mut sliced = Vec::new();
            let mut joined = Joined::default();
            each_slice(&request, 0, |slice| {
                let spans = spans_in(slice);
                assert!(spans.iter().rev().skip(1).map(|span| span.1).sum::<usize>() < SLICE_BYTES);
                sliced.extend(spans);
                joined.add(slice)
            })
            .unwrap();
            prop_assert_eq!(&sliced, &spans_in(&request));

            let joined = joined.finish().unwrap_or_default();
            prop_assert!(TracesData::decode(joined.as_slice()).unwrap().resource_spans.len() <= 3);
            let mut rejoined = spans_in(&joined);
            rejoined.sort();
            sliced.sort();
            prop_assert_eq!(rejoined, sliced);
        }
    }
}
