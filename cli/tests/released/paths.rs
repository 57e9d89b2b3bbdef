//! The public paths of the released library crates. Moving or renaming one without a re-export fails to compile here.
//!
//! `metlog_wire` is reached as `metlog_schemas::wire`. Items behind the client's optional features are not listed.
#![allow(unused_imports, deprecated)]

/// Imports each group in its own scope, because names repeat.
macro_rules! paths {
    ($($($module:ident)::+ { $($item:ident)* })*) => {
        $(const _: () = { use $($module)::+::{$($item),*}; };)*
    };
}

paths! {
    metlog { CLOSE_WAIT Captured CapturedSpan Client Config ConfigError Context Destination Entered Filters Format Guard
        Instrument Instrumented Kind MalformedDestination Message MessageBuilder Number Outcome Pair Ping Probe
        QUEUE_BYTES_DEFAULT QUEUE_DATAGRAMS_MIN SPAN_PARTS_MAX Sampling Severity Span SpanKind SpanValue Stats Status
        TYPE_DEFAULT Timer Value count count_with_rate current_context flush gauge gauge_delta gauge_with_rate incr
        incr_with_rate init message send set set_with_rate span span_of start_span start_span_of stats time timer
        timer_with_rate timing timing_with_rate }
    metlog_schemas::budget { Budget Reservation Use }
    metlog_schemas::carbon { Naming Number Statistic TIMERS clean number percentile_names tags }
    metlog_schemas::ddl { Dialect UnknownType statements table_statements }
    metlog_schemas::error { with_causes }
    metlog_schemas::format { Buckets CODE_FIRST_NEW Counts DROPPED Decoded Entry Format Grown InOrder Options
        OwnedSample REJECTS_MAX REJECT_BYTES_MAX Redacted Redactor Reject Scratch Socket Total Transport UNREADABLE
        Verdict all count decode describe describe_any enter is_whole name redact sockets verify }
    metlog_schemas::format::jaeger { CODE Jaeger Scratch }
    metlog_schemas::format::jaeger::request { batch is_post_spans }
    metlog_schemas::format::metlog_json { DEPTH_MAX Decoder EXPANSION_BYTES EXPANSION_FACTOR FIELDS_MAX MetlogJson
        PATH_BYTES_MAX RECORD_CODE REST Refusal Scratch Statistic array_items as_json is_json kind_of objects statistic
        }
    metlog_schemas::format::metlog_json::nested { NESTED_DEPTH_MAX NESTED_PATH_BYTES_MAX Rewritten Taken Unreadable
        may_nest rewritten }
    metlog_schemas::format::oslo_metrics { CODE OsloMetrics Scratch }
    metlog_schemas::format::otlp { DEPTH_MAX Signal count count_in each points redact }
    metlog_schemas::format::otlp::json { Invalid to_protobuf }
    metlog_schemas::format::otlp::messages { ANY_VALUE Field LOGS_REQUEST METRICS_REQUEST Message ProtoType
        TRACES_REQUEST }
    metlog_schemas::format::otlp::proto { Cursor Malformed Value put_bytes put_fixed32 put_fixed64 put_message
        put_number put_varint zigzag }
    metlog_schemas::format::otlp::value { attribute value }
    metlog_schemas::format::otlp_logs { OtlpLogs Scratch }
    metlog_schemas::format::otlp_metrics { OtlpMetrics Scratch }
    metlog_schemas::format::otlp_traces { OtlpTraces Scratch }
    metlog_schemas::format::scribe { CODE Scratch Scribe entries is_list }
    metlog_schemas::format::scribe::milo { CATEGORY frames }
    metlog_schemas::format::spans { Scratch Spans }
    metlog_schemas::format::statsd { Annotation Check Event GaugeDeltas Lines MetricKind Reason Sample Scratch Statsd
        Value canonical parse sanitise }
    metlog_schemas::format::thrift { Binary Call Compact DEPTH_MAX Error FieldType Protocol Result }
    metlog_schemas::format::thrift::write { Writer }
    metlog_schemas::format::thrift::write::call { CALL EXCEPTION ONE_WAY REPLY }
    metlog_schemas::format::thrift::write::code { BOOL BYTES DOUBLE I32 I64 LIST MAP STOP STRUCT }
    metlog_schemas::format::wire { Scratch Wire describe_ping describe_probe describe_span }
    metlog_schemas::format::zipkin { CODE Scratch Zipkin }
    metlog_schemas::format::zipkin::request { check_json is_proto is_thrift }
    metlog_schemas::format::zipkin::thrift { decode_list }
    metlog_schemas::hot { ColdSegment Decoder HotRows }
    metlog_schemas::metlog_json { DEPTH_MAX Decoder EXPANSION_BYTES EXPANSION_FACTOR FIELDS_MAX MetlogJson
        PATH_BYTES_MAX RECORD_CODE REST Refusal Scratch Statistic array_items as_json is_json kind_of objects statistic
        }
    metlog_schemas::metlog_json::nested { NESTED_DEPTH_MAX NESTED_PATH_BYTES_MAX Rewritten Taken Unreadable may_nest
        rewritten }
    metlog_schemas::object_path { LISTENER_BYTES_MAX ObjectPath Partition UNKNOWN_PARTITION is_listener_name }
    metlog_schemas::rows { MessageRows Row Text }
    metlog_schemas::span { NESTING_MAX Refusal SHARED_BYTES_MAX SHARED_RECORD_BYTES_MAX SPAN_BYTES_MAX SPAN_PARTS_MAX
        Set SpanKind SpanRow SpanRows Status Value base64 hex probability_of_trace_state unbase64 unhex }
    metlog_schemas::span::json { span traces value }
    metlog_schemas::span::otlp { span traces value }
    metlog_schemas::span::presence { NO_RESOURCE NO_SCOPE STATUS ZERO_PARENT }
    metlog_schemas::span::proto { AnyValue ArrayValue Event InstrumentationScope KeyValue KeyValueList Link Resource
        ResourceSpans ScopeSpans Span Status TracesData }
    metlog_schemas::span::proto::any_value { Value }
    metlog_schemas::span::read { Attribute Attributes Event Link Span Spans Stored }
    metlog_schemas::span::redact { Change SpanRules TYPE traces }
    metlog_schemas::statsd { Annotation Check Event GaugeDeltas Lines MetricKind Reason Sample Scratch Statsd Value
        canonical parse sanitise }
    metlog_schemas::table { Builders Column Definition Lay Owner PARTITION_COLUMNS RowBuilder Table TableMap TableRows
        list_type map_type metrics_rows timestamp_type }
    metlog_schemas::table::messages { Rows }
    metlog_schemas::table::metrics { MetricRows Row Rows metrics_rows }
    metlog_schemas::table::pings { Rows }
    metlog_schemas::table::probes { Rows }
    metlog_schemas::table::spans { Rows }
    metlog_schemas::tables { Builders Column Definition Lay Owner PARTITION_COLUMNS RowBuilder Table TableMap TableRows
        list_type map_type metrics_rows timestamp_type }
    metlog_schemas::tables::messages { Rows }
    metlog_schemas::tables::metrics { MetricRows Row Rows metrics_rows }
    metlog_schemas::tables::pings { Rows }
    metlog_schemas::tables::probes { Rows }
    metlog_schemas::tables::spans { Rows }
    metlog_schemas::time { HOUR Hour SECOND TIMESTAMP_END TIMESTAMP_MIN civil_from_days days_from_civil rfc3339 }
    metlog_schemas::trace_index { FOLDER IndexPath MERGED_AT_ONCE MERGED_BYTES_MAX UNKNOWN_HOUR current schema to_merge
        }
    metlog_schemas::trace_summary { NAME SPAN_COLUMNS key schema summarize }
    metlog_schemas::trace_summary::outline { CLIENT ERROR Node SERVER SPANS_MAX id_number read }
    metlog_schemas::window { Metric MetricData Percentile Timer Window }
    metlog_schemas::wire { Message Severity }
    metlog_schemas::wire::limits { DATAGRAM_BYTES_DEFAULT DATAGRAM_BYTES_INTERNET DATAGRAM_BYTES_JUMBO
        DATAGRAM_BYTES_MAX DATAGRAM_BYTES_MIN MAC_BYTES MESSAGE_BYTES_MAX NAME_BYTES_MAX PORT_METLOG PORT_STATSD }
    metlog_schemas::wire::message { ENV_VERSION_JSON ENV_VERSION_WIRE Message Severity }
    metlog_schemas::wire::short { append equal find is_below is_byte repeat_tail utf8 }
    metlog_schemas::wire::span { SpanKind Status Value }
    metlog_schemas::wire::v1 { Attributes Datagram DoesNotFit Draft Encoded Encoder EventView Events Frame Frames
        HEARTBEAT_SENDER Header Heartbeat LinkView Links MAGIC MessageView Messages Pair Ping Probe Refusal SigningKey
        SpanDraft SpanView Texts VERSION secret }
    metlog_sink { Batch Next Receipt Role Sink SinkError }
    metlog_sink::conformance { BlackHole Place check sample_batch sample_rows }
    metlog_sink::fail { Fail Failure Memory }
    metlog_sink::graphite { Config Graphite Protocol }
    metlog_sink::graphite::config { Config Protocol }
    metlog_sink::http { Config Http UrlTemplate header }
    metlog_sink::http::config { Config UrlTemplate }
    metlog_sink::kafka { Config Format Topic check_name }
    metlog_sink::parquet { Config Parquet encode_only }
    metlog_sink::parquet::config { Config }
    metlog_sink::probe { PROBE_TIMEOUT probe probe_all }
    metlog_sink::store { CONNECT_TIMEOUT Fault REQUEST_TIMEOUT Store StoreError check_option faults open_store
        usual_options }
    metlog_listener { ColdSegment Health HotRows JournalRow Limits Listener Live LiveEvent LiveRows LoggerPattern
        Offered Rejected SERVERS Server SinkRow StartError Stopped Submit SubmitConfig SubmitToken Submitted Tls
        Unavailable decode decode_segment offer_again raise_descriptor_limit serve serve_grpc }
    metlog_listener::aggregate { Aggregator Closer Closing Cut NAME_BYTES_MAX Open Refused State TAGS_BYTES_MAX
        TEXT_BYTES_MAX WINDOW_BYTES_MAX Windows }
    metlog_listener::aggregate::v01 { State }
    metlog_listener::config { At Config JournalConfig Listen Serve TlsConfig WindowConfig }
    metlog_listener::journal { Journal Refused Spare file_name list number_of path replace segments }
    metlog_listener::journal::begin { Begin Context }
    metlog_listener::journal::record { Builder Framing HEADER_BYTES Read Record length_of read }
    metlog_listener::journal::record::code { BEGIN CHECKPOINT COUNTS TALLY WINDOW }
    metlog_listener::journal::reserve { Reserve }
    metlog_listener::journal::state_file { StateAt decode encode path read write }
    metlog_listener::journal::v01 { checkpoint tally }
    metlog_listener::ledger { Ledger Receipts Totals }
    metlog_listener::metric { Exposition Metric }
    metlog_listener::privacy { Action Rule Rules Target }
    metlog_listener::sampling { Sampling SamplingConfig }
    metlog_listener::sampling::adaptive { Adaptive Goal POLL_SECONDS STEP_SECONDS }
    metlog_listener::sampling::file { Strategies }
    metlog_listener::sampling::serve { GRPC_PATH SAMPLING grpc strategy }
    metlog_listener::sampling::strategy { Operations Pick Strategy }
    metlog_listener::senders { SenderRow Senders }
    metlog_query { Batches BeginSession ColdSegment Config Decoder Engine Error ErrorKind Hot HotRows Launch Opened
        PARTIAL Pool PoolConfig Query ResultRows Rights Role SQL_BYTES_MAX Scanned Streamed flight_router memory_within
        router run_worker }
    metlog_query::filter { DEPTH_MAX FILTER_BYTES_MAX Filter FilterError PATTERN_BYTES_MAX PATTERN_MEMORY_BYTES_MAX
        TERMS_MAX names quoted router term }
    metlog_query::format { Format Options Writer harmless }
    metlog_query { OWNER_TAGS Permissions decode_cold }
    metlog_query::peers { Coverage PeerRows PeerSnapshot Peers Piece SENDERS Selection Selector }
    metlog_query::service { FIELD OF_MESSAGE OWNER_TAGS RuleError Rules prefixes rules }
    metlog_query::graphite { Config router }
    metlog_query::jaeger { TraceJson duration read_traces router trace_json }
    metlog_query::trace { Attribute Event Link Resource Scope Span SpanId SpanKind Status Trace TraceId Value value_of }
    metlog_query::trace::adjust { Adjustments SKEW_MAX }
    metlog_query::trace::critical_path { Section of }
    metlog_query::trace::find { Dependency Found OUTLINE_MAX Operation Order Outline Point Red RedQuery SPANS_A_PAGE
        SPANS_MAX Search Series ServiceCount SpanSource Summary Traces span_weight }
    metlog_query::trace::halves { CLIENT join }
    metlog_query::trace::otlp { WARNINGS read read_value write }
    metlog_query::trace::tree { Node of self_nanos }
    metlog_query::zipkin { router }
    metlog_query { Condition Evaluator ObjectCache ResultRows SeriesScan StoreOptions Task TextCondition Values
        memory_within run_worker_with }
    metlog_query::api { flight graphite jaeger router sql zipkin }
    metlog_query::output { Batches Format MaybePartial Writer }
    metlog_schemas { fleet merge_status openapi sql status warehouse_status }
    metlog_warehouse { CapObstacle CapOutcome Catalog Compactor DailyPart Day Error Hot Mode Object Place Progress
        Report Result Retention Role RowFilter Settings Side Step Substitute TableView default_workers merge_status
        rollup search status substitute_daily }
    metlog_web { Fault Journal LOGIN_POLICY Ledger Live LiveRows Micros Notice Page Range Rejected ResultSet Sample
        Sender Session Sink Site Status Visit Watch Zone login_page router }
    metlog_web::alert { Alert Alerts Config Phase Rule RuleError Seen }
    metlog_web::cell { Cell time }
    metlog_web::headers { API_POLICY PAGE_POLICY of_api of_page }
    metlog_web::number { bytes counted grouped iso readable rounded short span }
    metlog_web::parameter { Filled Value fill names of_range }
    metlog_web::part::bars { Bar bars track }
    metlog_web::part::block { empty fault loading partial truncated }
    metlog_web::part::chart { Chart SERIES_MAX Series Shape }
    metlog_web::part::flow { Loss Stage flow }
    metlog_web::part::heat { heat }
    metlog_web::part::pivot { Missing Pivot }
    metlog_web::part::spark { spark }
    metlog_web::part::suggest { suggest }
    metlog_web::part::table { ROWS_MAX Table kind }
    metlog_web::range { FROM Micros QUICK Range Zone moment timestamp }
    metlog_web::text { cell visible visible_plain }
    metlog_web::visit { Visit address pairs segment }
    metlog_server { BindError Config HTTP_KEY PeerPort Server hot_rows live_state openapi_document }
    metlog_server::access { AccessConfig TlsFiles Token User password token }
    metlog_server::tail { COUNTS GAP MISSED MISSED_MESSAGES }
    metlog_mesh::agent { Agent Config ProbeKind Probing }
    metlog_mesh::discovery { Discovery DiscoveryError Identity JOINING_TIME Roster Running Sighting }
    metlog_mesh::discovery::dns { Dns LOOK_INTERVAL Resolve SystemResolver }
    metlog_mesh::discovery::gossip { Config Gossip }
    metlog_mesh::discovery::introduced { Introduced Introduction WHO }
    metlog_mesh::discovery::listed { Listed }
    metlog_mesh::discovery::zookeeper { Config PROTOCOL_GRPC PROTOCOL_LABEL ZooKeeper }
    metlog_mesh::node { Node State View }
    metlog_mesh::plan { AGENT_PACKETS_PER_SECOND_MAX EDGES_BETWEEN_ZONES FULL_MESH_NODES_MAX Floors PAIR_INTERVAL_MIN
        PAYLOAD_BYTES_MAX PORTS_MAX Place Plan VIEW_CONFIRMED VIEW_INTERVALS_MAX Walk phase ports_for }
    metlog_mesh::probe::grpc { PATH PingMsg PingMsgResp SERVICE ping }
    metlog_mesh::probe::http { get }
    metlog_mesh::probe::icmp { NOT_ALLOWED echo }
    metlog_mesh::probe::outcome { HOST_LATE_MIN Outcome Single }
    metlog_mesh::probe::packet { Head Heard PAYLOAD_BYTES_MIN PacketKind TRAIN_MAX read_head read_heard write_probe
        write_query write_reply write_report }
    metlog_mesh::probe::socket { Event Stamped Watched wall_nanos }
    metlog_mesh::probe::tcp { Connecting GREETING RESPONSE_BYTES }
    metlog_mesh::probe::tcp_info { TcpInfo defer_accept tcp_info }
    metlog_mesh::probe::train { Train }
    metlog_mesh::probe::udp { Finished InFlight Order Prober QUERIES_MAX }
    metlog_mesh::respond::grpc { serve }
    metlog_mesh::respond::tcp { respond }
    metlog_mesh::respond::udp { Trains respond }
}
