"""Runs docker/compose.yaml as Docker Compose resolves it: commands, environment, mounts, users and host names.

metlog runs from its real image. Images of third parties are replaced by the same programs from package registries. Grafana is
not run; the queries of its dashboard are sent to the URLs of its data sources.
"""
import json, os, shlex, tomllib

import yaml

import grafana_sql
from containers import Network, stand_in
from host import DOCKER, column, eventually, folder, get, sh
from image import build, volume, wait_healthy
from kafka_broker import CONSOLE_CONSUMER, format_storage, java, write_properties

GRAPHITE_SETTINGS = "/opt/graphite/conf"
GRAPHITE_STORAGE = "/opt/graphite/storage"


def kafka(service):
    """Like the official image, it turns KAFKA_A_B into the property a.b."""
    file = folder() / "server.properties"
    write_properties(file, {name.removeprefix("KAFKA_").lower().replace("_", "."): value for name, value in service["environment"].items()})
    commands = format_storage("/opt/kafka", "/server.properties"), java("/opt/kafka", "kafka.Kafka", "/server.properties")
    return stand_in("sh", "-c", " && ".join(map(shlex.join, commands)), mounts={"/server.properties": file})


def zookeeper(_):
    return stand_in("java", "-Xmx128m", "-XX:TieredStopAtLevel=1", "-Dzookeeper.admin.enableServer=false", "-cp",
                    "/usr/share/java/zookeeper.jar", "org.apache.zookeeper.server.ZooKeeperServerMain", "2181", "/tmp")


def prometheus(service):
    """Debian has Prometheus 2, which calls the agent a feature. Its /etc is this machine's, and read-only."""
    [mount] = service.pop("volumes")
    flags = " ".join(service.pop("command")).replace("--agent", "--enable-feature=agent").replace(mount["target"], "/prometheus.yml")
    return stand_in("prometheus", *flags.split(), mounts={"/prometheus.yml": mount["source"]})


def graphite(service):
    """Only the image's carbon, with the image's limit on new files. The service's entrypoint edits that limit."""
    settings = [f"{name}_DIR = {GRAPHITE_STORAGE}" for name in ("STORAGE", "LOG", "PID")]
    settings += [f"LOCAL_DATA_DIR = {GRAPHITE_STORAGE}/whisper", "ENABLE_TAGS = False", "MAX_CREATES_PER_MINUTE = 50"]
    settings += ["LINE_RECEIVER_INTERFACE = 0.0.0.0", "LINE_RECEIVER_PORT = 2003"]
    # The service mounts its own files over these.
    replaced = {"storage-schemas.conf": "", "storage-aggregation.conf": ""}
    directory = folder({"carbon.conf": "\n".join(["[cache]", *settings]), **replaced})
    *shell, script = service["entrypoint"]
    sh(*shell, script.replace(GRAPHITE_SETTINGS, str(directory)).replace("exec /entrypoint", "true"))
    assert "MAX_CREATES_PER_MINUTE = inf" in (directory / "carbon.conf").read_text()
    return stand_in("carbon-cache", f"--config={GRAPHITE_SETTINGS}/carbon.conf", "--nodaemon", "start", mounts={GRAPHITE_SETTINGS: directory})


def image_of(service, metlog):
    images = {
        "docker/Dockerfile": lambda _: metlog,
        "docker/demo/Dockerfile": lambda _: stand_in(mounts={"/app/users": os.environ["METLOG_TEST_RUST_DEMO"]}),
        "docker.io/library/python": lambda _: stand_in(),
        "docker.io/library/node": lambda _: stand_in(),
        "docker.io/chrislusf/seaweedfs": lambda _: stand_in("weed"),
        "docker.io/graphiteapp/graphite-statsd": graphite,
        "docker.io/library/zookeeper": zookeeper,
        "docker.io/apache/kafka": kafka,
        "docker.io/prom/node-exporter": lambda _: stand_in("prometheus-node-exporter"),
        "docker.io/prom/prometheus": prometheus,
    }
    return images[service["build"]["dockerfile"] if "build" in service else service["image"].split(":")[0]](service)


def start(container, service, image):
    of_type = lambda kind: [mount for mount in service.get("volumes", []) if mount["type"] == kind]
    container.start(
        image, service.get("command"), service.get("environment", {}), user=service.get("user"), read_only=service.get("read_only", False),
        mounts={mount["target"]: mount["source"] for mount in of_type("bind")},
        volumes={mount["target"]: volume(image, mount["target"]) for mount in of_type("volume")})


