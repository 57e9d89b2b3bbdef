//! Converts Jaeger's tags to attributes, and derives span columns such as `kind` and `status` from the tags.
use metlog_model::span::{SpanKind, SpanRow, Status, Value};

/// The values of a span's columns that are derived from its tags, such as the kind and the status.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DerivedColumns<'a> {
    kind: SpanKind,
    /// The `error` tag.
    error: Option<bool>,
    /// The `otel.status_code` tag.
    status: Option<Status>,
    /// The `otel.status_description` tag.
    description: Option<&'a str>,
    /// The `http.status_message` tag.
    http_message: Option<&'a str>,
    /// The `http.status_code` tag.
    http_status: Option<i64>,
    /// The `w3c.tracestate` tag.
    trace_state: Option<&'a str>,
    /// The `sampler.type` tag.
    sampler: Option<&'a str>,
    /// The `sampler.param` tag, which is a probability for the samplers `probabilistic` and `const`.
    sampler_param: Option<f64>,
}

impl<'a> DerivedColumns<'a> {
    /// Records a tag, if any column depends on that tag. For speed, a key is first compared with the initial
    /// letters of the keys in [`Self::record`].
    #[inline]
    pub(super) fn observe(&mut self, key: &str, value: Value<'a>) {
        if matches!(key.as_bytes().first(), Some(b's' | b'e' | b'o' | b'h' | b'w')) {
            self.record(key, value);
        }
    }

    fn record(&mut self, key: &str, value: Value<'a>) {
        match (key, value) {
            ("span.kind", Value::Str(word)) => self.kind = SpanKind::of_word(word).unwrap_or_default(),
            ("error", Value::Bool(is_error)) => self.error = Some(is_error),
            ("error", Value::Str(word)) => self.error = Some(word.eq_ignore_ascii_case("true")),
            ("otel.status_code", Value::Str(word)) => self.status = Status::of_word(&word.to_ascii_lowercase()),
            ("otel.status_code", Value::Int(number)) => {
                self.status = i32::try_from(number).ok().and_then(Status::of_number);
            }
            ("otel.status_description", Value::Str(text)) => self.description = Some(text),
            ("http.status_message", Value::Str(text)) => self.http_message = Some(text),
            ("http.status_code", Value::Int(code)) => self.http_status = Some(code),
            ("http.status_code", Value::Str(code)) => self.http_status = code.parse().ok(),
            ("w3c.tracestate", Value::Str(state)) => self.trace_state = Some(state),
            ("sampler.type", Value::Str(sampler)) => self.sampler = Some(sampler),
            ("sampler.param", Value::Double(param)) => self.sampler_param = Some(param),
            ("sampler.param", Value::Bool(param)) => self.sampler_param = Some(f64::from(u8::from(param))),
            ("sampler.param", Value::Int(param)) => self.sampler_param = Some(param as f64),
            ("sampler.param", Value::Str(param)) => self.sampler_param = param.parse().ok(),
            _ => (),
        }
    }

    /// Writes the derived columns. The status comes from the first of these that applies: a true `error` tag, the tag
    /// `otel.status_code`, or the HTTP status. An HTTP status is an error from 400 on, or from 500 on for a server
    /// span.
    pub(super) fn write(&self, row: &mut SpanRow<'_>) {
        row.kind(self.kind);
        let first_error_status = if self.kind == SpanKind::Server { 500 } else { 400 };
        let status = match (self.error, self.status, self.http_status) {
            (Some(true), ..) => Status::Error,
            (_, Some(status), _) => status,
            (_, None, Some(code)) if (first_error_status..600).contains(&code) => Status::Error,
            _ => Status::Unset,
        };
        let message = if status == Status::Error { self.description.or(self.http_message) } else { self.description };
        row.status(status, message.unwrap_or_default());
        if let Some(state) = self.trace_state {
            row.trace_state(state);
        }
        if let (Some("probabilistic" | "const"), Some(param)) = (self.sampler, self.sampler_param) {
            row.sampling_probability(param);
        }
    }
}

/// The value of a string tag, which is kept as bytes if it is not UTF-8.
#[inline(always)]
pub(super) fn text(bytes: &[u8]) -> Value<'_> {
    metlog_wire::short::utf8(bytes).map_or(Value::Bytes(bytes), Value::Str)
}
