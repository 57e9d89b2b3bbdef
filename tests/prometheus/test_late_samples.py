"""Rules wait for samples that are late, and say so when none come any more. The tests set the clock forward."""

import contextlib
import json
import signal
import socket
import threading

import pytest
from http_stub import Stub
from metlog_process import free_port, until
from pager import SILENCE, Pager, wait_for_rounds
from remote_write import api, series, url_of, write

WATCHDOG = {"alert": "Watchdog", "expr": "vector(1)"}
DOWN = {"alert": "Down", "expr": "up == 0"}
FAILING = {"alert": "Failing", "expr": "rate(errors_total[30s]) / rate(requests_total[30s]) > 0.5"}
GONE = {"alert": "Gone", "expr": "absent(requests_total)"}


class Sender(threading.Thread):
    """Scrapes a target every 2 s. Each metric has its own queue, which keeps what it cannot send."""

    def __init__(self, clock, port, ahead=0, blocked=(), **labels):
        super().__init__(daemon=True)
        self.earliest = 0
        self.now, self.port, self.labels = lambda: int(max(clock.now(), self.earliest)) + ahead, port, labels
        self.values = {"up": lambda _: 0, "errors_total": lambda at: at, "requests_total": lambda at: at}
        self.queues = dict.fromkeys(self.values, int(clock.now()) - 90)
        self.blocked, self.ended = set(blocked), threading.Event()
        self.start()

    def run(self):
        while not self.ended.wait(0.2):
            now = self.now()
            due = {name: range(start, now + 1, 2) for name, start in self.queues.items() if name not in self.blocked}
            samples = {name: [(at, self.values[name](at)) for at in times] for name, times in due.items() if times}
            with contextlib.suppress(OSError):
                if samples:
                    write(self.port, b"".join(series(*it, **self.labels) for it in samples.items()))
                self.queues |= {name: sent[-1][0] + 2 for name, sent in samples.items()}

    def die(self):
        self.ended.set()
        self.join()

    def end_target(self):
        self.die()
        write(self.port, b"".join(series(name, [(at, None)], **self.labels) for name, at in self.queues.items()))


@pytest.fixture
def pager():
    with Pager() as found:
        yield found


@pytest.fixture
def start(start_metlog, clock, pager, tmp_path):
    """Starts metlog with rules. `metlog.sender(…)` starts a sender of remote write."""
    senders = []

    def start(*rules, extra="", is_split=False, roll=None, **group):
        port, settings = free_port(), pager.settings(tmp_path / "rules", rules, **group)
        shared = {"warehouse": tmp_path / "warehouse"} | ({"roll": roll} if roll else {})
        metlog = start_metlog(
            listener=f'http = "127.0.0.1:{port}"\n', extra="" if is_split else extra + settings, **shared
        )
        listener = metlog
        if is_split:
            start_metlog(name="idle", **shared)
            metlog = start_metlog(name="server", command="serve", extra=settings, **shared)
            stack.callback(metlog.kill)

        def sender(**labels):
            senders.append(Sender(clock, port, **labels))
            stack.callback(senders[-1].die)
            return senders[-1]

        metlog.sender, metlog.listener_process = sender, listener.process
        return metlog

    with contextlib.ExitStack() as stack:
        yield start


def restart(metlog, clock, seconds):
    metlog.stop()
    clock.set(clock.now() + seconds)
    metlog.start()


def leap(clock, time, *living):
    """Sets the clock once these senders have sent up to that time. They would otherwise look silent for a moment."""
    for sender in living:
        sender.earliest = time + 2
    until("they have sent ahead", lambda: all(min(it.queues.values()) > time for it in living), 60)
    clock.set(time)


def alerts_of(metlog, title):
    return [
        alert for it in json.loads(metlog.get("/api/alerts"))["rules"] if it["title"] == title for alert in it["alerts"]
    ]


