//! Finds the spans in a file of JSON values, within whatever arrays and envelopes a tool has put around them.
use super::{FORMATS, Requests};
use crate::metlog_json::replace_surrogates;
use crate::otlp::{self, Signal};
use crate::raw_json::{items, members, pick};
use crate::{jaeger, zipkin};
use jiter::{Jiter, LinePosition};

/// Each level reads its content again, and no tool uses more levels than this.
const DEPTH_MAX: usize = 4;
/// Later omissions of a file are only counted.
const OMISSIONS_MAX: usize = 5;

/// What has been found so far. All spans of one format make up one request.
#[derive(Default)]
struct Found {
    otlp: Vec<u8>,
    jaeger: Vec<u8>,
    /// A JSON array without its closing bracket.
    zipkin: Vec<u8>,
    /// The first few causes, each with the offset of the top-level value that it concerns.
    omissions: Vec<(usize, String)>,
    more_omissions: usize,
    /// The offset of the top-level value that is being read.
    offset: usize,
}

/// Reads values that follow each other, such as one on each line, up to the first that is not JSON.
pub(super) fn requests(text: &[u8]) -> Requests {
    let repaired = replace_surrogates(text);
    let text = repaired.as_deref().unwrap_or(text);
    let mut found = Found::default();
    let mut invalid = None;
    let mut rest = text.trim_ascii_start();
    while !rest.is_empty() {
        found.offset = text.len() - rest.len();
        let mut parser = Jiter::new(rest).with_allow_inf_nan();
        if let Err(error) = parser.next_skip() {
            let place = LinePosition::find(text, found.offset + error.index);
            invalid = Some(format!("it stops being valid JSON at {place}: {}", error.error_type));
            break;
        }
        let (value, more) = rest.split_at(parser.current_index());
        found.add(value, 0);
        // Files that were joined have a byte order mark each.
        let more = more.trim_ascii_start();
        rest = more.strip_prefix("\u{feff}".as_bytes()).unwrap_or(more).trim_ascii_start();
    }

    let located = |(offset, cause): &(usize, String)| {
        format!("the value on line {} {cause}", LinePosition::find(text, *offset).line)
    };
    let more = (found.more_omissions > 0).then(|| format!("{} more values are left out", found.more_omissions));
    let omissions = found.omissions.iter().map(located).chain(more).chain(invalid).collect();

    if !found.zipkin.is_empty() {
        found.zipkin.push(b']');
    }
    let requests = [(Signal::Traces.code(), found.otlp), (jaeger::CODE, found.jaeger), (zipkin::CODE, found.zipkin)];
    Requests { requests: requests.into_iter().filter(|(_, request)| !request.is_empty()).collect(), omissions }
}

impl Found {
    fn add(&mut self, value: &[u8], depth: usize) {
        if depth > DEPTH_MAX {
            return self.omit_unknown();
        }
        if value.starts_with(b"[") {
            return items(value).for_each(|item| self.add(item, depth + 1));
        }

        // The first key that only one format has decides.
        for (key, content) in members(value) {
            match key.as_str() {
                "resourceSpans" | "resource_spans" | "batches" => return self.add_otlp(value),
                // The envelopes of Jaeger's APIs, and of Tempo's.
                "data" | "result" | "trace" if content == b"null" => return,
                "data" | "result" | "trace" => return self.add(content, depth + 1),
                "spans" => {
                    let [processes] = pick(value, ["processes"]);
                    return jaeger::json::put_trace(content, processes, &mut self.jaeger);
                }
                "traceId" => {
                    self.zipkin.push(if self.zipkin.is_empty() { b'[' } else { b',' });
                    return self.zipkin.extend_from_slice(value);
                }
                "resourceLogs" | "resource_logs" => return self.omit("has logs, not spans"),
                "resourceMetrics" | "resource_metrics" => return self.omit("has metrics, not spans"),
                _ => (),
            }
        }
        self.omit_unknown();
    }

    fn add_otlp(&mut self, request: &[u8]) {
        match otlp::json::saved_traces_to_protobuf(request) {
            Ok(request) => self.otlp.extend(request),
            Err(invalid) => self.omit(format_args!("is not valid OTLP: {invalid} of it")),
        }
    }

    fn omit_unknown(&mut self) {
        self.omit(format_args!("is not {FORMATS}"));
    }

    fn omit(&mut self, cause: impl std::fmt::Display) {
        if self.omissions.len() >= OMISSIONS_MAX {
            self.more_omissions += 1;
            return;
        }
        let omission = (self.offset, cause.to_string());
        if self.omissions.last() != Some(&omission) {
            self.omissions.push(omission);
        }
    }
}
