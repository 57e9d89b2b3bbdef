"""A query gets the time range that was asked for, in any zone, or fails."""

import subprocess

import requests
from metlog_process import free_port

SALES = {"2026-12-01T01:00:00+09:00": 100, "2026-12-31T23:00:00+09:00": 20, "2026-11-30T23:00:00+09:00": 3}
BY_DAY = """
with sales as (select timestamp at time zone :time_zone as sold, fields['n']::int as n from messages)
select calendar_bucket(interval '1 day', sold, :time_zone)::date as day, sum(n) as n
from sales where sold >= :from and sold < :to group by 1 order by 1
"""


def test_a_range_is_kept_or_refused(binary, start_metlog):
    port = free_port()
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n')
    messages = [{"type": "sale", "timestamp": at, "fields": {"n": n}} for at, n in SALES.items()]
    requests.post(f"http://127.0.0.1:{port}/api/messages", json=messages, timeout=60).raise_for_status()

    def get(path, **changed):
        december = {"from": "2026-12-01", "to": "2027-01-01", "zone": "Asia/Tokyo", "format": "json", "sql": BY_DAY}
        return requests.get(f"http://127.0.0.1:{metlog.http}{path}", december | changed, timeout=60)

    assert get("/explore/export").json() == [{"day": "2026-12-01", "n": 100}, {"day": "2026-12-31", "n": 20}]

    for path, changed, cause in [
        ("/explore/export", {"to": "2026-12-01"}, "is not before"),
        ("/explore/export", {"from": "1.12.2026"}, "invalid time"),
        ("/explore/export", {"to": ""}, "`to` has no value"),
        ("/explore/export", {"zone": "Asia/Tokio"}, "is unknown"),
        ("/explore/export", {"sql": "select count(*) from messages where timestamp > :since"}, ":since has no value"),
        ("/traces/export", {"from": "soon"}, "invalid time"),
    ]:
        refused = get(path, **changed)
        assert refused.status_code == 400 and cause in refused.text, (changed, refused.text)

    sql = "select count(*) from messages where timestamp >= :from"
    command = [binary, "query", "--server", f"127.0.0.1:{metlog.http}", sql]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode and not ended.stdout and ":from has no value" in ended.stderr
