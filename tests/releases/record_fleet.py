"""Has a release store what only a fleet's warehouse has: a split manifest, and shards of the trace index.

The warehouse is a bucket. A split is valid only for the ETag of its manifest, and a file loses its ETag in an archive.
"""

import contextlib
from pathlib import Path

from metlog_process import free_port
from record_stored import HOUR, message, post, span, store_segment
from release_archives import NO_COMPACTOR
from stub_store import RemoteMetlog, StubStore

PREFIX = "warehouse/"
# A manifest is split from 256 KiB on. Each hour names each of its listeners, so long names get there soonest.
HOSTS = [f"host{number:03}".ljust(64, "x") for number in range(110)]
# The index is sharded once a fleet has more than 32 objects in it.
SERVICES = ["cart", "pay", "stock"]
TRACES = 11


@contextlib.contextmanager
def fleet_listener(binary: Path, directory: Path, store: StubStore, name: str):
    directory.mkdir(parents=True)
    intake = free_port()
    zipkin = free_port()
    addresses = f'http = "127.0.0.1:{intake}"\nzipkin = "127.0.0.1:{zipkin}"\n'
    options = {"name": name, "roll": "1h", "listener": addresses, "extra": f"{NO_COMPACTOR}[fleet]\nenabled = false\n"}
    with RemoteMetlog(binary, directory, store.url, store.options(), command="listen", **options) as metlog:
        metlog.intake = intake
        metlog.zipkin = zipkin
        yield metlog


def store_messages(binary: Path, directory: Path, store: StubStore) -> None:
    """Each host has a message in each hour of a day. Only the first host runs; the others get copies of its objects."""
    with fleet_listener(binary, directory / "host", store, HOSTS[0]) as metlog:
        post(metlog, [message("tick", hour * HOUR, f"hour {hour}") for hour in range(24)])
        store_segment(metlog)
        # The originals of a listener's newest segment are never replaced.
        post(metlog, [message("late", 30 * HOUR, "still an original")])
        metlog.stop()
    for key in store.keys(f"{PREFIX}messages/dt=2025-03-0"):
        for host in HOSTS[1:]:
            store.put(key.replace(HOSTS[0], host), store.objects[key].content)


def store_traces(binary: Path, directory: Path, store: StubStore) -> RemoteMetlog:
    """Each trace has an hour of its own, and a span from each service's listener. Returns the last listener."""
    for place, service in enumerate(SERVICES):
        with fleet_listener(binary, directory / service, store, service) as metlog:
            for trace in range(1, TRACES + 1):
                own = {"traceId": f"{trace:032x}", "parentId": None, "localEndpoint": {"serviceName": service}}
                post(metlog, [], [span(place, trace * HOUR) | own])
                store_segment(metlog)
            metlog.stop()
    return metlog


def bucket(binary: Path, directory: Path, kept: Path) -> dict[str, list[float]]:
    """Leaves the fleet's bucket in `kept`, as `keep_objects` does."""
    with StubStore("s3") as store:
        store_messages(binary, directory, store)
        metlog = store_traces(binary, directory, store)
        for _ in range(2):
            code, output = metlog.run("compact")
            assert code == 0, output
    keys = [key.removeprefix(PREFIX) for key in store.keys(PREFIX)]
    assert any(key.startswith("catalog/messages/2025-03-04.") and key.endswith(".split") for key in keys), keys
    index = [key for key in keys if key.startswith("trace_index/")]
    assert index and all(key.startswith("trace_index/metlog.shard") for key in index), index
    return keep_objects(store, kept)


def keep_objects(store: StubStore, kept: Path) -> dict[str, list[float]]:
    """Writes a bucket's objects into `kept`. Returns the version and the time of each."""
    for key, found in store.objects.items():
        (kept / key).parent.mkdir(parents=True, exist_ok=True)
        (kept / key).write_bytes(found.content)
    return {key: [found.version, found.written] for key, found in store.objects.items()}