@pytest.mark.parametrize("has_up", [True, False])
def test_a_backlog_in_several_parts_resolves_nothing(start, pager, clock, has_up):
    metlog = start(FAILING, GONE | {"for": "5s"}, WATCHDOG)
    sender = metlog.sender(job="shop", instance="a")
    if not has_up:
        sender.blocked = {"up"}
    pager.expect("Failing a", "Watchdog")
    told, never = list(pager.told), set(sender.blocked)
    sender.blocked = set(sender.values)
    restart(metlog, clock, 1200)
    wait_for_rounds(metlog, 2)
    sender.blocked = never | {"requests_total"}
    wait_for_rounds(metlog, 2)
    sender.blocked = never
    wait_for_rounds(metlog, 14)
    assert pager.told == told
    sender.values["errors_total"] = lambda _: 0
    clock.set(clock.now() + 25)
    pager.expect("Watchdog")


@pytest.mark.parametrize("is_split", [False, True])
def test_a_dead_sender_is_told_also_after_a_restart_until_it_returns(start, pager, clock, is_split):
    metlog = start(DOWN, FAILING, WATCHDOG, is_split=is_split)
    sender = metlog.sender(job="shop", instance="a")
    pager.expect("Down a", "Failing a", "Watchdog")
    sender.die()
    clock.set(clock.now() + 400)
    pager.expect("Down a", "Failing a", SILENCE)
    assert 'job="shop". Start it again' in pager.summaries[SILENCE]
    told = list(pager.told)
    restart(metlog, clock, 3 * 3600)
    wait_for_rounds(metlog)
    assert pager.told == told
    metlog.sender(job="shop", instance="a")
    pager.expect("Down a", "Failing a", "Watchdog")
    wait_for_rounds(metlog, 13)
    assert pager.statuses("Down a") == pager.statuses("Failing a") == ["firing"]


@pytest.mark.parametrize("is_dead", [False, True])
def test_watchdog_stays_as_it_is_while_a_new_server_cannot_ask_the_listener(start, pager, clock, is_dead):
    # Nothing is stored yet, so only the listener knows of the sender.
    metlog = start(DOWN, WATCHDOG, is_split=True, roll="1h")
    sender = metlog.sender(job="shop", instance="a")
    pager.expect("Down a", "Watchdog")
    if is_dead:
        sender.die()
        clock.set(clock.now() + 400)
        pager.expect("Down a", SILENCE)
    told = pager.statuses("Watchdog")
    metlog.stop()
    metlog.listener_process.send_signal(signal.SIGSTOP)
    try:
        metlog.start()
        wait_for_rounds(metlog, 2)
    finally:
        metlog.listener_process.send_signal(signal.SIGCONT)
    assert pager.statuses("Watchdog") == told


def test_the_last_sender_is_absent_and_then_forgotten_after_a_day(start, pager, clock):
    metlog = start(DOWN, GONE | {"for": "2s"}, WATCHDOG)
    sender = metlog.sender(job="shop", instance="a")
    pager.expect("Down a", "Watchdog")
    sender.die()
    clock.set(clock.now() + 23 * 3600)
    pager.expect("Down a", "Gone", SILENCE)
    clock.set(clock.now() + 3600)
    pager.expect("Gone", "Watchdog")


@pytest.mark.parametrize("labels", [{"job": "shop", "site": "west"}, {"job": "bank", "site": "east"}])
def test_one_of_two_senders_dies_and_the_other_goes_on(start, pager, clock, labels):
    metlog = start(DOWN | {"for": "2s"}, FAILING, WATCHDOG)
    living, dying = metlog.sender(job="shop", site="east", instance="a"), metlog.sender(instance="b", **labels)
    lasting = ["Failing a", "Down b", "Failing b", "Watchdog"]
    pager.expect("Down a", *lasting)
    dying.die()
    living.values["up"] = lambda _: 1
    clock.set(clock.now() + 400)
    pager.expect(SILENCE, *lasting)
    living.values["up"] = lambda _: 0
    pager.expect(SILENCE, "Down a", *lasting)
    assert pager.statuses("Down b") == pager.statuses("Failing b") == ["firing"]
    clock.set(clock.now() + 3600)
    pager.expect("Down a", "Failing a", "Watchdog")


