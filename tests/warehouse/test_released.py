"""A data directory and warehouse in the formats of add4c331 open whole, and can be merged into and erased from.

The archive has manifests, merged copies with search indexes, rollups, trace summaries, the Iceberg export, `saved/`,
`listeners/`, `alerts/` and `owner.json`. Its rows are from 10:00 to 12:00 on 2026-12-27:

- 1,200 messages `order r00000 paid` and so on. Every third is from `mail`, every tenth an error; there are 20 users.
- 700 windows of the counter `shop.orders`, each with the count 2.
- 50 traces of two spans.
"""

import json
import subprocess
import tarfile
from pathlib import Path

import pyarrow.parquet
from metlog_process import Metlog, all_stored, until

DAY = "timestamp >= '2026-12-27T00:00:00Z' and timestamp < '2026-12-28T00:00:00Z'"
EXPECTED = {
    "select count(*) from messages": 1200,
    "select count(*) from messages where payload like '%r00777%'": 1,
    "select count(*) from messages where fields['user'] = 'u7'": 60,
    "select count(*) from messages where logger = 'mail' and severity <= 3": 40,
    f"select sum(count) from metrics where name = 'shop.orders' and {DAY}": 1400,
    "select count(*) from spans": 100,
    f"select count(*) from spans where trace_id = '{7:032x}'": 2,
}


def test_opens_whole_and_stays_usable(binary, tmp_path):
    with tarfile.open(Path(__file__).parent / "fixtures/add4c331.tar.xz") as archive:
        archive.extractall(tmp_path)
    metlog = Metlog(binary, tmp_path, name="web1", extra='[warehouse]\ncompactor = "none"\n')

    def run(*arguments):
        done = subprocess.run([binary, *arguments, "--config", metlog.config], capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def results():
        return {sql: metlog.one(sql) for sql in EXPECTED}

    try:
        assert results() == EXPECTED
        [rule] = until("the saved alert is read", lambda: json.loads(metlog.get("/api/alerts"))["rules"])
        assert {alert["labels"]["logger"]: alert["value"] for alert in rule["alerts"]} == {"mail": 40, "shop": 80}

        late = {"type": "log", "logger": "shop", "timestamp": "2026-12-27T10:30:00Z", "payload": "late"}
        metlog.send(metlog.metlog, [json.dumps(late)])
        until("it arrives", lambda: metlog.one("select count(*) from messages") == 1201)
        all_stored(metlog)
        originals = set(tmp_path.glob("warehouse/*/dt=*/*/*.parquet"))
        assert "`warehouse.replace_after` would save" in run("compact")
        assert originals == set(tmp_path.glob("warehouse/*/dt=*/*/*.parquet")), "it is not new, so they stay"
        run("delete", "--table", "messages", "--where", "payload = 'order r00001 paid'", "--yes")
        assert results() == EXPECTED
        assert metlog.one("select count(*) from messages where payload = 'late'") == 1
    finally:
        metlog.kill()

    warehouse = tmp_path / "warehouse"
    copies = [*warehouse.glob("messages/**/*.parquet"), *warehouse.glob("merged/messages/**/*.parquet")]
    stored = {payload for copy in copies for payload in pyarrow.parquet.ParquetFile(copy).read()["payload"].to_pylist()}
    assert len(stored) == 1200 and "order r00001 paid" not in stored
    export = warehouse / "iceberg/messages/metadata"
    newest = json.loads((export / f"v{(export / 'version-hint.text').read_text()}.metadata.json").read_text())
    assert newest["table-uuid"] == json.loads((export / "v1.metadata.json").read_text())["table-uuid"]
    assert newest["location"] == f"file://{warehouse}/iceberg/messages"
