"""A mock of S3 on loopback that holds millions of keys, and counts the requests for them."""

import bisect
from collections import Counter, defaultdict, deque

from http_stub import Request, Response
from stub_store import Object, StubStore, element, key_of

PREFIX = "warehouse/"
PAGE_KEYS = 1_000


class LargeBucket(StubStore):  # type: ignore[misc]
    """By default it refuses the Iceberg export, whose first version would read the footer of every object."""

    def __init__(self) -> None:
        super().__init__("s3")
        self.requests: deque[Request] = deque(maxlen=0)
        self.counts: Counter[str] = Counter()
        self.allows_export = False
        self.ordered: list[str] = []
        self.uploads: dict[str, list[bytes]] = defaultdict(list)

    def add(self, objects: dict[str, Object]) -> None:
        """Adds new objects, by their keys in the warehouse."""
        added = {PREFIX + key: found for key, found in objects.items()}
        self.objects.update(added)
        self.ordered.extend(added)
        self.ordered.sort()

    def put(self, key: str, content: bytes) -> None:
        if key not in self.objects:
            bisect.insort(self.ordered, key)
        super().put(key, content)

    def dispatch(self, request: Request) -> Response:
        key, query = key_of(request), request.query
        kind = request.method if request.method not in ("GET", "HEAD") else "GET" if key else "LIST"
        with self.lock:
            if not self.allows_export and (key or query.get("prefix", "")).startswith(f"{PREFIX}iceberg"):
                self.counts["export"] += 1
                return 403, {}, b"AccessDenied"
            self.counts[kind] += 1
            if kind == "LIST":
                return 200, {}, element("ListBucketResult", self.page(query)).encode()
            if "uploads" in query or "uploadId" in query:
                return self.upload(request, key)
            if kind == "DELETE" and key in self.objects:
                del self.ordered[bisect.bisect_left(self.ordered, key)]
            return self.serve(request, key)

    def upload(self, request: Request, key: str) -> Response:
        """A step of an upload in parts, which the compactor sends in order."""
        if request.method == "PUT":
            self.uploads[key].append(request.body)
        elif request.method == "POST" and "uploadId" in request.query:
            self.put(key, b"".join(self.uploads.pop(key)))
        return 200, {"ETag": '"0"'}, element("Upload", element("UploadId", 0) + element("ETag", 0)).encode()

    def page(self, query: dict[str, str]) -> str:
        """One page of a listing. Its continuation token is the next key."""
        prefix = query.get("prefix", "")
        entries: list[str] = []
        first = query.get("continuation-token") or max(prefix, query.get("start-after", "") + "\0")
        at = bisect.bisect_left(self.ordered, first)
        while at < len(self.ordered) and (key := self.ordered[at]).startswith(prefix):
            if len(entries) == PAGE_KEYS:
                entries.append(element("NextContinuationToken", key))
                break
            if "delimiter" in query and (slash := key.find("/", len(prefix))) >= 0:
                entries.append(element("CommonPrefixes", element("Prefix", key[: slash + 1])))
                # "0" is the character after "/".
                at = bisect.bisect_left(self.ordered, key[:slash] + "0")
            else:
                entries.append(self.entry(key, self.objects[key]))
                at += 1
        # Entries of one kind must be neighbours.
        return "".join(sorted(entries))
