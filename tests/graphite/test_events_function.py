"""The function `events` counts the messages that `/events/get_data` lists."""

import collections
import json

from metlog_process import until


def test_counts_events_by_second(start_metlog):
    metlog = start_metlog()
    metlog.send(metlog.statsd, ["_e{6,2}:deploy|v1", "_e{6,2}:deploy|v2", "_e{6,2}:deploy|v3"])

    def counts(tag):
        [series] = json.loads(metlog.get(f"/render?target=events('{tag}')&from=-1min&format=json&until=now%2B5s"))
        assert series["target"] == f'events("{tag}")'
        return {second: count for count, second in series["datapoints"] if count is not None}

    until("three events", lambda: sum(counts("*").values()) == 3)
    listed = collections.Counter(event["when"] for event in json.loads(metlog.get("/events/get_data?until=now%2B5s")))
    assert counts("*") == counts("event") == listed
    assert counts("other") == {}
