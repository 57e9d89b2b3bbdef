"""Uploaded files of traces, the comparison of two traces, and messages whose trace ID is in their text."""

import base64
import gzip
import json
import re
import struct
import subprocess

import clock
import requests
from metlog_process import all_stored, free_port, until
from reloading import token
from web_pages import links, resource, rows, send_otlp, text

TRACE = "0af7651916cd43dd8448eb211c80319c"
START = 1_700_000_000_000_000
# ID, parent, service, name, start and duration in ms.
CHECKOUT = [(1, 0, "shop", "checkout", 0, 300), (2, 1, "bank", "pay", 10, 200), (3, 2, "bank", "book", 20, 50)]


def span_id(number):
    return f"{0xA0 + number:016x}" if number else ""


def otlp(spans=CHECKOUT, trace=TRACE, start=START, encode=str, attributes=()):
    def one(number, parent, service, name, after, takes):
        span = {
            "traceId": encode(trace),
            "spanId": encode(span_id(number)),
            "parentSpanId": encode(span_id(parent)),
            "name": name,
            "startTimeUnixNano": str((start + after * 1_000) * 1_000),
            "endTimeUnixNano": str((start + (after + takes) * 1_000) * 1_000),
            "attributes": [{"key": key, "value": {"stringValue": value}} for key, value in attributes],
        }
        return {"resource": resource(service), "scopeSpans": [{"spans": [span]}]}

    return {"resourceSpans": [one(*span) for span in spans]}


def zipkin(spans=CHECKOUT, trace=TRACE):
    return [
        {"traceId": trace, "id": span_id(number), "parentId": span_id(parent), "name": name}
        | {"timestamp": START + after * 1_000, "duration": takes * 1_000, "localEndpoint": {"serviceName": service}}
        for number, parent, service, name, after, takes in spans
    ]


def zipkin_v1():
    def old(span):
        component = {"key": "lc", "value": "", "endpoint": span.pop("localEndpoint")}
        return span | {"binaryAnnotations": [component]}

    return [old(span) for span in zipkin()]


def jaeger():
    def one(number, parent, service, name, after, takes):
        references = [{"refType": "CHILD_OF", "traceID": TRACE, "spanID": span_id(parent)}] if parent else None
        return {"traceID": TRACE, "spanID": span_id(number), "operationName": name, "references": references} | {
            "startTime": START + after * 1_000,
            "duration": takes * 1_000,
            "processID": service,
        }

    processes = {name: {"serviceName": name} for name in ["shop", "bank"]}
    return {"traceID": TRACE, "spans": [one(*span) for span in CHECKOUT], "processes": processes}


def tempo():
    batches = otlp(encode=lambda digits: base64.b64encode(bytes.fromhex(digits)).decode())["resourceSpans"]
    return {
        "batches": [{"resource": it["resource"], "instrumentationLibrarySpans": it["scopeSpans"]} for it in batches]
    }


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def message(*fields):
    """Protobuf from pairs of a field's number and its bytes, text or varint. A tuple holds a fixed64."""

    def field(number, value):
        match value:
            case int():
                return varint(number << 3) + varint(value)
            case (fixed,):
                return varint(number << 3 | 1) + struct.pack("<Q", fixed)
        value = value.encode() if isinstance(value, str) else value
        return varint(number << 3 | 2) + varint(len(value)) + value

    return b"".join(field(number, value) for number, value in fields if value)


