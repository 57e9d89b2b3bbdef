"""With `acknowledge = "stored"`, whatever was acknowledged outlasts the listener's disk."""

import concurrent.futures
import contextlib
import io
import itertools
import shutil
import threading

import clock
import pyarrow.parquet
import pytest
import requests
from metlog_process import free_port, until
from stub_store import RemoteMetlog, StubStore


@pytest.fixture
def store():
    with StubStore("s3") as store:
        yield store


@pytest.fixture
def listener(binary, tmp_path, store):
    """Only a waiting request makes it store anything."""
    ports = {"http": free_port(), "zipkin": free_port()}
    settings = 'acknowledge = "stored"\n' + "".join(f'{key} = "127.0.0.1:{port}"\n' for key, port in ports.items())
    options = {"command": "listen", "roll": "1h", "flush": "3s", "extra": '[warehouse]\ncompactor = "none"\n'}
    with RemoteMetlog(binary, tmp_path, store.url, store.options(), listener=settings, **options) as metlog:
        metlog.ports = ports
        yield metlog


def post(listener, payload, timeout=120, **message):
    url = f"http://127.0.0.1:{listener.ports['http']}/api/messages"
    return requests.post(url, json={"type": "t", "payload": payload} | message, timeout=timeout)


def stored(store, table, column):
    files = [io.BytesIO(store.objects[key].content) for key in store.keys(f"warehouse/{table}/")]
    return [value for file in files for value in pyarrow.parquet.ParquetFile(file).read()[column].to_pylist()]


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_no_acknowledged_row_is_lost_with_the_disk(listener, store, end):
    acknowledged = []

    def send(sender):
        with contextlib.suppress(requests.RequestException):
            for number in itertools.count():
                post(listener, f"{sender} {number}").raise_for_status()
                acknowledged.append(f"{sender} {number}")

    senders = [threading.Thread(target=send, args=(sender,)) for sender in range(16)]
    for sender in senders:
        sender.start()
    until("requests are acknowledged", lambda: len(acknowledged) >= 40, 120)
    getattr(listener, end)()
    shutil.rmtree(listener.folder / "data")
    for sender in senders:
        sender.join()
    payloads = stored(store, "messages", "payload")
    assert set(acknowledged) <= set(payloads) and len(set(payloads)) == len(payloads)
    assert len(store.keys("warehouse/messages/")) < len(payloads) / 2, "requests share segments"


def test_a_counter_is_acknowledged_once_its_window_is_stored(listener, store):
    for total in (5, 10):
        assert post(listener, "5", type="counter", logger="shop", fields={"name": "orders"}).ok
        rows = zip(stored(store, "metrics", "name"), stored(store, "metrics", "count"), strict=True)
        assert sum(count for name, count in rows if name == "shop.orders") == total


def test_an_outage_holds_requests_and_their_retries_and_then_refuses_new_ones(listener, store):
    span = {"traceId": "1" * 32, "id": "2" * 16, "name": "held", "timestamp": clock.now_ns() // 1000, "duration": 5}
    url = f"http://127.0.0.1:{listener.ports['zipkin']}/api/v2/spans"
    numbers = itertools.count()

    def refusal():
        payload = str(next(numbers))
        with contextlib.suppress(requests.Timeout):
            return payload, post(listener, payload, timeout=2)
        return None

    store.fault = lambda _: (503, {}, b"SlowDown")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        held = [pool.submit(requests.post, url, json=[span], timeout=180) for _ in range(2)]
        payload, response = until("a request is refused", refusal, 120)
        was_answered = any(request.done() for request in held)
        store.fault = lambda _: None
        assert response.status_code == 503 and "the warehouse cannot be written" in response.text
        assert not was_answered and [request.result().status_code for request in held] == [202, 202]
    assert stored(store, "spans", "name") == ["held"]
    until("it accepts requests again", lambda: post(listener, payload).ok)
    assert stored(store, "messages", "payload").count(payload) == 1
