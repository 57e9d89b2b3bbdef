"""carbon and graphite-web on loopback, from the Python environment `graphite`."""

import contextlib
import os
import socket
import subprocess
from pathlib import Path

from metlog_process import free_port, until

SERVE_WEB = """
import sys, wsgiref.simple_server
sys.path.append(sys.argv[1])
from graphite_web import GraphiteWeb
GraphiteWeb(sys.argv[2])
from django.core.wsgi import get_wsgi_application
wsgiref.simple_server.make_server("127.0.0.1", int(sys.argv[3]), get_wsgi_application()).serve_forever()
"""


def graphite_program(name):
    return Path(os.environ["METLOG_CACHE"]) / "python/graphite/bin" / name


@contextlib.contextmanager
def serving(command, port, directory):
    """Runs a server, and waits until it listens."""

    def is_listening():
        assert process.poll() is None, Path(log.name).read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with open(directory / f"{port}.log", "wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            until(f"{command[0]} listens", is_listening, 120)
            yield
        finally:
            process.terminate()


def configure_carbon(directory, data, interface, port):
    """Writes its two files into `directory`. carbon keeps its whisper files in `data/whisper`."""
    settings = {f"{name}_DIR": data for name in ["STORAGE", "LOG", "PID"]}
    settings |= {"LOCAL_DATA_DIR": f"{data}/whisper", "ENABLE_TAGS": False, "MAX_CREATES_PER_MINUTE": "inf"}
    for name, number in {"LINE_RECEIVER": port, "PICKLE_RECEIVER": free_port(), "CACHE_QUERY": free_port()}.items():
        settings |= {f"{name}_INTERFACE": interface, f"{name}_PORT": number}
    lines = [f"{key} = {value}\n" for key, value in settings.items()]
    (directory / "carbon.conf").write_text("".join(["[cache]\n", *lines]))
    (directory / "storage-schemas.conf").write_text("[all]\npattern = .*\nretentions = 10s:1h\n")


@contextlib.contextmanager
def run_carbon(directory):
    """Yields its port."""
    port = free_port()
    configure_carbon(directory, directory, "127.0.0.1", port)
    command = [graphite_program("carbon-cache.py"), f"--config={directory}/carbon.conf", "--nodaemon", "start"]
    with serving(command, port, directory):
        yield port


@contextlib.contextmanager
def run_graphite_web(directory):
    """Serves the files of a carbon in the same directory, and yields its port."""
    port = free_port()
    modules = Path(__file__).parents[1] / "graphite"
    with serving([graphite_program("python"), "-c", SERVE_WEB, modules, directory, str(port)], port, directory):
        yield port
