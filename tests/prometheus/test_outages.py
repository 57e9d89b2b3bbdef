"""Beside a real Prometheus with the same rules, a seeded schedule stops metlog, stops or delays the sender, and ends
targets. `METLOG_OUTAGE_SEEDS=2,3,4` chooses other schedules."""

import contextlib
import json
import math
import os
import random
import time
import urllib.request

import clock
import pytest
from http_stub import Stub
from metlog_process import free_port, until
from pager import SILENCE, Pager, name_of, wait_for_rounds
from remote_write import api, prometheus, url_of

pytestmark = pytest.mark.real_clock(reason="Prometheus is a Go program, and goes by the real clock")

SEEDS = [int(seed) for seed in os.environ.get("METLOG_OUTAGE_SEEDS", "1").split(",")]
RULES = [
    {"alert": "Broken", "expr": "broken == 1", "for": "2s"},
    {"alert": "Failing", "expr": "rate(errors_total[6s]) / rate(requests_total[6s]) > 0.1"},
    {"alert": "Gone", "expr": 'absent_over_time(requests_total{instance="0"}[6s])'},
    {"alert": "Watchdog", "expr": "vector(1)"},
]
DISTURBANCES = ["stop metlog", "kill metlog", "delay the sender", "stop the sender"]
# The two evaluate at different moments, so one may see an end this much sooner.
PHASE_SECONDS = 3


class World:
    """Targets that each have at most one fault, and a Prometheus that sends their samples through a relay."""

    def __init__(self, stack, folder, port, chance):
        self.stack, self.folder, self.port, self.chance = stack, folder, port, chance
        self.started = clock.now()
        self.faults = {str(number): [math.inf, math.inf] for number in range(10)}
        self.is_delayed = False
        self.exporter = stack.enter_context(Stub(self.page))
        self.relay = stack.enter_context(Stub(self.forward))
        self.list_targets()
        self.start_prometheus()

    def page(self, request):
        now, (start, end) = clock.now(), self.faults[request.path[1:]]
        lines = [f"broken {int(start <= now < end)}", f"errors_total {max(0, min(now, end) - start)}"]
        return (
            200,
            {"content-type": "text/plain"},
            "\n".join([*lines, f"requests_total {now - self.started}\n"]).encode(),
        )

    def forward(self, request):
        """Some attempts fail, so that the shards deliver a backlog at different times."""
        if self.is_delayed or self.chance.random() < 0.1:
            return 503, {}, b""
        url = f"http://127.0.0.1:{self.port}/api/v1/write"
        try:
            urllib.request.urlopen(urllib.request.Request(url, request.body, dict(request.headers)), timeout=30).close()
        except OSError:
            return 503, {}, b""
        return 200, {}, b""

    def list_targets(self, ended=()):
        labels = [{"instance": name, "__metrics_path__": f"/{name}"} for name in self.faults if name not in ended]
        (self.folder / "new").write_text(
            json.dumps([{"targets": [self.exporter.address], "labels": it} for it in labels])
        )
        (self.folder / "new").replace(self.folder / "targets.json")

    def start_prometheus(self):
        queue = {"min_shards": 4, "max_shards": 4, "batch_send_deadline": "1s", "max_backoff": "2s"}
        configuration = {
            "global": {"scrape_interval": "1s", "external_labels": {"site": "east"}},
            "rule_files": [str(self.folder / "rules/rules.yml")],
            "scrape_configs": [
                {"job_name": "shop", "file_sd_configs": [{"files": [str(self.folder / "targets.json")]}]}
            ],
            "remote_write": [{"url": f"http://{self.relay.address}/", "queue_config": queue}],
        }
        self.prometheus = self.stack.enter_context(prometheus("prometheus", self.folder, configuration))

    def firing(self):
        return {name_of(it["labels"]) for it in api(self.prometheus.url, "alerts")["alerts"] if it["state"] == "firing"}

    def last_firing(self):
        """When Prometheus last had each alert firing."""
        found = api(self.prometheus.url, "query", query='ALERTS{alertstate="firing"}[1h]')["result"]
        return {name_of(it["metric"]): it["values"][-1][0] for it in found}


