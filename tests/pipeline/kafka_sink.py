"""The binary's Kafka sink, and the agent's KAFKA_… variables, against a real broker.

Usage: kafka_sink.py BINARY JARS [CHECK…] -- COMMAND…   where COMMAND runs sink/tests/kafka.rs
"""
import contextlib, datetime, json, os, pathlib, signal, socket, subprocess, sys, tempfile, time, urllib.request

import pyarrow.ipc
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from kafka_broker import CONSOLE_CONSUMER, Broker, java
from metlog_process import balanced, free_port, run, running, until

PATIENCE = 180


def sink(topics, more=""):
    return f'[sink.kafka]\nbrokers = "{broker.address}"\ntopics = [{topics}]\n{more}'


@contextlib.contextmanager
def server(binary, extra, **options):
    """A metlog with `post(payloads)`, which returns when they are on disk."""
    port = free_port()

    def post(payloads):
        body = json.dumps([{"type": "t", "logger": f"l{len(p) % 5}", "hostname": "h", "payload": p} for p in payloads]).encode()
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/api/messages", body, {"Content-Type": "application/json"})).read()

    with running(binary, extra=extra, listener=f'http = "127.0.0.1:{port}"\n', **options) as metlog:
        metlog.post = post
        yield metlog


def consumer(isolation):
    return contextlib.closing(Consumer({
        "bootstrap.servers": broker.address, "group.id": "tests", "isolation.level": isolation, "enable.partition.eof": True,
        "enable.auto.commit": False, "fetch.wait.max.ms": 10, "fetch.queue.backoff.ms": 10, "log_level": 0}))


def end(reader, topic):
    return sum(reader.get_watermark_offsets(TopicPartition(topic, partition), PATIENCE)[1] for partition in range(3))


def consume(topic, isolation="read_committed"):
    """All records of a topic that nobody writes to any more."""
    with consumer(isolation) as reader, consumer("read_uncommitted") as raw:
        until("no transaction is open", lambda: end(reader, topic) == end(raw, topic), PATIENCE)
        reader.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(3)])
        records, ended = [], set()
        while len(ended) < 3:
            record = reader.poll(PATIENCE)
            if record.error():
                assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                ended.add(record.partition())
            else:
                records.append(record)
        return records


def payloads(records):
    return sorted(json.loads(record.value())["payload"] for record in records)


def arrow_payloads(records):
    return sorted(p for record in records for p in pyarrow.ipc.open_stream(record.value()).read_all()["payload"].to_pylist())


def written(metlog, what="written"):
    lines = metlog.get("/metrics").decode().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith(f'metlog_sink_{what}_total{{sink="kafka"}}'))


def problem(metlog, text):
    until(f"/health reports {text}", lambda: text in str(metlog.health()["problems"]), PATIENCE)


def formats(binary):
    """JSON and Arrow, keys and order; a row that is too large is set aside and blocks nothing."""
    topics = '{table = "messages"}, {table = "metrics"}, {table = "messages", format = "arrow", name = "arrow"}'
    sent = [f'{n:04} "é\n{"x" * (n % 90)}' for n in range(2000)]
    with server(binary, sink(topics, 'record_bytes = "32KiB"\n')) as metlog:
        metlog.send(metlog.statsd, ["hits:3|c"])
        metlog.post(sent[:1000] + ["y" * 40000] + sent[1000:])
        until("all rows are delivered", lambda: written(metlog) == 4001, PATIENCE)
        assert written(metlog, "set_aside") == 2
        [kept] = metlog.folder.glob("data/set_aside/kafka/metlog.messages/*.json")
        assert json.loads(kept.read_text())["payload"] == "y" * 40000
        metlog.stop(PATIENCE)
    records = consume("metlog.messages")
    assert payloads(records) == arrow_payloads(consume("arrow")) == sent
    for logger in range(5):
        keyed = [record for record in records if record.key() == f"l{logger}/h".encode()]
        assert len({record.partition() for record in keyed}) == 1
        assert [json.loads(record.value())["payload"] for record in keyed] == [p for p in sent if len(p) % 5 == logger]
    assert [(record.key(), json.loads(record.value())["count"]) for record in consume("metlog.metrics")] == [(b"hits", 3)]
    return "2000 rows equal in JSON and Arrow, in order per key; 1 oversized row set aside"


