"""The guide from an application to Graphite and a bucket, with the servers that it needs."""

import contextlib
import sys

from carbon_cache import CarbonCache
from graphite_server import run_graphite_web
from manual_reader import ROOT, Reader
from s3_server import CREDENTIALS, create_bucket

PAGE = "guides/graphite-and-a-bucket.md"


@contextlib.contextmanager
def open_guide(binary, seaweedfs, tmp_path_factory):
    """Yields a `Reader` at the top of the page. Clients with its `environment` send to its metlog."""
    create_bucket(seaweedfs, "metlog")
    graphite = tmp_path_factory.mktemp("graphite")
    with CarbonCache(graphite / "whisper") as carbon, run_graphite_web(carbon) as web:
        ports = {2003: carbon.ports["plaintext"], 8080: web, 8333: int(seaweedfs.rpartition(":")[2])}
        paths = {"python3": sys.executable}
        with Reader(binary, PAGE, tmp_path_factory.mktemp("guide"), ports=ports, paths=paths) as reader:
            reader.environment |= CREDENTIALS | {
                "METLOG_DESTINATION": f"127.0.0.1:{reader.port(5565)}",
                "METLOG_STATSD_DESTINATION": f"127.0.0.1:{reader.port(8125)}",
                "METLOG_EXIT_TIMEOUT_MS": "30000",
                "PYTHONPATH": str(ROOT / "clients/python/src"),
            }
            yield reader
