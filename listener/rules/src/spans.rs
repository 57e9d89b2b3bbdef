//! Applies the rules to spans. Spans are decoded into rows to be selected, so that a condition can name any column.
//!
//! Each span gets a *fate*: the span is kept, dropped, or replaced by a changed copy in OTLP's types. To change a span,
//! a rule treats it as a message's `Row`: the attributes are the fields, the name is the payload, and the service is
//! the logger.
//!
//! Privacy rules have run before these rules. They are applied again (`cover`) to the fields that a rule writes. A rule
//! that sets another service also brings in the privacy rules of that service.
use super::Rule;
use super::rewriter::{Rewriter, Rewritten};
use crate::privacy::{self, Scope, Written};
use arrow::array::RecordBatch;
use metlog_filter::row::Row;
use metlog_filter::service;
use metlog_formats::Redacted;
use metlog_formats::edit::{self, Fate, Kind};
use metlog_formats::otlp::Signal;
use metlog_formats::otlp::slices::{self, Joined};
use metlog_model::span::proto::{self, AnyValue, KeyValue, TracesData, any_value};
use metlog_model::span::read::{Span, Spans};
use metlog_model::span::{SpanRows, hex, otlp, redact};
use metlog_model::table::Table;
use metlog_model::wire::Message;
use std::collections::HashMap;

/// Buffers that have held more spans than this are not kept.
const KEPT_ROWS_MAX: usize = 2_048;

/// The services that each span had before rules changed them, by span ID. The privacy rules of those services still
/// apply to the fields that later rules write.
type FormerServices = HashMap<String, Vec<String>>;

impl<'r> Rewriter<'r> {
    /// True if any rule selects one of the datagram's spans. `code` names the datagram's format.
    pub(super) fn selects_a_span(&mut self, code: u8, datagram: &[u8]) -> bool {
        let Some(batch) = self.spans_of(code, datagram) else { return false };
        self.rules.span_rules.iter().any(|(rule, _)| !selected(rule, &batch).is_empty())
    }

    /// Applies the rules to the spans of a datagram; `None` if the datagram stays as it is.
    pub(super) fn rewrite_spans(&mut self, code: u8, datagram: &[u8]) -> Option<Rewritten> {
        if self.rules.span_rules.is_empty() {
            None
        } else if edit::kind(code, datagram) == Kind::Spans {
            self.rewrite_in_slices(code, datagram)
        } else {
            self.rewrite_at_once(code, datagram)
        }
    }

    /// Rewrites a request a slice at a time, because rows and changed spans take many times the size of the request.
    /// The resulting spans of OTLP share their resources again.
    fn rewrite_in_slices(&mut self, code: u8, request: &[u8]) -> Option<Rewritten> {
        // The pipeline rejects a malformed request whole, so no rule may count a part of it.
        if !edit::has_spans(code, request) {
            return None;
        }
        let is_otlp = code == Signal::Traces.code();
        let mut joined = Joined::default();
        let mut listed = Vec::new();
        let mut keep = |part: &[u8]| {
            if is_otlp {
                return joined.add(part);
            }
            listed.extend_from_slice(part);
            Ok(())
        };
        let constant_bytes = self.constants.iter().map(|(key, value)| key.len() + value.len()).sum();
        let mut rejected = Vec::new();
        let mut is_changed = false;
        let rewrite = |slice: &[u8]| {
            let Some(rewritten) = self.rewrite_at_once(code, slice) else { return keep(slice) };
            is_changed = true;
            rejected.extend(rewritten.rejected);
            rewritten.kept.iter().try_for_each(|kept| keep(kept))
        };
        let sliced = if is_otlp {
            slices::each_slice(request, constant_bytes, rewrite)
        } else {
            metlog_formats::spans::each_slice(request, constant_bytes, rewrite)
        };
        if let Err(malformed) = sliced {
            return Some(Redacted::refused(malformed.into()).into());
        }
        if !is_changed {
            return None;
        }
        let datagram = if listed.is_empty() { joined.finish() } else { Some(listed) };
        Some(Redacted { datagram, moved: Vec::new(), rejected }.into())
    }

    /// Like [`Rewriter::rewrite_spans`], with the rows of all spans in memory.
    fn rewrite_at_once(&mut self, code: u8, datagram: &[u8]) -> Option<Rewritten> {
        let mut rewritten: Option<Rewritten> = None;
        let all_rules = self.rules;
        // The rules that have not run yet. Each round of the loop consumes at least one.
        let mut rules = all_rules.span_rules.iter();
        let mut former_services = FormerServices::new();
        // After a rule changes spans, they are decoded again, so that the next rule sees the change.
        while rules.len() > 0 {
            // Continue with the output of the previous round. If no datagram is left, no span is.
            let bytes = match &rewritten {
                None => datagram,
                Some(rewritten) => {
                    let Some(kept) = rewritten.kept.first() else { break };
                    kept.as_slice()
                }
            };
            let Some(batch) = self.spans_of(code, bytes) else { break };
            let Ok(spans) = Spans::new(&batch) else { break };
            let mut rejected = Vec::new();
            let fates = self.decide_fates(&mut rules, &batch, &spans, &mut former_services, &mut rejected);
            if fates.iter().all(|fate| matches!(fate, Fate::Keep)) {
                break;
            }
            let mut edited = apply_fates(code, bytes, &spans, fates);
            edited.rejected.extend(rejected);
            if let Some(earlier) = rewritten {
                edited.rejected.extend(earlier.rejected);
            }
            rewritten = Some(edited);
        }
        rewritten
    }