def conformance(_):
    environment = {"METLOG_TEST_KAFKA": f"127.0.0.1:{broker.ports['PROXIED']}", "METLOG_TEST_KAFKA_PROXY": f"127.0.0.1:{proxy_port}"}
    subprocess.run(command, env={**os.environ, **environment}, check=True)
    return "the sink contract holds when a commit, or its response, is lost"


def kills(binary):
    """Each kill -9 comes while a transaction is open. The last one hits the broker, and metlog is killed during that outage too."""
    topics = '{table = "messages", name = "kills"}, {table = "messages", name = "kills-arrow", format = "arrow"}'
    sent = []
    with server(binary, sink(topics, 'timeout = "10s"\n'), roll="500ms") as metlog:
        def post(requests):
            for _ in range(requests):
                sent.extend(f"{n:08}{'x' * (800 + n % 5)}" for n in range(len(sent), len(sent) + 1000))
                metlog.post(sent[-1000:])

        def freeze_in_transaction(topic):
            """Runs metlog a few ms at a time until it is caught with uncommitted records: a transaction is over too soon to react to."""
            is_open = lambda: end(committed, topic) < end(raw, topic)
            for _ in range(30):
                until("Kafka has caught up", lambda: not is_open(), PATIENCE)
                post(12)
                for _ in range(500):
                    metlog.process.send_signal(signal.SIGSTOP)
                    if is_open():
                        time.sleep(0.3)  # a commit may be on its way
                        if is_open():
                            return
                    metlog.process.send_signal(signal.SIGCONT)
                    time.sleep(0.002)
            raise AssertionError("never saw an open transaction")

        post(1)
        until("the first rows are delivered", lambda: written(metlog), PATIENCE)
        with consumer("read_committed") as committed, consumer("read_uncommitted") as raw:
            for topic in ("kills", "kills-arrow", "kills"):
                freeze_in_transaction(topic)
                metlog.kill()
                metlog.start()
            freeze_in_transaction("kills")
        broker.kill()
        try:
            metlog.process.send_signal(signal.SIGCONT)
            post(2)
            problem(metlog, "kafka")
            until("the store does not wait for Kafka", lambda: metlog.ledger()["stored"] == len(sent), PATIENCE)
            metlog.kill()
            metlog.start()
        finally:
            broker.start()
        balanced(metlog.ledger())
        metlog.stop(PATIENCE)
    assert payloads(consume("kills")) == sent, "JSON rows are missing or doubled"
    assert arrow_payloads(consume("kills-arrow")) == sent, "Arrow rows are missing or doubled"
    everything = consume("kills", "read_uncommitted")
    assert len(everything) > len(sent), "no transaction was aborted"
    assert payloads({dict(record.headers())["metlog-id"]: record for record in everything}.values()) == sent
    return f"4 kills of metlog and 1 of the broker: {len(sent)} rows, each once; {len(everything) - len(sent)} aborted records"


def rejected(binary):
    """Rows wait while the broker rejects them, and arrive once the configuration is fixed."""
    admin = AdminClient({"bootstrap.servers": broker.address, "log_level": 0})
    admin.create_topics([NewTopic("small", 3, config={"max.message.bytes": "40000"})])["small"].result()
    sent = sorted(os.urandom(10000).hex() for _ in range(20))
    with server(binary, sink('{table = "messages", name = "small", format = "arrow"}')) as metlog:
        metlog.post(sent)
        problem(metlog, "lower record_bytes")
        metlog.kill()
        metlog.config.write_text(metlog.config.read_text() + "record_bytes = 40000\n")
        metlog.start()
        metlog.stop(PATIENCE)
    assert arrow_payloads(consume("small")) == sent
    return "reported in /health, nothing lost"


def check_online(binary, listener, password, properties):
    config = broker.folder / "online.toml"
    properties = {"sasl.username": "metlog", "sasl.password": "${env:PASSWORD}", **properties}
    config.write_text(
        f'data = "{broker.folder}/online"\n[sink.kafka]\nbrokers = "127.0.0.1:{broker.ports[listener]}"\ntopics = [{{table = "spans"}}]\n'
        "[sink.kafka.properties]\n" + "".join(f'"{key}" = "{value}"\n' for key, value in properties.items()))
    done = subprocess.run([binary, "check", "--online", "--config", config], env={"PASSWORD": password}, capture_output=True, text=True)
    assert password not in done.stdout + done.stderr
    return done.stderr if done.returncode else None


def sasl(binary):
    properties = {"security.protocol": "sasl_plaintext", "sasl.mechanism": "PLAIN"}
    until("the password is accepted", lambda: check_online(binary, "SASL", broker.PASSWORD, properties) is None, 60)
    error = check_online(binary, "SASL", "hunter2", properties)
    assert "Invalid username or password" in error, error
    return "PLAIN works, and a wrong password is named as the cause"


