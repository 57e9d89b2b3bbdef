"""What only a web framework knows about a request: its route's template, and an exception that it turned into a 500.

Flask and Django pass neither on to a middleware, so a few of their methods are wrapped, once. The wrappers do nothing
outside a request. Starlette and FastAPI leave the route in the ASGI scope, but keep an exception that has a handler.
"""

from __future__ import annotations

import functools
import sys
from contextvars import ContextVar
from typing import Any, Callable, Mapping, Optional

from ._stderr import complain


class Findings:
    """Mutable, so that it also arrives from the threads and tasks that get a copy of the request's context."""

    __slots__ = ("error", "route")

    def __init__(self) -> None:
        self.route: Optional[str] = None
        self.error: Optional[BaseException] = None


#: Those of the request that is being served.
current: "ContextVar[Optional[Findings]]" = ContextVar("metlog.findings", default=None)


def watch() -> None:
    """Wraps the frameworks that have been imported."""
    flask = getattr(sys.modules.get("flask"), "Flask", None)
    _wrap(flask, "preprocess_request", _flask_route)
    _wrap(flask, "handle_user_exception", _exception)
    _wrap(flask, "handle_exception", _exception)
    _wrap(getattr(sys.modules.get("django.core.handlers.base"), "BaseHandler", None), "resolve_request", _django_route)
    _wrap(sys.modules.get("django.core.handlers.exception"), "handle_uncaught_exception", _exception)
    _wrap(sys.modules.get("starlette._exception_handler"), "_lookup_exception_handler", _exception)


def _wrap(owner: Any, name: str, note: Callable[[Findings, Any], None]) -> None:
    """Makes a function call ``note`` afterwards, with its result, or with ``None`` if it raised."""
    original = getattr(owner, name, None)
    if original is None or hasattr(original, "metlog_note"):
        return

    @functools.wraps(original)
    def noting(*args: Any, **kwargs: Any) -> Any:
        result = None
        try:
            result = original(*args, **kwargs)
            return result
        finally:
            findings = current.get()
            if findings is not None:
                try:
                    note(findings, result)
                except Exception as why:  # noqa: BLE001 - never raise into the application
                    complain("cannot read the route of a request", why)

    noting.__dict__["metlog_note"] = note
    setattr(owner, name, noting)


def _exception(findings: Findings, _: Any) -> None:
    findings.error = sys.exc_info()[1]


def _flask_route(findings: Findings, _: Any) -> None:
    findings.route = getattr(sys.modules["flask"].request.url_rule, "rule", None)


def _django_route(findings: Findings, match: Any) -> None:
    if match is not None:
        findings.route = "/" + match.route.lstrip("^").rstrip("$")


def starlette_route(scope: Mapping[str, Any], root_path: str) -> Optional[str]:
    """Returns the template of the route that served a request, whose scope had ``root_path`` when it arrived."""
    route = scope.get("route")
    # Only this has the prefixes of FastAPI's included routers.
    included = scope.get("fastapi", {}).get("effective_route_context")
    is_included = getattr(included, "original_route", None) is route
    template = (is_included and getattr(included, "path", None)) or getattr(route, "path", None)
    if not isinstance(template, str):
        return None
    if hasattr(route, "routes"):
        template = "/{path}"  # a mounted application without routes of its own
    # Each mount appends what it matched to the root path, with the values of its parameters.
    parameters = scope.get("path_params", {}).items()
    names = {str(value): f"{{{name}}}" for name, value in parameters if f"{{{name}}}" not in template}
    mounts = scope.get("root_path", "")[len(root_path) :].split("/")
    return "/".join(names.get(part, part) for part in mounts) + template
