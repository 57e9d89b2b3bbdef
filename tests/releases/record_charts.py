"""Has a release save charts and alerts of every source through its forms, and keeps what they then give."""

import tomllib
from pathlib import Path

import chart_results
import record_chart_rows
from metlog_process import Metlog, free_port
from record_chart_forms import ALERTS, CHARTS, RANGE
from record_stored import HOUR
from release_archives import MIDNIGHT, NO_COMPACTOR
from saved_reports import NEW, save
from shifted_clock import Clock

# For half an hour from then on, the alerts' windows have the same rows.
SAVED_AT = MIDNIGHT + 12 * HOUR + 60
SOURCES = {"messages", "spans", "statsd", "otlp", "scraped", "sql", "promql"}
CHART_SETTINGS = {
    "type",
    "values",
    "time",
    "name",
    "unit",
    "legend",
    "warning",
    "critical",
    "summary",
    "rows",
    "columns",
}
# The keys that both a saved chart and a saved alert must have.
COMMON_KEYS = {"from", "to", "keep_range", "chart.type", "chart.unit"} | {
    f"query.{key}" for key in ["show", "every", "top", "previous", "measure2", "divide", "part", "stat", "gaps", "per"]
}


def stored(directory: Path) -> dict[str, tuple[str, dict]]:
    """The name and the content of each saved report, by its title."""
    files = {file.name.split(".")[0]: file for file in directory.glob("warehouse/saved/reports/*.toml")}
    reports = {name: tomllib.loads(file.read_text()) for name, file in files.items()}
    return {report["title"]: (name, report) for name, report in reports.items()}


def keys_of(report: dict) -> set[str]:
    """A file's keys, named as the form's fields are."""
    tables = {name: table for name, table in report.items() if isinstance(table, dict)}
    return set(report) | {f"{name}.{key}" for name, table in tables.items() for key in table}


def check_files(directory: Path) -> None:
    """A form ignores a field that it does not know, so each must be found in the files."""
    reports = {title: report for title, (_, report) in stored(directory).items()}
    for title, fields in (CHARTS | ALERTS).items():
        typed = {".".join(name.split(".")[:2]) for name, value in fields.items() if value}
        # A file has the comparison in its threshold, and the language as the key of its query.
        assert typed - {"alert.comparison", "language", "sql"} <= keys_of(reports[title]), reports[title]
    for forms in [CHARTS, ALERTS]:
        assert {title.partition("-")[0] for title in forms} == SOURCES
        assert set().union(*(keys_of(reports[title]) for title in forms)) >= COMMON_KEYS
    without_sql = [report for report in reports.values() if "query" in report]
    assert {key for report in without_sql for key in report.get("chart", {})} == CHART_SETTINGS


def save_all(metlog: Metlog) -> dict[str, dict]:
    """Saves each chart and alert, and a dashboard of either. Returns the dashboards' paths and panels by title."""
    dashboards = {}
    for kind, form, forms in [("Charts", NEW, CHARTS), ("Alerts", "/alerts/new", ALERTS)]:
        for title, fields in forms.items():
            save(metlog, form, {"title": title} | RANGE | fields)
        reports = stored(metlog.folder)
        panels = {f"panels.{at}.report": reports[title][0] for at, title in enumerate(forms)}
        path = save(metlog, "/dashboards/-/new", {"title": kind} | RANGE | panels)
        dashboards[kind] = {"path": path, "titles": list(forms)}
    return dashboards


def results(metlog: Metlog, dashboards: dict[str, dict]) -> dict[str, dict]:
    paths = {title: f"/reports/{name}" for title, (name, _) in stored(metlog.folder).items()}
    files = {title: chart_results.download(metlog, title, paths[title]) for title in CHARTS}
    shown = {}
    for dashboard in dashboards.values():
        for title, panel in chart_results.panels(metlog, dashboard["path"], dashboard["titles"]).items():
            shown[title] = chart_results.shown(title, panel)
    alerts = chart_results.alerts(metlog, list(ALERTS), SAVED_AT)
    assert all(files.values()), files
    assert all(any(parts.values()) for parts in shown.values()), shown
    assert all(alerts.values()), alerts
    return {"paths": paths, "files": files, "panels": shown, "alerts": alerts}


def charts(binary: Path, directory: Path) -> dict[str, object]:
    """Leaves a stopped server. Returns its time, its dashboards, and the paths and results of its reports."""
    directory.mkdir()
    clock = Clock(directory)
    clock.set(MIDNIGHT + record_chart_rows.SENT_AT)
    ports = {"http": free_port(), "zipkin": free_port(), "otlp_http": free_port()}
    addresses = "".join(f'{key} = "127.0.0.1:{port}"\n' for key, port in ports.items())
    options = {"name": "web", "listener": addresses, "extra": NO_COMPACTOR, "environment": clock.environment}
    metlog = Metlog(binary, directory, **options)
    metlog.intake = ports["http"]
    metlog.zipkin = ports["zipkin"]
    metlog.otlp = ports["otlp_http"]
    try:
        record_chart_rows.send(metlog)
        clock.set(SAVED_AT)
        dashboards = save_all(metlog)
        found = results(metlog, dashboards)
        metlog.stop()
    finally:
        metlog.kill()
    check_files(directory)
    return {"at": SAVED_AT, "dashboards": dashboards} | found
