"""While the store is down, no API or download presents the rows that are left as complete."""

import http.server
import json
import threading
import urllib.error
import urllib.request

import clock
import pytest
from metlog_process import free_port, until

TRACE = "ab" * 16


class Unavailable(http.server.BaseHTTPRequestHandler):
    def reject(self):
        self.send_error(503)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = reject

    def log_message(self, *_):
        pass


def request(port, path, body=None):
    data = body and json.dumps(body).encode()
    sent = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, {"Content-Type": "application/json"})
    try:
        response = urllib.request.urlopen(sent, timeout=60)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.headers, response.read().decode()


@pytest.fixture
def unavailable_store():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Unavailable) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_readers_fail_or_mark_their_response(start_metlog, unavailable_store):
    otlp = free_port()
    metlog = start_metlog(listener=f'otlp_http = "127.0.0.1:{otlp}"\n', extra='store_wait = "200ms"\n')
    metlog.stop()
    options = f'endpoint = "{unavailable_store}", allow_http = "true", access_key_id = "a", secret_access_key = "b"'
    store = f'url = "s3://bucket"\noptions = {{ {options}, region = "r" }}'
    metlog.config.write_text(metlog.config.read_text().replace(f'url = "file://{metlog.folder}/warehouse"', store))
    metlog.start()
    now = str(clock.now_ns())
    span = {"traceId": TRACE, "spanId": "cd" * 8, "name": "checkout", "startTimeUnixNano": now, "endTimeUnixNano": now}
    assert request(otlp, "/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})[0] == 200

    _, headers, body = until(
        "the span", lambda: (found := request(metlog.http, "/api/services")) and "NoService" in found[2] and found
    )
    assert "missing" in headers["metlog-partial"]
    assert "missing" in json.loads(body)["errors"][0]["msg"]
    status, _, page = request(metlog.http, f"/traces/{TRACE}")
    assert (status, page.count("Partial result"), "checkout" in page) == (200, 1, True)
    # Cards that share a query each say that it is partial. None is left out for seeming empty.
    cards = request(metlog.http, "/services?service=shop&user=user")[2].split('<section class="card" id="')[1:]
    unmarked = [card.split('"')[0] for card in cards if "Partial result" not in card]
    assert (len(cards), unmarked) == (14, [])
    assert "Partial result" in next(card for card in cards if card.startswith("runtime"))
    for path in ["/services", "/messages"]:
        page = request(metlog.http, path)[2]
        assert "Partial result" in page and 'class="fault"' not in page, path

    for path in [
        "/render?target=stats.gauges.depth&format=json",
        "/render?target=events('*')&format=json",
        "/metrics/find?query=*",
        "/metrics/expand?query=*",
        "/metrics/index.json",
        "/tags",
        "/tags/autoComplete/values?tag=env",
        "/events/get_data",
        f"/api/v2/trace/{TRACE}",
        "/traces/99",
        f"/traces/{TRACE}/export",
        f"/traces/{TRACE}/export?format=csv",
        "/explore/export?format=csv&sql=select+name+from+spans",
        "/api/reports/fields?format=spreadsheet",
    ]:
        status, _, body = request(metlog.http, path)
        assert (status, "missing" in body) == (503, True), f"{path}: {body}"
    status, _, body = request(metlog.http, "/api/reports/fields?format=csv")
    assert (status, "partial=true" in body) == (503, True), body
    # The store never returns, so the span stays in the journal.
    metlog.kill()
