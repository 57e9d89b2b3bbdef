"""Records the results that a release gives for generated queries. README.md says how to run it."""

import json
import lzma
import sys
import tempfile
from pathlib import Path

import query_results
import random_sql
from metlog_process import Metlog, free_port
from random_chains import Chains
from random_forms import Forms

SEED = 7
HIVES_DAY = "from_unixtime(unix_timestamp(timestamp), 'yyyy-MM-dd')"
LOCAL_HOURS = "calendar_bucket(interval '6 hours', timestamp, 'Asia/Kolkata')"
COUNTER = "select 1 union all select n + 1 from r"
MEANS = "with s as (select logger, avg(fields['took']::double) as mean from messages group by 1)"

# What the generators do not write: Hive's functions, recursion, columns without a name, and the order of texts.
WRITTEN = [
    "select max(fields['next']), min(fields['took']), max(fields['mixed']), min(fields['user']) from messages",
    "select max(left(payload, 7)), min(left(payload, 7)), max(fields['next']::text) from messages",
    "select max(fields['next'] || 'ms') as most from messages",
    "select fields['next'] from messages order by 1 desc nulls last limit 3",
    "select count(*) from messages where fields['next'] > '50'",
    "select max(fields['next']) as most from messages group by pid order by most desc nulls last limit 1",
    "select logger, count(distinct severity, fields['user']) from messages group by logger with rollup",
    "select dt::date, date_trunc('day', timestamp), count(*) from messages group by 1, 2",
    "select count(*) from messages where date_trunc('day', timestamp) = '2026-03-29' and dt::date > '2026-03-01'",
    "select count(*) from messages where dt >= date_sub('2026-03-30 05:06:00', 1)",
    "select count(*) as n from messages where dt >= date_sub('2026-03-30 05:06', 1)",
    "select datediff(dt, '20260301'), year(dt), unix_timestamp(dt), date(dt) from messages group by dt",
    "select from_unixtime(0), from_unixtime(0, 'Asia/Tokyo'), unix_timestamp('4 Mar 2026', 'd MMM yyyy')",
    f"select count(*) as n from (select {HIVES_DAY} from messages group by 1)",
    f"select {LOCAL_HOURS}, count(*) from messages where dt = '2026-03-28' group by 1",
    "select token, size(collect_set(logger)) from messages lateral view explode(split(dt, '-')) t as token group by 1",
    f"{MEANS} select logger from s where mean = (select max(mean) from s)",
    f"with recursive r (n) as ({COUNTER} order by n) select n from r limit 3",
    f"with recursive r (n) as ({COUNTER} where n < 5 order by n desc limit 2) select n from r",
    f"with recursive r (n) as ({COUNTER} where n < 5 order by n desc) select n from r limit 2",
]


def generated():
    """The kinds alternate, so that any share of the list has some of each."""
    queries = random_sql.Queries(SEED)
    chains = Chains(SEED, is_large=False)
    forms = Forms(SEED)
    kinds = [lambda: queries.query(is_large=False)] * 3 + [chains.query] * 2
    kinds += [
        lambda: forms.tables()[0],
        lambda: forms.joins()[1],
        lambda: forms.extremes()[0],
        lambda: forms.steps()[0],
    ]
    return [kind() for _ in range(35) for kind in kinds]


def main(binary, fixture):
    messages = random_sql.messages(SEED, 120, payload_bytes=16)
    port = free_port()
    with tempfile.TemporaryDirectory() as directory:
        metlog = Metlog(binary, directory, **query_results.options(port))

        def results(statements):
            """Leaves out what the release refuses: a later build may answer it."""
            found = {sql: query_results.result(metlog, sql) for sql in statements}
            return {sql: rows for sql, rows in found.items() if isinstance(rows, list)}

        try:
            query_results.load(metlog, port, messages)
            recorded = {"messages": messages, "written": results(WRITTEN), "generated": results(generated())}
        finally:
            metlog.kill()
    fixture.write_bytes(lzma.compress(json.dumps(recorded).encode()))
    print(f"recorded {len(recorded['written'])} written and {len(recorded['generated'])} generated queries")


if __name__ == "__main__":
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
