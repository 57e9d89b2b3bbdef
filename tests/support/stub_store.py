"""Just enough of S3, Google Cloud Storage and Azure to give a store a fault, and a metlog that uses a remote store."""

import email.utils
import json
import re
import subprocess
import threading
import time
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass

import clock
from http_stub import Request, Response, Stub
from metlog_process import Metlog, until


@dataclass
class Object:
    content: bytes
    version: int
    written: float


class StubStore(Stub):
    """The bucket `logs`. `fault` sees each request first, and may change it or respond in the store's place."""

    def __init__(self, scheme: str, fault: Callable[[Request], Response | None] = lambda _: None) -> None:
        self.scheme, self.fault, self.url = scheme, fault, f"{scheme}://logs/warehouse"
        self.objects: dict[str, Object] = {}
        self.lock = threading.Lock()
        super().__init__(self.dispatch)

    def options(self) -> dict[str, str]:
        endpoint = f"http://{self.address}"
        account = {"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": True}
        return {
            "s3": {"endpoint": endpoint, "access_key_id": "dummy", "secret_access_key": "dummy-secret"},
            "gs": {"base_url": endpoint, "service_account_key": json.dumps(account)},
            "az": {"endpoint": endpoint, "account_name": "dummy", "sas_token": "sv=2022-11-02&sig=dummy-secret"},
        }[self.scheme]

    def put(self, key: str, content: bytes) -> None:
        self.objects[key] = Object(content, clock.now_ns(), clock.now())

    def keys(self, prefix: str) -> list[str]:
        return sorted(key for key in list(self.objects) if key.startswith(prefix))

    def dispatch(self, request: Request) -> Response:
        with self.lock:
            return self.fault(request) or self.serve(request, key_of(request))

    def serve(self, request: Request, key: str) -> Response:
        if request.method == "POST":
            # It has no bulk delete.
            return 501, {}, b"NotImplemented"
        if not key:
            prefix, after = request.query.get("prefix", ""), request.query.get("start-after", "")
            return 200, {}, self.list(prefix, after, "delimiter" in request.query).encode()
        if request.method == "PUT":
            return self.write(request, key)
        if key not in self.objects:
            return 404, {}, b"BlobNotFound" if self.scheme == "az" else b"NoSuchKey"
        if request.method == "DELETE":
            del self.objects[key]
            return 204, {}, b""
        content, headers = self.objects[key].content, self.describe(key)
        if span := re.fullmatch(r"bytes=(\d+)-(\d+)", request.headers["Range"] or ""):
            start, end = int(span[1]), min(int(span[2]), len(content) - 1)
            return 206, headers | {"Content-Range": f"bytes {start}-{end}/{len(content)}"}, content[start : end + 1]
        return 200, headers, content

    def write(self, request: Request, key: str) -> Response:
        current = str(self.objects[key].version) if key in self.objects else "0"
        expected = request.headers["If-Match"] or request.headers["x-goog-if-generation-match"]
        expected = "0" if request.headers["If-None-Match"] else expected
        if expected and expected.strip('"') != current:
            return 412, {}, b"PreconditionFailed"
        copied = [value for name, value in request.headers.items() if name.endswith("copy-source")]
        source = urllib.parse.unquote(copied[0]).partition("logs/")[2].partition("?")[0] if copied else None
        self.put(key, self.objects[source].content if source else request.body)
        return 200, self.describe(key), b""

    def describe(self, key: str) -> dict[str, str]:
        found = self.objects[key]
        modified = email.utils.formatdate(found.written, usegmt=True)
        return {"ETag": f'"{found.version}"', "x-goog-generation": str(found.version), "Last-Modified": modified}

    def list(self, prefix: str, after: str, is_shallow: bool) -> str:
        entries = {}
        for key in self.keys(prefix):
            if key <= after:
                continue
            name, slash, _ = key.removeprefix(prefix).partition("/")
            is_directory = is_shallow and slash
            entries[prefix + name + "/" if is_directory else key] = None if is_directory else self.objects[key]
        files = "".join(self.entry(key, found) for key, found in entries.items() if found)
        directories = [key for key, found in entries.items() if not found]
        if self.scheme == "az":
            prefixes = "".join(element("BlobPrefix", element("Name", key)) for key in directories)
            return element("EnumerationResults", element("Blobs", files + prefixes))
        prefixes = "".join(element("CommonPrefixes", element("Prefix", key)) for key in directories)
        return element("ListBucketResult", files + prefixes)

    def entry(self, key: str, found: Object) -> str:
        size, tag = len(found.content), f'"{found.version}"'
        if self.scheme == "az":
            modified = self.describe(key)["Last-Modified"]
            fields = {"Last-Modified": modified, "Etag": tag, "Content-Length": size, "Content-Type": "text/plain"}
            return element("Blob", element("Name", key) + element("Properties", elements(fields)))
        modified = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(found.written))
        return element("Contents", elements({"Key": key, "Size": size, "ETag": tag, "LastModified": modified}))


def key_of(request: Request) -> str:
    return request.path.removeprefix("/logs").strip("/")


def element(name: str, content: object) -> str:
    return f"<{name}>{content}</{name}>"


def elements(fields: dict[str, object]) -> str:
    return "".join(element(name, content) for name, content in fields.items())


class RemoteMetlog(Metlog):
    """A `Metlog` whose warehouse is at a URL. It is killed at the end of a `with` statement."""

    def __init__(self, binary: str, directory: object, url: str, options: dict[str, str], **others: object) -> None:
        self.url = url
        pairs = ", ".join(f"{name} = {json.dumps(value)}" for name, value in options.items())
        super().__init__(binary, directory, parquet=f"options = {{ {pairs} }}\n", **others)

    def start(self) -> object:
        self.config.write_text(self.config.read_text().replace(f"file://{self.folder / 'warehouse'}", self.url))
        return super().start()

    def run(self, *arguments: str) -> tuple[int, str]:
        """The exit code and all output of a command with the same configuration."""
        command = [self.binary, *arguments, "--config", self.config]
        done = subprocess.run(command, capture_output=True, text=True, env=self.environment, check=False)
        return done.returncode, done.stdout + done.stderr

    def store(self, payload: str, hours_ago: int) -> None:
        """Stores one message, in an object of its own."""
        at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(clock.now() - 3600 * hours_ago))
        before = self.ledger()["stored"]
        self.send(self.metlog, [json.dumps({"type": "t", "logger": "shop", "timestamp": at, "payload": payload})])
        until("it is stored", lambda: self.ledger()["stored"] > before, 60)

    def __enter__(self) -> "RemoteMetlog":
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
