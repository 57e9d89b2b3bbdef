"""A rule that is set up in the obvious way fires beside a dead listener, for a stopped service, and for a late row."""

import json

import clock
import pytest
from metlog_process import all_stored, free_port, until
from pager import SILENCE, Pager, wait_for_rounds
from remote_write import series, write
from saved_reports import WITHIN, save, send
from web_pages import links

BY_LOGGER = f"select logger as instance, count(*) as n {WITHIN}"


@pytest.fixture
def pager():
    with Pager() as found:
        yield found


@pytest.fixture
def settings(pager, tmp_path):
    """Writes rules, each given as a query and a threshold. Returns the part of the configuration that runs them."""

    def settings(**rules):
        extra = pager.settings(tmp_path / "rules", [])
        (tmp_path / "rules/rules.yml").unlink()
        for title, (query, threshold) in rules.items():
            alert = f'[alert]\nthreshold = "{threshold}"\nwindow = "5m"\nevery = "1s"\n'
            (tmp_path / f"rules/{title}.toml").write_text(f'title = "{title}"\n{query}\n{alert}')
        return extra

    return settings


def sql(text):
    return f'sql = "{text}"'


def test_a_dead_listener_mutes_only_what_its_absence_explains(start_metlog, settings, pager, tmp_path):
    shared = {"warehouse": tmp_path / "warehouse", "roll": "1h"}
    port = free_port()
    dead = start_metlog(name="dead", command="listen", **shared)
    until("it is announced", (tmp_path / "warehouse/listeners/dead.json").exists)
    metlog = start_metlog(extra=settings(), listener=f'http = "127.0.0.1:{port}"\n', **shared)
    now = clock.now()
    send(metlog, [now - 9] * 3, severity=3, fields={"ms": 900})
    for name in ["errors_total", "requests_total"]:
        write(port, series(name, [(now - 20, 0), (now - 10, 50)], job="shop"))
    metlog.send(metlog.statsd, ["checkout:900|ms"])
    until("the timer is there", lambda: metlog.one("select count(*) from metrics where name = 'checkout'"))
    dead.kill()
    until("it is down", lambda: metlog.one("select state from listeners where name = 'dead'") == "down", 60)

    timer = '[query]\nkind = "metric"\ntype = "timer"\nname = "checkout"\nstat = '
    firing = {
        "Mean": (sql(f"select avg(if(severity <= 3, 1.0, 0.0)) {WITHIN}"), "> 0.05"),
        "Successes": (sql(f"select count(*) filter (where severity > 3) / count(*) {WITHIN}"), "< 0.9"),
        "Having": (sql(f"select count(*) {WITHIN} having avg(severity) < 4"), "> 0"),
        "Percentile": ('[query]\nmeasure = "p95"\nfield = "ms"', "> 500"),
        "Ratio": ('[query]\nkind = "ratio"\npart = "severity<=3"', "> 20"),
        "Timer": (timer + '"p95"', "> 500"),
        "Rates": ('promql = "sum(rate(errors_total[5m])) / sum(rate(requests_total[5m])) > 0.1"', "any"),
    }
    waiting = {
        "Few": (sql(f"{BY_LOGGER} group by 1"), "< 10"),
        "FewOfChart": ('[query]\nmeasure = "rate"\nby = "service"', "< 10"),
        "FewOfTimer": (timer + '"rate"', "< 10"),
        "Age": (sql(f"select extract(epoch from now() - max(timestamp)) {WITHIN}"), "> 1"),
        "LowRate": ('promql = "sum(rate(requests_total[5m])) < 100"', "any"),
    }
    settings(**firing, **waiting)
    pager.expect(SILENCE, *firing)
    wait_for_rounds(metlog)
    assert pager.firing() == {SILENCE, *firing}
    assert all("the listener dead" in pager.summaries[name] for name in firing)


