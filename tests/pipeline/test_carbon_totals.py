"""With a healthy receiver, each point is sent once, so carbon-cache and an aggregator end with the same total."""

import time
from collections import Counter

import clock
import pytest
from metlog_process import Carbon, until


def values(carbon, name):
    """The time and value of every point that the receiver got for a counter."""
    lines = (line.split() for line in list(carbon.lines))
    return [(int(at), float(value)) for path, value, at in lines if path == f"stats.counters.{name}.count"]


def sink(carbon, settings=""):
    return f'[sink.graphite]\naddress = "127.0.0.1:{carbon.port}"\nconfirm_after = "100ms"\n{settings}'


def test_neither_a_kill_nor_a_stop_repeats_a_confirmed_window(start_metlog):
    carbon = Carbon()
    metlog = start_metlog(command="listen", extra=sink(carbon), roll="1h")
    for step, end in enumerate([metlog.kill, metlog.stop, metlog.kill], 1):
        metlog.send(metlog.statsd, ["logins:1|c"])
        until("the window arrives", lambda step=step: sum(dict(values(carbon, "logins")).values()) == step)
        at = max(at for at, value in values(carbon, "logins") if value)
        until("it is confirmed", lambda at=at: list(metlog.folder.glob(f"data/graphite/read_*_{at}_{at}_*")))
        end()
        metlog.start()
    metlog.stop()
    carbon.close()
    assert sum(value for _, value in values(carbon, "logins")) == 3


@pytest.mark.parametrize("running_totals", ["true", "false"])
@pytest.mark.parametrize("idle_after", ["1s", "5m"])
def test_counts_with_and_without_a_timestamp_add_up(start_metlog, running_totals, idle_after):
    """With the short `idle_after`, no window follows the last counts. A stop must deliver them all the same."""
    carbon = Carbon()
    extra = sink(carbon, f"running_totals = {running_totals}\n")
    metlog = start_metlog(command="listen", extra=extra, statsd=f'idle_after = "{idle_after}"\n', roll="2s")
    metlog.send(metlog.statsd, ["orders:10|c"])
    [(first, _), *_] = until("the first window arrives", lambda: values(carbon, "orders"))
    for _ in range(10):
        metlog.send(metlog.statsd, [f"orders:10|c\norders:1|c|T{first}"])
        time.sleep(0.4)
    metlog.stop()
    carbon.close()
    received = values(carbon, "orders")
    assert sum(value for _, value in received) == 120
    assert max(Counter(at for at, _ in received).values()) == 1


def test_an_aggregator_gets_a_count_that_no_window_follows(start_metlog):
    """The count leaves the journal long after the last window, whose time the aggregator has by then forgotten."""
    carbon = Carbon()
    extra = sink(carbon, "running_totals = false\n")
    metlog = start_metlog(command="listen", extra=extra, statsd='idle_after = "1s"\n', roll="8s")
    metlog.send(metlog.statsd, [f"orders:10|c\norders:1|c|T{int(clock.now())}"])
    given_up = metlog.folder / "data/graphite/given_up.json"
    until("the count leaves the queue", lambda: len(values(carbon, "orders")) == 2 or given_up.exists())
    metlog.stop()
    carbon.close()
    assert [value for _, value in values(carbon, "orders")] == [10, 1], metlog.log()
