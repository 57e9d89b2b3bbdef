//! The schemas of the protobuf messages in OTLP 1.x requests: each field's JSON name, number and type. The JSON
//! transcoder and the privacy rules use these schemas to walk a request.

/// The schema of a protobuf message.
#[derive(Debug)]
pub struct Message {
    /// The message's fields.
    pub fields: &'static [Field],
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    /// The field's name in JSON, in lowerCamelCase.
    pub name: &'static str,
    /// The field's name in the `.proto` file, which is also accepted in JSON.
    pub original: &'static str,
    /// The field number.
    pub number: u32,
    /// The field's type.
    pub kind: ProtoType,
    /// True for a repeated field.
    pub repeated: bool,
}

impl Field {
    /// True if each value of the field is an [item](super). The listener counts each item as one accepted or refused
    /// message.
    pub(super) fn is_item(&self) -> bool {
        matches!(self.name, "spans" | "logRecords" | "dataPoints")
    }
}

/// Type of a field.
#[derive(Debug, Clone, Copy)]
pub enum ProtoType {
    /// `string`
    Text,
    /// `bytes`, in base64.
    Bytes,
    /// An id: `bytes`, but hexadecimal in OTLP JSON.
    Id,
    /// `bool`
    Bool,
    /// `int64`
    Int64,
    /// `uint32` and `uint64`
    Unsigned,
    /// `sint32`
    Signed,
    /// `fixed64`
    Fixed64,
    /// `sfixed64`
    SignedFixed64,
    /// `fixed32`
    Fixed32,
    /// `double`
    Double,
    /// An enum: the common name prefix, and the names indexed by number.
    Enum(&'static str, &'static [&'static str]),
    /// A message.
    Message(&'static Message),
}

/// A field that is not repeated. The arguments are the name in JSON, the name in the `.proto` file, and the number.
const fn one(name: &'static str, original: &'static str, number: u32, kind: ProtoType) -> Field {
    Field { name, original, number, kind, repeated: false }
}

/// A repeated field of messages. The arguments are the name in JSON, the name in the `.proto` file, the number, and the
/// schema of each value.
const fn many(name: &'static str, original: &'static str, number: u32, message: &'static Message) -> Field {
    Field { name, original, number, kind: ProtoType::Message(message), repeated: true }
}

// The functions below define fields that several messages have, each under its own field number.

const fn attributes(number: u32) -> Field {
    many("attributes", "attributes", number, &KEY_VALUE)
}

const fn dropped_attributes(number: u32) -> Field {
    one("droppedAttributesCount", "dropped_attributes_count", number, ProtoType::Unsigned)
}

const fn schema_url(number: u32) -> Field {
    one("schemaUrl", "schema_url", number, ProtoType::Text)
}

const fn start(number: u32) -> Field {
    one("startTimeUnixNano", "start_time_unix_nano", number, ProtoType::Fixed64)
}

const fn time(number: u32) -> Field {
    one("timeUnixNano", "time_unix_nano", number, ProtoType::Fixed64)
}

const fn flags(number: u32, kind: ProtoType) -> Field {
    one("flags", "flags", number, kind)
}

/// A field that holds a single message.
const fn message(name: &'static str, original: &'static str, number: u32, message: &'static Message) -> Field {
    one(name, original, number, ProtoType::Message(message))
}

const fn double(name: &'static str, original: &'static str, number: u32) -> Field {
    one(name, original, number, ProtoType::Double)
}

/// A value of any type.
pub static ANY_VALUE: Message = Message {
    fields: &[
        one("stringValue", "string_value", 1, ProtoType::Text),
        one("boolValue", "bool_value", 2, ProtoType::Bool),
        one("intValue", "int_value", 3, ProtoType::Int64),
        double("doubleValue", "double_value", 4),
        message("arrayValue", "array_value", 5, &ARRAY_VALUE),
        message("kvlistValue", "kvlist_value", 6, &KEY_VALUE_LIST),
        one("bytesValue", "bytes_value", 7, ProtoType::Bytes),
    ],
};

static ARRAY_VALUE: Message = Message { fields: &[many("values", "values", 1, &ANY_VALUE)] };
static KEY_VALUE_LIST: Message = Message { fields: &[many("values", "values", 1, &KEY_VALUE)] };

pub(super) static KEY_VALUE: Message =
    Message { fields: &[one("key", "key", 1, ProtoType::Text), message("value", "value", 2, &ANY_VALUE)] };

pub(super) static SCOPE: Message = Message {
    fields: &[
        one("name", "name", 1, ProtoType::Text),
        one("version", "version", 2, ProtoType::Text),
        attributes(3),
        dropped_attributes(4),
    ],
};

pub(super) static RESOURCE: Message = Message { fields: &[attributes(1), dropped_attributes(2)] };

/// `ExportTraceServiceRequest`
pub static TRACES_REQUEST: Message = Message { fields: &[many("resourceSpans", "resource_spans", 1, &RESOURCE_SPANS)] };

pub(super) static RESOURCE_SPANS: Message = Message {
    fields: &[
        message("resource", "resource", 1, &RESOURCE),
        many("scopeSpans", "scope_spans", 2, &SCOPE_SPANS),
        schema_url(3),
    ],
};

pub(super) static SCOPE_SPANS: Message =
    Message { fields: &[message("scope", "scope", 1, &SCOPE), many("spans", "spans", 2, &SPAN), schema_url(3)] };

pub(super) static SPAN: Message = Message {
    fields: &[
        one("traceId", "trace_id", 1, ProtoType::Id),
        one("spanId", "span_id", 2, ProtoType::Id),
        one("traceState", "trace_state", 3, ProtoType::Text),
        one("parentSpanId", "parent_span_id", 4, ProtoType::Id),
        one("name", "name", 5, ProtoType::Text),
        one(
            "kind",
            "kind",
            6,
            ProtoType::Enum("SPAN_KIND_", &["UNSPECIFIED", "INTERNAL", "SERVER", "CLIENT", "PRODUCER", "CONSUMER"]),
        ),
        start(7),
        one("endTimeUnixNano", "end_time_unix_nano", 8, ProtoType::Fixed64),
        attributes(9),
        dropped_attributes(10),
        many("events", "events", 11, &EVENT),
        one("droppedEventsCount", "dropped_events_count", 12, ProtoType::Unsigned),
        many("links", "links", 13, &LINK),
        one("droppedLinksCount", "dropped_links_count", 14, ProtoType::Unsigned),
        message("status", "status", 15, &STATUS),
        flags(16, ProtoType::Fixed32),
    ],
};

pub(super) static EVENT: Message =
    Message { fields: &[time(1), one("name", "name", 2, ProtoType::Text), attributes(3), dropped_attributes(4)] };

static LINK: Message = Message {
    fields: &[
        one("traceId", "trace_id", 1, ProtoType::Id),
        one("spanId", "span_id", 2, ProtoType::Id),
        one("traceState", "trace_state", 3, ProtoType::Text),
        attributes(4),
        dropped_attributes(5),
        flags(6, ProtoType::Fixed32),
    ],
};

pub(super) static STATUS: Message = Message {
    fields: &[
        one("message", "message", 2, ProtoType::Text),
        one("code", "code", 3, ProtoType::Enum("STATUS_CODE_", &["UNSET", "OK", "ERROR"])),
    ],
};

/// `ExportLogsServiceRequest`
pub static LOGS_REQUEST: Message = Message { fields: &[many("resourceLogs", "resource_logs", 1, &RESOURCE_LOGS)] };

pub(super) static RESOURCE_LOGS: Message = Message {
    fields: &[
        message("resource", "resource", 1, &RESOURCE),
        many("scopeLogs", "scope_logs", 2, &SCOPE_LOGS),
        schema_url(3),
    ],
};

pub(super) static SCOPE_LOGS: Message = Message {
    fields: &[message("scope", "scope", 1, &SCOPE), many("logRecords", "log_records", 2, &LOG_RECORD), schema_url(3)],
};

pub(super) static LOG_RECORD: Message = Message {
    fields: &[
        time(1),
        one("severityNumber", "severity_number", 2, ProtoType::Enum("SEVERITY_NUMBER_", SEVERITIES)),
        one("severityText", "severity_text", 3, ProtoType::Text),
        message("body", "body", 5, &ANY_VALUE),
        attributes(6),
        dropped_attributes(7),
        flags(8, ProtoType::Fixed32),
        one("traceId", "trace_id", 9, ProtoType::Id),
        one("spanId", "span_id", 10, ProtoType::Id),
        one("observedTimeUnixNano", "observed_time_unix_nano", 11, ProtoType::Fixed64),
        one("eventName", "event_name", 12, ProtoType::Text),
    ],
};

const SEVERITIES: &[&str] = &[
    "UNSPECIFIED",
    "TRACE",
    "TRACE2",
    "TRACE3",
    "TRACE4",
    "DEBUG",
    "DEBUG2",
    "DEBUG3",
    "DEBUG4",
    "INFO",
    "INFO2",
    "INFO3",
    "INFO4",
    "WARN",
    "WARN2",
    "WARN3",
    "WARN4",
    "ERROR",
    "ERROR2",
    "ERROR3",
    "ERROR4",
    "FATAL",
    "FATAL2",
    "FATAL3",
    "FATAL4",
];

/// `ExportMetricsServiceRequest`
pub(crate) static METRICS_REQUEST: Message =
    Message { fields: &[many("resourceMetrics", "resource_metrics", 1, &RESOURCE_METRICS)] };

pub(super) static RESOURCE_METRICS: Message = Message {
    fields: &[
        message("resource", "resource", 1, &RESOURCE),
        many("scopeMetrics", "scope_metrics", 2, &SCOPE_METRICS),
        schema_url(3),
    ],
};

pub(super) static SCOPE_METRICS: Message =
    Message { fields: &[message("scope", "scope", 1, &SCOPE), many("metrics", "metrics", 2, &METRIC), schema_url(3)] };

pub(super) static METRIC: Message = Message {
    fields: &[
        one("name", "name", 1, ProtoType::Text),
        one("description", "description", 2, ProtoType::Text),
        one("unit", "unit", 3, ProtoType::Text),
        message("gauge", "gauge", 5, &GAUGE),
        message("sum", "sum", 7, &SUM),
        message("histogram", "histogram", 9, &HISTOGRAM),
        message("exponentialHistogram", "exponential_histogram", 10, &EXPONENTIAL_HISTOGRAM),
        message("summary", "summary", 11, &SUMMARY),
        many("metadata", "metadata", 12, &KEY_VALUE),
    ],
};

const TEMPORALITY: Field = one(
    "aggregationTemporality",
    "aggregation_temporality",
    2,
    ProtoType::Enum("AGGREGATION_TEMPORALITY_", &["UNSPECIFIED", "DELTA", "CUMULATIVE"]),
);

const fn data_points(message: &'static Message) -> Field {
    many("dataPoints", "data_points", 1, message)
}

static GAUGE: Message = Message { fields: &[data_points(&NUMBER_POINT)] };

static SUM: Message = Message {
    fields: &[data_points(&NUMBER_POINT), TEMPORALITY, one("isMonotonic", "is_monotonic", 3, ProtoType::Bool)],
};

static HISTOGRAM: Message = Message { fields: &[data_points(&HISTOGRAM_POINT), TEMPORALITY] };
static EXPONENTIAL_HISTOGRAM: Message = Message { fields: &[data_points(&EXPONENTIAL_POINT), TEMPORALITY] };
static SUMMARY: Message = Message { fields: &[data_points(&SUMMARY_POINT)] };

static NUMBER_POINT: Message = Message {
    fields: &[
        start(2),
        time(3),
        double("asDouble", "as_double", 4),
        one("asInt", "as_int", 6, ProtoType::SignedFixed64),
        attributes(7),
        flags(8, ProtoType::Unsigned),
    ],
};

static HISTOGRAM_POINT: Message = Message {
    fields: &[
        start(2),
        time(3),
        one("count", "count", 4, ProtoType::Fixed64),
        double("sum", "sum", 5),
        Field { repeated: true, ..one("bucketCounts", "bucket_counts", 6, ProtoType::Fixed64) },
        Field { repeated: true, ..double("explicitBounds", "explicit_bounds", 7) },
        attributes(9),
        flags(10, ProtoType::Unsigned),
        double("min", "min", 11),
        double("max", "max", 12),
    ],
};

static EXPONENTIAL_POINT: Message = Message {
    fields: &[
        attributes(1),
        start(2),
        time(3),
        one("count", "count", 4, ProtoType::Fixed64),
        double("sum", "sum", 5),
        one("scale", "scale", 6, ProtoType::Signed),
        one("zeroCount", "zero_count", 7, ProtoType::Fixed64),
        message("positive", "positive", 8, &BUCKETS),
        message("negative", "negative", 9, &BUCKETS),
        flags(10, ProtoType::Unsigned),
        double("min", "min", 12),
        double("max", "max", 13),
        double("zeroThreshold", "zero_threshold", 14),
    ],
};

static BUCKETS: Message = Message {
    fields: &[
        one("offset", "offset", 1, ProtoType::Signed),
        Field { repeated: true, ..one("bucketCounts", "bucket_counts", 2, ProtoType::Unsigned) },
    ],
};

static SUMMARY_POINT: Message = Message {
    fields: &[
        start(2),
        time(3),
        one("count", "count", 4, ProtoType::Fixed64),
        double("sum", "sum", 5),
        many("quantileValues", "quantile_values", 6, &QUANTILE),
        attributes(7),
        flags(8, ProtoType::Unsigned),
    ],
};

static QUANTILE: Message = Message { fields: &[double("quantile", "quantile", 1), double("value", "value", 2)] };
