//! The protobuf field numbers of OTLP's messages, as in opentelemetry-proto, for code that reads a request by hand.
//!
//! Requests of all three signals nest in the same way, with the same numbers:
//!
//! ```text
//! request > resource group (ResourceSpans) > scope group (ScopeSpans) > item (Span)
//! ```

/// The fields of an export request.
pub(crate) mod request_field {
    pub(crate) const RESOURCES: u32 = 1;
}

/// The fields of `ResourceSpans`, `ResourceLogs` and `ResourceMetrics`.
pub(crate) mod resource_group_field {
    pub(crate) const RESOURCE: u32 = 1;
    pub(crate) const SCOPES: u32 = 2;
    pub(crate) const SCHEMA_URL: u32 = 3;
}

/// The fields of `ScopeSpans`, `ScopeLogs` and `ScopeMetrics`. `ITEMS` holds the spans, log records or metrics.
pub(crate) mod scope_group_field {
    pub(crate) const SCOPE: u32 = 1;
    pub(crate) const ITEMS: u32 = 2;
    pub(crate) const SCHEMA_URL: u32 = 3;
}

/// The fields of `Resource`.
pub(crate) mod resource_field {
    pub(crate) const ATTRIBUTES: u32 = 1;
    pub(crate) const DROPPED_ATTRIBUTES: u32 = 2;
}

/// The fields of `InstrumentationScope`.
pub(crate) mod scope_field {
    pub(crate) const NAME: u32 = 1;
    pub(crate) const VERSION: u32 = 2;
    pub(crate) const ATTRIBUTES: u32 = 3;
    pub(crate) const DROPPED_ATTRIBUTES: u32 = 4;
}

/// The fields of `KeyValue`.
pub(crate) mod pair_field {
    pub(crate) const KEY: u32 = 1;
    pub(crate) const VALUE: u32 = 2;
}

/// The fields of `AnyValue`.
pub(crate) mod any_field {
    pub(crate) const STRING: u32 = 1;
    pub(crate) const BOOL: u32 = 2;
    pub(crate) const INT: u32 = 3;
    pub(crate) const DOUBLE: u32 = 4;
    pub(crate) const LIST: u32 = 5;
    pub(crate) const MAP: u32 = 6;
    pub(crate) const BYTES: u32 = 7;
}

/// The field of `ArrayValue` and of `KeyValueList`.
pub(crate) mod list_field {
    pub(crate) const VALUES: u32 = 1;
}

/// The fields of `Span`.
pub(crate) mod span_field {
    pub(crate) const TRACE_ID: u32 = 1;
    pub(crate) const SPAN_ID: u32 = 2;
    pub(crate) const TRACE_STATE: u32 = 3;
    pub(crate) const PARENT_SPAN_ID: u32 = 4;
    pub(crate) const NAME: u32 = 5;
    pub(crate) const KIND: u32 = 6;
    pub(crate) const START: u32 = 7;
    pub(crate) const END: u32 = 8;
    pub(crate) const ATTRIBUTES: u32 = 9;
    pub(crate) const DROPPED_ATTRIBUTES: u32 = 10;
    pub(crate) const EVENTS: u32 = 11;
    pub(crate) const DROPPED_EVENTS: u32 = 12;
    pub(crate) const LINKS: u32 = 13;
    pub(crate) const DROPPED_LINKS: u32 = 14;
    pub(crate) const STATUS: u32 = 15;
    pub(crate) const FLAGS: u32 = 16;
}

/// The fields of `Span.Event`.
pub(crate) mod event_field {
    pub(crate) const TIME: u32 = 1;
    pub(crate) const NAME: u32 = 2;
    pub(crate) const ATTRIBUTES: u32 = 3;
    pub(crate) const DROPPED_ATTRIBUTES: u32 = 4;
}

/// The fields of `Span.Link`.
pub(crate) mod link_field {
    pub(crate) const TRACE_ID: u32 = 1;
    pub(crate) const SPAN_ID: u32 = 2;
    pub(crate) const TRACE_STATE: u32 = 3;
    pub(crate) const ATTRIBUTES: u32 = 4;
    pub(crate) const DROPPED_ATTRIBUTES: u32 = 5;
    pub(crate) const FLAGS: u32 = 6;
}

