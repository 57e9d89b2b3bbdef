"""Fields that messages share are journaled once, and readers see the rows of a release that knew no streams."""

import json
import shutil
from pathlib import Path

import pytest
import requests
from metlog_process import all_stored, free_port, until

FIXTURES = Path(__file__).parent / "fixtures/streams"
COLUMNS = "timestamp, type, logger, severity, hostname, pid, payload, map_entries(fields) as fields"
SECOND = 1741064767
LABELS = {
    "app": "shop",
    "namespace": "team",
    "container": "web",
    "level": "warn",
    "pod_id": "f00d" * 16,
    "service_name": "cart",
}
# Each meets the labels in another way: it repeats one, contradicts one, or fills a column itself.
LINES = [
    ("plain text", {}),
    ("with metadata", {"user": "ann", "namespace": "other", "service_name": "own"}),
    ('{"msg": "repeats", "namespace": "team", "level": "error"}', {}),
    ('{"msg": "differs", "namespace": "line", "logger": "own", "trace_id": "%s"}' % ("ab" * 16), {"n": "1"}),
    ("level=info msg=logfmt app=shop", {}),
    ("plain again", {}),
]
POD_LINES = ["stdout F plain", 'stderr F {"msg": "own keys", "pod": "line", "stream": "own"}', "stderr F last"]
COUNT = 2 * len(LINES) + 2 + 2 + len(POD_LINES)


def post(metlog, path, **body):
    requests.post(f"http://127.0.0.1:{metlog.intake}{path}", timeout=60, **body).raise_for_status()


def push(metlog, labels, lines, first=0):
    values = [[f"{SECOND + first + n}000000000", *line] for n, line in enumerate(lines)]
    post(metlog, "/loki/api/v1/push", json={"streams": [{"stream": labels, "values": values}]})


def send_all(metlog, logs):
    push(metlog, LABELS, LINES)
    push(metlog, {"job": "batch", "host": "h1", "zone": "a"}, LINES, first=10)
    documents = [{"@timestamp": f"2025-03-04T05:07:0{n}Z", "message": "m", "logger": "own"} for n in range(2)]
    post(
        metlog, "/elasticsearch/shop/_bulk", data="".join(f'{{"create": {{}}}}\n{json.dumps(it)}\n' for it in documents)
    )

    def attributes(key):
        return [{"key": key, "value": {"stringValue": "v"}}]

    records = [
        {"timeUnixNano": f"{SECOND + 100 + n}000000000", "attributes": attributes(key)}
        for n, key in enumerate(["own", "resource.zone"])
    ]
    resource = {
        "resource": {"attributes": attributes("zone")},
        "scopeLogs": [{"scope": {"name": "s"}, "logRecords": records}],
    }
    requests.post(
        f"http://127.0.0.1:{metlog.otlp}/v1/logs", json={"resourceLogs": [resource]}, timeout=60
    ).raise_for_status()
    log = logs / "pods/team_shop-1_0123/web/0.log"
    log.parent.mkdir(parents=True)
    log.write_text("".join(f"2025-03-04T05:09:0{n}.000000000Z {line}\n" for n, line in enumerate(POD_LINES)))
    until("all has arrived", lambda: metlog.ledger()["received"] == COUNT)


def rows(metlog):
    """Without what depends on the machine."""
    found = metlog.sql(f"select {COLUMNS} from messages order by 1")
    for row in found:
        is_of_file = any(field["key"] == "log.file.path" for field in row["fields"])
        row["hostname"] = "" if is_of_file else row["hostname"]
        row["fields"] = [[it["key"], "" if it["key"] == "log.file.path" else it["value"]] for it in row["fields"]]
    return found


def expected():
    return [json.loads(line) for line in (FIXTURES / "rows.ndjson").read_text().splitlines()]


def journal(metlog):
    return b"".join(path.read_bytes() for path in (metlog.folder / "data/journal").glob("*.mlj"))


@pytest.fixture
def start(start_metlog, tmp_path):
    def start(extra="", **options):
        intake, otlp = free_port(), free_port()
        extra += f'[[listener.files]]\npaths = ["{tmp_path}/pods/*/*/*.log"]\n'
        listener = f'http = "127.0.0.1:{intake}"\notlp_http = "127.0.0.1:{otlp}"\n'
        metlog = start_metlog(listener=listener, extra=extra, **{"roll": "1h", **options})
        metlog.intake, metlog.otlp = intake, otlp
        return metlog

    return start