def test_a_job_without_up_waits_for_the_senders_that_it_has_not_outlived(start, pager, clock):
    metlog = start({"alert": "Pushed", "expr": "requests_total > 0"}, {"alert": "Own", "expr": '{"own.heat"} > 0'})
    pushed = metlog.sender(job="batch", instance="pushed", blocked={"up"})
    gateway = metlog.sender(job="gateway", blocked={"errors_total", "requests_total"})
    write(pushed.port, series("own.heat", [(clock.now(), 0)], instance="own"))
    pager.expect("Pushed pushed")
    pushed.die()
    gateway.die()
    clock.set(clock.now() + 400)
    pager.expect("Pushed pushed", SILENCE)
    write(pushed.port, series("own.heat", [(clock.now(), 1)], instance="own"))
    clock.set(clock.now() + 30)
    pager.expect("Pushed pushed", "Own own", SILENCE)
    assert pager.statuses("Pushed pushed") == ["firing"]


def test_results_without_a_silent_sender_resolve_nothing_when_it_returns(start, pager, clock, tmp_path):
    metlog = start({"alert": "Busy", "expr": "r:busy > 0"})
    recording = {"name": "slow", "interval": "2m", "rules": [{"record": "r:busy", "expr": "rate(errors_total[30s])"}]}
    clock.set(clock.now() // 120 * 120 + 120)
    living, cut_off = (metlog.sender(job="shop", site=it, instance=it) for it in "ab")
    until("both have sent", lambda: len(api(url_of(metlog), "query", query="up")["result"]) == 2, 60)
    (tmp_path / "rules/slow.yml").write_text(json.dumps({"groups": [recording]}))
    pager.expect("Busy a", "Busy b")
    cut_off.blocked = set(cut_off.values)
    leap(clock, clock.now() // 120 * 120 + 360, living)
    pager.expect("Busy a", "Busy b", SILENCE)
    until("the result lacks it", lambda: len(api(url_of(metlog), "query", query="r:busy")["result"]) == 1, 60)
    cut_off.blocked = set()
    pager.expect("Busy a", "Busy b")
    wait_for_rounds(metlog, 13)
    living.values["errors_total"] = cut_off.values["errors_total"] = lambda _: 0
    assert pager.statuses("Busy b") == ["firing"]
    leap(clock, clock.now() + 240, living, cut_off)
    pager.expect()


def test_recording_rules_alone_wait_for_every_sender_after_a_restart(start, clock):
    metlog = start({"record": "r:count", "expr": "count(rate(errors_total[30s]))"})

    def counts():
        found = api(url_of(metlog), "query", query="r:count[1h]")["result"]
        return {at: value for it in found for at, value in it["values"]}

    _, slow = metlog.sender(job="shop"), metlog.sender(job="bank")
    both = until("both count", lambda: [at for at, value in counts().items() if value == "2"], 60)[0]
    slow.blocked = set(slow.values)
    restart(metlog, clock, 70)
    started = clock.now()
    until("the other's backlog counts", lambda: clock.now() > started + 14, 60)
    slow.blocked = set()
    until("it has caught up", lambda: max(counts()) > started, 120)
    assert {value for at, value in counts().items() if at >= both} == {"2"}


def test_watchdog_returns_with_one_of_the_senders(start, pager, clock):
    metlog = start(DOWN, WATCHDOG)
    senders = [metlog.sender(job=it, instance=it) for it in "ab"]
    pager.expect("Down a", "Down b", "Watchdog")
    for sender in senders:
        sender.die()
    clock.set(clock.now() + 400)
    pager.expect("Down a", "Down b", SILENCE)
    metlog.sender(job="a", instance="a")
    pager.expect("Down a", "Down b", SILENCE, "Watchdog")


def test_ended_targets_resolve_with_or_without_markers(start, pager, clock):
    metlog = start(DOWN)
    living = metlog.sender(job="shop", instance="a", ahead=120)
    dropped, ended = metlog.sender(job="shop", instance="b"), metlog.sender(job="bank", instance="c")
    pager.expect("Down a", "Down b", "Down c")
    ended.end_target()
    pager.expect("Down a", "Down b")
    dropped.die()
    write(dropped.port, series("up", [(clock.now() - 7200 + at, 0) for at in range(60)], job="imported"))
    leap(clock, clock.now() + 305, living)
    pager.expect("Down a")
    assert not pager.statuses(SILENCE)


def test_rules_on_other_data_do_not_wait(start, pager, clock, tmp_path):
    metlog = start(DOWN, {"alert": "Hot", "expr": "max(oven_heat) > 200"})
    sql = "select count(*) from metrics where timestamp >= :from and timestamp < :to and name = 'oven.heat'"
    alert = "threshold = '> 0'\nwindow = '1m'\nevery = '1s'\nfor = '1s'"
    (tmp_path / "rules/used.toml").write_text(f'title = "Used"\nsql = "{sql}"\n[alert]\n{alert}\n')
    sender = metlog.sender(job="shop", instance="a")
    pager.expect("Down a")
    sender.die()
    clock.set(clock.now() + 400)
    pager.expect("Down a", SILENCE)
    metlog.send(metlog.statsd, ["oven.heat:250|g"])
    pager.expect("Down a", SILENCE, "Hot", "Used")
    metlog.send(metlog.statsd, ["oven.heat:20|g"])
    pager.expect("Down a", SILENCE, "Used")


def exporter(clock):
    return Stub(lambda _: (200, {}, f"errors_total {clock.now()}\nrequests_total {clock.now()}\n".encode()))


def scraping(stub):
    return f'[[listener.scrape]]\njob = "shop"\ntargets = ["{stub.address}"]\ninterval = "2s"\n'


def test_own_scrapes_continue_the_job_of_a_sender(start, pager, clock):
    with exporter(clock) as stub:
        metlog = start(DOWN, WATCHDOG, extra=scraping(stub))
        sender = metlog.sender(job="shop", instance="a", env="prod")
        pager.expect("Down a", "Watchdog")
        sender.die()
        clock.set(clock.now() + 305)
        pager.expect("Watchdog")


def test_a_hole_in_own_scrapes_changes_nothing_and_pauses_for(start, pager, clock):
    with exporter(clock) as stub:
        busy = {"alert": "Busy", "expr": "rate(errors_total[12s]) > 0.5"}
        gone = {"alert": "Gone", "expr": "absent(up)", "for": "10s"}
        slow = {"alert": "Slow", "expr": "errors_total > 0", "for": "2m"}
        metlog = start(busy, gone, slow, WATCHDOG, extra=scraping(stub))
        pager.expect(f"Busy {socket.gethostname()}:{stub.server_port}", "Watchdog")
        wait_for_rounds(metlog)
        [before], told = alerts_of(metlog, "Slow"), list(pager.told)
        restart(metlog, clock, 900)
        until("`for` goes on", lambda: alerts_of(metlog, "Slow")[0]["since"] != before["since"], 180)
        wait_for_rounds(metlog, 15)
        assert pager.told == told and alerts_of(metlog, "Slow")[0]["phase"] == "pending"


def test_query_offset_evaluates_an_earlier_time(start, pager, clock):
    metlog = start({"alert": "Was", "expr": "switch == 1"}, query_offset="1m")
    sender = metlog.sender(job="shop")
    write(sender.port, series("switch", [(clock.now() - 100, 1), (clock.now() - 30, 0)]))
    pager.expect("Was")
    clock.set(clock.now() + 31)
    pager.expect()
