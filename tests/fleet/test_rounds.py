"""Rules that are due together share their listings, as do a page's queries, and they see each row once."""

import json
import time

import pytest
from metlog_process import until
from saved_reports import dashboard
from stub_store import RemoteMetlog, StubStore

RULES = 30
PANELS = 24
SETTINGS = 'store_wait = "30s"\n[warehouse]\ncompactor = "none"\n[fleet]\ntimeout = "30s"\n'


class SlowStore(StubStore):
    """Its listings of messages take so long that further workers join the round."""

    def dispatch(self, request):
        if request.query.get("prefix", "").startswith("warehouse/messages/dt="):
            time.sleep(1.5)
        return super().dispatch(request)


@pytest.fixture
def start(binary, tmp_path):
    """Starts `metlog COMMAND` on a store, in a directory of its own."""

    def start(store, name, command, extra="", **options):
        (tmp_path / name).mkdir()
        place = (binary, tmp_path / name, store.url, store.options())
        return RemoteMetlog(*place, name=name, command=command, extra=SETTINGS + extra, **options)

    return start


# The last hours have a shared listing of their own, which lasts only for seconds.
@pytest.mark.parametrize("window, listings_max", [("5m", RULES - 1), ("5h", 2)])
def test_a_round_shares_its_listings(start, tmp_path, window, listings_max):
    (tmp_path / "rules").mkdir()
    sql = "select count(*) from messages where timestamp >= :from and timestamp < :to and payload = 'error'"
    alert = f'[alert]\nthreshold = 0\nevery = "1h"\nwindow = "{window}"\n'
    for number in range(RULES):
        (tmp_path / f"rules/{number}.toml").write_text(f'sql = "{sql}"\n{alert}')

    def send(payload):
        web.send(web.metlog, [json.dumps({"type": "t", "payload": payload})])

    def listings():
        """How often the most listed directory of messages was listed."""
        prefixes = [sent.query.get("prefix", "") for sent in store.requests[earlier:]]
        return max(prefixes.count(prefix) for prefix in prefixes if prefix.startswith("warehouse/messages/"))

    def values():
        send("this makes another segment")
        rules = json.loads(server.get("/api/alerts"))["rules"]
        found = [alert["value"] for rule in rules for alert in rule["alerts"]]
        return found if len(found) >= RULES else None

    with SlowStore("s3") as store, start(store, "web", "listen", roll="100ms") as web:
        until("it is announced", lambda: store.keys("warehouse/listeners/"))
        send("error")
        until("it is stored", lambda: web.ledger()["stored"] == 1)
        send("error")
        until("it arrives", lambda: web.ledger()["received"] == 2)
        earlier = len(store.requests)
        with start(store, "server", "serve", f'[web]\nreports = "{tmp_path}/rules"\n') as server:
            assert until("all rules fire", values, 120) == [2] * RULES
            assert listings() <= listings_max


def test_a_page_shares_its_listings_and_a_reload_finds_new_objects(start, tmp_path):
    sql = "select 'found ' || count(*) as n from messages where timestamp > now() - interval '1 hour'"
    for number in range(PANELS):
        (tmp_path / f"count{number}.toml").write_text(
            f'title = "Count {number}"\nsql = "{sql}"\n[chart]\ntype = "none"\n'
        )

    def listings():
        return sum(sent.query.get("prefix", "").startswith("warehouse/messages/") for sent in store.requests)

    with StubStore("s3") as store, start(store, "server", "serve", f'[web]\nreports = "{tmp_path}"\n') as server:
        path = dashboard(server, *[f"count{number}" for number in range(PANELS)])
        for count in (1, 2):
            # The listener is gone before the page is loaded, so only a listing can find its row.
            with start(store, f"web{count}", "listen", roll="100ms") as web:
                web.send(web.metlog, [json.dumps({"type": "t"})])
                until("it is stored", lambda: web.ledger()["stored"] == 1)
                web.stop()
            at_start = listings()
            assert server.get(path).decode().count(f">found {count}<") == PANELS
            after_page = listings()
            assert [server.one(sql) for _ in range(PANELS)] == [f"found {count}"] * PANELS
            assert (after_page - at_start) * 2 < listings() - after_page
