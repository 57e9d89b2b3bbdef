"""Client spans and trace headers for ``requests``, ``urllib``, ``urllib3`` and ``httpx``."""

from __future__ import annotations

import copy
import urllib.parse
from typing import Any, List, Optional

from .. import _requests, _spans, propagation
from .._spans import Span
from ._patch import Options, Undo, child, failed, held, recording, wrap


def _begin(parent: Span, method: Any, url: str) -> Span:
    word = str(method).upper()
    span = child(parent, word if word.lower() in _requests.METHODS else "HTTP").begin()
    span.set("http.request.method", word[:32])
    try:
        parts = urllib.parse.urlsplit(url)
        # Omit credentials and the query string, which may be secret.
        host = parts.netloc.rpartition("@")[2]
        span.set("url.full", f"{parts.scheme}://{host}{parts.path}").set("server.address", parts.hostname or "")
        span.set("server.port", parts.port or (443 if parts.scheme == "https" else 80))
    except ValueError:
        pass  # the library will report the invalid URL
    return span


class _Request:
    """Context manager around one outgoing request: injects the headers, and records a span if the trace is sampled."""

    __slots__ = ("_span", "status")

    def __init__(self, method: Any, url: Any, headers: Any, options: Options) -> None:
        parent = recording()
        self._span = None if parent is None else _begin(parent, method, str(url or ""))
        self.status: Any = None
        if headers is not None:
            propagation.inject(_spans.current_context(), headers, options.formats)

    def __enter__(self) -> "_Request":
        return self

    def __exit__(self, _kind: Any, error: Optional[BaseException], _trace: Any) -> None:
        span = self._span
        if span is None:
            return
        if error is not None:
            failed(span, error)
        elif isinstance(self.status, int):
            span.set("http.response.status_code", self.status)
            if self.status >= 400:
                span.status("error", f"HTTP {self.status}")
        span.end()


def _sending(options: Options) -> Any:
    """Wraps ``send`` of ``requests`` or ``httpx``; both take a request with ``method``, ``url`` and ``headers``."""

    def make(original: Any) -> Any:
        def send(self: Any, request: Any, **kwargs: Any) -> Any:
            if held() is None:
                return original(self, request, **kwargs)
            with _Request(request.method, request.url, request.headers, options) as traced:
                response = original(self, request, **kwargs)
                traced.status = response.status_code
            return response

        return send

    return make


def requests_library(options: Options) -> List[Undo]:
    """``requests.Session.send``, which all of its calls go through, redirects too."""
    import requests

    return wrap(requests.Session, "send", _sending(options))


def urllib_library(options: Options) -> List[Undo]:
    """Hooks ``AbstractHTTPHandler.do_open``, which every opener calls for each request and redirect."""
    import urllib.request

    def make(original: Any) -> Any:
        def do_open(self: Any, http_class: Any, req: Any, **kwargs: Any) -> Any:
            if held() is None:
                return original(self, http_class, req, **kwargs)
            # The caller may send its request again, in another trace or in none.
            carrying = copy.copy(req)
            carried: "dict[str, str]" = {}
            with _Request(req.get_method(), req.full_url, carried, options) as traced:
                # urllib capitalises the names of headers, and Python's version decides which of its two sets wins.
                named = {name.capitalize(): value for name, value in carried.items()}
                carrying.unredirected_hdrs = {**req.unredirected_hdrs, **named}
                carrying.headers = {name: value for name, value in req.headers.items() if name not in named}
                response = original(self, http_class, carrying, **kwargs)
                traced.status = response.status
            return response

        return do_open

    return wrap(urllib.request.AbstractHTTPHandler, "do_open", make)


def urllib3_library(options: Options) -> List[Undo]:
    """Hooks ``HTTPConnectionPool.urlopen``, skipping requests that already carry a trace."""
    import urllib3.connectionpool

    def make(original: Any) -> Any:
        def urlopen(
            self: Any, method: Any, url: str, body: Any = None, headers: Any = None, *args: Any, **kw: Any
        ) -> Any:
            if held() is None or (headers is not None and _carries(headers)):
                return original(self, method, url, body, headers, *args, **kw)
            # Keep the type, which may hold several values per header.
            given = self.headers if headers is None else headers
            carried = given.copy() if hasattr(given, "copy") else dict(given)
            where = f"{self.scheme}://{self.host}:{self.port}{url}" if url.startswith("/") else url
            with _Request(method, where, carried, options) as traced:
                response = original(self, method, url, body, carried, *args, **kw)
                traced.status = response.status
            return response

        return urlopen

    return wrap(urllib3.connectionpool.HTTPConnectionPool, "urlopen", make)


def _carries(headers: Any) -> bool:
    return any(str(name).lower() in ("traceparent", "uber-trace-id", "b3", "x-b3-traceid") for name in headers)


def httpx_library(options: Options) -> List[Undo]:
    """Hooks ``send`` of the sync and async clients. For a streamed response, the span ends at the headers."""
    import httpx

    def make_async(original: Any) -> Any:
        async def send(self: Any, request: Any, **kwargs: Any) -> Any:
            if held() is None:
                return await original(self, request, **kwargs)
            with _Request(request.method, request.url, request.headers, options) as traced:
                response = await original(self, request, **kwargs)
                traced.status = response.status_code
            return response

        return send

    return wrap(httpx.Client, "send", _sending(options)) + wrap(httpx.AsyncClient, "send", make_async)