def test_a_stopped_service_fires_until_it_is_dismissed(start_metlog, settings, pager, clock):
    rules = {"Few": (sql(f"{BY_LOGGER} group by 1"), "< 2"), "Chart": ('[query]\nby = "instance"', "< 2")}
    rules["Picked"] = (sql(f"{BY_LOGGER} group by 1 having count(*) > 2"), "< 2")
    metlog = start_metlog(extra=settings())

    def live(logger):
        """Gives it rows for the next five minutes."""
        send(metlog, [clock.now() - 1] * 3, logger=logger, fields={"instance": logger})

    def dismissible():
        return [url for label, url in links(metlog.get("/alerts").decode()) if label == "Dismiss"]

    live("shop")
    settings(**rules)
    until("all have run", lambda: len(json.loads(metlog.get("/api/alerts"))["rules"]) == len(rules))
    wait_for_rounds(metlog, 1)
    clock.set(clock.now() + 310)
    pager.expect("Few shop", "Chart shop")

    metlog.stop()
    metlog.start()
    for address in until("both can be dismissed", lambda: len(dismissible()) == 2 and dismissible()):
        assert ">Dismiss</button>" in metlog.get(address).decode()
        save(metlog, address, {"reason": "Retired", "author": "ann"})
    pager.expect()

    live("shop")
    wait_for_rounds(metlog, 2)
    clock.set(clock.now() + 310)
    pager.expect("Few shop", "Chart shop")
    assert pager.statuses("Few shop") == ["firing", "resolved", "firing"]


def test_a_rate_whose_series_have_ended_is_zero(start_metlog, settings, pager, clock):
    port = free_port()
    metlog = start_metlog(extra=settings(), listener=f'http = "127.0.0.1:{port}"\n')
    now = clock.now()
    write(port, series("requests_total", [(now - 20, 0), (now - 10, 5000)], instance="shop"))
    settings(Few=('promql = "sum by (instance) (rate(requests_total[5m])) < 1"', "any"))
    until("it has run", lambda: json.loads(metlog.get("/api/alerts"))["rules"])
    assert not pager.told
    clock.set(now + 310)
    pager.expect("Few shop")


def test_a_late_error_fires_once(start_metlog, settings, pager, clock):
    errors = "severity <= 3 group by 1"
    since = (
        f"select logger as instance, count(*) from messages where timestamp > now() - interval '5 minutes' and {errors}"
    )
    metlog = start_metlog(extra=settings(Late=(sql(f"{BY_LOGGER} and {errors}"), "> 0"), Since=(sql(since), "> 0")))
    began = clock.now() - 3 * 3600
    until("the rows are counted", lambda: wait_for_rounds(metlog, 1) or has_tallies(metlog), 120)
    send(metlog, [began], severity=3)
    pager.expect("Late shop", "Since shop")
    assert "late rows" in pager.summaries["Late shop"]
    all_stored(metlog)
    clock.set(clock.now() + 310)
    pager.expect()

    # The same windows are read again, also after a restart, and only the second job's failure is news.
    metlog.stop()
    metlog.start()
    send(metlog, [began + 1], severity=6)
    send(metlog, [began + 2], severity=3, logger="mail")
    pager.expect("Late mail", "Since mail")
    assert pager.statuses("Late shop") == pager.statuses("Since shop") == ["firing", "resolved"]


def has_tallies(metlog):
    state = metlog.folder / "data/alerts.json"
    return state.exists() and "tallies" in json.loads(state.read_text())


@pytest.mark.parametrize("metric", ["up", "disk_up"])
def test_a_sender_that_died_before_the_first_start_is_silent(start_metlog, pager, tmp_path, metric):
    port, end = free_port(), int(clock.now()) - 3 * 3600
    shared = {"warehouse": tmp_path / "warehouse"}
    listener = start_metlog(command="listen", listener=f'http = "127.0.0.1:{port}"\n', **shared)
    write(port, series(metric, [(at, 0) for at in range(end - 300, end, 15)], job="node", instance="a"))
    all_stored(listener)
    listener.stop()

    start_metlog(
        name="new", extra=pager.settings(tmp_path / "rules", [{"alert": "Down", "expr": f"{metric} == 0"}]), **shared
    )
    pager.expect("Down a", SILENCE)
    assert "no samples newer than" in pager.summaries[SILENCE]


def test_a_sender_whose_last_samples_arrive_after_the_start_is_silent(start_metlog, pager, tmp_path):
    port, end = free_port(), int(clock.now()) - 1800
    rules = [{"alert": "Down", "expr": "min_over_time(up[1h]) < 1"}]
    metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=pager.settings(tmp_path / "rules", rules))
    wait_for_rounds(metlog, 1)
    write(port, series("up", [(at, 0) for at in range(end - 300, end, 15)], job="node", instance="a"))
    pager.expect("Down a", SILENCE)
