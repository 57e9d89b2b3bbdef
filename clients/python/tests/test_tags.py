"""The tags of the shared vectors, as a real listener stores them."""

import json
import os
import pathlib

import metlog_process
import pytest
from apps import patient

VECTORS = pathlib.Path(__file__).resolve().parents[3] / "schemas" / "examples" / "client.statsd.json"
BINARY = os.environ.get("METLOG_BINARY")


@pytest.mark.skipif(not BINARY, reason="METLOG_BINARY names no binary of metlog")
def test_the_listener_stores_the_series_and_value_of_each_vector():
    vectors = [vector for vector in json.loads(VECTORS.read_text()) if "series" in vector]
    with metlog_process.running(BINARY) as listener:
        client = patient.Client(destinations=[], statsd_destination=f"127.0.0.1:{listener.statsd}")
        for number, vector in enumerate(vectors):
            values = [vector["value"]] if "value" in vector else []
            getattr(client, vector["call"])(f"vector.{number}", *values, tags=vector["tags"])
        client.close()

        def stored():
            query = "select name, tags, coalesce(value, max, count) as number from metrics where name like 'vector.%'"
            found = {row["name"]: (row["tags"], row["number"]) for row in listener.sql(query)}
            return len(found) == len(vectors) and found

        found = metlog_process.until("the series", stored)
        assert listener.ledger()["rejected"] == 0
    for number, vector in enumerate(vectors):
        value = 1 if vector["call"] in ("incr", "set") else vector["value"]
        assert found[f"vector.{number}"] == (vector["series"], value), vector
