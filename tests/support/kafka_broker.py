"""A real single-node Kafka broker, and Kafka's own command line tools, from a folder of jars."""
import socket, subprocess

from metlog_process import until

CONSOLE_CONSUMER = "org.apache.kafka.tools.consumer.ConsoleConsumer"


def java(jars, main, *arguments):
    """The command of Kafka's shell scripts, with options for a quick start."""
    return ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            "-cp", f"{jars}/*", main, *map(str, arguments)]


def format_storage(jars, file, *more):
    return java(jars, "kafka.tools.StorageTool", "format", "--cluster-id", "bWV0bG9nLXRlc3RzLTAwMQ", "--config", file, *more)


def write_properties(file, properties):
    file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))


class Broker:
    """Listens on `ports`, by listener name. PROXIED advertises `proxy_port`; SASL and TLS know the user `metlog`."""

    PASSWORD = "correct-horse"

    def __init__(self, jars, folder, ports, proxy_port):
        self.jars, self.folder, self.ports, self.config = jars, folder, ports, folder / "server.properties"
        self.address, self.certificate = f"127.0.0.1:{ports['PLAIN']}", folder / "certificate.pem"
        key = subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "-", "-out", self.certificate, "-subj", "/CN=kafka",
             "-addext", "subjectAltName=IP:127.0.0.1"], check=True, capture_output=True).stdout
        (folder / "keystore.pem").write_bytes(key + self.certificate.read_bytes())
        listeners = lambda ports: ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items())
        security = "org.apache.kafka.common.security"
        write_properties(self.config, {
            "node.id": 1, "process.roles": "broker,controller", "log.dirs": folder / "logs", "num.partitions": 3,
            "listeners": listeners(ports), "advertised.listeners": listeners({**ports, "PROXIED": proxy_port}),
            "listener.security.protocol.map": "PLAIN:PLAINTEXT,PROXIED:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT,TLS:SASL_SSL",
            "controller.listener.names": "CONTROLLER", "controller.quorum.voters": f"1@127.0.0.1:{ports['CONTROLLER']}",
            "inter.broker.listener.name": "PLAIN", "group.initial.rebalance.delay.ms": 0,
            "offsets.topic.num.partitions": 1, "offsets.topic.replication.factor": 1, "transaction.state.log.num.partitions": 1,
            "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1,
            "listener.name.sasl.sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl.plain.sasl.jaas.config": f'{security}.plain.PlainLoginModule required user_metlog="{self.PASSWORD}";',
            "listener.name.tls.sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.tls.scram-sha-512.sasl.jaas.config": f"{security}.scram.ScramLoginModule required;",
            "ssl.keystore.type": "PEM", "ssl.keystore.location": folder / "keystore.pem",
        })
        scram = f"SCRAM-SHA-512=[name=metlog,password={self.PASSWORD}]"
        subprocess.run(format_storage(jars, self.config, "--add-scram", scram), check=True, stdout=subprocess.DEVNULL)

    def start(self):
        with open(self.folder / "broker.log", "ab") as log:
            self.process = subprocess.Popen(java(self.jars, "kafka.Kafka", self.config), stdout=log, stderr=log)
        until("the broker listens", self._listens, 180)

    def _listens(self):
        assert self.process.poll() is None, (self.folder / "broker.log").read_text()[-3000:]
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.ports["PLAIN"])) == 0

    def kill(self):
        self.process.kill()
        self.process.wait()
