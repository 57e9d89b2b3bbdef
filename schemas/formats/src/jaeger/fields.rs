//! The field ids of Jaeger's Thrift structs. Source: jaeger-idl, thrift/jaeger.thrift.

/// The argument of the calls `emitBatch` and `emitZipkinBatch`.
pub mod call_field {
    pub const ARGUMENT: i16 = 1;
}

/// The fields of `Batch`.
pub mod batch_field {
    pub const PROCESS: i16 = 1;
    pub const SPANS: i16 = 2;
    pub const SEQUENCE_NUMBER: i16 = 3;
    pub const CLIENT_STATS: i16 = 4;
}

/// A field of `ClientStats`. When metlog rewrites a batch, this field gets the total of all dropped spans.
pub mod stats_field {
    pub const FULL_QUEUE_DROPPED_SPANS: i16 = 1;
}

/// The fields of `Process`.
pub mod process_field {
    pub const SERVICE_NAME: i16 = 1;
    pub const TAGS: i16 = 2;
}

/// The fields of `Span`.
pub mod span_field {
    pub const TRACE_ID_LOW: i16 = 1;
    pub const TRACE_ID_HIGH: i16 = 2;
    pub const SPAN_ID: i16 = 3;
    pub const PARENT_SPAN_ID: i16 = 4;
    pub const OPERATION_NAME: i16 = 5;
    pub const REFERENCES: i16 = 6;
    pub const FLAGS: i16 = 7;
    pub const START_TIME: i16 = 8;
    pub const DURATION: i16 = 9;
    pub const TAGS: i16 = 10;
    pub const LOGS: i16 = 11;
}

/// The fields of `SpanRef`.
pub mod reference_field {
    pub const TYPE: i16 = 1;
    pub const TRACE_ID_LOW: i16 = 2;
    pub const TRACE_ID_HIGH: i16 = 3;
    pub const SPAN_ID: i16 = 4;
}

/// The fields of `Log`.
pub mod log_field {
    pub const TIMESTAMP: i16 = 1;
    pub const FIELDS: i16 = 2;
}

/// The fields of `Tag`.
pub mod tag_field {
    pub const KEY: i16 = 1;
    pub const TYPE: i16 = 2;
    pub const STRING: i16 = 3;
    pub const DOUBLE: i16 = 4;
    pub const BOOL: i16 = 5;
    pub const LONG: i16 = 6;
    pub const BINARY: i16 = 7;
}

/// The values of the enum `TagType`.
pub mod tag_type {
    pub const STRING: i32 = 0;
    pub const DOUBLE: i32 = 1;
    pub const BOOL: i32 = 2;
    pub const LONG: i32 = 3;
    pub const BINARY: i32 = 4;
}
