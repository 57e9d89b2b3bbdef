"""The real carbon-aggregator keeps its sums when one host is late, and the command of `status` completes them."""

import clock
from carbon_cache import (
    CarbonAggregator,
    CarbonCache,
    given_up,
    has_left_queue,
    run_printed_commands,
    status_of,
    windows,
)
from faulty_proxy import FaultyProxy
from metlog_process import until

PATH = "stats.counters.logins.count"


def test_a_late_backlog_is_withheld_and_restored(start_metlog, tmp_path):
    def start(name, port):
        sink = f'[sink.graphite]\naddress = "127.0.0.1:{port}"\nconfirm_after = "100ms"\nrunning_totals = false\n'
        sink += f'cache_address = "127.0.0.1:{cache.ports["plaintext"]}"\n[fleet]\ntimeout = "30s"\n'
        return start_metlog(name=name, listener=f'hostname = "{name}"\n', extra=sink, warehouse=tmp_path / "warehouse")

    with (
        CarbonCache(tmp_path / "cache", "1s") as cache,
        CarbonAggregator(tmp_path / "aggregator", cache) as aggregator,
        FaultyProxy(aggregator.ports["plaintext"]) as link,
    ):
        punctual = start("web1", aggregator.ports["plaintext"])
        late = start("web2", link.port)
        link.set("refuse")
        for step in range(1, 5):
            punctual.send(punctual.statsd, ["logins:9|c"])
            late.send(late.statsd, ["logins:1|c"])
            expected = windows(punctual, "logins", 10 * step)
        last = max(expected)
        until("the aggregator has forgotten the windows", lambda: clock.now() > last + 8)
        before = until("carbon has the first host's windows", lambda: cache.points(PATH))

        link.set(None)
        until("the backlog has left the queue", lambda: has_left_queue(late, last))
        late.send(late.statsd, ["marker:1|c"])
        until("carbon has a later window", lambda: cache.points("stats.counters.marker.count"), 60)
        assert cache.points(PATH).items() >= before.items()
        assert set(cache.points(PATH).values()) == {9}

        status = status_of(late)
        assert status.returncode == 1 and last in given_up(status.stdout), status
        assert "share one warehouse" in status.stdout and "roll_after" in status.stdout, status
        # On a busy machine, the first host may have been late too.
        run_printed_commands(late, status.stdout + status_of(punctual).stdout)
        until("carbon has the totals of SQL", lambda: cache.points(PATH) == expected, 60)
