"""The first page and the guides work as written: `manual_reader.py` runs their commands and compares the output."""

import json
import re
import subprocess
import textwrap
import tomllib
from pathlib import Path

import pytest
import requests
from carbon_cache import CarbonCache
from graphite_server import serving
from manual_reader import ROOT, Reader, matches
from metlog_process import free_port, until
from s3_server import CREDENTIALS, create_bucket


def test_output_must_match_whole_except_for_ellipses():
    assert matches("a\n…\nc … e\n", "a\nb\nb\nc d e  \n")
    assert not any(matches("a\nb … d\n", output) for output in ["", "a\n", "a\nb c d\ne\n", "xa\nb c d\n", "a\nb \n d"])


def test_every_page_is_in_the_index():
    docs = ROOT / "docs"
    pages = {str(page.relative_to(docs)) for page in docs.rglob("*.md")} - {"SUMMARY.md"}
    assert pages - set(re.findall(r"\]\(([^)#]+)", (docs / "SUMMARY.md").read_text())) == set()


def test_every_guide_is_followed():
    files = [*Path(__file__).parent.glob("test_*.py"), ROOT / "tests/engines/test_hive.py"]
    files += [ROOT / "tests/prometheus/beside_prometheus.py", ROOT / "tests/support/path_guide.py"]
    files += [ROOT / "tests/support/recipes.py", ROOT / "tests/prometheus/test_guide.py"]
    tests = "".join(file.read_text() for file in files)
    for guide in (ROOT / "docs/guides").iterdir():
        assert f'"guides/{guide.name}"' in tests


def test_getting_started(binary, node_modules, tmp_path):
    with Reader(binary, "start/getting-started.md", tmp_path) as reader:
        reader.follow("Chart a counter")
        assert "payment provider is slow" in reader.views[0].text
        reader.follow("Set retention")
        chart, errors, reports = reader.views
        assert "checkouts" in chart.text and 'class="fault"' not in chart.text
        assert "order 18 failed" in errors.text and "order 17 paid" not in errors.text

        steps = r"Choose \*\*(.+)\*\*\.\n3\. Enter `(.+)` as the \*\*(.+)\*\*, and choose \*\*(.+)\*\*"
        link, title, field, button = re.search(steps, (ROOT / "docs/start/getting-started.md").read_text()).groups()
        browser = ["node", Path(__file__).with_name("save_report.mjs"), node_modules("browser"), errors.url]
        assert subprocess.check_output([*browser, link, field, title, button], text=True) == f"{title}\n"
        reader.follow()
        assert title in requests.get(reports.url, timeout=60).text, "the report outlasts restart and retention"


@pytest.mark.parametrize(
    "page",
    [
        "start/concepts.md",
        "guides/logstash.md",
        "guides/fluent-bit-and-vector.md",
        "guides/opentelemetry-collector.md",
        "guides/grafana.md",
        "guides/distributed-queries.md",
    ],
)
def test_commands_that_need_only_metlog(binary, tmp_path, page):
    with Reader(binary, page, tmp_path) as reader:
        reader.follow()


def test_statsd_guide_feeds_carbon(binary, tmp_path):
    carbon = CarbonCache(tmp_path / "carbon", "10s")
    port = carbon.ports["plaintext"]

    def values(name):
        return list(carbon.points(name).values())

    with carbon, Reader(binary, "guides/statsd.md", tmp_path, ports={2003: port}) as reader:
        reader.follow()
        until("carbon has the counter", lambda: values("stats_counts.logins") == [2])
        until("carbon has the timer", lambda: values("stats.timers.login_time.mean") == [100])


def test_nginx_guide(binary, conda_program, tmp_path):
    home, port = tmp_path / "nginx", free_port()
    (home / "conf.d").mkdir(parents=True)
    temporary = " ".join(f"{name}_temp_path {name};" for name in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    site = f"listen 127.0.0.1:{port}; location = / {{ return 200; }} location / {{ return 404; }}"
    http = f"{temporary} access_log access.log; include conf.d/*.conf; server {{ {site} }}"
    (home / "nginx.conf").write_text(f"user root; daemon off; pid nginx.pid; events {{}} http {{ {http} }}")
    nginx = [conda_program("nginx", "nginx"), "-p", home, "-c", home / "nginx.conf", "-e", "stderr"]
    stand_ins = {"sudo": lambda arguments: subprocess.check_output([*nginx, *arguments[1:]], text=True)}
    options = {"paths": {"/var/log/nginx": home, "/etc/nginx": home}, "ports": {80: port}, "stand_ins": stand_ins}
    with serving(nginx, port, home), Reader(binary, "guides/nginx.md", tmp_path, **options) as reader:
        reader.follow("Add response times")
        assert "GET /missing" in reader.views[0].text and "GET / " not in reader.views[0].text
        reader.follow()


@pytest.mark.full
@pytest.mark.real_clock(reason="SeaweedFS checks signatures and dates objects by the real clock")
def test_s3_guide(binary, seaweedfs, tmp_path_factory):
    create_bucket(seaweedfs, "logs")
    options = {"ports": {8333: int(seaweedfs.rpartition(":")[2])}, "variables": CREDENTIALS}
    with Reader(binary, "guides/s3.md", tmp_path_factory.mktemp("guide"), **options) as reader:
        reader.follow()


@pytest.mark.full
def test_kubernetes_guide_without_a_cluster(binary, conda_program, tmp_path):
    with Reader(binary, "guides/kubernetes.md", tmp_path, variables={"NODE_NAME": "node-1"}) as reader:
        reader.follow("Check it")
        helm = [conda_program("helm", "helm"), "template", "metlog", ROOT / "docker/helm/metlog", "-n", "metlog"]
        manifest = subprocess.check_output([*helm, "-f", tmp_path / "values.yaml"], text=True)
        assert re.search(r"kind: DaemonSet\nmetadata:\n +name: metlog-listener\n", manifest)
        assert re.search(r"kind: Deployment\nmetadata:\n +name: metlog-server\n", manifest)
        rendered = textwrap.dedent(re.search(r"metlog\.toml: \|.*\n((?: {4}.*\n)+)", manifest)[1])
        (tmp_path / "rendered.toml").write_text(rendered)
        reader.run("metlog check --config rendered.toml")

        (files,) = tomllib.loads(rendered)["listener"]["files"]
        patterns = [f"{tmp_path}{pattern}" for pattern in files["paths"]]
        (tmp_path / "metlog.toml").write_text(f"[[listener.files]]\npaths = {json.dumps(patterns)}\n")
        log = tmp_path / "var/log/pods/default_hello_0f3c2a1e-6b1d-4c57-9a3e-2d7f8b9c0a11/hello/0.log"
        log.parent.mkdir(parents=True)
        log.write_text("2026-03-04T05:06:07.000000000Z stdout F hello from a pod\n")
        reader.run("metlog up --config metlog.toml")
        reader.follow()