def tls(binary):
    """Needs a binary with the feature kafka-tls."""
    properties = {"security.protocol": "sasl_ssl", "sasl.mechanism": "SCRAM-SHA-512"}
    error = check_online(binary, "TLS", broker.PASSWORD, properties)
    assert "certificate verify failed" in error, error
    properties["ssl.ca.location"] = broker.certificate
    until("the certificate is accepted", lambda: check_online(binary, "TLS", broker.PASSWORD, properties) is None, 60)
    return "SCRAM over TLS works, and an unknown certificate is refused"


def agents(binary):
    """Two agents without a listener, and the consumer command of Distributed-trace's manual."""
    output, ports = broker.folder / "consumed", [free_port(), free_port()]
    first, second = names = [f"localhost:{port}" for port in ports]

    def report(success):
        reports = (json.loads(line) for line in output.read_text().splitlines() if line.startswith("{") and line.endswith("}"))
        wanted = {"fromHostAddr": first, "toHostAddr": second, "isTransmissionSuccess": success}
        return next((r for r in reports if wanted.items() <= r.items() and ("responseTiming" in r) == success), None)

    with contextlib.ExitStack() as stack:
        def start(command, **options):
            process = stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL, **options))
            stack.callback(process.kill)
            return process

        config = broker.folder / "agent.toml"
        peers = json.dumps([f"{name}=127.0.0.1:{port}" for name, port in zip(names, ports)])
        config.write_text(f'[mesh]\ndiscovery = "static"\npeers = {peers}\ninterval = "1s"\nto = "127.0.0.1:{free_port(socket.SOCK_DGRAM)}"\n')
        processes = [start([binary, "mesh", "--config", config], env={
            "KAFKA_BOOTSTRAP_SERVERS": broker.address, "KAFKA_TOPIC": "distributedTrace", "KAFKA_PRODUCER_GROUP": "distributed_trace_grp",
            "REGISTER_LISTENER_DNS": "127.0.0.1", "REGISTER_LISTENER_PORT": str(port), "REGISTER_PUBLIC_DNS": "localhost",
            "REGISTER_PUBLIC_PORT": str(port)}) for port in ports]
        start(java(broker.jars, CONSOLE_CONSUMER, "--topic", "distributedTrace", "--bootstrap-server", broker.address),
              stdout=stack.enter_context(output.open("w")))
        success = until("a successful probe", lambda: report(True), PATIENCE)
        assert abs(datetime.datetime.fromisoformat(success["timestamp"]).timestamp() - time.time()) < 2 * PATIENCE
        processes[1].kill()
        failure = until("a failed probe", lambda: report(False), PATIENCE)
        processes[0].terminate()
        assert processes[0].wait(PATIENCE) == 0
    return f"{json.dumps(success)}, then {json.dumps(failure)}"


def cost(binary):
    """CPU time of the whole process for 500,000 messages, without Kafka and with each format; the median of three turns."""
    times = {"none": [], "json": [], "arrow": []}
    for name in list(times) * 3:
        with server(binary, "" if name == "none" else sink(f'{{table = "messages", format = "{name}", name = "cost"}}'), roll="10s") as metlog:
            for _ in range(100):
                metlog.post([f"GET /users/{n}/cart?session={os.urandom(8).hex()} 200" for n in range(5000)])
            before = sum(os.times()[2:4])
            metlog.stop(PATIENCE)
            times[name].append((sum(os.times()[2:4]) - before) * 2)
    return "µs of CPU per message: " + ", ".join(f"{name} {sorted(each)[1]:.1f}" for name, each in times.items())


USUAL = [formats, conformance, rejected, sasl, agents, kills]
split = sys.argv.index("--")
names, command = sys.argv[3:split], sys.argv[split + 1:]
checks = [{check.__name__: check for check in [*USUAL, tls, cost]}[name] for name in names] or USUAL
with tempfile.TemporaryDirectory(prefix="metlog-kafka-") as folder:
    proxy_port, *ports = list({free_port() for _ in range(12)})
    broker = Broker(sys.argv[2], pathlib.Path(folder), dict(zip(("PLAIN", "PROXIED", "SASL", "TLS", "CONTROLLER"), ports)), proxy_port)
    try:
        broker.start()
        run(checks, sys.argv[1])
    finally:
        broker.kill()
