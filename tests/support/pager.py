"""A webhook that remembers what metlog told it, and a server with a rule file that notifies it."""

import json

import clock
from http_stub import Stub
from metlog_process import until

SILENCE = "Alert rules lack rows"


class Pager(Stub):
    """An alert is named by its title, and its instance if it has one: `Down web`."""

    def __init__(self):
        super().__init__(self.take)
        self.told = []
        self.summaries = {}

    def take(self, request):
        for alert in json.loads(request.body)["alerts"]:
            name = name_of(alert["labels"])
            self.summaries[name] = alert["annotations"]["summary"]
            if self.statuses(name)[-1:] != [alert["status"]]:
                self.told.append((name, alert["status"], clock.now()))
        return 200, {}, b""

    def statuses(self, name):
        return [status for found, status, _ in self.told if found == name]

    def firing(self):
        return {name for name, *_ in self.told if self.statuses(name)[-1] == "firing"}

    def expect(self, *names, seconds=120):
        try:
            until("the pager has these alerts", lambda: self.firing() == set(names), seconds)
        except AssertionError:
            raise AssertionError(f"{self.firing()} fire instead of {set(names)}: {self.told}") from None

    def settings(self, folder, rules, **group):
        """Writes `folder/rules.yml`, and returns the part of metlog's configuration that runs it."""
        folder.mkdir(exist_ok=True)
        groups = [{"name": "all", "interval": "1s", "rules": rules, **group}]
        (folder / "rules.yml").write_text(json.dumps({"groups": groups}))
        return f'[web]\nreports = "{folder}"\n[alert]\nwebhook = "http://{self.address}/"\n'


def name_of(labels):
    return f"{labels['alertname']} {labels.get('instance', '')}".strip()


def wait_for_rounds(metlog, count=3):
    """Waits until each rule has been evaluated so many more times."""

    def oldest():
        rules = json.loads(metlog.get("/api/alerts"))["rules"]
        return min((it["evaluated"] for it in rules if it["evaluated"]), default=None)

    seen = set()
    until("the rules are evaluated", lambda: seen.add(oldest()) or len(seen - {None}) > count, 180)
