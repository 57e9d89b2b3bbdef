"""Requests that never finish, on every HTTP port: hundreds of huge heads, and bodies that are announced and then stall.
Memory must stay bounded, and other clients must be served at the first attempt."""
import contextlib, pathlib, resource, socket, sys, urllib.request
sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from attack import attacked, main
from metlog_process import free_port, until

EACH, ANNOUNCED, STALLED_BYTES = 500, 8, (8 << 20) - 4_096
HEADS = [b"GET / HTTP/1.1\r\nx: " + b"x" * size for size in (90_000, 400_000)]
ANNOUNCEMENT = b"POST /v1/traces HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-protobuf\r\ncontent-length: %d\r\n\r\n"


def hold(stack, port, data):
    with contextlib.suppress(OSError):
        stack.enter_context(socket.create_connection(("127.0.0.1", port), 5, source_address=("127.0.0.2", 0))).sendall(data)


def attack(binary):
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 10 * EACH), hard))
    ports = {key: free_port() for key in ("http", "otlp_http", "jaeger_http", "zipkin", "sampling")}
    listener = "".join(f'{key} = "127.0.0.1:{port}"\n' for key, port in ports.items())
    statsd = free_port()
    with attacked(binary, listener=f'{listener}statsd_tcp = "127.0.0.1:{statsd}"\n') as metlog, contextlib.ExitStack() as stack:
        for n in range(ANNOUNCED):
            hold(stack, ports["otlp_http"], ANNOUNCEMENT % (16 << 20 >> n // 2))
            hold(stack, ports["otlp_http"], ANNOUNCEMENT % STALLED_BYTES + b"x" * (STALLED_BYTES - 1))
        for n in range(EACH):
            for port in [*ports.values(), metlog.http]:
                hold(stack, port, HEADS[n % len(HEADS)])
        message = b'{"type":"good"}' + b" " * 900_000
        urllib.request.urlopen(f"http://127.0.0.1:{ports['http']}/api/messages", message, timeout=20).close()
        assert metlog.one("select count(*) from messages") == 1
        with socket.create_connection(("127.0.0.1", statsd)) as lines:
            lines.sendall(b"good:1|c\n")
        until("a statsd line over TCP arrives", lambda: metlog.ledger()["received"] - metlog.ledger()["rejected"] == 2)
        return f"{EACH} unfinished requests on each of {len(ports) + 1} ports, others served at once, {metlog.peak_mib()} MiB"


main(attack)
