"""Requests that are small on the wire and large in memory in each format: many items, many parts, much common text."""

import json
import struct
from collections.abc import Callable
from typing import NamedTuple

import clock
from remote_write import encode_labels, message, snappy, varint


class Route(NamedTuple):
    """`port` is a key of `[listener]`."""

    port: str
    path: str
    content_type: str


class Shape(NamedTuple):
    """`body` makes a request of this many messages. With `count`, it is far too large for a small listener."""

    route: Route
    count: int
    body: Callable[[int], bytes]


PROTOBUF, JSON, THRIFT = "application/x-protobuf", "application/json", "application/x-thrift"
LOGS = Route("otlp_http", "/v1/logs", PROTOBUF)
TRACES = Route("otlp_http", "/v1/traces", PROTOBUF)
METRICS = Route("otlp_http", "/v1/metrics", PROTOBUF)
MESSAGES = Route("http", "/api/messages", JSON)
LOKI = Route("http", "/loki/api/v1/push", JSON)
BULK = Route("http", "/elasticsearch/a/_bulk", JSON)
SAMPLES = Route("http", "/api/v1/write", PROTOBUF)
SAMPLES_2 = Route("http", "/api/v1/write", PROTOBUF + ";proto=io.prometheus.write.v2.Request")
JAEGER = Route("jaeger_http", "/api/traces", THRIFT)
ZIPKIN = Route("zipkin", "/api/v2/spans", JSON)
LONG = b"x" * 9_000
# The IDs of a trace and a span, in OTLP and in Zipkin's protobuf.
OTLP_IDS = message(1, b"t" * 16) + message(2, b"s" * 8)
ZIPKIN_IDS = message(1, b"t" * 8) + message(3, b"s" * 8)
ZIPKIN_JSON_IDS = b'"traceId":"1","id":"1"'


def text(value: bytes) -> bytes:
    """An `AnyValue`."""
    return message(1, value)


def array(values: bytes, count: int) -> bytes:
    """An `AnyValue` with a list of equal values."""
    return message(5, message(1, values) * count)


def pair(number: int, key: bytes, value: bytes) -> bytes:
    """An attribute, in the field with this number."""
    return message(number, message(1, key), message(2, value))


def otlp(items: bytes, resource: bytes = b"", scope: bytes = b"") -> bytes:
    return message(1, message(1, resource), message(2, message(1, scope), items))


def items(*parts: bytes, resource: bytes = b"", scope: bytes = b"") -> Callable[[int], bytes]:
    """Equal log records or spans."""
    return lambda count: otlp(message(2, *parts) * count, resource, scope)


def points(*parts: bytes, kind: int = 5, name: bytes = b"m", resource: bytes = b"") -> Callable[[int], bytes]:
    """Equal data points of one metric, by default a gauge."""
    is_delta = b"\x10\x01"
    return lambda count: otlp(
        message(2, message(1, name), message(kind, message(1, *parts) * count, is_delta)), resource
    )


def scopes(count: int) -> bytes:
    """A log record in each of many scopes of one large resource."""
    groups = (message(2, message(1, text(b"%d" % number)), message(2)) for number in range(count))
    return message(1, message(1, pair(1, b"k", text(LONG))), *groups)


def clashing_points(count: int) -> bytes:
    """Each point has its own choice of a large resource's keys, so that no two points have the same tags from there."""

    def attributes(number: int, bits: int) -> bytes:
        return b"".join(pair(number, b"%d" % bit, b"") for bit in range(16) if bits >> bit & 1)

    gauge = message(5, *(message(1, attributes(7, bits)) for bits in range(count)))
    return otlp(message(2, message(1, b"m"), gauge), attributes(1, 0xFFFF) + LARGE)


def listed(item: bytes, count: int) -> bytes:
    return b"[" + b",".join([item] * count) + b"]"


def thrift_list(number: int, item: bytes, count: int) -> bytes:
    """A field with a list of equal structs, in the binary protocol."""
    return struct.pack(">bhbi", 15, number, 12, count) + (item + b"\0") * count


def thrift_ids(trace: int, span: int) -> bytes:
    return struct.pack(">bhq", 10, trace, 1) + struct.pack(">bhq", 10, span, 1)


def jaeger(parts: bytes = b"", service: bytes = b"s") -> Callable[[int], bytes]:
    process = struct.pack(">bhbhi", 12, 1, 11, 1, len(service)) + service + b"\0"
    return lambda count: process + thrift_list(2, thrift_ids(1, 3) + parts, count) + b"\0"


def loki(labels: dict[str, str]) -> Callable[[int], bytes]:
    def body(count: int) -> bytes:
        entries = listed(b'["%d",""]' % clock.now(), count)
        return b'{"streams":[{"stream":%s,"values":%s}]}' % (json.dumps(labels).encode(), entries)

    return body


def samples(labels: bytes) -> Callable[[int], bytes]:
    return lambda count: snappy(message(1, labels, message(2) * count))


def series_of_symbols(count: int) -> bytes:
    symbols = b"".join(message(4, symbol) for symbol in [b"", b"__name__", b"m", b"k", LONG])
    return snappy(symbols + message(5, message(1, bytes([1, 2, 3, 4])), message(2)) * count)


LARGE = pair(1, b"k", text(LONG))
WIDE = b"".join(pair(1, b"key.%d" % number, text(b"value")) for number in range(500))
BUCKETS = b"\x21" + struct.pack("<Q", 1_000) + b"\x30" + varint(16) + message(8, message(2, b"\1" * 1_000))
NESTED_JSON = b'{"type":"t","fields":{"%s":%s}}\n' % (b"k" * 100, listed(b"0", 120))

