//! The protobuf field numbers of OTLP's messages, as in opentelemetry-proto, for code that reads a request by hand.
//!
//! Requests of all three signals nest in the same way, with the same numbers:
//!
//! ```text
//! request > resource group (ResourceSpans) > scope group (ScopeSpans) > item (Span)
//! ```

/// The fields of an export request.
pub mod request_field {
    pub const RESOURCES: u32 = 1;
}

/// The fields of `ResourceSpans`, `ResourceLogs` and `ResourceMetrics`.
pub mod resource_group_field {
    pub const RESOURCE: u32 = 1;
    pub const SCOPES: u32 = 2;
    pub const SCHEMA_URL: u32 = 3;
}

/// The fields of `ScopeSpans`, `ScopeLogs` and `ScopeMetrics`. `ITEMS` holds the spans, log records or metrics.
pub mod scope_group_field {
    pub const SCOPE: u32 = 1;
    pub const ITEMS: u32 = 2;
    pub const SCHEMA_URL: u32 = 3;
}

/// The fields of `Resource`.
pub mod resource_field {
    pub const ATTRIBUTES: u32 = 1;
    pub const DROPPED_ATTRIBUTES: u32 = 2;
}

/// The fields of `InstrumentationScope`.
pub mod scope_field {
    pub const NAME: u32 = 1;
    pub const VERSION: u32 = 2;
    pub const ATTRIBUTES: u32 = 3;
    pub const DROPPED_ATTRIBUTES: u32 = 4;
}

/// The fields of `KeyValue`.
pub mod pair_field {
    pub const KEY: u32 = 1;
    pub const VALUE: u32 = 2;
}

/// The fields of `AnyValue`.
pub mod any_field {
    pub const STRING: u32 = 1;
    pub const BOOL: u32 = 2;
    pub const INT: u32 = 3;
    pub const DOUBLE: u32 = 4;
    pub const LIST: u32 = 5;
    pub const MAP: u32 = 6;
    pub const BYTES: u32 = 7;
}

/// The field of `ArrayValue` and of `KeyValueList`.
pub mod list_field {
    pub const VALUES: u32 = 1;
}

/// The fields of `Span`.
pub mod span_field {
    pub const TRACE_ID: u32 = 1;
    pub const SPAN_ID: u32 = 2;
    pub const TRACE_STATE: u32 = 3;
    pub const PARENT_SPAN_ID: u32 = 4;
    pub const NAME: u32 = 5;
    pub const KIND: u32 = 6;
    pub const START: u32 = 7;
    pub const END: u32 = 8;
    pub const ATTRIBUTES: u32 = 9;
    pub const DROPPED_ATTRIBUTES: u32 = 10;
    pub const EVENTS: u32 = 11;
    pub const DROPPED_EVENTS: u32 = 12;
    pub const LINKS: u32 = 13;
    pub const DROPPED_LINKS: u32 = 14;
    pub const STATUS: u32 = 15;
    pub const FLAGS: u32 = 16;
}

/// The fields of `Span.Event`.
pub mod event_field {
    pub const TIME: u32 = 1;
    pub const NAME: u32 = 2;
    pub const ATTRIBUTES: u32 = 3;
    pub const DROPPED_ATTRIBUTES: u32 = 4;
}

/// The fields of `Span.Link`.
pub mod link_field {
    pub const TRACE_ID: u32 = 1;
    pub const SPAN_ID: u32 = 2;
    pub const TRACE_STATE: u32 = 3;
    pub const ATTRIBUTES: u32 = 4;
    pub const DROPPED_ATTRIBUTES: u32 = 5;
    pub const FLAGS: u32 = 6;
}

/// The fields of `Status`.
pub mod status_field {
    pub const MESSAGE: u32 = 2;
    pub const CODE: u32 = 3;
}

/// The fields of `LogRecord`.
pub mod log_field {
    pub const TIME: u32 = 1;
    pub const SEVERITY_NUMBER: u32 = 2;
    pub const SEVERITY_TEXT: u32 = 3;
    pub const BODY: u32 = 5;
    pub const ATTRIBUTES: u32 = 6;
    pub const DROPPED_ATTRIBUTES: u32 = 7;
    pub const FLAGS: u32 = 8;
    pub const TRACE_ID: u32 = 9;
    pub const SPAN_ID: u32 = 10;
    pub const OBSERVED_TIME: u32 = 11;
    pub const EVENT_NAME: u32 = 12;
}

/// The fields of `Metric`.
pub mod metric_field {
    pub const NAME: u32 = 1;
    pub const UNIT: u32 = 3;
    pub const GAUGE: u32 = 5;
    pub const SUM: u32 = 7;
    pub const HISTOGRAM: u32 = 9;
    pub const EXPONENTIAL_HISTOGRAM: u32 = 10;
    pub const SUMMARY: u32 = 11;
}

/// The fields of a metric's data: `Gauge`, `Sum`, `Histogram`, `ExponentialHistogram` or `Summary`.
pub mod data_field {
    pub const POINTS: u32 = 1;
    pub const TEMPORALITY: u32 = 2;
    pub const IS_MONOTONIC: u32 = 3;
}

/// The fields that all kinds of data point have.
pub mod point_field {
    pub const START: u32 = 2;
    pub const TIME: u32 = 3;
}

/// The other fields of `NumberDataPoint`.
pub mod number_field {
    pub const AS_DOUBLE: u32 = 4;
    pub const AS_INT: u32 = 6;
    pub const ATTRIBUTES: u32 = 7;
    pub const FLAGS: u32 = 8;
}

/// The other fields of `HistogramDataPoint`.
pub mod histogram_field {
    pub const COUNT: u32 = 4;
    pub const SUM: u32 = 5;
    pub const BUCKET_COUNTS: u32 = 6;
    pub const BOUNDS: u32 = 7;
    pub const ATTRIBUTES: u32 = 9;
    pub const FLAGS: u32 = 10;
    pub const MIN: u32 = 11;
    pub const MAX: u32 = 12;
}

/// The other fields of `ExponentialHistogramDataPoint`.
pub mod exponential_field {
    pub const ATTRIBUTES: u32 = 1;
    pub const COUNT: u32 = 4;
    pub const SUM: u32 = 5;
    pub const SCALE: u32 = 6;
    pub const ZERO_COUNT: u32 = 7;
    pub const POSITIVE: u32 = 8;
    pub const NEGATIVE: u32 = 9;
    pub const FLAGS: u32 = 10;
    pub const MIN: u32 = 12;
    pub const MAX: u32 = 13;
}

/// The fields of `ExponentialHistogramDataPoint.Buckets`.
pub mod buckets_field {
    pub const OFFSET: u32 = 1;
    pub const COUNTS: u32 = 2;
}

/// The other fields of `SummaryDataPoint`.
pub mod summary_field {
    pub const COUNT: u32 = 4;
    pub const SUM: u32 = 5;
    pub const QUANTILES: u32 = 6;
    pub const ATTRIBUTES: u32 = 7;
    pub const FLAGS: u32 = 8;
}

/// The fields of `SummaryDataPoint.ValueAtQuantile`.
pub mod quantile_field {
    pub const RANK: u32 = 1;
    pub const VALUE: u32 = 2;
}