def protobufs(number, parent, service, name, after, takes):
    """A request with one span, as OTLP, Zipkin and Jaeger encode it."""
    trace, own, above = (bytes.fromhex(it) for it in [TRACE, span_id(number), span_id(parent)])
    start = START + after * 1_000
    times = [(7, (start * 1_000,)), (8, ((start + takes * 1_000) * 1_000,))]
    sender = message((1, message((1, "service.name"), (2, message((1, service))))))
    of_otlp = message((1, sender), (2, message((2, message((1, trace), (2, own), (4, above), (5, name), *times)))))
    endpoint = message((1, service))
    of_zipkin = message((1, trace), (2, above), (3, own), (5, name), (6, (start,)), (7, takes * 1_000), (8, endpoint))
    times = [(6, message((1, start // 10**6), (2, start % 10**6 * 1_000))), (7, message((2, takes * 10**6)))]
    reference = above and message((1, trace), (2, above))
    of_jaeger = message((1, message((1, trace), (2, own), (3, name), (4, reference), *times)), (2, endpoint))
    return [message((1, it)) for it in [of_otlp, of_zipkin, of_jaeger]]


def thrift(*fields):
    """A struct in Thrift's binary protocol, from pairs of a field's number and its i64, text, struct or list."""

    def field(number, value):
        match value:
            case int():
                return struct.pack(">bhQ", 10, number, value)
            case str():
                return struct.pack(">bhi", 11, number, len(value)) + value.encode()
            case list():
                return struct.pack(">bhbi", 15, number, 12, len(value)) + b"".join(value)
        return struct.pack(">bh", 12, number) + value

    return b"".join(field(*it) for it in fields) + b"\0"


def thrifts():
    """Zipkin's list of spans, and Jaeger's batch, which has one service."""
    high, low = int(TRACE[:16], 16), int(TRACE[16:], 16)
    of_zipkin, of_jaeger = [], []
    for number, parent, service, name, after, takes in CHECKOUT:
        own, above, start = 0xA0 + number, parent and 0xA0 + parent, START + after * 1_000
        component = thrift((1, "lc"), (2, ""), (4, thrift((3, service))))
        times = [(10, start), (11, takes * 1_000), (12, high)]
        of_zipkin.append(thrift((1, low), (3, name), (4, own), (5, above), (8, [component]), *times))
        times = [(8, start), (9, takes * 1_000)]
        of_jaeger.append(thrift((1, low), (2, high), (3, own), (4, above), (5, name), *times))
    return struct.pack(">bi", 12, 3) + b"".join(of_zipkin), thrift((1, thrift((1, "shop"))), (2, of_jaeger))


def upload(metlog, content, auth=None, **parameters):
    content = content if isinstance(content, bytes) else json.dumps(content).encode()
    address = f"http://127.0.0.1:{metlog.http}/traces/upload"
    return requests.post(address, files={"file": ("saved.json", content)}, params=parameters, auth=auth, timeout=120)


def get(metlog, path):
    return requests.get(f"http://127.0.0.1:{metlog.http}{path}", timeout=60)


def waterfall(page):
    """The depth, the service and name, and the duration of each row."""
    found = re.findall(r'<span class="who d(\d+)">(.*?)<span class="bar-cell">.*?class="took">(.*?)<', page)
    return [(int(depth), text(who), took) for depth, who, took in found]


def test_every_format_gives_the_same_trace_and_none_is_stored(start):
    metlog = start()
    lines = [json.dumps(otlp([span])) for span in CHECKOUT]
    pretty = json.dumps(otlp(), indent=2)
    of_otlp, of_zipkin, of_jaeger = zip(*(protobufs(*span) for span in CHECKOUT), strict=True)
    zipkin_thrift, jaeger_thrift = thrifts()
    files = {
        "OTLP": otlp(),
        "lines": "\n".join(lines).encode(),
        "lines from Windows": "\r\n".join([*lines, ""]).encode("utf-8-sig"),
        "UTF-16": pretty.replace("\n", "\r\n").encode("utf-16"),
        "a blank line first": f"\n{pretty}".encode(),
        "Tempo": tempo(),
        "Tempo v2": {"trace": otlp()},
        "Jaeger v3": {"result": otlp()},
        "Jaeger": {"data": [jaeger()], "errors": None},
        "Jaeger without data": jaeger(),
        "Zipkin": zipkin(),
        "Zipkin's search": [zipkin()],
        "Zipkin v1": zipkin_v1(),
        "OTLP protobuf": b"".join(of_otlp),
        "the Collector's protobuf": b"".join(struct.pack(">I", len(it)) + it for it in of_otlp),
        "Zipkin protobuf": b"".join(of_zipkin),
        "Jaeger protobuf": b"".join(of_jaeger),
        "Zipkin Thrift": zipkin_thrift,
    }
    expected = [(0, "shop checkout", "300 ms"), (1, "bank pay", "200 ms"), (2, "bank book", "50 ms")]
    for name, content in files.items():
        page = upload(metlog, content)
        assert (page.status_code, waterfall(page.text)) == (200, expected), (name, text(page.text)[-600:])
        assert page.url.split("?")[0].endswith(TRACE) and "left out" not in page.text, name

    call = struct.pack(">Ii9si", 0x80010004, 9, b"emitBatch", 0) + thrift((1, jaeger_thrift))
    for content in [jaeger_thrift, call]:
        assert waterfall(upload(metlog, content).text) == [
            (d, who.replace("bank", "shop"), t) for d, who, t in expected
        ]

    # Every link of the trace's own pages works, and what it saves opens again.
    for label, target in links(page.text):
        if target.startswith("/traces/") and "upload" in target:
            found = get(metlog, target)
            assert found.ok and b'class="fault"' not in found.content, label
            if label.endswith("JSON"):
                assert waterfall(upload(metlog, found.content).text) == expected, label
    assert metlog.one("select count(*) from spans") == 0
    assert get(metlog, f"/traces/{TRACE}").status_code == 404


def test_an_upload_looks_as_the_same_file_sent_to_a_port(start):
    port = free_port()
    metlog = start(listener=f'zipkin = "127.0.0.1:{port}"\n')
    root, call, inner = zipkin()
    client = call | {"kind": "CLIENT", "localEndpoint": {"serviceName": "shop"}}
    server = call | {"kind": "SERVER", "shared": True, "timestamp": call["timestamp"] + 9, "tags": {"card": "visa"}}
    undated = {key: value for key, value in inner.items() if key not in ["timestamp", "duration"]}
    spans = [root, client, server, undated, root]
    requests.post(f"http://127.0.0.1:{port}/api/v2/spans", json=spans, timeout=60).raise_for_status()
    until("all spans", lambda: metlog.one("select count(*) from spans") == len(spans), 60)

    address = upload(metlog, spans).url
    for view in ["", "way=flame", "way=calls", "way=graph", "way=statistics&by=card", "raw=on"]:
        pages = [requests.get(f"{address}?{view}", timeout=60), get(metlog, f"/traces/{TRACE}?{view}")]
        uploaded, stored = (text(page.text.partition('<section class="card trace">')[2]) for page in pages)
        assert uploaded == stored != "", view
    page = requests.get(address, timeout=60).text
    assert [depth for depth, *_ in waterfall(page)] == [0, 1, 2, 3] and "300 ms · 4 spans" in text(page)
    all_stored(metlog)


def test_all_traces_and_spans_of_a_file_are_reachable(start):
    metlog = start()
    wide = [CHECKOUT[0], *((number, 1, "shop", f"step {number}", 1, 1) for number in range(2, 451))]
    small = [zipkin(CHECKOUT[:1], f"{number:016x}") for number in range(1, 230)]

    def pages(page):
        yield page.text
        if following := dict(links(page.text)).get("Next"):
            yield from pages(get(metlog, following))

    listed = [
        url for page in pages(upload(metlog, [zipkin(wide), *small])) for _, url in links(page) if "upload." in url
    ]
    assert len(set(listed)) == 230
    [address] = [url for url in listed if TRACE in url]
    assert len({who for page in pages(get(metlog, address)) for _, who, _ in waterfall(page)}) == 450


def test_a_file_that_cannot_be_read_names_the_cause(start):
    metlog = start(extra='[limits]\nmemory = "256MiB"\n')
    whole = json.dumps(otlp()).encode()
    padded = {"attributes": [{"key": "k", "value": {"stringValue": "x" * 60_000}}]}
    span = otlp()["resourceSpans"][0]["scopeSpans"][0]["spans"]
    for content, status, cause in [
        (b"", 400, "it is empty"),
        (b"trace_id,name\r\n", 400, "is not OTLP, Tempo, Jaeger or Zipkin"),
        (gzip.compress(whole), 400, "compressed with gzip"),
        (whole[:-9], 400, "stops being valid JSON at line 1"),
        ({"data": None}, 400, "it has no spans"),
        ({"resourceLogs": []}, 400, "has logs, not spans"),
        (zipkin(trace="xyz"), 400, "3 spans are invalid (zipkin_bad_trace_id)"),
        (b" " * (33 << 20), 413, "larger than 32 MiB"),
        ({"resourceSpans": [{"resource": padded, "scopeSpans": [{"spans": span * 900}]}]}, 413, "keeps 32 MiB"),
        (whole + b"\n" + whole[:-9], 200, "left out: it stops being valid JSON at line 2"),
        (zipkin() + zipkin(CHECKOUT[:1], "xyz"), 200, "left out: 1 span is invalid"),
    ]:
        page = upload(metlog, content)
        assert page.status_code == status and cause in text(page.text), (cause, text(page.text)[-500:])
    assert get(metlog, "/traces/upload").ok, "where Refresh leads after a refusal"

    # Newer files displace the oldest, whose address works again once it is opened again.
    first = upload(metlog, otlp()).url
    for number in range(12):
        assert upload(metlog, otlp(attributes=[("n", str(number) * 1_000_000)])).ok
    gone = requests.get(first, timeout=60)
    assert gone.status_code == 404 and "has expired" in gone.text
    assert upload(metlog, otlp()).url == first


def test_only_the_uploader_sees_an_upload(start, binary):
    line = subprocess.check_output([binary, "password"], input="made up\n", text=True)
    access = token("access", "root", 'role = "admin"')
    for name in ["al", "bob"]:
        access += f'[[access.users]]\nname = "{name}"\nrole = "reader"\nloggers = ["shop"]\n{line}'
    metlog = start(extra=access + '[limits]\nmemory = "256MiB"\n', token="root")
    al, bob = ("al", "made up"), ("bob", "made up")

    # The file is al's own, so al sees the spans of `bank` too.
    page = upload(metlog, otlp(), al)
    assert len(waterfall(page.text)) == 3
    site, _, name = page.url.split("?")[0].rpartition("/")
    for path in [name, f"{name}/export", f"upload/{name.split('.')[1]}", f"diff?trace={name}&trace={name}"]:
        assert "checkout" in requests.get(f"{site}/{path}", auth=al, timeout=60).text, path
        refused = requests.get(f"{site}/{path}", auth=bob, timeout=60)
        assert "somebody else uploaded it" in refused.text and "checkout" not in refused.text, path
    assert ["saved.json" in requests.get(site, auth=user, timeout=60).text for user in [al, bob]] == [True, False]

    # Whoever fills the room displaces their own files.
    for number in range(10):
        assert upload(metlog, otlp(attributes=[("n", str(number) * 1_000_000)]), bob).ok
    assert requests.get(page.url, auth=al, timeout=60).ok


def test_two_traces_are_compared_span_by_span(start):
    metlog = start()
    recently = clock.now_ns() // 1_000 - 60_000_000
    gets = [(4, 1, "shop", "get", 220, 10), (5, 1, "shop", "get", 240, 20)]
    slow = [(1, 0, "shop", "checkout", 0, 700), (7, 1, "bank", "pay", 10, 600), (8, 7, "bank", "book", 20, 450)]
    slow += [(9, 1, "shop", "get", 620, 10), (2, 1, "shop", "mail", 640, 5)]
    send_otlp(metlog, "traces", otlp(CHECKOUT + gets, start=recently, attributes=[("card", "visa")]))
    send_otlp(metlog, "traces", otlp(slow, "b" * 32, recently, attributes=[("card", "amex")]))
    until("all spans", lambda: metlog.one("select count(*) from spans") == 10, 60)

    choice = get(metlog, dict(links(get(metlog, f"/traces/{TRACE}").text))["Compare with another trace"]).text
    [address] = [url for _, url in links(choice) if url.count("trace=") == 2]
    card = "1 differing attribute card visa → amex"
    expected = [
        f"shop checkout {card} 300 ms 700 ms +400 ms +15 ms",
        f"bank pay {card} 200 ms 600 ms +400 ms 0",
        f"bank book {card} 50 ms 450 ms +400 ms +400 ms",
        f"shop get {card} 10 ms 10 ms 0 0",
        "shop mail only in B – 5 ms +5 ms +5 ms",
        "shop get only in A 20 ms – −20 ms −20 ms",
    ]
    page = get(metlog, address).text
    assert rows(page) == expected and "4 spans in both, 1 only in A, 1 only in B" in text(page)
    assert rows(get(metlog, dict(links(page))["Largest changes first"]).text)[0] == expected[2]

    assert rows(upload(metlog, otlp(slow, attributes=[("card", "amex")]), trace=TRACE).text) == expected
    assert (
        rows(get(metlog, f"/traces/diff?trace=http://host/traces/{TRACE}%3Fway=flame&trace={'b' * 32}").text)
        == expected
    )
    missing = get(metlog, f"/traces/diff?trace={TRACE}&trace=77")
    assert missing.status_code == 404 and "There is no trace 77" in missing.text
    all_stored(metlog)


def test_a_message_with_ids_in_its_text_is_of_that_trace(start):
    metlog = start()
    recently = clock.now_ns() // 1_000 - 60_000_000
    bodies = [
        f"charged trace_id={TRACE} span_id={span_id(2)}",
        json.dumps({"msg": "booked", "traceId": TRACE.upper(), "spanId": span_id(3)}),
        f"GET /traces/{TRACE}",
        f"idle trace_id={'0' * 32} span_id={'0' * 16}",
    ]
    records = [{"timeUnixNano": str((recently + 30_000) * 1_000), "body": {"stringValue": it}} for it in bodies]
    send_otlp(metlog, "traces", otlp(start=recently))
    send_otlp(
        metlog, "logs", {"resourceLogs": [{"resource": resource("bank"), "scopeLogs": [{"logRecords": records}]}]}
    )
    all_stored(metlog)

    page = get(metlog, f"/traces/{TRACE}").text
    below = [text(span.partition('<ul class="lines')[2]) for span in page.split('<li id="span-')[1:]]
    assert below[0] == "" and "charged" in below[1] and "booked" in below[2]
    assert "GET /traces" not in page and "idle" not in page

    of_span = [url for label, url in links(page) if label == "Messages of this span"][1]
    listed = text(get(metlog, of_span).text)
    assert "charged" in listed and "booked" not in listed
    message_page = get(metlog, next(url for label, url in links(page) if label == "Fields and context")).text
    assert re.fullmatch(rf"/traces/{TRACE}(\?.*)?#span-{span_id(2)}", dict(links(message_page))["View trace"])
