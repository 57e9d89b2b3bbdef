"""A shipper's retry is stored once, whatever happens to the listener meanwhile. Equal lines that are no retry stay."""

import collections
import gzip
import http.client
import json
import random
from concurrent.futures import ThreadPoolExecutor

import pytest
from metlog_process import all_stored, free_port

SECOND, NANOSECONDS = "2025-03-04T05:06:07", 1_741_064_767 * 10**9
RULES = {
    "none": "",
    "rules": '[[rules]]\nwhere = "noise"\ndrop = true\n[[rules]]\nwhere = "order"\nset.shop = "yes"\n',
    "privacy": '[[privacy.rules]]\npayload = "hunter2"\naction = "mask"\n',
}


def loki(lines, nanoseconds):
    values = [[str(nanoseconds), line] for line in lines]
    return "/loki/api/v1/push", json.dumps({"streams": [{"stream": {"job": "shop"}, "values": values}]})


def bulk(documents, index="shop", action=None):
    head = json.dumps({"index": action or {}})
    return f"/elasticsearch/{index}/_bulk", "".join(f"{head}\n{json.dumps(document)}\n" for document in documents)


def dated(lines, time=f"{SECOND}.120Z"):
    return [{"@timestamp": time, "message": line} for line in lines]


def plain(lines):
    return "/api/messages?format=json", "\n".join(map(json.dumps, dated(lines)))


@pytest.fixture
def start(start_metlog):
    """Returns a server, and a function that posts a request to it and returns the response."""

    def start(**options):
        port = free_port()
        metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', **options)

        def post(request, source="127.0.0.1", **headers):
            path, body = request
            body = gzip.compress(body.encode()) if "Content-Encoding" in headers else body
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60, source_address=(source, 0))
            connection.request("POST", path, body, {"Content-Type": "application/json"} | headers)
            with connection.getresponse() as response:
                answer = response.status, response.read()
            connection.close()
            assert answer[0] < 300, answer
            return answer

        return metlog, post

    return start


def stored(metlog):
    return collections.Counter(row["payload"] for row in metlog.sql("select payload from messages"))


@pytest.mark.parametrize("rules", RULES)
def test_random_retries_are_stored_once_through_kills_and_stops(start, rules):
    draw = random.Random(rules)
    metlog, post = start(roll="1h", extra=RULES[rules])
    shapes = [lambda lines: loki(lines, NANOSECONDS + 120_000), lambda lines: bulk(dated(lines)), plain]
    sent, expected, repeated = [], collections.Counter(), 0
    for interruption in [metlog.kill, metlog.stop, None]:
        for _ in range(12):
            lines = [f"order {len(sent)}.{draw.randrange(2)}" for _ in range(draw.randint(1, 4))]
            request = draw.choice(shapes)(lines)
            sent.append((request, len(lines), post(request)))
            expected.update(lines)
        for request, lines, response in sent:
            assert post(request, **draw.choice([{}, {"Content-Encoding": "gzip"}])) == response
            repeated += lines
        if interruption:
            interruption()
            metlog.start()
            # The counts of the last moments before a kill are not journaled.
            repeated = metlog.ledger()["rejected"]
    assert stored(metlog) == expected
    assert metlog.ledger()["rejected_by_reason"] == {"duplicate": repeated}


def test_what_makes_a_retry_known(start, clock):
    metlog, post = start(roll="1h")
    requests = [
        bulk(dated(["two"], f"{SECOND}Z") + dated(["seconds"], "2025-03-04T05:06:08Z")),
        bulk(dated(["with a time"]) + [{"message": "without"}]),
        bulk([{"message": "an ID"}], action={"_id": "7"}),
        ("/elasticsearch/shop/_doc/8", json.dumps({"message": "an ID in the path"})),
        bulk([{"@timestamp": f"{SECOND}.120Z", "log": f"{SECOND}Z INFO wrapped"}]),
    ]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(post, [request for request in requests for _ in range(4)]))
    metlog.kill()
    clock.set(clock.now() + 3 * 3_600)
    metlog.start()
    for request in requests:
        post(request)
    assert list(stored(metlog).values()) == [1] * 7


@pytest.mark.parametrize("rules", RULES)
def test_equal_lines_that_are_no_retry_all_stay(start, rules):
    metlog, post = start(extra=RULES[rules])
    precise = loki(["other sender"], NANOSECONDS + 120_000)
    post(precise)
    metlog.kill()
    metlog.start()
    post(precise, source="127.0.0.2")
    post(precise, **{"X-Scope-OrgID": "bank"})
    post(precise, **{"X-Forwarded-For": "10.0.0.7"})
    for nth in range(2):
        post(bulk([{"message": "no time"}, {"message": "no time either"}]))
        post(("/api/messages?format=lines", "text\nmore text\n"))
        post(bulk(dated(["whole second"] * 2, f"{SECOND}Z")))
        post(bulk(dated(["job started", "job done"], f"{SECOND}Z")))
        post(loki(["whole second"], NANOSECONDS))
        post(loki(["later"], NANOSECONDS + 120_000 + nth))
        post(bulk(dated(["other index"]), index=f"shop{nth}"))
        post(bulk(dated(["other ID"]), action={"_id": str(nth)}))
    twice = ["no time", "no time either", "text", "more text", "later", "other index", "other ID"]
    twice += ["job started", "job done"]
    all_stored(metlog)
    assert stored(metlog) == {"other sender": 4, "whole second": 6} | dict.fromkeys(twice, 2)
