"""Floods of spans in each tracer's protocol. A span's name is that of its flood."""

import json
import socket
import struct
import time
from collections.abc import Callable, Iterator

import clock
import grpc
from floods import BITS, Flood, Flooded, in_parallel, post, send, text
from remote_write import message, varint

SPANS = 2_000
# Stands for the number of a request, so that none is taken for a retry.
MARK = b"TRACE-ID"
# Thrift's types.
I32, I64, STRING, STRUCT, LIST = 8, 10, 11, 12, 15


def numbered(request: bytes) -> Callable[[int], bytes]:
    return lambda number: request.replace(MARK, (number + 1).to_bytes(8))


def call(port: int, method: str, request: Callable[[int], bytes], deadline: float) -> int:
    """Like `post`, over gRPC."""

    def client(numbers: Iterator[int]) -> int:
        accepted = 0
        with grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
            while time.monotonic() < deadline:
                try:
                    channel.unary_unary(method)(request(next(numbers)), timeout=60)
                    accepted += 1
                except grpc.RpcError as error:
                    assert error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.RESOURCE_EXHAUSTED), error
                    time.sleep(0.01)
        return accepted

    return in_parallel(client)


def identity(number: int) -> bytes:
    """The IDs of a trace and span, which OTLP and Jaeger's protobuf encode alike."""
    return message(1, MARK + BITS(64).to_bytes(8)) + message(2, (number + 1).to_bytes(8))


def otlp_request(name: bytes) -> Callable[[int], bytes]:
    def span(number: int) -> bytes:
        now = struct.pack("<Q", clock.now_ns())
        attribute = message(9, message(1, b"text"), message(2, message(1, text().encode())))
        return message(2, identity(number), message(5, name), b"\x39", now, b"\x41", now, attribute)

    return numbered(message(1, message(2, *map(span, range(SPANS)))))


def otlp_http(metlog: Flooded, deadline: float) -> int:
    headers = {"Content-Type": "application/x-protobuf"}
    return SPANS * post(metlog.ports["otlp_http"], "/v1/traces", headers, otlp_request(b"otlp_http"), deadline)


def otlp_grpc(metlog: Flooded, deadline: float) -> int:
    method = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
    return SPANS * call(metlog.ports["otlp_grpc"], method, otlp_request(b"otlp_grpc"), deadline)


def jaeger_grpc(metlog: Flooded, deadline: float) -> int:
    start = message(6, b"\x08", varint(int(clock.now())))
    spans = (message(1, identity(number), message(3, b"jaeger_grpc"), start) for number in range(SPANS))
    method = "/jaeger.api_v2.CollectorService/PostSpans"
    return SPANS * call(metlog.ports["jaeger_grpc"], method, numbered(message(1, *spans)), deadline)


def zipkin(metlog: Flooded, deadline: float) -> int:
    common = {"name": "zipkin", "timestamp": clock.now_ns() // 1000}
    spans = [{"traceId": f"{'*' * 16}{BITS(64):016x}", "id": f"{n + 1:016x}", **common} for n in range(SPANS)]
    request, headers = json.dumps(spans).encode(), {"Content-Type": "application/json"}

    def body(number: int) -> bytes:
        return request.replace(b"*" * 16, b"%016x" % number)

    return SPANS * post(metlog.ports["zipkin"], "/api/v2/spans", headers, body, deadline)


def field(kind: int, number: int, value: bytes) -> bytes:
    """In Thrift's binary protocol."""
    return struct.pack(">bh", kind, number) + value


def sized(content: bytes) -> bytes:
    return len(content).to_bytes(4) + content


def structs(number: int, items: list[bytes]) -> bytes:
    return field(LIST, number, struct.pack(">bi", STRUCT, len(items)) + b"".join(item + b"\0" for item in items))


def jaeger_batch(name: bytes, count: int) -> bytes:
    rest = field(STRING, 5, sized(name)) + field(I64, 8, (clock.now_ns() // 1000).to_bytes(8))
    ids = (field(I64, 1, BITS(64).to_bytes(8)) + field(I64, 3, (n + 1).to_bytes(8)) for n in range(count))
    process = field(STRUCT, 1, field(STRING, 1, sized(b"flood")) + b"\0")
    return process + structs(2, [it + field(I64, 2, MARK) + rest for it in ids]) + b"\0"


def jaeger_http(metlog: Flooded, deadline: float) -> int:
    body, headers = numbered(jaeger_batch(b"jaeger_http", SPANS)), {"Content-Type": "application/x-thrift"}
    return SPANS * post(metlog.ports["jaeger_http"], "/api/traces", headers, body, deadline)


def jaeger_udp(metlog: Flooded, deadline: float) -> int:
    head = b"\x80\x01\x00\x04" + sized(b"emitBatch") + bytes(4)
    datagram = head + field(STRUCT, 1, jaeger_batch(b"jaeger_udp", 200)) + b"\0"
    return send(metlog.ports["jaeger_binary"], socket.SOCK_DGRAM, numbered(datagram), deadline)


def milo_call(spans: list[bytes]) -> bytes:
    """A framed call of Scribe's `Log`, from the fields of each span."""
    framed = (b"\x8b\xad\xf0\x0d" + sized(span + b"\0") for span in spans)
    entries = [field(STRING, 1, sized(b"Milo-Trace")) + field(STRING, 2, sized(span)) for span in framed]
    return sized(sized(b"Log") + b"\1" + bytes(4) + structs(1, entries) + b"\0")


def scribe(metlog: Flooded, deadline: float) -> int:
    def span(number: int) -> bytes:
        annotation = field(I64, 1, (clock.now_ns() // 1000).to_bytes(8)) + field(I32, 2, (3).to_bytes(4))
        head = field(I64, 1, MARK) + field(STRING, 2, sized(b"scribe")) + field(I64, 3, (number + 1).to_bytes(8))
        return head + structs(7, [annotation])

    request = numbered(milo_call(list(map(span, range(SPANS)))))
    accepted = 0
    with (
        socket.create_connection(("127.0.0.1", metlog.ports["scribe"]), 60) as stream,
        stream.makefile("rb") as replies,
    ):
        while time.monotonic() < deadline:
            stream.sendall(request(accepted))
            code = replies.read(int.from_bytes(replies.read(4)))[-8:-1]
            # The other code means "try later".
            assert code in (field(I32, 0, bytes(4)), field(I32, 0, (1).to_bytes(4))), code
            accepted += code.endswith(b"\0")
    return SPANS * accepted


ACKNOWLEDGED: list[Flood] = [otlp_http, otlp_grpc, jaeger_http, jaeger_grpc, zipkin, scribe]
FLOODS: list[Flood] = [*ACKNOWLEDGED, jaeger_udp]
