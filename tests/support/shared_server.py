"""A server that several teams share: its groups and tokens, and how their people read, save and silence."""

import json
from collections.abc import Callable, Iterable
from typing import Any

import requests
from metlog_process import Metlog, Receiver, free_port, until
from reloading import reload, token
from web_pages import PostedForm

Headers = dict[str, str]
Loggers = dict[str, Iterable[str]]
ROOT = {"Authorization": "Bearer root"}
BY_LOGGER = "select logger, count(*) as n from messages group by 1"


def member(name: str, *groups: str) -> Headers:
    return {"X-Forwarded-User": name, "X-Forwarded-Groups": ",".join(groups)}


def bearer(name: str) -> Headers:
    return {"Authorization": f"Bearer {name}"}


def access(groups: Loggers, tokens: Loggers) -> str:
    def editor(loggers: Iterable[str]) -> str:
        return f'role = "editor"\nloggers = {json.dumps(sorted(loggers))}\n'

    entries = [token("access", name, editor(loggers)) for name, loggers in tokens.items()]
    entries += [f'[[access.groups]]\nname = "{name}"\n{editor(loggers)}' for name, loggers in groups.items()]
    return '[access]\ntrusted_proxies = ["127.0.0.1"]\n' + token("access", "root", 'role = "admin"') + "".join(entries)


class SharedServer:
    def __init__(self, start: Callable[..., Metlog], groups: Loggers, tokens: Loggers, extra: str = "") -> None:
        self.receiver = Receiver()
        self.intake = free_port()
        self.access = access(groups, tokens)
        webhook = f'[alert]\nwebhook = "{self.receiver.url.split("submit")[0]}"\n'
        listener = f'http = "127.0.0.1:{self.intake}"\n'
        self.metlog = start(listener=listener, extra=extra + webhook + self.access, token="root")

    def send(self, messages: list[dict[str, Any]]) -> None:
        requests.post(f"http://127.0.0.1:{self.intake}/api/messages", json=messages, timeout=120).raise_for_status()

    def grant(self, groups: Loggers, tokens: Loggers) -> None:
        before, self.access = self.access, access(groups, tokens)
        reload(self.metlog, before, self.access)

    def get(self, user: Headers, path: str, **parameters: str) -> requests.Response:
        return requests.get(f"http://127.0.0.1:{self.metlog.http}{path}", parameters, headers=user, timeout=120)

    def post(self, user: Headers, path: str, form: dict[str, str]) -> requests.Response:
        address = f"http://127.0.0.1:{self.metlog.http}{path}"
        return requests.post(address, form, headers=user, allow_redirects=False, timeout=120)

    def create(self, user: Headers, title: str, **fields: str) -> requests.Response:
        rule = {"action": "save", "title": title, "sql": BY_LOGGER, "alert.threshold": "0", "alert.every": "1s"}
        return self.post(user, "/alerts/new", rule | fields)

    def edit(self, user: Headers, path: str, **changes: str) -> int:
        """Opens the form of a saved item, and saves it with these changes. Returns the status."""
        form = self.get(user, f"{path}/edit")
        if not form.ok:
            return form.status_code
        fields = dict(PostedForm(form.text).fields) | changes | {"action": "save"}
        return self.post(user, f"{path}/edit", fields).status_code

    def rules(self, user: Headers) -> dict[str, dict[str, Any]]:
        return {rule["title"]: rule for rule in self.get(user, "/api/alerts").json()["rules"]}

    def name(self, title: str) -> str:
        return until(f"the rule {title}", lambda: self.rules(ROOT).get(title), 60)["rule"]

    def firing(self, user: Headers) -> dict[str, dict[str, float]]:
        """For each rule that the user sees, the value of each firing alert by its logger."""
        return {
            title: {it["labels"].get("logger"): it["value"] for it in rule["alerts"] if it["phase"] == "firing"}
            for title, rule in self.rules(user).items()
        }

    def notifications(self) -> list[tuple[str, str, str]]:
        """The rule's title, the logger and the status of each alert that the webhook has got."""
        alerts = [alert for body in self.receiver.documents.get("/", []) for alert in json.loads(body)["alerts"]]
        return [(it["labels"]["alertname"], it["labels"].get("logger"), it["status"]) for it in alerts]
