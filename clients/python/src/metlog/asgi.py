"""ASGI middleware that times, counts and traces requests, and opens a scope for each, for ``metlog.bind``.

>>> application = metlog.asgi.Middleware(application)

A request ends with the last chunk of its response, so background tasks are not timed. A cancelled or abandoned
request has status 499. A WebSocket only gets a scope. The client is flushed when the application shuts down.
"""

from __future__ import annotations

import sys
from asyncio import CancelledError
from typing import Any, Awaitable, Callable, MutableMapping, Optional

from . import _frameworks, _scope, default
from ._client import Client
from ._requests import Measures
from ._spans import current
from ._stderr import complain
from .propagation import getter, in_asgi

Message = MutableMapping[str, Any]
#: The status of a request that was cancelled or abandoned by the client, as in nginx.
_CLIENT_CLOSED = 499
_BODIES = frozenset(("http.response.body", "http.response.zerocopysend", "http.response.pathsend"))


class Middleware:
    """Wraps an ASGI application. Metric names start with ``prefix``: ``http.request``, ``http.response.get.200``."""

    def __init__(
        self, app: Callable[..., Awaitable[None]], client: Optional[Client] = None, prefix: str = "http"
    ) -> None:
        self.app = app
        self._measures = Measures(default if client is None else client, prefix)

    async def __call__(
        self,
        scope: Message,
        receive: Callable[[], Awaitable[Message]],
        send: Callable[[Message], Awaitable[None]],
    ) -> None:
        """Serves one connection or request."""
        if scope["type"] != "http":
            await self._serve_other(scope, receive, send)
            return
        outer = current.get()
        request = _Request(self._measures, scope, receive, send)
        outer_findings = _frameworks.current.get()
        _frameworks.current.set(request.findings)
        outer_scope = _scope.current.get()
        _scope.current.set(_scope.async_request())
        try:
            await self.app(scope, request.receive, request.send)
        except BaseException as error:
            # Trio's exception is recognized by name, to avoid importing it.
            if request.is_abandoned or isinstance(error, CancelledError) or type(error).__name__ == "Cancelled":
                request.end(_CLIENT_CLOSED)
            else:
                request.end(None, error)
            raise
        else:
            request.end(_CLIENT_CLOSED if request.is_abandoned else request.status)
        finally:
            current.set(outer)
            _frameworks.current.set(outer_findings)
            _scope.current.set(outer_scope)

    async def _serve_other(
        self, scope: Message, receive: Callable[[], Awaitable[Message]], send: Callable[[Message], Awaitable[None]]
    ) -> None:
        if scope["type"] == "lifespan":
            await self.app(scope, receive, self._flushing(send))
            return
        outer_scope = _scope.current.get()
        _scope.current.set(_scope.async_request())
        try:
            await self.app(scope, receive, send)
        finally:
            _scope.current.set(outer_scope)

    def _flushing(self, send: Callable[[Message], Awaitable[None]]) -> Callable[[Message], Awaitable[None]]:
        async def flush_and_send(message: Message) -> None:
            # Uvicorn exits by raising SIGTERM again, which skips exit handlers.
            if message["type"].startswith("lifespan.shutdown."):
                self._measures.client.flush()
            await send(message)

        return flush_and_send


class _Request:
    """Watches the messages of one request for its status and its end."""

    __slots__ = (
        "_began",
        "_has_ended",
        "_has_trailers",
        "_measures",
        "_method",
        "_receive",
        "_root_path",
        "_scope",
        "_send",
        "_span",
        "findings",
        "is_abandoned",
        "status",
    )

    def __init__(
        self, measures: Measures, scope: Message, receive: Callable[[], Awaitable[Message]], send: Any
    ) -> None:
        self._measures, self._receive, self._send = measures, receive, send
        self._began, self._method = measures.begin(), scope["method"]
        self._has_ended = self._has_trailers = self.is_abandoned = False
        self.status: Optional[int] = None
        self._scope, self._root_path, self.findings = scope, scope.get("root_path", ""), _frameworks.Findings()
        headers = scope["headers"]
        if in_asgi(headers):
            names = [name.decode("latin-1").lower() for name, _ in headers if name[:8].lower() == b"uberctx-"]
            self._span = measures.span(self._method, scope["path"], getter(headers), names)
        else:
            self._span = measures.span(self._method, scope["path"], None)

    async def receive(self) -> Message:
        message = await self._receive()
        if message["type"] == "http.disconnect":
            self.is_abandoned = True
        return message

    async def send(self, message: Message) -> None:
        kind = message["type"]
        if kind == "http.response.start":
            self.status, self._has_trailers = message["status"], message.get("trailers", False)
        try:
            await self._send(message)
        except OSError:
            self.is_abandoned = True  # how ASGI 2.4 reports a closed connection
            raise
        if self._has_trailers:
            is_last = kind == "http.response.trailers" and not message.get("more_trailers")
        else:
            is_last = kind in _BODIES and not message.get("more_body")
        if is_last:
            self._complete()

    def _complete(self) -> None:
        held = current.get()
        # Frameworks send their error page from an `except` block, and re-raise afterwards.
        self.end(self.status, sys.exc_info()[1] if self.status == 500 else None)
        current.set(held)  # background work after the response still belongs to the trace

    def end(self, status: Optional[int], error: Optional[BaseException] = None) -> None:
        if not self._has_ended:
            self._has_ended = True
            if self._span.is_recording and self.findings.route is None:
                try:
                    self.findings.route = _frameworks.starlette_route(self._scope, self._root_path)
                except Exception as why:  # noqa: BLE001 - never raise into the application
                    complain("cannot read the route of a request", why)
            self._measures.end_span(self._span, status, error, self.findings)
            self._measures.end(self._began, self._method, status)
