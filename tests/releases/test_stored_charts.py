"""Saved charts and alerts of every source give what they gave in their release, and keep all of their settings.

`record_chart_forms.py` has what was saved, and `record_chart_rows.py` the rows.
"""

import tomllib

import pytest
import requests
from release_archives import ARCHIVES, NO_COMPACTOR, listener
from web_pages import PostedForm, text

from . import chart_results

# The archives of earlier releases have only the charts of `record_shop.py`.
pytestmark = pytest.mark.parametrize(
    "archive",
    [path for path in ARCHIVES if path.name not in ["d4634b4d.tar.xz", "dcd93f3e.tar.xz"]],
    ids=lambda path: path.name,
)

# By then, every rule is due again.
LATER = 600
# What "Chart settings" do to a plot besides its numbers. A level is a threshold.
LOOKS = {
    "messages-top": {
        "stack": True,
        "unit": "sales",
        "names": ["(other)", "plan free"],
        "levels": [15, 20],
    },
    "statsd-values": {"stack": False},
    "statsd-counter-alert": {"stack": True, "unit": "orders"},
    "sql-columns": {
        "stack": True,
        "unit": "ms",
        "names": ["plan free", "plan pro", "plan team"],
        "levels": [300, 400],
    },
    "promql-legend": {"stack": False, "unit": "degrees", "names": ["oven a", "oven b"]},
}
# The files that have been corrected since they were recorded, with today's rows.
CORRECTED_FILES = {
    # A gauge's minimum left out the value that it kept from the hour before.
    "statsd-values": [
        ["2025-03-04T10:00:00Z", "pool", 4, 24, 6],
        ["2025-03-04T11:00:00Z", "pool", 6, 32, 8],
    ],
}


@pytest.fixture
def saved(recorded):
    return recorded["saved"]


@pytest.fixture
def metlog(binary, saved, tmp_path, clock):
    clock.set(saved["at"] + LATER)
    with listener(
        binary,
        tmp_path / "charts",
        name="web",
        extra=NO_COMPACTOR,
        environment=clock.environment,
    ) as metlog:
        yield metlog


def look(panel):
    [plot] = chart_results.plots(panel)
    levels = sorted(level[0] for level in plot["levels"])
    return {
        "stack": plot["stack"],
        "unit": plot["unit"],
        "names": sorted(plot["names"]),
        "levels": levels,
    }


def settings(metlog, path, version):
    """The values in a version of a report's file, by their keys, such as `query.top`."""
    file = metlog.folder / f"warehouse/saved{path}.{version}.toml"
    found = {}
    for name, value in tomllib.loads(file.read_text()).items():
        found |= {f"{name}.{key}": inner for key, inner in value.items()} if isinstance(value, dict) else {name: value}
    return found


def save_unchanged(metlog, path):
    def has_form(page):
        return "</form>" in page.partition('name="version"')[2]

    fields = PostedForm(chart_results.page_until(metlog, f"{path}/edit", has_form)).fields
    address = f"http://127.0.0.1:{metlog.http}{path}/edit"
    response = requests.post(
        address,
        [*map(tuple, fields), ("action", "save")],
        allow_redirects=False,
        timeout=60,
    )
    assert response.status_code == 303, text(response.text)


def test_charts_offer_the_same_files_for_their_own_ranges(saved, metlog):
    found = {title: chart_results.download(metlog, title, saved["paths"][title]) for title in saved["files"]}
    assert found == saved["files"] | CORRECTED_FILES


def test_dashboards_show_the_same_numbers_with_their_settings(saved, metlog):
    panels = {}
    for dashboard in saved["dashboards"].values():
        panels |= chart_results.panels(metlog, dashboard["path"], dashboard["titles"])
    assert {title: chart_results.shown(title, panel) for title, panel in panels.items()} == saved["panels"]
    for title, expected in LOOKS.items():
        assert look(panels[title]).items() >= expected.items(), title


def test_alerts_go_on_with_the_same_values(saved, metlog):
    assert chart_results.alerts(metlog, list(saved["alerts"]), saved["at"] + LATER) == saved["alerts"]


def test_alerts_begin_with_the_same_values_without_their_state(binary, saved, tmp_path, clock):
    def without_times(rules):
        return {title: [[labels, phase, value] for labels, phase, _, value in own] for title, own in rules.items()}

    (tmp_path / "charts/data/alerts.json").unlink()
    clock.set(saved["at"] + LATER)
    with listener(
        binary,
        tmp_path / "charts",
        name="web",
        extra=NO_COMPACTOR,
        environment=clock.environment,
    ) as metlog:
        found = chart_results.alerts(metlog, list(saved["alerts"]), saved["at"] + LATER)
    assert without_times(found) == without_times(saved["alerts"])


def test_saving_a_form_unchanged_keeps_every_setting(saved, metlog):
    for title, path in saved["paths"].items():
        before = settings(metlog, path, 1)
        save_unchanged(metlog, path)
        after = settings(metlog, path, 2)
        assert {key: after.get(key) for key in before} == before, title
