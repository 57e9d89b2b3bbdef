"""Reports go on reading other reports and CSV files, and their forms act only once. See `record_reports.py`."""

import pytest
from metlog_process import Receiver
from release_teams import get, save, server

from .versions import archives_since

pytestmark = pytest.mark.parametrize("archive", archives_since("0.2.0"), ids=lambda path: path.name)


@pytest.fixture
def reports(recorded):
    return recorded["reports"]


@pytest.fixture
def metlog(binary, reports, tmp_path, clock):
    clock.set(reports["at"] + 600)
    with server(binary, tmp_path / "tables", clock, Receiver().url.split("submit")[0]) as metlog:
        yield metlog


def test_reports_give_each_reader_their_rows(reports, metlog):
    def result(user, title):
        response = get(metlog, user, f"/api{reports['paths'][title]}?format=json")
        return dict(row.values() for row in response.json()) if response.ok else response.status_code

    assert result("bob", "joined") == {"team": 300}
    assert result("bob", "chart") == {"007": 1, "008": 20}
    # Ann has made only the chart visible to everyone.
    assert result("mail", "chart") == {"007": 4000}
    assert result("mail", "joined") == 404


def test_a_form_that_is_sent_again_saves_nothing(reports, metlog):
    def saved():
        return len(list(metlog.folder.glob("warehouse/saved/reports/*.toml")))

    assert {title: save(metlog, "ann", "/reports/-/new", form) for title, form in reports["forms"].items()} == reports[
        "paths"
    ]
    assert saved() == 2
    save(metlog, "ann", "/reports/-/new", reports["forms"]["joined"] | {"submission": "89ab"})
    assert saved() == 3
