"""The CPU time of the web UI's pages in two builds, over the demo's two days.

    python3 bench_pages.py --binary target/checks/metlog --against OLDER [--turns 5]

Both builds serve one warehouse, and take turns. A page's time includes the deploys that a browser would ask for.
"""

import argparse
import html
import re
import statistics
import subprocess
import tempfile
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from metlog_process import TRACE_ADDRESSES, Metlog
from process_cost import cpu_seconds

PAGES = [
    "/",
    "/services",
    "/services?from=-24h",
    "/services?service=shop.web",
    "/messages",
    "/messages/chart?from=-24h&measure=distinct&field=user&by=plan",
    "/messages/chart?kind=funnel&step=type%3Dpage&step=type%3Dcheckout",
    "/messages/chart?kind=retention",
    "/series",
    "/series?name=shop.pages&from=-24h",
    "/series?name=shop.page&from=-24h",
    "/series?name=node_load1",
    "/traces",
    "/traces?from=-24h",
    "/traces?from=-7d",
    "/traces?tracemin=500ms",
    "/traces/services",
    "/traces/services?service=shop.web",
]


def write_demo(binary: str, folder: Path) -> Path:
    """Returns the warehouse. The demo has written its history by the time that it names its address."""
    config = folder / "demo.toml"
    config.write_text("[listener]\n" + "".join(f'{key} = ""\n' for key in TRACE_ADDRESSES))
    addresses = [word for flag in ["--http", "--metlog", "--statsd"] for word in [flag, "127.0.0.1:0"]]
    command = [binary, "up", "--demo", "--config", str(config), "--data", str(folder / "demo"), *addresses]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as demo:
        assert demo.stdout is not None
        assert any("web UI" in line for line in demo.stdout), "the demo did not start"
        demo.terminate()
        demo.communicate()
    return folder / "demo/warehouse"


def load(server: Metlog, path: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{server.http}{path}", timeout=300) as response:
        return str(response.read().decode())


def cost_ms(server: Metlog, path: str) -> float:
    before = cpu_seconds(server.process.pid)
    page = load(server, path)
    assert 'class="fault"' not in page, path
    deploys = re.search(r'data-deploys-at="([^"]*)"', page)
    if deploys and "data-chart=" in page and "data-deploys=" not in page:
        load(server, html.unescape(deploys[1]))
    return 1000 * float(cpu_seconds(server.process.pid) - before)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--binary", required=True)
    parser.add_argument("--against", required=True)
    parser.add_argument("--turns", type=int, default=5)
    options = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        warehouse = write_demo(options.against, folder)
        servers = []
        for name, binary in [("older", options.against), ("newer", options.binary)]:
            (folder / name).mkdir()
            servers.append(Metlog(binary, folder / name, command="serve", warehouse=warehouse))
            stack.callback(servers[-1].stop)
        dashboards = re.findall(r'href="(/dashboards/demo-[^"/?]*)"', load(servers[0], "/dashboards"))
        print("| page | first load, CPU ms: older | newer | reload: older | newer |\n|---|---|---|---|---|")
        for path in [*PAGES, *sorted(set(dashboards))]:
            first, *later = ([cost_ms(server, path) for server in servers] for _ in range(1 + options.turns))
            reloads = [statistics.median(costs) for costs in zip(*later, strict=True)]
            print(f"| {path} | " + " | ".join(f"{ms:.0f}" for ms in first + reloads) + " |", flush=True)


main()