def check_grafana(listener):
    sources = yaml.safe_load((DOCKER / "grafana/datasources/metlog.yaml").read_text())["datasources"]
    urls = {source["uid"]: source["url"].replace("//listener:", f"//{listener.address}:") for source in sources}
    assert "shop" in json.loads(get(urls["metlog-zipkin"] + "/api/v2/services"))

    def has_data(panel):
        url, [query] = urls[panel["datasource"]["uid"]], panel["targets"]
        if panel["datasource"]["type"] == "jaeger":
            return json.loads(get(url + "/api/traces", service=query["service"], limit=query["limit"]))["data"]
        if panel["datasource"]["type"] == "influxdb":
            return grafana_sql.query(url.removeprefix("http://"), query["rawSql"]).num_rows
        if panel["datasource"]["type"] == "prometheus":
            result = json.loads(get(url + "/api/v1/query", query=query["expr"]))["data"]["result"]
            return any(float(each["value"][1]) > 0 for each in result)
        series = json.loads(get(url + "/render", target=query["target"], format="json", **{"from": "-15min"}))
        return len({each["target"] for each in series if any(value for value, _ in each["datapoints"])}) == 2

    for panel in json.loads((DOCKER / "grafana/dashboards/demo.json").read_text())["panels"]:
        eventually(f"the panel `{panel['title']}` has data", lambda: has_data(panel))


def check_tables(listener):
    for query in ("select distinct logger from messages", "select distinct split_part(name, '.', 1) from metrics",
                  "select distinct service from spans where trace_id in (select trace_id from spans where name = 'checkout')"):
        eventually(query, lambda: {"shop", "cart", "users"} <= set(column(listener.exec, query)))
    pairs = "select distinct source_rack || target_rack from pings where received > 0"
    eventually("three agents reach each other", lambda: len(column(listener.exec, pairs)) == 6)
    eventually("rows are in S3", lambda: json.loads(get(f"http://{listener.address}:5580/api/ledger"))["stored"])
    assert column(listener.exec, "select count(*) from messages", "--strict")[0] > 0


def check_carbon(graphite, path):
    fetch = ["whisper-fetch", "--json", f"{GRAPHITE_STORAGE}/whisper/{path.replace('.', '/')}.wsp"]
    eventually(f"carbon has {path}", lambda: any(json.loads(graphite.exec(*fetch))["values"]))


def resolve(*options, **variables):
    command = ["docker-compose", "-f", DOCKER / "compose.yaml", *options, "config", "--format=json"]
    return json.loads(sh(*command, env=os.environ | variables))["services"]


def start_all(network, services, binary):
    metlog = build(binary, f"--target={services['listener']['build']['target']}")
    assert [file.name for file in (metlog.root / "usr/bin").iterdir()] == ["metlog"]
    containers = {name: network.add(service.get("hostname", name)) for name, service in services.items()}
    for name in sorted(services, key=lambda name: "listener" in services[name].get("depends_on", {})):
        start(containers[name], services[name], image_of(services[name], metlog))
        if name == "listener":
            wait_healthy(containers[name], metlog)
    return containers


def pipeline(binary):
    """Without a profile."""
    services = resolve()
    assert sorted(services) == ["graphite", "listener", "login", "store"]
    policies = {name: service.get("restart") for name, service in resolve("--profile=*").items()}
    assert set(policies.values()) == {"unless-stopped"}, f"some services stay down after a reboot: {policies}"
    plain, with_kafka = (tomllib.loads((DOCKER / f"demo/listener{it}.toml").read_text()) for it in ("", "-kafka"))
    del with_kafka["sink"]["kafka"]
    assert plain == with_kafka, "the listener's two files differ in more than Kafka"
    with Network() as network:
        containers = start_all(network, services, binary)
        for path in ("stats.counters.login.logins.count", "stats.timers.login.login_time.upper"):
            check_carbon(containers["graphite"], path)
        bucket = ["--config=/etc/metlog/metlog.toml", "--warehouse=s3://metlog/warehouse"]
        query = "select payload from messages where logger = 'login'"
        eventually("messages are in S3", lambda: column(containers["listener"].exec, query, *bucket))
        assert containers["listener"].stop() == 0
    return "an application's counters and timers reach carbon, and its messages S3"


def compose(binary):
    """With all profiles."""
    services = resolve("--profile=*", METLOG_LISTENER_FILE="listener-kafka.toml")
    assert all(port["host_ip"] == "127.0.0.1" for service in services.values() for port in service.get("ports", []))
    assert all(os.path.isdir(mount["source"]) for mount in services.pop("grafana")["volumes"])
    with Network() as network:
        containers = start_all(network, services, binary)
        listener = containers["listener"]
        check_tables(listener)
        check_grafana(listener)
        for host in ("web-1", "web-2"):
            check_carbon(containers["graphite"], f"hosts.{host}.stats.counters.login.logins.count")
        consumed = containers["kafka"].exec(*java(
            "/opt/kafka", CONSOLE_CONSUMER, "--topic", "distributedTrace", "--bootstrap-server", "kafka:9092", "--from-beginning",
            "--max-messages", 1, "--timeout-ms", 180000))
        assert '{"fromHostAddr":"node-' in consumed, consumed
        assert all(container.process.poll() is None for container in containers.values())
        assert listener.stop() == 0
    return f"{len(containers)} containers: traces through 3 languages, 6 mesh pairs, S3, Kafka, and data for every Grafana panel"
