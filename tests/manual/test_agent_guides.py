"""The guides to a Docker host and to dropping health checks work as written, on files in the runtimes' layouts."""

from docker_files import Container
from manual_reader import Reader

STORE_SOON = {"# metlog.toml\n": '# metlog.toml\nsink.parquet.roll_after = "2s"\n'}


def test_rules_page(binary, tmp_path):
    with Reader(binary, "reference/rules.md", tmp_path) as reader:
        reader.follow()


def test_docker_host_guide(binary, tmp_path):
    def docker(arguments):
        _, _, name, image, _, text = arguments
        Container(tmp_path / "containers", name, image).write(text)
        return ""

    options = {"paths": {"/var/lib/docker": tmp_path} | STORE_SOON, "stand_ins": {"docker": docker}}
    with Reader(binary, "guides/docker-host.md", tmp_path, **options) as reader:
        reader.follow()


def test_health_checks_guide(binary, tmp_path):
    log = tmp_path / "pods/shop_web-5d9c7-x_0f3c2a1e-6b1d-4c57-9a3e-2d7f8b9c0a11/nginx/0.log"
    log.parent.mkdir(parents=True)
    request = '10.0.0.1 - - [04/Mar/2026:05:06:07 +0000] "GET {} HTTP/1.1" 200 2 "-" "{}"'
    lines = [request.format("/healthz", "kube-probe/1.33")] * 3 + [request.format("/cart", "curl/8.14.1")]
    log.write_text("".join(f"2026-03-04T05:06:07.000000000Z stdout F {line}\n" for line in lines))
    options = {"paths": {"/var/log": tmp_path} | STORE_SOON, "variables": {"NODE_NAME": "node-1"}}
    with Reader(binary, "guides/health-checks.md", tmp_path, **options) as reader:
        reader.follow()
