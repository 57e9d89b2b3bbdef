"""A browser's tab on a page of the web UI, for the benchmarks that measure what looking costs."""

import html
import re
import sys
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Self

from metlog_process import Metlog

DASHBOARD = "/dashboards/bench"
DASHBOARD_REPORTS = ["volume-by-logger", "type-and-severity", "error-rate", "top-tokens"]


def save_dashboard(warehouse: Path) -> None:
    """Stores `DASHBOARD`, whose panels are built-in reports about messages."""
    panels = "".join(f'[[panels]]\nreport = "{report}"\n' for report in DASHBOARD_REPORTS)
    file = warehouse / f"saved{DASHBOARD}.1.toml"
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f'# saved by {{"author":null,"loggers":null}}\ntitle = "Benchmark"\n{panels}')


class Tab:
    """Keeps a page open during a `with` statement, and fails at its end if any load did.

    As in a browser, the pause runs from the end of one load to the start of the next. By default it is the page's own.
    """

    def __init__(self, metlog: Metlog, path: str, pause_seconds: float | None = None) -> None:
        self.origin = f"http://127.0.0.1:{metlog.http}"
        self.path = path
        self.pause_seconds = pause_seconds
        self.loads = 0
        self.cached_assets: set[str] = set()
        self.closed = threading.Event()

    def fetch(self, path: str) -> str:
        with urllib.request.urlopen(self.origin + path, timeout=120) as response:
            return str(response.read().decode())

    def load(self) -> str:
        """Fetches the page, its assets unless they are cached, and the deploys that its charts ask for."""
        page = self.fetch(self.path)
        if fault := re.search(r'class="fault".{0,300}', page, re.DOTALL):
            sys.exit(f"a part of {self.path} failed: {fault[0]}")
        for asset in set(re.findall(r'(?:src|href)="(/assets/[^"]+)"', page)) - self.cached_assets:
            self.fetch(asset)
            self.cached_assets.add(asset)
        deploys = re.search(r'data-deploys-at="([^"]+)"', page)
        if deploys and "data-chart" in page and "data-deploys=" not in page:
            self.fetch(html.unescape(deploys[1]))
        self.loads += 1
        return page

    def keep_loading(self) -> None:
        while not self.closed.is_set():
            own_pause = re.search(r'name="refresh-seconds" content="(\d+)"', self.load())
            pause = self.pause_seconds or (own_pause and int(own_pause[1]))
            if not pause:
                sys.exit(f"{self.path} does not reload itself")
            self.closed.wait(pause)

    def __enter__(self) -> Self:
        self.thread = ThreadPoolExecutor(max_workers=1)
        self.outcome = self.thread.submit(self.keep_loading)
        return self

    def __exit__(self, *_: object) -> None:
        self.closed.set()
        self.thread.shutdown()
        self.outcome.result()