SHAPES = {
    "empty records": Shape(LOGS, 2_000_000, items()),
    "empty records in JSON": Shape(
        LOGS._replace(content_type=JSON),
        1_000_000,
        lambda count: b'{"resourceLogs":[{"scopeLogs":[{"logRecords":%s}]}]}' % listed(b"{}", count),
    ),
    "records of empty attributes": Shape(LOGS, 200, items(message(6) * 10_000)),
    "records of repeated flags": Shape(LOGS, 2_000, items(b"\x38\x01" * 1_000)),
    "records of long lists": Shape(LOGS, 2_000, items(pair(6, b"k" * 20, array(b"", 1_000)))),
    "records of control characters": Shape(LOGS, 4_000, items(message(5, array(text(b"\1" * 1_000), 1)))),
    "records of a large resource": Shape(LOGS, 200_000, items(resource=LARGE)),
    "records of a long service name": Shape(LOGS, 20_000, items(resource=pair(1, b"service.name", text(LONG)))),
    "records of a resource with a repeated key": Shape(LOGS, 10_000, items(resource=LARGE * 2)),
    "records with a key of their resource": Shape(LOGS, 20_000, items(pair(6, b"resource.k", b""), resource=LARGE)),
    "records of many scopes": Shape(LOGS, 20_000, scopes),
    "empty spans": Shape(TRACES, 150_000, items(OTLP_IDS)),
    "spans of empty events": Shape(TRACES, 200, items(OTLP_IDS, message(11) * 10_000)),
    "spans of empty links": Shape(TRACES, 200, items(OTLP_IDS, message(13) * 10_000)),
    "spans of a large resource": Shape(TRACES, 100_000, items(OTLP_IDS, resource=LARGE)),
    "spans of a nested resource": Shape(TRACES, 20_000, items(OTLP_IDS, resource=pair(1, b"k", array(text(LONG), 1)))),
    "spans of a large scope": Shape(TRACES, 20_000, items(OTLP_IDS, scope=text(LONG))),
    "empty points": Shape(METRICS, 2_000_000, points()),
    "points of empty attributes": Shape(METRICS, 200, points(message(7) * 10_000)),
    "points of a large resource": Shape(METRICS, 100_000, points(resource=LARGE)),
    "points of a wide resource": Shape(METRICS, 20_000, points(resource=WIDE)),
    "points with different keys of their resource": Shape(METRICS, 20_000, clashing_points),
    "points of a long name": Shape(METRICS, 20_000, points(name=LONG)),
    "points of narrow buckets": Shape(METRICS, 4_000, points(BUCKETS, kind=10)),
    "empty Zipkin spans": Shape(ZIPKIN, 150_000, lambda count: listed(b"{%s}" % ZIPKIN_JSON_IDS, count)),
    "Zipkin spans of empty annotations": Shape(
        ZIPKIN, 130, lambda count: listed(b'{%s,"annotations":%s}' % (ZIPKIN_JSON_IDS, listed(b"{}", 10_000)), count)
    ),
    "Zipkin spans of empty annotations in protobuf": Shape(
        ZIPKIN._replace(content_type=PROTOBUF), 200, lambda count: message(1, ZIPKIN_IDS, message(10) * 10_000) * count
    ),
    "Zipkin spans of empty annotations in Thrift": Shape(
        ZIPKIN._replace(content_type=THRIFT),
        400,
        lambda count: thrift_list(0, thrift_ids(1, 4) + thrift_list(6, b"", 10_000), count)[3:],
    ),
    "empty Jaeger spans": Shape(JAEGER, 150_000, jaeger()),
    "Jaeger spans of empty logs": Shape(JAEGER, 400, jaeger(thrift_list(11, b"", 10_000))),
    "Jaeger spans of a long service name": Shape(JAEGER, 20_000, jaeger(service=LONG)),
    "empty messages": Shape(MESSAGES, 300_000, lambda count: b'{"type":"t"}\n' * count),
    "messages of long lists": Shape(MESSAGES, 10_000, lambda count: NESTED_JSON * count),
    "empty lines": Shape(Route("http", "/api/messages?format=lines", "text/plain"), 900_000, lambda n: b"a\n" * n),
    "empty Loki entries": Shape(LOKI, 220_000, loki({"app": "a"})),
    "Loki entries of large labels": Shape(LOKI, 100_000, loki({"k": LONG.decode()})),
    "empty documents": Shape(BULK, 250_000, lambda count: b'{"index":{}}\n{}\n' * count),
    "empty samples": Shape(SAMPLES, 2_000_000, samples(encode_labels("m"))),
    "samples of large labels": Shape(SAMPLES, 100_000, samples(encode_labels("m", k=LONG.decode()))),
    "series of large symbols": Shape(SAMPLES_2, 100_000, series_of_symbols),
}

# Requests that have one message, with a million parts or more.
SINGLES = {
    "a record of empty attributes": (LOGS, lambda: items(message(6) * 2_000_000)(1)),
    "a resource of empty attributes": (LOGS, lambda: items(resource=message(1) * 2_000_000)(1)),
    "a point of empty attributes": (METRICS, lambda: points(message(7) * 2_000_000)(1)),
    "a Zipkin span of empty tags": (
        ZIPKIN._replace(content_type=PROTOBUF),
        lambda: message(1, ZIPKIN_IDS, message(11) * 2_000_000),
    ),
    "a list of numbers for Zipkin": (ZIPKIN, lambda: listed(b"1", 2_000_000)),
    "empty symbols": (SAMPLES_2, lambda: snappy(message(4) * 2_000_000)),
}