    /// Runs the next `rules` until one of them replaces a span, and returns each span's fate. The spans that privacy
    /// rules refuse are dropped, and added to `rejected`.
    fn decide_fates(
        &mut self,
        rules: &mut std::slice::Iter<'r, (Rule, privacy::Rules)>,
        batch: &RecordBatch,
        spans: &Spans,
        former_services: &mut FormerServices,
        rejected: &mut Vec<(&'static str, u64)>,
    ) -> Vec<Fate> {
        let mut fates = Vec::from_iter(spans.iter().map(|_| Fate::Keep));
        for (rule, service_privacy) in rules {
            for index in selected(rule, batch) {
                if matches!(fates[index], Fate::Drop) {
                    continue;
                }
                if rule.drops {
                    self.count_dropped(rule, 1);
                    fates[index] = Fate::Drop;
                    continue;
                }
                let span = spans.get(index);
                let former = note_service(former_services, span, rule);
                fates[index] = match change(span, rule, &self.rules.privacy, service_privacy, former) {
                    Ok(fate) => fate,
                    Err(reason) => {
                        rejected.push((reason, 1));
                        Fate::Drop
                    }
                };
            }
            if fates.iter().any(|fate| matches!(fate, Fate::Replace(_))) {
                break;
            }
        }
        fates
    }

    /// The rows of a datagram's spans, if it has any and there are rules for them.
    fn spans_of(&mut self, code: u8, datagram: &[u8]) -> Option<RecordBatch> {
        if self.rules.span_rules.is_empty() || !edit::has_spans(code, datagram) {
            return None;
        }
        let (scratch, decoded) = &mut **self.buffers.spans.get_or_insert_default();
        decoded.rows.of::<SpanRows>().set_constants(self.constants);
        metlog_formats::decode(code, datagram, self.at, scratch, decoded);
        // The pipeline decodes the datagram again, and reports the invalid spans then.
        decoded.rejects.clear();
        let batch = decoded.rows.batches().ok()?[Table::Spans].take()?;
        if batch.num_rows() > KEPT_ROWS_MAX {
            self.buffers.spans = None;
        }
        Some(batch)
    }
}

/// Records the span's service if the rule is about to replace it. Returns all services that were recorded for the span.
fn note_service<'f>(former_services: &'f mut FormerServices, span: Span<'_>, rule: &Rule) -> &'f [String] {
    if rule.service.is_some() {
        former_services.entry(span.span_id().to_owned()).or_default().push(span.service().to_owned());
    }
    former_services.get(span.span_id()).map_or(&[][..], Vec::as_slice)
}

/// Rewrites a datagram according to the `fates` of its decoded `spans`.
fn apply_fates(code: u8, datagram: &[u8], spans: &Spans, fates: Vec<Fate>) -> Rewritten {
    // `edit_spans` asks for the fate of each span by its ID, in the order in which the spans were decoded.
    let mut rows = spans.iter().zip(fates).peekable();
    let mut judge = |id: &[u8]| match rows.next_if(|(span, _)| span.span_id() == hex(id)) {
        Some((_, fate)) => fate,
        // An invalid span has no row. Keep such a span, so that the pipeline rejects it as usual.
        None => Fate::Keep,
    };
    Rewritten::from(edit::edit_spans(code, datagram, &mut judge))
}

/// The indices of the spans that a rule selects.
fn selected(rule: &Rule, batch: &RecordBatch) -> Vec<usize> {
    rule.filter
        .select(batch, metlog_filter::service::rules())
        .map(|selected| selected.values().set_indices().collect())
        .unwrap_or_default()
}

/// Applies a rule's actions to a span. `service_privacy` holds the privacy rules for the service that the rule sets.
fn change(
    span: Span<'_>,
    rule: &Rule,
    privacy: &privacy::Rules,
    service_privacy: &privacy::Rules,
    former_services: &[String],
) -> Result<Fate, &'static str> {
    // Run the actions on a row made from the span, and collect the written fields that a privacy rule may cover.
    let former = Vec::from_iter(span.attributes().map(|attribute| (attribute.key, attribute.text)));
    let mut row = Row {
        r#type: redact::TYPE,
        logger: span.service(),
        payload: span.name(),
        own: former.clone(),
        ..Row::default()
    };
    let mut written = Vec::new();
    let is_changed = rule.apply(&mut row, &mut |field| {
        if privacy.may_cover(&field) {
            written.push(field);
        }
    });
    let service = rule.service.as_deref().filter(|service| *service != span.service());
    if !is_changed && service.is_none() {
        return Ok(Fate::Keep);
    }
    // Rebuild the span as OTLP, apply the privacy rules to the written fields, and copy the row into that span.
    let mut data = otlp::traces([span]);
    let covered = match span_in(&mut data) {
        Some(otlp_span) if !written.is_empty() => Some(cover(otlp_span, &row, &written, privacy, former_services)?),
        _ => None,
    };
    let row = covered.as_ref().map_or(row, Row::from_message);
    if let Some(otlp_span) = span_in(&mut data) {
        write_back(otlp_span, &row, former, rule);
    }
    // If the rule sets another service, apply the privacy rules of that service to the whole span.
    let Some(service) = service else { return Ok(Fate::Replace(data)) };
    set_service(&mut data, service);
    let rejected = if service_privacy.is_empty() { Vec::new() } else { redact::traces(service_privacy, &mut data) };
    match rejected.first() {
        Some((reason, _)) => Err(*reason),
        None => Ok(Fate::Replace(data)),
    }
}

