"""WSGI middleware that times, counts and traces requests, and opens a scope for each, for ``metlog.bind``.

>>> application = metlog.wsgi.Middleware(application)

A request ends when its body has been sent or closed, so streamed responses are timed in full. Servers choose
between Content-Length, chunks and ``sendfile`` by the type of the body, so the body that they get is of the same kind.
"""

from __future__ import annotations

import contextvars
import functools
from typing import Any, Callable, Iterable, Iterator, Optional, cast

from . import _frameworks, _scope, default
from ._client import Client
from ._requests import Measures
from ._spans import Span
from ._stderr import complain
from .propagation import Context, Get, in_wsgi, wsgi_getter


class Middleware:
    """Wraps a WSGI application. Metric names start with ``prefix``: ``http.request``, ``http.response.get.200``."""

    #: Headers of responses, in lower case, and the attributes that they become.
    response_attributes: "tuple[tuple[str, str], ...]" = ()

    def __init__(
        self,
        app: Callable[..., Iterable[bytes]],
        client: Optional[Client] = None,
        prefix: str = "http",
        accept: "Optional[Callable[[Get], Optional[Context]]]" = None,
    ) -> None:
        """``accept`` is a fallback extractor for non-standard trace headers: see :func:`metlog.openstack.signed`."""
        self.app = app
        self._measures = Measures(default if client is None else client, prefix, accept)

    def describe(self, span: Span, environ: "dict[str, Any]") -> None:
        """Override this to add attributes to a sampled request's span just before it ends."""

    def __call__(self, environ: "dict[str, Any]", start_response: Callable[..., Any]) -> Iterable[bytes]:
        """Serves one request."""
        request = _Request(self, environ)

        def start(status: str, headers: Any, exc_info: Any = None) -> Any:
            request.status = _code(status)
            if self.response_attributes and request.span.is_recording:
                given = {str(name).lower(): value for name, value in headers}
                for name, attribute in self.response_attributes:
                    if name in given:
                        request.span.set(attribute, given[name])
            # Some servers treat an explicit None differently from no argument.
            return start_response(status, headers, exc_info) if exc_info else start_response(status, headers)

        body = request.call(self.app, environ, start)
        return _observed(body, request, environ)


