"""Targets that hang or stall cost the healthy ones nothing, and are still tried in each interval."""

import contextlib
import itertools
import json
import resource
import socket
import threading

import pytest
from http_stub import Stub
from metlog_process import until


def job(folder, name, address, count, interval):
    groups = [{"targets": [address], "labels": {"instance": f"{name}-{n}"}} for n in range(count)]
    (folder / f"{name}.json").write_text(json.dumps(groups))
    return f'[[listener.scrape]]\njob = "{name}"\ninterval = "{interval}"\ntarget_files = ["{folder}/{name}.json"]\n'


@contextlib.contextmanager
def stalling(beginning=b""):
    """Yields the address of a server that sends each connection `beginning`, and then nothing."""
    connections = []

    def accept():
        with contextlib.suppress(OSError):
            while True:
                connections.append(server.accept()[0])
                with contextlib.suppress(OSError):
                    connections[-1].recv(4096)
                    connections[-1].sendall(beginning)

    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 1 << 16), hard))
    with socket.create_server(("127.0.0.1", 0), backlog=1024) as server:
        threading.Thread(target=accept, daemon=True).start()
        yield f"127.0.0.1:{server.getsockname()[1]}"
        server.shutdown(socket.SHUT_RDWR)
    for connection in connections:
        connection.close()


def few_descriptors():
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))


PART = b"HTTP/1.1 200 OK\r\nContent-Length: 900000\r\n\r\n" + b"# filler\n" * 50_000


@pytest.mark.parametrize(
    ("beginning", "before_exec", "cause"),
    [(b"", few_descriptors, "limit on open files"), (PART, None, "an eighth of `limits.memory`")],
    ids=["descriptors", "memory"],
)
def test_hanging_targets_spare_a_healthy_one_and_queries(start_metlog, tmp_path, beginning, before_exec, cause):
    def ups(name):
        return metlog.sql(
            f"select instance, value from samples where name = 'up' and job = '{name}' order by timestamp"
        )

    with Stub(lambda _: (200, {}, b"a 1\n")) as healthy, stalling(beginning) as hanging:
        jobs = job(tmp_path, "healthy", healthy.address, 1, "4s") + job(tmp_path, "hanging", hanging, 0, "4s")
        metlog = start_metlog(extra='[limits]\nmemory = "512MiB"\n' + jobs, before_exec=before_exec)
        until("the healthy target is up", lambda: ups("healthy"), 60)

        job(tmp_path, "hanging", hanging, 300, "4s")
        until("each hanging target is down", lambda: len({it["instance"] for it in ups("hanging")}) == 300, 120)
        so_far = len(ups("healthy"))
        until("two more scrapes", lambda: len(ups("healthy")) >= so_far + 2, 120)

        assert {it["value"] for it in ups("healthy")} == {1}
        log = (metlog.folder / "metlog.log").read_text()
        assert cause in log and "Too many open files" not in log
        metlog.stop()


def test_a_target_that_hangs_for_a_whole_interval_is_tried_in_the_next(start_metlog, tmp_path):
    query = "select to_unixtime(timestamp) as second from samples where name = 'up' order by 1"

    def has_neighbours():
        seconds = [it["second"] for it in metlog.sql(query)]
        return any(later - earlier < 4 for earlier, later in itertools.pairwise(seconds))

    with stalling() as hanging:
        metlog = start_metlog(extra=job(tmp_path, "hanging", hanging, 1, "2s"))
        until("two scrapes in successive intervals", has_neighbours, 60)
        metlog.stop()