/// Gives a span the name and the attributes of the row that `rule` has changed. `former` holds the key and the text of
/// each of the span's attributes before the change.
fn write_back<'a>(span: &mut proto::Span, row: &Row<'a>, former: Vec<(&'a str, &'a str)>, rule: &'a Rule) {
    row.payload.clone_into(&mut span.name);
    // A value keeps its type unless its text has changed. `typed` maps each former key and text to its attribute.
    let mut typed: HashMap<_, _> = former.into_iter().zip(span.attributes.drain(..)).collect();
    for &(key, text) in &row.own {
        let former_key = match rule.rename.iter().find(|(_, new_key)| new_key == key) {
            Some((former_key, _)) => former_key.as_str(),
            None => key,
        };
        let value = match typed.remove(&(former_key, text)).or_else(|| typed.remove(&(key, text))) {
            Some(attribute) => attribute.value,
            None => string(text),
        };
        span.attributes.push(KeyValue { key: key.to_owned(), value });
    }
}

/// Makes `service` the first attribute of each resource, in place of any former service.
fn set_service(data: &mut TracesData, service: &str) {
    for resource_spans in &mut data.resource_spans {
        let attributes = &mut resource_spans.resource.get_or_insert_default().attributes;
        attributes.retain(|attribute| attribute.key != service::FIELD);
        attributes.insert(0, KeyValue { key: service::FIELD.to_owned(), value: string(service) });
    }
}

/// Applies privacy rules to the `written` fields, and removes the covered values from the span's events, links and
/// status too. `row` holds the span's name and attributes, and is returned as a message with the rules applied.
fn cover(
    span: &mut proto::Span,
    row: &Row<'_>,
    written: &[Written<'_>],
    privacy: &privacy::Rules,
    former_services: &[String],
) -> Result<Message, &'static str> {
    let mut texts = Vec::from_iter(span.status.as_mut().map(|status| &mut status.message));
    for event in &mut span.events {
        texts.push(&mut event.name);
        for pair in &mut event.attributes {
            add_strings(pair.value.as_mut(), &mut texts);
        }
    }
    for pair in span.links.iter_mut().flat_map(|link| &mut link.attributes) {
        add_strings(pair.value.as_mut(), &mut texts);
    }
    let services = Vec::from_iter(former_services.iter().map(String::as_str).chain([row.logger]));
    // For an OTLP span, a privacy rule's `type` is matched against the span's name too.
    privacy.cover(row, written, Scope { types: &[row.r#type, &span.name], loggers: &services }, &mut texts)
}

/// Adds the strings in a value to `texts`, however deeply they are nested.
fn add_strings<'v>(value: Option<&'v mut AnyValue>, texts: &mut Vec<&'v mut String>) {
    match value.and_then(|any| any.value.as_mut()) {
        Some(any_value::Value::StringValue(text)) => texts.push(text),
        Some(any_value::Value::ArrayValue(array)) => {
            for item in &mut array.values {
                add_strings(Some(item), texts);
            }
        }
        Some(any_value::Value::KvlistValue(list)) => {
            for pair in &mut list.values {
                add_strings(pair.value.as_mut(), texts);
            }
        }
        _ => (),
    }
}

/// The span in OTLP data that has only one.
fn span_in(data: &mut TracesData) -> Option<&mut proto::Span> {
    data.resource_spans.first_mut()?.scope_spans.first_mut()?.spans.first_mut()
}

/// A text as an OTLP attribute value.
fn string(text: &str) -> Option<AnyValue> {
    Some(AnyValue { value: Some(any_value::Value::StringValue(text.to_owned())) })
}
