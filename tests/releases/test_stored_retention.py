"""What retention has deleted is known after the retention is gone. See `record_retention.py`."""

import json

import pytest
import requests
from release_archives import MIDNIGHT, NO_COMPACTOR, listener, run
from reloading import command

from .versions import archives_since

pytestmark = pytest.mark.parametrize("archive", archives_since("0.2.0"), ids=lambda path: path.name)

COUNT = "select count(*) as n from messages where type = '{}' and timestamp >= :from and timestamp < :to"
SCHEDULE = '[schedule]\nevery = "1d"\nkeep = "36500d"\n'


@pytest.fixture
def start(binary, recorded, tmp_path, clock):
    options = {"name": "web", "roll": "1h", "environment": clock.environment}
    return lambda extra: listener(binary, tmp_path / "expired", extra=NO_COMPACTOR + extra, **options)


def test_the_note_of_an_expired_object_is_no_loss(binary, start):
    span = {"traceId": "1" * 32, "id": "2" * 16, "name": "again", "timestamp": (MIDNIGHT + 120) * 10**6}
    with start("") as metlog:
        # With a new object, the hour no longer looks expired.
        requests.post(f"http://127.0.0.1:{metlog.zipkin}/api/v2/spans", json=[span], timeout=60).raise_for_status()
        metlog.stop()
        run(binary, "compact", "--config", metlog.config)
        assert "nothing is damaged" in run(binary, "verify", "--config", metlog.config)
        assert not list(metlog.folder.glob("warehouse/_owners/.stored/*"))

        metlog.start()
        assert metlog.sql("select name from spans") == [{"name": "again"}]
        assert metlog.sql("select payload, timestamp::text as at from messages order by 2") == [
            {"payload": "order", "at": "2025-03-04T00:01:00Z"},
            {"payload": "late", "at": "2025-03-05T06:00:00Z"},
        ]


def test_no_period_is_computed_from_what_a_filter_has_left(start, tmp_path):
    reports = tmp_path / "reports"
    reports.mkdir()
    for kind in ["view", "order"]:
        (reports / f"{kind}s.toml").write_text(f'title = "{kind}"\nsql = {json.dumps(COUNT.format(kind))}\n{SCHEDULE}')

    with start(f'[web]\nreports = "{reports}"\n') as metlog:
        arguments = ["--from", "2025-03-04", "--to", "2025-03-05", "--server", f"127.0.0.1:{metlog.http}"]
        views, orders = (command(metlog, "keep", name, *arguments) for name in ["views", "orders"])
        assert views.returncode == 1 and "has deleted rows of `messages`" in views.stdout + views.stderr, views
        assert orders.returncode == 0, orders
        assert metlog.one("select n from kept.orders where dt = '2025-03-04'") == 1
