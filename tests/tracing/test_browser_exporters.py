"""OpenTelemetry's exporters in Chromium reach the OTLP and Zipkin addresses only from the origins in `cors_origins`."""

import http.server
import json
import os
import queue
import shutil
import signal
import subprocess
import threading
import urllib.parse
from pathlib import Path

import pytest
from metlog_process import all_stored, free_port

FLAGS = ["--headless", "--no-sandbox", "--disable-gpu", "--no-first-run", "--disable-background-networking"]
FLAGS += ["--disable-component-update", "--disable-sync", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]


@pytest.fixture(scope="module")
def page(node_modules):
    modules = node_modules("otlp")
    source = Path(__file__).with_name("browser_exporters.mjs")
    command = ["node", modules / "esbuild-wasm/bin/esbuild", "--bundle", source]
    script = subprocess.check_output(command, env=os.environ | {"NODE_PATH": str(modules)})
    return b"<!doctype html><meta charset=utf-8><script>" + script + b"</script>"


@pytest.fixture
def site(page):
    """Serves the page, and collects what it reports in `outcomes`."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(page)

        def do_POST(self):
            server.outcomes.put(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(204)
            self.end_headers()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.outcomes, server.origin = queue.Queue(), f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def open_page(site, profile, **parameters):
    chromium = next(filter(None, map(shutil.which, ["chromium", "chromium-browser", "google-chrome"])), None)
    assert chromium, "install Chromium"
    command = [chromium, *FLAGS, f"--user-data-dir={profile}", "--remote-debugging-port=0"]
    browser = subprocess.Popen([*command, f"{site.origin}/?{urllib.parse.urlencode(parameters)}"], process_group=0)
    try:
        return site.outcomes.get(timeout=120)
    finally:
        os.killpg(browser.pid, signal.SIGKILL)
        browser.wait()


@pytest.mark.parametrize("label", ["allowed", "unlisted", "default"])
def test_pages_export_only_from_listed_origins_and_never_read(start_metlog, site, tmp_path, label):
    otlp, zipkin = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
    origin = {"allowed": site.origin, "unlisted": "https://shop.example"}.get(label)
    cors = f'cors_origins = ["{origin}"]\n' if origin else ""
    metlog = start_metlog(listener=f'otlp_http = "{otlp}"\nzipkin = "{zipkin}"\n{cors}')

    outcome = open_page(site, tmp_path, otlp=f"http://{otlp}", zipkin=f"http://{zipkin}", label=label)

    exporters = ["json", "protobuf", "zipkin"]
    assert outcome == dict.fromkeys(exporters, label == "allowed") | {"read": False}
    all_stored(metlog)
    names = [row["name"] for row in metlog.sql("select name from spans order by name")]
    assert names == [f"allowed {name}" for name in exporters if label == "allowed"]
