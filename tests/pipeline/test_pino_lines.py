"""The listener reads pino's lines from a file as the JavaScript client's transport does, which has the same vectors."""

import datetime
import json
from pathlib import Path

import clock
from metlog_process import until

VECTORS = json.loads((Path(__file__).parents[2] / "schemas/examples/client.records.json").read_text())["pino"]


def test_levels_times_and_texts(start_metlog, tmp_path):
    began = clock.now_ns() // 1_000 - 1_000_000
    # A line without a time would take that of its neighbours, so each has a file of its own, which names its logger.
    for at, vector in enumerate(VECTORS):
        (tmp_path / f"{at}.log").write_text(vector["line"] + "\n")
    metlog = start_metlog(extra=f'[[listener.files]]\npaths = ["{tmp_path}/*.log"]\n')
    until("all lines", lambda: metlog.one("select count(*) from messages") == len(VECTORS), 60)
    found = {}
    for row in metlog.sql("select logger, severity, timestamp, payload from messages"):
        micros = round(datetime.datetime.fromisoformat(row["timestamp"]).timestamp() * 1_000_000)
        timestamp = None if micros >= began else micros
        found[VECTORS[int(row["logger"].removesuffix(".log"))]["case"]] = (row["severity"], timestamp, row["payload"])
    assert found == {it["case"]: (it["severity"], it["timestamp"], it["payload"]) for it in VECTORS}