/// The fields of `Status`.
pub(crate) mod status_field {
    pub(crate) const MESSAGE: u32 = 2;
    pub(crate) const CODE: u32 = 3;
}

/// The fields of `LogRecord`.
pub(crate) mod log_field {
    pub(crate) const TIME: u32 = 1;
    pub(crate) const SEVERITY_NUMBER: u32 = 2;
    pub(crate) const SEVERITY_TEXT: u32 = 3;
    pub(crate) const BODY: u32 = 5;
    pub(crate) const ATTRIBUTES: u32 = 6;
    pub(crate) const DROPPED_ATTRIBUTES: u32 = 7;
    pub(crate) const FLAGS: u32 = 8;
    pub(crate) const TRACE_ID: u32 = 9;
    pub(crate) const SPAN_ID: u32 = 10;
    pub(crate) const OBSERVED_TIME: u32 = 11;
    pub(crate) const EVENT_NAME: u32 = 12;
}

/// The fields of `Metric`.
pub(crate) mod metric_field {
    pub(crate) const NAME: u32 = 1;
    pub(crate) const UNIT: u32 = 3;
    pub(crate) const GAUGE: u32 = 5;
    pub(crate) const SUM: u32 = 7;
    pub(crate) const HISTOGRAM: u32 = 9;
    pub(crate) const EXPONENTIAL_HISTOGRAM: u32 = 10;
    pub(crate) const SUMMARY: u32 = 11;
}

/// The fields of a metric's data: `Gauge`, `Sum`, `Histogram`, `ExponentialHistogram` or `Summary`.
pub(crate) mod data_field {
    pub(crate) const POINTS: u32 = 1;
    pub(crate) const TEMPORALITY: u32 = 2;
    pub(crate) const IS_MONOTONIC: u32 = 3;
}

/// The fields that all kinds of data point have.
pub(crate) mod point_field {
    pub(crate) const START: u32 = 2;
    pub(crate) const TIME: u32 = 3;
}

/// The other fields of `NumberDataPoint`.
pub(crate) mod number_field {
    pub(crate) const AS_DOUBLE: u32 = 4;
    pub(crate) const AS_INT: u32 = 6;
    pub(crate) const ATTRIBUTES: u32 = 7;
    pub(crate) const FLAGS: u32 = 8;
}

/// The other fields of `HistogramDataPoint`.
pub(crate) mod histogram_field {
    pub(crate) const COUNT: u32 = 4;
    pub(crate) const SUM: u32 = 5;
    pub(crate) const BUCKET_COUNTS: u32 = 6;
    pub(crate) const BOUNDS: u32 = 7;
    pub(crate) const ATTRIBUTES: u32 = 9;
    pub(crate) const FLAGS: u32 = 10;
    pub(crate) const MIN: u32 = 11;
    pub(crate) const MAX: u32 = 12;
}

/// The other fields of `ExponentialHistogramDataPoint`.
pub(crate) mod exponential_field {
    pub(crate) const ATTRIBUTES: u32 = 1;
    pub(crate) const COUNT: u32 = 4;
    pub(crate) const SUM: u32 = 5;
    pub(crate) const SCALE: u32 = 6;
    pub(crate) const ZERO_COUNT: u32 = 7;
    pub(crate) const POSITIVE: u32 = 8;
    pub(crate) const NEGATIVE: u32 = 9;
    pub(crate) const FLAGS: u32 = 10;
    pub(crate) const MIN: u32 = 12;
    pub(crate) const MAX: u32 = 13;
}

/// The fields of `ExponentialHistogramDataPoint.Buckets`.
pub(crate) mod buckets_field {
    pub(crate) const OFFSET: u32 = 1;
    pub(crate) const COUNTS: u32 = 2;
}

/// The other fields of `SummaryDataPoint`.
pub(crate) mod summary_field {
    pub(crate) const COUNT: u32 = 4;
    pub(crate) const SUM: u32 = 5;
    pub(crate) const QUANTILES: u32 = 6;
    pub(crate) const ATTRIBUTES: u32 = 7;
    pub(crate) const FLAGS: u32 = 8;
}

/// The fields of `SummaryDataPoint.ValueAtQuantile`.
pub(crate) mod quantile_field {
    pub(crate) const RANK: u32 = 1;
    pub(crate) const VALUE: u32 = 2;
}
