"""How long the Services view takes until its last card, on an existing warehouse such as a merged week.

Each page is opened twice in a new server. The second time, query workers are running and have cached aggregates.
"""

import argparse
import contextlib
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

from metlog_process import free_port, until


def seconds(url: str) -> float:
    started = time.monotonic()
    with urllib.request.urlopen(url, timeout=120) as response:
        page = response.read().decode()
    assert 'class="fault"' not in page and "Partial result" not in page, page
    return time.monotonic() - started


def measure(binary: str, warehouse: Path, path: str) -> str:
    address = f"127.0.0.1:{free_port()}"

    def is_ready() -> bool:
        with contextlib.suppress(OSError):
            return seconds(f"http://{address}/api/sql?query=select+1") > 0
        return False

    command = [binary, "serve", "--warehouse", warehouse.resolve().as_uri(), "--http", address]
    with (
        tempfile.TemporaryDirectory() as scratch,
        subprocess.Popen(command, cwd=scratch, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server,
    ):
        try:
            until("the server starts", is_ready)
            return " | ".join(f"{seconds(f'http://{address}{path}'):.2f} s" for _ in range(2))
        finally:
            server.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True, type=lambda path: str(Path(path).resolve()))
    parser.add_argument("warehouse", type=Path)
    parser.add_argument("services", nargs="+")
    options = parser.parse_args()
    print("| page | range | first | second |\n|---|---|---|---|")
    for service in ["", *options.services]:
        for start in ("-1h", "-24h", "-7d"):
            path = "/services?" + urllib.parse.urlencode({"service": service, "from": start})
            print(f"| {service or 'list'} | {start} | {measure(options.binary, options.warehouse, path)} |", flush=True)


if __name__ == "__main__":
    main()
