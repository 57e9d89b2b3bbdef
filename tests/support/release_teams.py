"""The server of several teams in a release's archive: its users, and how they read and save."""

import contextlib
import hashlib
import json
import urllib.parse
from collections.abc import Iterator
from pathlib import Path

import requests
from metlog_process import Metlog
from release_archives import KEY, NO_COMPACTOR, listener
from shifted_clock import Clock

# Ann has her own entry, and Bob is in a group of the proxy. Both may read only `shop`.
HEADERS = {
    "admin": {"Authorization": f"Bearer {KEY}admin"},
    "ann": {"Authorization": f"Bearer {KEY}ann"},
    "bob": {"X-Forwarded-User": "bob", "X-Forwarded-Groups": "shop"},
    "mail": {"X-Forwarded-User": "cy", "X-Forwarded-Groups": "mail"},
    "both": {"X-Forwarded-User": "di", "X-Forwarded-Groups": "shop,mail"},
}
ACCESS = f"""[access]
trusted_proxies = ["127.0.0.1"]
[[access.tokens]]
name = "admin"
sha256 = "{hashlib.sha256(f"{KEY}admin".encode()).hexdigest()}"
role = "admin"
[[access.tokens]]
name = "ann"
sha256 = "{hashlib.sha256(f"{KEY}ann".encode()).hexdigest()}"
role = "editor"
loggers = ["shop"]
[[access.groups]]
name = "shop"
role = "editor"
loggers = ["shop"]
[[access.groups]]
name = "mail"
role = "editor"
loggers = ["mail"]
"""


@contextlib.contextmanager
def server(binary: Path, directory: Path, clock: Clock, webhook: str, access: str = ACCESS) -> Iterator[Metlog]:
    extra = f'{NO_COMPACTOR}[alert]\nwebhook = "{webhook}"\n[web]\nreports = "{directory}/reports"\n{access}'
    options = {"name": "web", "extra": extra, "environment": clock.environment, "token": f"{KEY}admin"}
    with listener(binary, directory, **options) as metlog:
        yield metlog


def get(metlog: Metlog, user: str, path: str) -> requests.Response:
    return requests.get(f"http://127.0.0.1:{metlog.http}{path}", headers=HEADERS[user], timeout=120)


def promql(metlog: Metlog, user: str, query: str, second: int) -> list[dict]:
    """The series of an instant query, in the order of their labels."""
    response = get(metlog, user, "/prometheus/api/v1/query?" + urllib.parse.urlencode({"query": query, "time": second}))
    assert response.ok, response.text
    return sorted(response.json()["data"]["result"], key=lambda series: json.dumps(series["metric"], sort_keys=True))


def save(metlog: Metlog, user: str, path: str, fields: dict[str, str]) -> str:
    """Returns the path of what was saved."""
    address = f"http://127.0.0.1:{metlog.http}{path}"
    form = fields | {"action": "save"}
    response = requests.post(address, form, headers=HEADERS[user], allow_redirects=False, timeout=60)
    assert response.status_code == 303, f"{response.status_code}: {response.text}"
    return response.headers["location"].partition("?")[0]
