"""A journal is replayed by its own revision, and its counts and gauges go on. See `record_journal.py`."""

import pytest
from metlog_process import all_stored, until
from release_archives import listener
from web_pages import card, rows

from .versions import archives_since

pytestmark = pytest.mark.parametrize("archive", archives_since("0.2.0"), ids=lambda path: path.name)

COUNTS = ["received", "rejected_by_reason", "filtered_by_rule", "unknown", "dropped_by_clients_by_reason"]


@pytest.fixture
def journal(recorded):
    return recorded["journal"]


@pytest.fixture
def metlog(binary, journal, tmp_path, clock):
    clock.set(journal["at"] + 60)
    with listener(binary, tmp_path / "journal", environment=clock.environment, **journal["options"]) as metlog:
        yield metlog


def values(metlog, query):
    return [tuple(row.values()) for row in metlog.sql(query)]


def test_unstored_input_gives_the_rows_that_it_gave_in_the_release(journal, metlog):
    all_stored(metlog)
    for query, expected in journal["rows"].items():
        # A later release may have more columns.
        columns = {column for row in expected for column in row}
        assert [{key: row[key] for key in row if key in columns} for row in metlog.sql(query)] == expected, query

    assert values(metlog, "select payload, severity, map_keys(fields) from messages order by 1") == [
        ("from logstash", 3, []),
        ("with a null", 6, ["plan"]),
    ]
    means = """select name, case kind when 'gauge' then value when 'timer' then sum / samples else count end
               from metrics where name in ('heat', 'http.status_404', 'query') order by 1"""
    assert values(metlog, means) == [("heat", 8), ("http.status_404", 1), ("query", pytest.approx(90))]
    views = "select sum(count), count(tags['overflow']) from metrics where name = 'views'"
    assert values(metlog, views) == [(130, 2)]


def test_gauges_remember_their_signs(metlog):
    def gauges():
        return dict(values(metlog, "select name, value from metrics where name in ('pool', 'temp') order by timestamp"))

    assert gauges() == {"pool": 5, "temp": -1}
    metlog.send(metlog.statsd, ["pool:-2|g|#room:a\ntemp:+3|g|#room:a"])
    until("the window closes", lambda: gauges()["pool"] != 5)
    # A listener that knew only their values would give -2 and 2.
    assert gauges() == {"pool": 3, "temp": 12}


def test_causes_of_losses_and_senders_of_rejected_input_are_kept(journal, metlog):
    def counts(ledger):
        return {key: ledger[key] for key in COUNTS}

    assert counts(metlog.ledger()) == counts(journal["ledger"])
    assert journal["ledger"]["unknown"] == 300_000 and journal["ledger"]["filtered_by_rule"] == {"quiet": 1}

    # The heartbeat's drops are known, and the rejection joins the two before it.
    metlog.send(metlog.metlog, [bytes.fromhex(journal["heartbeat"]), "{no JSON"])
    until("both arrive", lambda: metlog.ledger()["rejected"] > journal["ledger"]["rejected"])
    assert sorted(metlog.ledger()["dropped_by_clients_by_reason"].values()) == [1, 2, 5, 9]
    [sender] = rows(card(metlog, "/overview/rejected", "rejected"))
    assert sender.startswith("127.0.0.1 3 ")