class _Request:
    __slots__ = (
        "status",
        "_began",
        "_environ",
        "_findings",
        "_has_ended",
        "_measures",
        "_method",
        "_middleware",
        "inside",
        "span",
    )

    def __init__(self, middleware: Middleware, environ: "dict[str, Any]") -> None:
        self.status: Optional[int] = None
        self._middleware = middleware
        self._environ = environ
        measures = self._measures = middleware._measures
        self._method = environ.get("REQUEST_METHOD", "")
        self._has_ended = False
        self._began = measures.begin()
        #: The application runs in its own context, so spans left open across a yield do not leak into the server.
        self.inside = contextvars.copy_context()
        self.inside.run(_scope.current.set, _scope.REQUEST)
        path = environ.get("PATH_INFO", "")
        if not path.isascii():
            # WSGI has bytes as Latin-1.
            path = path.encode("latin-1", "replace").decode("utf-8", "replace")
        if not in_wsgi(environ):
            self.span: Span = self.inside.run(measures.span, self._method, path, None)
        else:
            names = (name[5:].replace("_", "-").lower() for name in environ if name.startswith("HTTP_UBERCTX_"))
            self.span = self.inside.run(measures.span, self._method, path, wsgi_getter(environ), names)
        if self.span.is_recording:
            self._findings = _frameworks.Findings()
            self.inside.run(_frameworks.current.set, self._findings)

    def call(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Runs application code in the request's context. An exception ends the request."""
        try:
            return self.inside.run(function, *arguments)
        except BaseException as error:
            self.end(None, error)
            raise

    def close(self, close_body: Optional[Callable[[], Any]]) -> None:
        """Ends the request once the server is done with its body."""
        if close_body is not None:
            self.call(close_body)
        self.end(self.status)

    def end(self, status: Optional[int], error: Optional[BaseException] = None) -> None:
        if not self._has_ended:
            self._has_ended = True
            # An unsampled span needs no cleanup: its context is discarded with the request.
            if self.span.is_recording:
                try:
                    self._middleware.describe(self.span, self._environ)
                except Exception as why:  # noqa: BLE001 - never raise into the application
                    complain("cannot collect the attributes of a request", why)
                self.inside.run(self._measures.end_span, self.span, status, error, self._findings)
            self._measures.end(self._began, self._method, status)


def _observed(body: Any, request: _Request, environ: "dict[str, Any]") -> Iterable[bytes]:
    """Returns a body that the server treats like ``body``, and whose end ends the request."""
    if _is_special(body, environ.get("wsgi.file_wrapper")):
        try:
            body.close = functools.partial(request.close, getattr(body, "close", None))
        except AttributeError:
            request.end(request.status)
        return cast("Iterable[bytes]", body)
    if not hasattr(body, "__len__"):
        return _Body(body, request)
    sized = _ListBody(body, request) if isinstance(body, list) else _SizedBody(body, request)
    # Eventlet's first pass only computes Content-Length. It always closes the body.
    sized.ends_request = "eventlet.input" not in environ
    return sized


def _is_special(body: Any, file_wrapper: Any) -> bool:
    """True if the server must get this very object: a file to send, or a bare string, which uWSGI accepts."""
    if isinstance(body, (bytes, str)):
        return True
    if isinstance(file_wrapper, type):
        return isinstance(body, file_wrapper)
    # uWSGI's wrapper is a function that returns the file itself.
    return file_wrapper is not None and hasattr(body, "read")


class _Body:
    """The application's body, whose end ends the request."""

    def __init__(self, body: Any, request: _Request) -> None:
        self._body, self.request = body, request
        #: Whether exhausting the next iterator means that the body has been sent.
        self.ends_request = True
        self._chunks: Optional[Iterator[bytes]] = None

    def __iter__(self) -> Iterator[bytes]:
        return _Chunks(self, self.request.call(self._iterate))

    def _iterate(self) -> Iterator[bytes]:
        return cast("Iterator[bytes]", iter(self._body))

    def __next__(self) -> bytes:
        if self._chunks is None:
            self._chunks = iter(self)
        return next(self._chunks)

    def close(self) -> None:
        """Called by the server when it is done with the body, whatever happened."""
        self.request.close(getattr(self._body, "close", None))


class _SizedBody(_Body):
    """Servers derive Content-Length from a body that has a length. Gevent does so in a second, nested pass."""

    def __len__(self) -> int:
        return len(self._body)

    def __iter__(self) -> Iterator[bytes]:
        chunks = super().__iter__()
        self.ends_request = False
        return chunks


class _ListBody(_SizedBody, list):  # type: ignore[type-arg]
    """Granian sends a list in one piece, and anything else in chunks."""

    def __init__(self, body: "list[bytes]", request: _Request) -> None:
        super().__init__(body, request)
        self.extend(body)

    # An outer middleware may edit the list.
    __len__ = list.__len__

    def _iterate(self) -> Iterator[bytes]:
        return list.__iter__(self)

    def __del__(self) -> None:
        # WebOb reads a list by index, and may then discard it without closing it.
        self.request.end(self.request.status)


class _Chunks:
    """One pass over a body."""

    __slots__ = ("_chunks", "_ends_request", "_request", "close")

    def __init__(self, body: _Body, chunks: Iterator[bytes]) -> None:
        self._chunks, self._request, self._ends_request = chunks, body.request, body.ends_request
        self.close = body.close

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        chunk: bytes = self._request.call(next, self._chunks, _END)
        if chunk is _END:
            if self._ends_request:
                self._request.end(self._request.status)
            raise StopIteration
        return chunk


_END: Any = object()


def _code(status: str) -> int:
    try:
        return int(status[:3])
    except (TypeError, ValueError):
        return 0
