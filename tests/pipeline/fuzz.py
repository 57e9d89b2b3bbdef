"""Runs the fuzz targets of the decoders under libFuzzer, starting from the examples and from what real tracers send.

    python3 fuzz.py BINARY NODE_MODULES FUZZERS SECONDS [TARGET…]

`cargo xtask fuzz` builds the targets into the folder FUZZERS and runs this in the environment of `tracers.py`. Corpora are
kept in `schemas/fuzz/corpus`, inputs that fail in `schemas/fuzz/artifacts`.
"""
import hashlib, json, pathlib, re, resource, struct, subprocess, sys, urllib.request
from metlog_process import run
from tracers import clients, said, tracing

SCHEMAS = pathlib.Path(__file__).resolve().parents[2] / "schemas"
FUZZERS, SECONDS, NAMED = pathlib.Path(sys.argv[3]), int(sys.argv[4]), sys.argv[5:]
# By the code of a journal record: the target, and the byte that tells it which signal follows.
RECORDS = {40: ("jaeger", b""), 41: ("zipkin", b""), 42: ("scribe", b""), 20: ("otlp", b"\0"), 21: ("otlp", b"\1"), 22: ("otlp", b"\2")}
# The edges that each target must reach, or its decoder is not instrumented or not called. Its seeds alone reach about twice
# as many, so a slow machine passes too.
EDGES_MIN = {"jaeger": 1000, "metlog_json": 500, "oslo_metrics": 220, "otlp": 2000, "scrape": 380, "scribe": 700, "statsd": 550,
             "syslog": 500, "wire": 1700, "zipkin": 1000}
LIMITS = ["-max_len=16384", "-timeout=10"]


def seed(target, content):
    folder = SCHEMAS / "fuzz/corpus" / target
    folder.mkdir(parents=True, exist_ok=True)
    (folder / hashlib.sha1(content).hexdigest()).write_bytes(content)


def otlp_requests():
    """A request of each signal in JSON, with the byte that says so to the target."""
    values = [{"stringValue": "a"}, {"intValue": "7"}, {"doubleValue": 0.5}, {"boolValue": True}, {"bytesValue": "AQI="}]
    values += [{"arrayValue": {"values": values[:]}}, {"kvlistValue": {"values": [{"key": "k", "value": values[0]}]}}]
    tagged = {"attributes": [{"key": key, "value": value} for key, value in zip(["service.name", *"bcdeff"], values)]}
    ids, now = {"traceId": "ab" * 16, "spanId": "cd" * 8}, "1700000000000000000"
    point = {"timeUnixNano": now, **tagged}
    span = {**ids, **tagged, "name": "n", "kind": 2, "traceState": "ot=th:8", "startTimeUnixNano": now, "endTimeUnixNano": now,
            "events": [point], "links": [ids | tagged], "status": {"code": 2, "message": "m"}}
    kinds = {"gauge": {"asDouble": 1.5}, "sum": {"asInt": "3"}, "summary": {"count": "1", "sum": 2},
             "histogram": {"count": "3", "sum": 4, "min": 0, "max": 3, "bucketCounts": ["1", "2"], "explicitBounds": [1]},
             "exponentialHistogram": {"count": "3", "scale": 2, "zeroCount": "1", "positive": {"offset": -1, "bucketCounts": ["2"]}}}
    metrics = [{"name": kind, kind: {"aggregationTemporality": 1, "dataPoints": [point | more]}} for kind, more in kinds.items()]
    for path, name, first, items in [("traces", "Spans", 129, {"spans": [span]}), ("metrics", "Metrics", 131, {"metrics": metrics}),
                                     ("logs", "Logs", 130, {"logRecords": [ids | point | {"severityNumber": 9, "body": values[6]}]})]:
        yield path, bytes([first]), json.dumps({"resource" + name: [{"resource": tagged, "scope" + name: [items]}]}).encode()


def journaled(segment):
    """Code and bytes of each request or datagram in a journal segment: see `listener/src/journal/record.rs`."""
    at = 16
    while at + 24 <= len(segment) and segment[at:at + 4] == segment[16:20]:
        length, code = struct.unpack_from("<4xI4xB", segment, at)
        payload, at = segment[at + 24:at + 24 + length], at + 24 + length
        while code in RECORDS and payload:
            end = 4 + int.from_bytes(payload[:4], "little")
            yield code, payload[4:end]
            payload = payload[end:]


def seeds(binary):
    for target, pattern in [("statsd", "statsd.*"), ("metlog_json", "metlog_json.*"), ("oslo_metrics", "oslo_metrics.*")]:
        for file in (SCHEMAS / "examples").glob(pattern):
            seed(target, file.read_bytes())
    for message in (b"<34>Oct 26 02:14:15.5 host su[1]: text", b'<165>1 2003-10-11T22:14:15Z host app 1 ID [id a="\\]"] text'):
        seed("syslog", b"%d %s%s\n%s\0" % (len(message), message, message, message))
    seed("scrape", b'# HELP a_s A.\n# TYPE a_s histogram\n# UNIT a_s s\na_s_bucket{le="1",job="\\n"} 1 2 # {a="b"} 1\n# EOF\n')
    seed("scrape", b'# TYPE a summary\n{"a.b", quantile="0.5"} NaN 17\n')
    for file in (SCHEMAS / "examples").glob("wire.*.hex"):
        seed("wire", bytes.fromhex(file.read_text()))
    with tracing(binary, roll="1h") as metlog:
        for command in clients(metlog.ports):
            said(command)
        for path, first, body in otlp_requests():
            seed("otlp", first + body)
            url = f"http://127.0.0.1:{metlog.ports['otlp_http']}/v1/{path}"
            urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"}), timeout=30).close()
        metlog.kill()
        files = [file.read_bytes() for file in (metlog.folder / "data").rglob("*") if file.is_file()]
    found = [record for file in files if file.startswith(b"METLOGJ2") for record in journaled(file)]
    assert {code for code, _ in found} == set(RECORDS), "a format is missing from the journal"
    for code, content in found:
        seed(RECORDS[code][0], RECORDS[code][1] + content)
    return f"{len(found)} requests and datagrams"


def fuzzing(target):
    def check(_):
        artifacts = SCHEMAS / "fuzz/artifacts" / target
        artifacts.mkdir(parents=True, exist_ok=True)
        seed(target, b"")
        command = [FUZZERS / target, SCHEMAS / "fuzz/corpus" / target, f"-max_total_time={SECONDS}", f"-artifact_prefix={artifacts}/", *LIMITS]
        done = subprocess.run(command, capture_output=True, text=True, errors="replace", preexec_fn=limit_memory)
        assert done.returncode == 0, "\n".join(line[:200] for line in done.stderr.splitlines()[-20:])
        inputs, edges = re.search(r"#(\d+)\s+DONE\s+cov: (\d+)", done.stderr).groups()
        assert int(edges) >= EDGES_MIN[target], f"only {edges} edges were reached, of at least {EDGES_MIN[target]}"
        return f"{inputs} inputs, {edges} edges"
    check.__name__ = target
    return check


def limit_memory():
    """An allocation that is too large fails, even if it is never touched."""
    resource.setrlimit(resource.RLIMIT_DATA, (512 << 20, 512 << 20))


run([seeds, *map(fuzzing, NAMED or sorted(file.stem for file in (SCHEMAS / "fuzz/fuzz_targets").glob("*.rs")))], sys.argv[1])
