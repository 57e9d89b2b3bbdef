"""A query gives the rows that it gave in each release, unless those were wrong."""

import json
import lzma
import re
from pathlib import Path

import pytest
from metlog_process import free_port

from . import query_results
from .versions import is_since

FIXTURES = sorted((Path(__file__).parent / "fixtures").glob("*-queries.json.xz"))

# For each release, the queries whose results have been corrected since, with today's rows.
CORRECTED = {
    "a7be2e60": {
        # `max` ordered a number with a unit as text.
        "select max(fields['next'] || 'ms') as most from messages": [{"most": "140ms"}],
        # `order by` sorted the maximums as text.
        "select max(fields['next']) as most from messages group by pid order by most desc nulls last limit 1": [
            {"most": "140"}
        ],
        # `date_sub` gave null for a time without seconds.
        "select count(*) as n from messages where dt >= date_sub('2026-03-30 05:06', 1)": [{"n": 31}],
        # `from_unixtime` took the pattern for a zone, so each second was a group.
        "select count(*) as n from (select from_unixtime(unix_timestamp(timestamp), 'yyyy-MM-dd') "
        "from messages group by 1)": [{"n": 2}],
    },
}

LOCAL_HOURS = "calendar_bucket(interval '6 hours', timestamp, 'Asia/Kolkata')"


def with_earlier_meaning(sql):
    """Applies the upgrade steps of 0.2.0. Earlier releases sorted fields as text, and gave a local bucket in UTC."""
    sql = sql.replace(f"select {LOCAL_HOURS},", f"select {LOCAL_HOURS} at time zone 'UTC',")
    return re.sub(r"fields\['(mixed|next)'\](?= as s,| from messages order by 1)", r"\g<0>::text", sql)


@pytest.mark.parametrize("stride", [10, pytest.param(1, marks=pytest.mark.full)], ids=["few", "all"])
@pytest.mark.parametrize("fixture", FIXTURES, ids=lambda path: path.name.split("-")[0])
def test_queries_give_the_results_of_the_release(start_metlog, fixture, stride):
    recorded = json.loads(lzma.decompress(fixture.read_bytes()))
    released = recorded["written"] | recorded["generated"]
    corrected = CORRECTED.get(fixture.name.split("-")[0], {})
    assert [sql for sql, rows in corrected.items() if released[sql] == rows] == [], "these need no correction"
    port = free_port()
    metlog = start_metlog(**query_results.options(port))
    query_results.load(metlog, port, recorded["messages"])

    differences = []
    for sql in [*recorded["written"], *list(recorded["generated"])[::stride]]:
        expected = corrected.get(sql, released[sql])
        found = query_results.result(metlog, sql if is_since("0.2.0", fixture) else with_earlier_meaning(sql))
        if found != expected:
            differences.append(f"{sql}\n  expected {str(expected)[:300]}\n  found {str(found)[:300]}")
    assert not differences, "\n\n".join(differences)
