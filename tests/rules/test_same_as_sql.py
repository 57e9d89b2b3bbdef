"""A rule drops exactly the messages that the same filter finds with SQL: random filters, on random messages."""

import json
import os
import random
import time

import clock
import requests
from metlog_process import all_stored, free_port, until
from wire import wire_datagram

CASES = 60
TRACE = 'Traceback (most recent call last):\n  File "/srv/a.py", line 3, in f\nKeyError: 1'
TEXTS = ["", "a", "A", "a b", "GET /health", "took 5 ms", "took 71 ms", "É", "é", "5%", "a_b", "it's", "a\nb", TRACE]
NUMBERS = ["0", "-0", "1", "1.5", "1e3", "+2", " 3", "-7", "NaN", "inf", "0x10", "1,5"]
KEYS = ["a", "b.c", "ms", "env", "site", "service.name", "exception.type", "err.stack", "label"]
PATTERNS = ["", "^$", "^a", "a$", "(?i)é", r"\d+", "a.b", "^a\\nb", "Error|health", r"\bms\b"]
NAMES = ["", "web", "api", "api.v2"]
SETTINGS = '[listener.fields]\nenv = "a"\nsite = "1"\n[[services]]\nname = "shop"\nloggers = ["api*"]\n'


class Repeated(list):
    """Fields in which a key may be repeated."""

    def items(self):
        return self


def rfc3339(seconds):
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def term(choose, start):
    def quoted(values):
        return '"' + choose(values) + '"'

    values = TEXTS[:-1] + NAMES + NUMBERS + ["shop", "KeyError at a.py:3", "took <*>"]

    def of_text(name):
        return name + choose([choose(["=", "!="]) + quoted(values), choose(["~", "!~"]) + quoted(PATTERNS)])

    order = choose(["<", "<=", ">", ">="])
    at = rfc3339(start + choose(range(4)))
    columns = ["type", "logger", "hostname", "payload", "token", "service", "pattern", "exception", "text"]
    return choose(
        [
            of_text(choose(columns)),
            of_text(choose(columns)),
            of_text("fields." + choose([*KEYS, "a#2", "label#2"])),
            of_text("field." + choose(["a", "env", "host", "name", "label"])),
            f"any_field{choose(['~', '!~'])}{quoted(PATTERNS)}",
            f"{choose(['fields', 'field'])}.{choose(['ms', 'site'])}{order}{choose(['0', '1', '1.5', '-7', '1000'])}",
            f"{choose(['severity', 'pid'])}{choose([order, '=', '!='])}{choose([0, 3, 6, 7])}",
            f"timestamp{choose([order, '='])}{at}",
            f"any_field{choose(['=', '!='])}{quoted(values)}",
            f"env_version={choose(['1', '0.8'])}",
            quoted(TEXTS[:-1]),
        ]
    )


def expression(choose, start, depth):
    if depth == 0 or choose([True, False, False]):
        return term(choose, start)
    one, two = (expression(choose, start, depth - 1) for _ in range(2))
    return choose([f"({one} or {two})", f"({one} {two})", f"not {one}"])


def send(metlog, port, choose, case, start):
    """Messages as Metlog JSON, in a wire datagram, and as Loki's streams."""

    def value(key):
        return choose(NUMBERS if key == "ms" else TEXTS + NAMES)

    def some():
        return [(key, value(key)) for key in (choose(KEYS + ["a", "ms"]) for _ in range(choose(range(5))))]

    ids = ([("case", f"c{case}"), ("id", f"i{case}-{n}")] for n in range(100))

    def tokens():
        return [choose(TEXTS) for _ in range(choose(range(3)))]

    objects = [
        {"type": choose(NAMES[1:]), "logger": choose(NAMES), "severity": choose(range(8)), "payload": choose(TEXTS)}
        | {
            "timestamp": rfc3339(start + choose(range(4))),
            "metlog_hostname": choose(NAMES),
            "metlog_pid": choose([0, 3, 9]),
        }
        | {"tokens": tokens(), "fields": dict(next(ids) + some())}
        for _ in range(12)
    ]
    assert requests.post(f"http://127.0.0.1:{port}/api/messages", json=objects, timeout=60).json()["rejected"] == 0
    frames = [(choose(NAMES[1:]), tokens(), choose(TEXTS), Repeated(next(ids) + some())) for _ in range(12)]
    metlog.send(metlog.metlog, [wire_datagram(1, case, (start + 1) * 10**6, 3, choose(NAMES), choose(NAMES), frames)])

    def entries():
        return [[str((start + 2) * 10**9), choose(TEXTS), dict(next(ids) + some())] for _ in range(4)]

    def labels():
        return {"job": choose(NAMES[1:]), "label": choose(TEXTS[1:]), choose(["a", "env"]): choose(NAMES[1:])}

    streams = [{"stream": labels(), "values": entries()} for _ in range(3)]
    assert requests.post(f"http://127.0.0.1:{port}/loki/api/v1/push", json={"streams": streams}, timeout=60).ok


def test_rule_drops_what_its_filter_finds(start_metlog):
    seed, start = int(os.environ.get("PROPTEST_RNG_SEED", "1")), int(clock.now()) - 60
    choose = random.Random(seed).choice
    filters = [f"fields.case=c{case} ({expression(choose, start, case % 3)})" for case in range(CASES)]

    def rule(case, text):
        return f'[[rules]]\nname = "c{case}"\nwhere = {json.dumps(text)}\ndrop = true\n'

    servers = []
    for rules in ["", "".join(rule(*it) for it in enumerate(filters))]:
        port, choose = free_port(), random.Random(seed).choice
        servers.append(metlog := start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=SETTINGS + rules))
        for case in range(CASES):
            send(metlog, port, choose, case, start)
        until("all are received", lambda metlog=metlog: metlog.ledger()["received"] == 36 * CASES)
        all_stored(metlog)
    plain, filtering = servers

    def rows(metlog):
        return {row["fields"]["id"]: row | {"received_at": 0} for row in metlog.sql("select * from messages")}

    sent, kept, counts = rows(plain), rows(filtering), filtering.ledger()["filtered_by_rule"]
    assert len(sent) == 36 * CASES and kept == {key: sent[key] for key in kept}
    for case, text in enumerate(filters):
        sql = requests.get(f"http://127.0.0.1:{plain.http}/api/filter", {"filter": text}, timeout=60).json()["sql"]
        found = {row["id"] for row in plain.sql(f"select fields['id'] as id from messages where {sql}")}
        dropped = {key for key in sent if key.startswith(f"i{case}-") and key not in kept}
        assert not [sent[key] for key in found ^ dropped], f"{text}: {sql}"
        assert counts.get(f"c{case}", 0) == len(found)
    assert sum(0 < count < 36 for count in counts.values()) > CASES / 2, "most filters tell messages apart"
