"""A span whose sender gave no start does not stretch its trace, in any format or view."""

import json

import clock
import pytest
import requests
from metlog_process import all_stored, free_port, until

TRACE = f"{7:032x}"
HOUR_US = 3_600_000_000


def zipkin(span_id, parent_id, start, duration):
    span = {"traceId": TRACE, "id": f"{span_id:016x}", "name": f"s{span_id}", "localEndpoint": {"serviceName": "shop"}}
    optional = {"parentId": parent_id and f"{parent_id:016x}", "timestamp": start, "duration": duration}
    return "/api/v2/spans", [span | {key: value for key, value in optional.items() if value}]


def otlp(span_id, parent_id, start, duration):
    span = {"traceId": TRACE, "spanId": f"{span_id:016x}", "name": f"s{span_id}"}
    optional = {
        "parentSpanId": parent_id and f"{parent_id:016x}",
        "startTimeUnixNano": start * 1_000,
        "endTimeUnixNano": start and (start + duration) * 1_000,
    }
    spans = [span | {key: value for key, value in optional.items() if value}]
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]}
    return "/v1/traces", {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]}


@pytest.mark.parametrize(("key", "encode"), [("zipkin", zipkin), ("otlp_http", otlp)])
def test_an_undated_span_starts_with_its_nearest_dated_ancestor(start_metlog, key, encode):
    port = free_port()
    metlog = start_metlog(listener=f'{key} = "127.0.0.1:{port}"\n')
    start = clock.now_ns() // 1_000 - 5 * HOUR_US
    # 3 and 4 descend from 2. The parent of 5 is missing, and 6 and 7 are each other's.
    spans = [(4, 3, 0, 0), (3, 2, 0, 0), (1, 0, start, 306_000), (2, 1, start + 1_000, 500)]
    spans += [(5, 9, 0, 0), (6, 7, 0, 0), (7, 6, 0, 0)]
    for span in spans:
        path, body = encode(*span)
        requests.post(f"http://127.0.0.1:{port}{path}", json=body, timeout=60).raise_for_status()
    until("all spans", lambda: metlog.one("select count(*) from spans") == len(spans), 60)

    found = json.loads(metlog.get(f"/api/traces/{TRACE}"))["data"][0]["spans"]
    starts = {span["operationName"]: span["startTime"] - start for span in found}
    assert starts == {"s1": 0, "s2": 1_000, "s3": 1_000, "s4": 1_000, "s5": 0, "s6": 0, "s7": 0}
    warned = {span["operationName"] for span in found if "no start time" in str(span.get("warnings"))}
    assert warned == {"s3", "s4", "s5", "s6", "s7"}
    for path in [f"/traces/{TRACE}", "/traces?from=-6h"]:
        assert "306 ms" in metlog.get(path).decode(), path
    all_stored(metlog)
