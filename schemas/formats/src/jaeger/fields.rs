//! The field ids of Jaeger's Thrift structs. Source: jaeger-idl, thrift/jaeger.thrift.

/// The argument of the calls `emitBatch` and `emitZipkinBatch`.
pub(crate) mod call_field {
    pub(crate) const ARGUMENT: i16 = 1;
}

/// The fields of `Batch`.
pub(crate) mod batch_field {
    pub(crate) const PROCESS: i16 = 1;
    pub(crate) const SPANS: i16 = 2;
    pub(crate) const SEQUENCE_NUMBER: i16 = 3;
    pub(crate) const CLIENT_STATS: i16 = 4;
}

/// A field of `ClientStats`. When metlog rewrites a batch, this field gets the total of all dropped spans.
pub(crate) mod stats_field {
    pub(crate) const FULL_QUEUE_DROPPED_SPANS: i16 = 1;
}

/// The fields of `Process`.
pub(crate) mod process_field {
    pub(crate) const SERVICE_NAME: i16 = 1;
    pub(crate) const TAGS: i16 = 2;
}

/// The fields of `Span`.
pub(crate) mod span_field {
    pub(crate) const TRACE_ID_LOW: i16 = 1;
    pub(crate) const TRACE_ID_HIGH: i16 = 2;
    pub(crate) const SPAN_ID: i16 = 3;
    pub(crate) const PARENT_SPAN_ID: i16 = 4;
    pub(crate) const OPERATION_NAME: i16 = 5;
    pub(crate) const REFERENCES: i16 = 6;
    pub(crate) const FLAGS: i16 = 7;
    pub(crate) const START_TIME: i16 = 8;
    pub(crate) const DURATION: i16 = 9;
    pub(crate) const TAGS: i16 = 10;
    pub(crate) const LOGS: i16 = 11;
}

/// The fields of `SpanRef`.
pub(crate) mod reference_field {
    pub(crate) const TYPE: i16 = 1;
    pub(crate) const TRACE_ID_LOW: i16 = 2;
    pub(crate) const TRACE_ID_HIGH: i16 = 3;
    pub(crate) const SPAN_ID: i16 = 4;
}

/// The fields of `Log`.
pub(crate) mod log_field {
    pub(crate) const TIMESTAMP: i16 = 1;
    pub(crate) const FIELDS: i16 = 2;
}

/// The fields of `Tag`.
pub(crate) mod tag_field {
    pub(crate) const KEY: i16 = 1;
    pub(crate) const TYPE: i16 = 2;
    pub(crate) const STRING: i16 = 3;
    pub(crate) const DOUBLE: i16 = 4;
    pub(crate) const BOOL: i16 = 5;
    pub(crate) const LONG: i16 = 6;
    pub(crate) const BINARY: i16 = 7;
}

/// The values of the enum `TagType`.
pub(crate) mod tag_type {
    pub(crate) const STRING: i32 = 0;
    pub(crate) const DOUBLE: i32 = 1;
    pub(crate) const BOOL: i32 = 2;
    pub(crate) const LONG: i32 = 3;
    pub(crate) const BINARY: i32 = 4;
}
