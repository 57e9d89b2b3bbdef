"""Graphite's functions run in the query workers, within the memory of a query."""

import json
import re
import urllib.error
from pathlib import Path

import pytest


def peak_mib(process):
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1]) / 1024


def sines(count, days):
    targets = "&".join(f"target=sinFunction('s{number}',1,1)" for number in range(count))
    return f"/render?format=raw&from=1700000000&until={1700000000 + days * 86400}&{targets}"


def test_functions_that_need_too_much_memory_fail_only_their_request(start_metlog):
    metlog = start_metlog(extra='[limits]\nmemory = "256MiB"\n')
    with pytest.raises(urllib.error.HTTPError) as refused:
        metlog.get(sines(4, 90))
    assert refused.value.code == 400
    assert "memory" in refused.value.read().decode()
    # The points alone take 475 MiB.
    assert peak_mib(metlog.process) < 256
    [series] = json.loads(metlog.get("/render?format=json&target=constantLine(7)"))
    assert {value for value, _ in series["datapoints"]} == {7}


def test_long_response_arrives_whole(start_metlog):
    lines = start_metlog().get(sines(2, 2)).decode().splitlines()
    assert [len(line.split("|")[1].split(",")) for line in lines] == [2 * 86400] * 2
