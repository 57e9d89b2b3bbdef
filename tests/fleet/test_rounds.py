"""Rules that are due together share their listings, and see each row once while segments are being stored."""

import json
import time

import pytest
from metlog_process import until
from stub_store import RemoteMetlog, StubStore

RULES = 30
SETTINGS = 'store_wait = "30s"\n[warehouse]\ncompactor = "none"\n[fleet]\ntimeout = "30s"\n'


class SlowStore(StubStore):
    """Its listings of messages take so long that further workers join the round."""

    def dispatch(self, request):
        if request.query.get("prefix", "").startswith("warehouse/messages/dt="):
            time.sleep(1.5)
        return super().dispatch(request)


# The last hours have a shared listing of their own, which lasts only for seconds.
@pytest.mark.parametrize("window, listings_max", [("5m", RULES - 1), ("5h", 2)])
def test_a_round_shares_its_listings(binary, tmp_path, window, listings_max):
    for name in ("web", "server", "rules"):
        (tmp_path / name).mkdir()
    sql = "select count(*) from messages where timestamp >= :from and timestamp < :to and payload = 'error'"
    alert = f'[alert]\nthreshold = 0\nevery = "1h"\nwindow = "{window}"\n'
    for number in range(RULES):
        (tmp_path / f"rules/{number}.toml").write_text(f'sql = "{sql}"\n{alert}')

    def start(name, command, extra="", **options):
        place = (binary, tmp_path / name, store.url, store.options())
        return RemoteMetlog(*place, name=name, command=command, extra=SETTINGS + extra, **options)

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

    with SlowStore("s3") as store, start("web", "listen", roll="100ms") as web:
        until("it is announced", lambda: store.keys("warehouse/listeners/"))
        send("error")
        until("it is stored", lambda: web.ledger()["stored"] == 1)
        send("error")
        until("it arrives", lambda: web.ledger()["received"] == 2)
        earlier = len(store.requests)
        with start("server", "serve", f'[web]\nreports = "{tmp_path}/rules"\n') as server:
            assert until("all rules fire", values, 120) == [2] * RULES
            assert listings() <= listings_max
