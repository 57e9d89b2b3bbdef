"""Rules that are due together share their listings, and see each row once while segments are being stored."""

import json

from metlog_process import until
from stub_store import RemoteMetlog, StubStore

RULES = 30
SETTINGS = '[warehouse]\ncompactor = "none"\n[fleet]\ntimeout = "30s"\n'


def test_a_round_lists_once_for_each_worker(binary, tmp_path):
    for name in ("web", "server", "rules"):
        (tmp_path / name).mkdir()
    sql = "select count(*) from messages where timestamp >= :from and timestamp < :to and payload = 'error'"
    for number in range(RULES):
        (tmp_path / f"rules/{number}.toml").write_text(f'sql = "{sql}"\n[alert]\nthreshold = 0\nevery = "1h"\n')

    def start(name, command, extra="", **options):
        place = (binary, tmp_path / name, store.url, store.options())
        return RemoteMetlog(*place, name=name, command=command, extra=SETTINGS + extra, **options)

    def send(payload):
        web.send(web.metlog, [json.dumps({"type": "t", "payload": payload})])

    def listings():
        return sum(sent.query.get("prefix", "").startswith("warehouse/catalog/messages") for sent in store.requests)

    def values():
        send("this makes another segment")
        rules = json.loads(server.get("/api/alerts"))["rules"]
        found = [alert["value"] for rule in rules for alert in rule["alerts"]]
        return found if len(found) >= RULES else None

    with StubStore("s3") as store, start("web", "listen", roll="100ms") as web:
        until("it is announced", lambda: store.keys("warehouse/listeners/"))
        send("error")
        until("it is stored", lambda: web.ledger()["stored"] == 1)
        send("error")
        until("it arrives", lambda: web.ledger()["received"] == 2)
        with start("server", "serve", f'[web]\nreports = "{tmp_path}/rules"\n') as server:
            assert until("all rules fire", values, 120) == [2] * RULES
            assert 0 < listings() < RULES
