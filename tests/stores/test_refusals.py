"""Stores that refuse single objects, throttle, or respond before they are done: the work goes on around that."""

import json
import re
import time

import pytest
from metlog_process import until
from stub_store import RemoteMetlog, StubStore, key_of

# Google delivers archived objects, but not those whose key is disabled.
ARCHIVED = {
    "s3": (403, {}, b"<Code>InvalidObjectState</Code>"),
    "az": (409, {}, b"<Code>BlobArchived</Code>"),
    "gs": (400, {}, b"<Code>CloudKmsDisabledKey</Code>"),
}
DAY = 24


@pytest.fixture
def start(binary, tmp_path):
    def start(store):
        (directory := tmp_path / "metlog").mkdir()
        options = {"extra": '[warehouse]\ncompactor = "none"\n', "environment": {"HOME": str(tmp_path)}}
        return RemoteMetlog(binary, directory, store.url, store.options(), roll="100ms", **options)

    return start


def configure(metlog, settings):
    head, section, _ = metlog.config.read_text().partition("[warehouse]\n")
    metlog.config.write_text(head + section + settings)


def succeed(metlog, *command):
    code, output = metlog.run(*command)
    assert code == 0, output


def payloads(metlog):
    metlog.stop()
    metlog.start()
    return [row["payload"] for row in metlog.sql("select payload from messages order by payload")]


@pytest.mark.parametrize("scheme", ARCHIVED)
def test_archived_object_is_skipped_and_named_until_it_is_restored(start, scheme):
    archived = []

    def refuse(request):
        return ARCHIVED[scheme] if request.method == "GET" and key_of(request) in archived else None

    with StubStore(scheme, refuse) as store, start(store) as metlog:
        for payload, age in [("expired", 100 * DAY), ("a", 40 * DAY), ("b", 40 * DAY), ("a", DAY), ("c", 0)]:
            metlog.store(payload, age)
        succeed(metlog, "compact")
        (name,) = (key.removeprefix("warehouse/") for key in store.keys("warehouse/messages/") if "merged" in key)
        archived.append(f"warehouse/{name}")
        erase = ["delete", "--table", "messages", "--where", "payload = 'a'", "--yes"]
        for command in (erase, ["verify"], ["verify", "--repair", "--accept-loss"]):
            code, output = metlog.run(*command)
            assert code == 1 and name in output and "LOST" not in output, output
        assert metlog.sql("select payload from messages where timestamp > now() - interval '2 days'") == [
            {"payload": "c"}
        ]

        rules = 'retention = { messages = "90d" }\nlogger_retention = { debug = "30d" }\n'
        configure(metlog, f'interval = "1s"\nreplace_after = "0s"\n{rules}')
        metlog.stop()
        metlog.start()
        until("the object is named", lambda: name in json.dumps(metlog.health()), 60)
        code, output = metlog.run("status")
        assert code == 1 and name in output, output
        assert store.keys("warehouse/messages/")[0] == archived[0], "the hour before it has expired"
        archived.clear()
        until("the warning ends", lambda: name not in json.dumps(metlog.health()), 60)
        succeed(metlog, *erase)
        assert payloads(metlog) == ["b", "c"]


def test_status_fails_until_a_held_object_can_be_deleted(start):
    held = []

    def refuse(request):
        is_held = request.method == "DELETE" and key_of(request) in held
        return (403, {}, b"<Code>ObjectUnderActiveHold</Code>") if is_held else None

    with StubStore("gs", refuse) as store, start(store) as metlog:
        for payload, age in [("held", 10 * DAY), ("new", 0)]:
            metlog.store(payload, age)
        held.append(key := store.keys("warehouse/messages/")[0])
        name = key.rpartition("/")[2]
        configure(metlog, 'interval = "1s"\nreplace_after = "0s"\nretention = { messages = "1d" }\n')
        metlog.stop()
        metlog.start()
        until("the object is named", lambda: name in json.dumps(metlog.health()), 60)
        code, output = metlog.run("status")
        assert code == 1 and name in output, output
        held.clear()
        until("the status is clean", lambda: metlog.run("status")[0] == 0, 60)
        assert key not in store.objects


def test_failing_table_does_not_end_the_pass(start):
    def deny_messages(request):
        return (403, {}, b"AccessDenied") if "/messages/" in request.query.get("prefix", "") else None

    with StubStore("s3") as store, start(store) as metlog:
        metlog.store("old", 10 * DAY)
        (old,) = store.keys("warehouse/spans/")
        store.fault = deny_messages
        configure(metlog, 'compactor = "none"\nretention = { spans = "1d" }\n')
        code, output = metlog.run("compact")
        assert code == 1 and re.search("messages on .*AccessDenied", output), output
        assert old not in store.objects


def test_commands_and_queries_wait_out_throttling_and_lost_responses(start):
    attempts = {}

    def fail_at_first(request):
        """Each commit is stored but gets a 500, and each read of rows gets four 503s first."""
        key = key_of(request)
        attempts[request.method, key] = attempt = attempts.get((request.method, key), 0) + 1
        if request.headers["If-None-Match"] and attempt == 1:
            store.serve(request, key)
            return 500, {}, b"InternalError"
        return (503, {}, b"SlowDown") if request.method == "GET" and "/messages/dt=" in key and attempt <= 4 else None

    with StubStore("s3") as store, start(store) as metlog:
        for payload, age in [("a", 3), ("b", 3), ("c", 0)]:
            metlog.store(payload, age)
        store.fault = fail_at_first
        assert payloads(metlog) == ["a", "b", "c"]
        code, output = metlog.run("compact")
        assert code == 0 and "replaced 2 originals" in output, output
        versions = [key for key in store.keys("warehouse/iceberg/messages/") if key.endswith(".metadata.json")]
        assert [key.rpartition("/")[2] for key in versions] == ["v0.metadata.json", "v1.metadata.json"]


def test_key_that_fails_in_a_bulk_delete_is_tried_again(start):
    failed = set()

    def delete_in_bulk(request):
        if request.method != "POST":
            return None
        results = ""
        for key in re.findall("<Key>(.*?)</Key>", request.body.decode()):
            if "0.metlog.guard" in key and key not in failed:
                failed.add(key)
                results += f"<Error><Key>{key}</Key><Code>InternalError</Code><Message>Try again</Message></Error>"
            else:
                store.objects.pop(key, None)
                results += f"<Deleted><Key>{key}</Key></Deleted>"
        return 200, {}, f"<DeleteResult>{results}</DeleteResult>".encode()

    with StubStore("s3", delete_in_bulk) as store, start(store) as metlog:
        for payload, age in [("a", 3), ("b", 3), ("c", 0)]:
            metlog.store(payload, age)
        succeed(metlog, "compact")
        assert failed and not any("guard" in key for key in store.objects)


def test_replacement_waits_for_a_pending_copy(start):
    pending = {}

    def copy_slowly(request):
        for key, (content, due) in list(pending.items()):
            if time.monotonic() >= due:
                store.put(key, content)
                del pending[key]
        if not request.headers["x-ms-copy-source"]:
            return None
        key = key_of(request)
        store.serve(request, key)
        pending[key] = store.objects[key].content, time.monotonic() + 1
        store.put(key, b"")
        return 202, {"x-ms-copy-status": "pending"}, b""

    with StubStore("az", copy_slowly) as store, start(store) as metlog:
        for payload, age in [("a", 3), ("b", 3), ("c", 0)]:
            metlog.store(payload, age)
        code, output = metlog.run("compact")
        assert code == 0 and "replaced 2 originals" in output, output
        assert payloads(metlog) == ["a", "b", "c"]