def test_rows_are_the_same_in_memory_and_after_a_replay(start, tmp_path):
    metlog = start()
    send_all(metlog, tmp_path)
    assert rows(metlog) == expected()
    assert metlog.one("select count(*) from messages where fields['namespace'] = 'team'") == 8
    metlog.kill()
    metlog.start()
    assert rows(metlog) == expected()
    all_stored(metlog)
    assert rows(metlog) == expected()


def test_rows_are_the_same_when_stored_from_memory(start, tmp_path):
    metlog = start(roll="1s")
    send_all(metlog, tmp_path)
    all_stored(metlog)
    assert rows(metlog) == expected()


@pytest.mark.parametrize("name", ["without-streams", "with-streams"])
def test_a_released_journal_gives_the_same_rows(start, name):
    metlog = start()
    metlog.stop()
    shutil.rmtree(metlog.folder / "data")
    shutil.copytree(FIXTURES / name, metlog.folder / "data/journal")
    metlog.start()
    all_stored(metlog)
    assert rows(metlog) == expected()


def test_labels_and_paths_are_journaled_once(start, tmp_path):
    metlog = start()
    push(metlog, LABELS, [(f"line {n}", {"n": str(n)}) for n in range(1000)])
    log = tmp_path / "pods/team_shop-1_0123/web/0.log"
    log.parent.mkdir(parents=True)
    log.with_name("new").write_text("2025-03-04T05:09:00.000000000Z stdout F line\n" * 1000)
    log.with_name("new").rename(log)
    until("the file is read", lambda: metlog.ledger()["received"] == 2000)
    assert journal(metlog).count(LABELS["pod_id"].encode()) == 1
    assert journal(metlog).count(b"log.file.path") <= 2, "its last line may wait for more"
    found = metlog.sql(
        "select fields['pod_id'] as id, fields['pod'] as pod, count(*) as n from messages group by 1, 2 order by 1"
    )
    assert [(row.get("id"), row.get("pod"), row["n"]) for row in found] == [
        (LABELS["pod_id"], None, 1000),
        (None, "shop-1", 1000),
    ]


def test_privacy_rules_apply_to_labels_and_to_their_copies_in_lines(start):
    rules = ('fields = "owner"\naction = "mask"\nmask = "***"', 'fields = "email"\naction = "drop"')
    metlog = start("".join(f"[[privacy.rules]]\n{rule}\n" for rule in rules))
    push(metlog, {"owner": "ann-secret", "zone": "zone-one"}, [("sent by ann-secret",), ("other",)])
    push(
        metlog,
        {"path": "/of/bob-secret/x", "zone": "zone-two"},
        [("clean",), ("in", {"email": "bob-secret"})],
        first=10,
    )
    assert [(row["payload"], dict(row["fields"])) for row in rows(metlog)] == [
        ("sent by ***", {"owner": "***", "zone": "zone-one"}),
        ("other", {"owner": "***", "zone": "zone-one"}),
        ("clean", {"path": "/of/bob-secret/x", "zone": "zone-two"}),
        ("in", {"path": "/of//x", "zone": "zone-two"}),
    ]
    assert b"ann-secret" not in journal(metlog) and journal(metlog).count(b"zone-one") == 1


def test_a_live_reader_gets_the_labels(start):
    metlog = start()
    with requests.get(
        f"http://127.0.0.1:{metlog.http}/api/tail", {"filter": "fields.zone=a"}, stream=True, timeout=60
    ) as tail:
        push(metlog, {"zone": "a"}, [("seen",)])
        assert b'"zone":"a"' in next(line for line in tail.iter_lines(1) if b"seen" in line)


def test_labels_take_memory_once(start):
    metlog = start()
    push(metlog, {"label": "x" * 1000}, [("line",)] * 5000)
    assert metlog.one("select sum(length(fields['label'])) from messages") == 5_000_000

    def row_bytes():
        return int(metlog.get("/metrics").split(b'metlog_memory_used_bytes{use="rows"} ')[1].split()[0])

    until("the rows are measured", lambda: 0 < row_bytes() < 1_000_000)
