"""A sender of remote write 1.0, a client of Prometheus's query API, and a real Prometheus."""

import contextlib
import json
import struct
import subprocess
import urllib.error
import urllib.parse
import urllib.request

from metlog_process import free_port, until

STALE = (0x7FF0000000000002).to_bytes(8, "little")


def varint(number):
    groups = [number >> shift & 127 for shift in range(0, max(number.bit_length(), 1), 7)]
    return bytes([group | 128 for group in groups[:-1]] + groups[-1:])


def message(number, *parts):
    content = b"".join(parts)
    return varint(number * 8 + 2) + varint(len(content)) + content


def encode_labels(name, **labels):
    pairs = sorted({"__name__": name, **labels}.items())
    return b"".join(message(1, message(1, key.encode()), message(2, value.encode())) for key, value in pairs)


def series(name, samples, **labels):
    """A request with one series; requests can be joined. A sample is a time in seconds, and a number or None."""

    def sample(time, value):
        bits = STALE if value is None else struct.pack("<d", value)
        return message(2, b"\x09", bits, b"\x10", varint(round(time * 1000)))

    return message(1, encode_labels(name, **labels), *(sample(*it) for it in samples))


def snappy(request):
    """A Snappy block that consists of one literal."""
    return varint(len(request)) + bytes([63 << 2]) + (len(request) - 1).to_bytes(4, "little") + request


def write(port, request, headers=()):
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy", **dict(headers)}
    url = f"http://127.0.0.1:{port}/api/v1/write"
    urllib.request.urlopen(urllib.request.Request(url, snappy(request), headers), timeout=60).close()


def api(url, route, **parameters):
    """The `data` of a response from below `url`/api/v1/."""
    query = urllib.parse.urlencode(parameters)
    try:
        with urllib.request.urlopen(f"{url}/api/v1/{route}?{query}", timeout=120) as response:
            return json.load(response)["data"]
    except urllib.error.HTTPError as error:
        raise AssertionError(f"{route} {parameters}: {error.code} {error.read()[:500]}") from None


def url_of(metlog):
    return f"http://127.0.0.1:{metlog.http}/prometheus"


@contextlib.contextmanager
def server(command, address_flag, ready_path):
    """Runs a program of the Prometheus family on a loopback port. Yields its process, with `port` and `url`."""
    port = free_port()
    process = subprocess.Popen([*command, f"{address_flag}=127.0.0.1:{port}"], stderr=subprocess.DEVNULL)
    process.port, process.url = port, f"http://127.0.0.1:{port}"

    def is_ready():
        assert process.poll() is None, f"{command} ended with {process.returncode}"
        with contextlib.suppress(OSError), urllib.request.urlopen(process.url + ready_path, timeout=5):
            return True

    try:
        until(f"{command[0]} is ready", is_ready, 120)
        yield process
    finally:
        process.kill()
        process.wait()


def prometheus(binary, directory, configuration, *flags):
    file = directory / "prometheus.yml"
    file.write_text(json.dumps(configuration))
    command = [binary, f"--config.file={file}", f"--storage.tsdb.path={directory}/data", *flags]
    return server(command, "--web.listen-address", "/-/ready")