def alerts_of(targets):
    return {"Watchdog", *(f"{rule} {name}" for name in targets for rule in ["Broken", "Failing"])}


@pytest.mark.parametrize("seed", SEEDS)
def test_no_alert_resolves_that_prometheus_keeps_firing(start_metlog, tmp_path, seed):
    chance = random.Random(seed)
    with contextlib.ExitStack() as stack:
        pager, port = stack.enter_context(Pager()), free_port()
        metlog = start_metlog(listener=f'http = "127.0.0.1:{port}"\n', extra=pager.settings(tmp_path / "rules", RULES))
        world = World(stack, tmp_path, port, random.Random(seed))
        # Target 0 fails throughout.
        failing, unused, ended = {"0", "1", "2"}, list("3456789"), set()
        for name in failing:
            world.faults[name][0] = clock.now()
        pager.expect(*alerts_of(failing))
        # Rules wait for a sender only once it has shown its rhythm.
        regular = "min(count_over_time(up[1m])) >= 4"
        until("metlog knows the sender", lambda: api(url_of(metlog), "query", query=regular)["result"], 60)
        wait_for_rounds(metlog)
        settled = len(pager.told)

        def change_targets():
            """One fault begins, and another is mended or loses its target."""
            old, new = chance.choice(sorted(failing - {"0"})), unused.pop()
            if chance.random() < 0.5:
                world.faults[old][1] = clock.now()
            else:
                ended.add(old)
                world.list_targets(ended)
            world.faults[new][0] = clock.now()
            failing.symmetric_difference_update({old, new})

        # A schedule is made of durations, so these waits are for no condition.
        for disturbance in chance.sample(DISTURBANCES, len(DISTURBANCES)):
            seconds = chance.uniform(8, 14)
            if disturbance == "stop the sender":
                # A Prometheus that is killed never sends its backlog, so metlog could not know of the alerts in it.
                pager.expect(*alerts_of(failing))
                world.prometheus.kill()
                time.sleep(seconds)
                world.start_prometheus()
                until("Prometheus fires again", lambda: world.firing() == alerts_of(failing), 60)
                continue
            world.is_delayed = disturbance == "delay the sender"
            if not world.is_delayed:
                metlog.stop() if disturbance == "stop metlog" else metlog.kill()
            change_targets()
            time.sleep(seconds)
            if not world.is_delayed:
                metlog.start()
            world.is_delayed = False
            until("Prometheus has seen the change", lambda: world.firing() == alerts_of(failing), 60)
            time.sleep(chance.uniform(2, 6))
        pager.expect(*alerts_of(failing))

        last_firing = world.last_firing()
        for name, status, at in pager.told[settled:]:
            if name in ("Watchdog", "Gone 0"):
                # On a busy machine, Prometheus can take so long to start that it is silent.
                assert pager.statuses(SILENCE), f"{name} has changed, although no sender is silent"
            elif name != SILENCE:
                assert name in last_firing, f"{name} is false"
                assert status == "firing" or last_firing[name] < at + PHASE_SECONDS, f"{name} resolved too early"
                assert pager.statuses(name) in (["firing"], ["firing", "resolved"]), name
        missed = [name for name in last_firing if not name.startswith("Gone") and not pager.statuses(name)]
        assert not missed, f"{missed} were not sent: {pager.told}\n{metlog.log()}"

        world.prometheus.kill()
        before = len(pager.told)
        pager.expect(SILENCE, "Gone 0", *alerts_of(failing) - {"Watchdog"})
        wait_for_rounds(metlog)
        assert {name for name, *_ in pager.told[before:]} == {SILENCE, "Gone 0", "Watchdog"}
