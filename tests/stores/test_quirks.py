"""Stores that differ from Amazon S3: metlog works with them, or `check --online` names the difference."""

import json
import re

import clock
import pytest
from http_stub import Stub
from metlog_process import until
from stub_store import RemoteMetlog, StubStore, key_of

NO_COMPACTOR = '[warehouse]\ncompactor = "none"\n'
RULE = 'title = "T"\nsql = "select 1 as n"\n[alert]\nthreshold = 0\nevery = "1s"\n'


@pytest.fixture
def start(binary, tmp_path):
    def start(store, extra="", webhook=None):
        if webhook:
            (tmp_path / "always.toml").write_text(RULE)
            extra += f'[web]\nreports = "{tmp_path}"\n[alert]\nwebhook = "http://{webhook.address}"\n'
        (directory := tmp_path / "metlog").mkdir()
        environment = {"HOME": str(tmp_path)}
        return RemoteMetlog(
            binary, directory, store.url, store.options(), extra=NO_COMPACTOR + extra, environment=environment
        )

    return start


def ignores(header):
    return lambda request: request.headers.__delitem__(header)


@pytest.mark.parametrize("scheme", ["s3", "az"])
def test_retention_works_without_bulk_delete(start, scheme):
    with StubStore(scheme) as store, start(store, 'retention = { messages = "1d" }\n') as metlog:
        metlog.store("old", 72)
        metlog.store("new", 0)
        for command in (["check", "--online"], ["compact"]):
            code, output = metlog.run(*command)
            assert code == 0, output
        assert len(store.keys("warehouse/messages/")) == 1
        assert store.keys("warehouse/_probe/") == []
        assert metlog.sql("select payload from messages") == [{"payload": "new"}]


@pytest.mark.parametrize("url", ["az://logs/warehouse", "abfss://logs@dummy.dfs.core.windows.net/warehouse"])
def test_other_engines_are_given_an_azure_url_with_the_account(start, url):
    whole = "abfss://logs@dummy.dfs.core.windows.net/warehouse"
    with StubStore("az") as store:
        store.url = url
        with start(store) as metlog:
            metlog.store("a", 3)
            code, output = metlog.run("compact")
            assert code == 0, output
            table = json.loads(metlog.get("/iceberg/v1/namespaces/warehouse/tables/messages"))
            assert table["metadata-location"].startswith(f"{whole}/iceberg/messages/")
            snapshot = table["metadata"]["snapshots"][-1]
            assert "warehouse" + snapshot["manifest-list"].removeprefix(whole) in store.objects
            assert f"LOCATION '{whole}/messages'" in metlog.run("ddl", "--dialect", "spark")[1]
            assert f"'{whole}/iceberg/messages'" in metlog.run("ddl", "--dialect", "trino", "--iceberg")[1]


@pytest.mark.parametrize(
    ("quirk", "cause"),
    [
        ("forbids missing", "403 instead of 404"),
        ("If-None-Match", "ignores the condition If-None-Match"),
        ("If-Match", "ignores the condition If-Match"),
        ("no conditions", "rejects writes with the condition If-None-Match"),
        ("no copies", "cannot copy an object"),
        ("stale listings", "listings do not show each write"),
    ],
)
def test_check_names_the_quirk(start, quirk, cause):
    def forbids_missing(request):
        is_missing = request.method == "GET" and key_of(request) not in ("", *store.objects)
        return (403, {}, b"AccessDenied") if is_missing else None

    def rejects_conditions(request):
        return (501, {}, b"NotImplemented") if request.headers["If-None-Match"] else None

    def rejects_copies(request):
        return (501, {}, b"NotImplemented") if request.headers["x-amz-copy-source"] else None

    def lists_nothing_new(request):
        is_new = re.search("_probe/.", request.query.get("prefix", ""))
        return (200, {}, b"<ListBucketResult/>") if is_new else None

    faults = {
        "forbids missing": forbids_missing,
        "no conditions": rejects_conditions,
        "no copies": rejects_copies,
        "stale listings": lists_nothing_new,
    }
    fault = faults.get(quirk, ignores(quirk))
    with StubStore("s3", fault) as store, start(store) as metlog:
        code, output = metlog.run("check", "--online")
        assert code == 1
        assert cause in output


def test_server_with_a_webhook_notices_ignored_conditions(start):
    with StubStore("s3", ignores("If-None-Match")) as store, Stub() as webhook, start(store, webhook=webhook) as metlog:
        error = until("it is noticed", lambda: json.loads(metlog.get("/api/alerts"))["sharing_error"])
        assert "ignores the condition If-None-Match" in error


def test_rewrites_wait_out_the_limit_of_one_a_second(start):
    def throttle(request):
        found = store.objects.get(key_of(request))
        is_rewrite = request.method == "PUT" and found and request.headers["x-goog-if-generation-match"] != "0"
        return (429, {}, b"SlowDown") if is_rewrite and clock.now() < found.written + 1 else None

    def is_recorded():
        return any(json.loads(store.objects[key].content).get("told") for key in store.keys("warehouse/alerts/"))

    with StubStore("gs", throttle) as store, Stub() as webhook, start(store, webhook=webhook) as metlog:
        until("the notification is recorded for other servers", is_recorded)
        assert len(webhook.requests) == 1
        assert metlog.run("check", "--online")[0] == 0
        announcement = "warehouse/listeners/test.json"
        store.put(announcement, store.objects[announcement].content)
        metlog.stop()
        assert json.loads(store.objects[announcement].content)["stopped"]
