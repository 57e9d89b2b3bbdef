"""A directory as a read-only S3 bucket on loopback, which delays every response and counts requests."""

import asyncio
import bisect
import contextlib
import os
import threading
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

BUCKET, PAGE_KEYS = "bench", 1_000
VERSION = 'ETag: "0"\r\nLast-Modified: Mon, 05 Jan 2026 00:00:00 GMT\r\n'


class SlowStore:
    """Serves the files that exist when it starts, until the process ends."""

    def __init__(self, root: Path, delay: float) -> None:
        self.root, self.delay, self.requests = root, delay, 0
        files = (os.path.join(parent, name) for parent, _, names in os.walk(root) for name in names)
        self.sizes = {file[len(str(root)) + 1 :]: os.path.getsize(file) for file in files}
        self.keys = sorted(self.sizes)
        loop = asyncio.new_event_loop()
        server = loop.run_until_complete(asyncio.start_server(self.serve, "127.0.0.1", 0, backlog=256))
        self.port = server.sockets[0].getsockname()[1]
        threading.Thread(target=loop.run_forever, daemon=True).start()

    def settings(self) -> str:
        """The keys of `[sink.parquet]` that name this store."""
        place = f'endpoint = "http://127.0.0.1:{self.port}", region = "local"'
        return f'url = "s3://{BUCKET}"\noptions = {{ {place}, access_key_id = "x", secret_access_key = "x" }}\n'

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                request, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                method, target, _ = request.split()
                self.requests += 1
                await asyncio.sleep(self.delay)
                status, headers, body = self.respond(target, dict(line.lower().split(": ", 1) for line in lines))
                head = f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n{headers}\r\n".encode()
                writer.write(head if method == "HEAD" else head + body)

    def respond(self, target: str, headers: dict[str, str]) -> tuple[str, str, bytes]:
        url = urlsplit(target)
        key = unquote(url.path)[len(BUCKET) + 2 :]
        if not key:
            return (
                "200 OK",
                "",
                f"<ListBucketResult>{self.page(dict(parse_qsl(url.query)))}</ListBucketResult>".encode(),
            )
        if key not in self.sizes:
            return "404 Not Found", "", b""
        with open(self.root / key, "rb") as file:
            if "range" not in headers:
                return "200 OK", VERSION, file.read()
            first, last = map(int, headers["range"].removeprefix("bytes=").split("-"))
            part = f"Content-Range: bytes {first}-{last}/{self.sizes[key]}\r\n"
            return "206 Partial Content", VERSION + part, os.pread(file.fileno(), last + 1 - first, first)

    def page(self, query: dict[str, str]) -> str:
        """One page of a listing. Its continuation token is a position among the keys."""
        prefix, entries = query.get("prefix", ""), list[str]()
        at = int(query.get("continuation-token", bisect.bisect_left(self.keys, prefix)))
        while at < len(self.keys) and (key := self.keys[at]).startswith(prefix):
            if len(entries) == PAGE_KEYS:
                entries.append(f"<NextContinuationToken>{at}</NextContinuationToken>")
                break
            if "delimiter" in query and (slash := key.find("/", len(prefix))) >= 0:
                entries.append(f"<CommonPrefixes><Prefix>{key[: slash + 1]}</Prefix></CommonPrefixes>")
                # "0" is the character after "/".
                at = bisect.bisect_left(self.keys, key[:slash] + "0")
            else:
                version = '<ETag>"0"</ETag><LastModified>2026-01-05T00:00:00Z</LastModified>'
                entries.append(f"<Contents><Key>{key}</Key><Size>{self.sizes[key]}</Size>{version}</Contents>")
                at += 1
        return "".join(entries)
