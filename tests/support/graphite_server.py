"""Runs graphite-web, or another server, on loopback."""

import contextlib
import subprocess
from pathlib import Path

from carbon_cache import is_listening
from metlog_process import free_port, until

SERVE_WEB = """
import sys, wsgiref.simple_server
sys.path.append(sys.argv[1])
from graphite_web import GraphiteWeb
GraphiteWeb(sys.argv[2])
from django.core.wsgi import get_wsgi_application
wsgiref.simple_server.make_server("127.0.0.1", int(sys.argv[3]), get_wsgi_application()).serve_forever()
"""


@contextlib.contextmanager
def serving(command, port, directory):
    """Runs a server, and waits until it listens."""

    def is_ready():
        assert process.poll() is None, Path(log.name).read_text()
        return is_listening(port)

    with open(directory / f"{port}.log", "wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            until(f"{command[0]} listens", is_ready, 120)
            yield
        finally:
            process.terminate()


@contextlib.contextmanager
def run_graphite_web(carbon):
    """Serves the files of a `CarbonCache` whose directory is named `whisper`, and yields its port."""
    directory = carbon.directory.parent
    port = free_port()
    modules = Path(__file__).parents[1] / "graphite"
    with serving([carbon.programs / "python", "-c", SERVE_WEB, modules, directory, str(port)], port, directory):
        yield port
