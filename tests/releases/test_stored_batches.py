"""Graphite's batches go on from each state in which a release left them. `record_graphite.py` says how they arose."""

import contextlib
from collections import Counter

import pytest
from carbon_cache import given_up, in_doubt
from metlog_process import Carbon, until
from release_archives import ARCHIVES, MIDNIGHT, NO_COMPACTOR, listener

# Earlier releases had no batches.
pytestmark = pytest.mark.parametrize(
    "archive",
    [path for path in ARCHIVES if path.name not in ["d4634b4d.tar.xz", "dcd93f3e.tar.xz"]],
    ids=lambda path: path.name,
)

AGGREGATOR = "running_totals = false\n"


@pytest.fixture
def deliver(binary, recorded, tmp_path, clock):
    """Runs a recorded server until carbon has its whole queue. Returns carbon's lines, and the server's health."""

    def deliver(name, settings=""):
        with contextlib.closing(Carbon()) as carbon:
            graphite = f'[sink.graphite]\naddress = "127.0.0.1:{carbon.port}"\nconfirm_after = "100ms"\n{settings}'
            options = {"name": "web", "extra": graphite + NO_COMPACTOR, "environment": clock.environment}
            with listener(binary, tmp_path / "batches" / name, **options) as metlog:
                # Windows are sent in order, so a new one arrives last.
                metlog.send(metlog.statsd, ["marker:1|c"])
                until("a new window", lambda: any(".marker." in line for line in carbon.lines), 120)
                health = metlog.health()
                metlog.stop()
        return carbon.lines, health

    return deliver


def times_received(lines, queued):
    """How often the lines of each of a queue's states arrived, as the set of their counts."""
    counts = Counter(lines)
    return {state: {counts[line] for line in own} for state, own in queued.items() if own}


def seconds(lines):
    return {int(line.split()[2]) for line in lines}


def test_batch_in_flight_is_sent_again_and_a_held_count_joins_a_window(recorded, deliver):
    lines, _ = deliver("in-flight")
    assert times_received(lines, recorded["batches"]["in-flight"]) == {"sending": {1}, "waiting": {1}}
    hits = [line for line in lines if line.startswith("stats.counters.hits.count ") and line.split()[1] != "0"]
    assert [line.split()[1] for line in hits] == ["3", "4"]
    assert MIDNIGHT not in seconds(hits), "a held count gives up its own timestamp"


def test_batch_in_flight_is_in_doubt_for_an_aggregator(recorded, deliver):
    queued = recorded["batches"]["in-flight"]
    lines, health = deliver("in-flight", AGGREGATOR)
    # The aggregator has forgotten the waiting windows, which are a minute old.
    assert times_received(lines, queued) == {"sending": {0}, "waiting": {0}}
    assert given_up(str(health["problems"])) >= seconds(queued["waiting"])
    assert in_doubt(str(health["warnings"])) >= seconds(queued["sending"])


def test_unconfirmed_batch_is_sent_again_once_carbon_confirms(recorded, deliver):
    lines, _ = deliver("unconfirmed")
    assert times_received(lines, recorded["batches"]["unconfirmed"]) == {"written": {1}}


def test_confirmed_batch_is_not_sent_again_from_the_journal(recorded, deliver):
    lines, _ = deliver("confirmed")
    assert times_received(lines, recorded["batches"]["confirmed"]) == {"read": {0}}


def test_window_that_was_given_up_is_still_reported(deliver):
    _, health = deliver("given-up")
    [problem] = health["problems"]
    assert "from 2025-03-04T00:00:00Z to 2025-03-04T00:00:00Z were given up" in problem
