"""OpenStack support: trace propagation through ``oslo.messaging``, and osprofiler's signed headers.

>>> client = oslo_messaging.get_rpc_client(transport, target, serializer=metlog.openstack.Serializer())

See :mod:`metlog.paste` for the paste filter, and :mod:`metlog.hooks` for library instrumentation.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import sys
import uuid
from typing import Any, Callable, Dict, Iterable, List, Optional, Sequence, Tuple

from . import _spans, propagation
from .hooks._dispatch import isolate_dispatchers
from .propagation import Context, Get

_KEYS = frozenset(("traceparent", "tracestate", "baggage", "uber-trace-id", "b3", "context.span"))
_HEADER_BYTES_MAX = 4_096


def carrying(ctxt: Any, formats: Sequence[str] = ("w3c",)) -> Any:
    """Returns a copy of a request context with the current trace injected. Non-dictionaries pass through."""
    context = _spans.current_context()
    if context is None or not isinstance(ctxt, dict):
        return ctxt
    carried = {key: value for key, value in ctxt.items() if key not in _KEYS}
    propagation.inject(context, carried, formats)
    if "jaeger" in formats:
        # Where services that still have `openstack_opentracing` look for it.
        carried["context.span"] = {}
        propagation.inject(context, carried["context.span"], ("jaeger",))
    return carried


def carried(ctxt: Any) -> Optional[Context]:
    """Extracts the trace from a request context, including ``openstack_opentracing``'s ``context.span``."""
    if not isinstance(ctxt, dict):
        return None
    inner = ctxt.get("context.span")
    texts = [(key, value) for key, value in ctxt.items() if isinstance(key, str) and isinstance(value, str)]
    found = propagation.extract(propagation.getter([pair for pair in texts if _is_ours(pair[0])]))
    if (found is None or not found.is_valid) and isinstance(inner, dict):
        pairs = [(key, value) for key, value in inner.items() if isinstance(key, str) and isinstance(value, str)]
        names = [key for key, _ in pairs]
        return propagation.extract(propagation.getter(pairs), propagation.FORMATS, names)
    return found


def _is_ours(key: str) -> bool:
    return key.lower() in _KEYS or key.lower().startswith("x-b3-")


class Serializer:
    """An ``oslo.messaging`` serializer that wraps ``base`` and propagates traces through RPC and notifications.

    On the receiving side, the trace is current while the endpoint runs. To reset it afterwards, the first
    instance wraps the ``dispatch`` methods of ``oslo.messaging``.
    """

    def __init__(self, base: Any = None, formats: Sequence[str] = ("w3c",)) -> None:
        self._base = base
        self._formats = tuple(formats)
        if "oslo_messaging" in sys.modules:
            isolate_dispatchers()

    def serialize_entity(self, ctxt: Any, entity: Any) -> Any:
        """Serializes an argument or result with the wrapped serializer."""
        return entity if self._base is None else self._base.serialize_entity(ctxt, entity)

    def deserialize_entity(self, ctxt: Any, entity: Any) -> Any:
        """Deserializes an argument or result with the wrapped serializer."""
        return entity if self._base is None else self._base.deserialize_entity(ctxt, entity)

    def serialize_context(self, ctxt: Any) -> Any:
        """Serializes a request context, and injects the current trace."""
        return carrying(ctxt if self._base is None else self._base.serialize_context(ctxt), self._formats)

    def deserialize_context(self, ctxt: Any) -> Any:
        """Removes the trace from a request context and makes it current, unless the message already has a span."""
        context = carried(ctxt)
        held = _spans.current.get()
        # The dispatcher hook may already have started a span for this message or batch.
        if not isinstance(held, _spans.Span) or not (
            context is None or held.kind == "consumer" or held.context.trace_id == context.trace_id
        ):
            _spans.current.set(context)
        if isinstance(ctxt, dict):
            ctxt = {key: value for key, value in ctxt.items() if key not in _KEYS}
        return ctxt if self._base is None else self._base.deserialize_context(ctxt)


# osprofiler.


def signed(keys: Iterable[str]) -> "Callable[[Get], Optional[Context]]":
    """Returns an extractor for ``X-Trace-Info`` headers signed with one of ``keys``. Such requests are always
    sampled."""
    secrets = tuple(key.strip().encode() for key in keys if key.strip())

    def read(get: Get) -> Optional[Context]:
        info, signature = get("x-trace-info"), get("x-trace-hmac")
        if len(info) != 1 or len(signature) != 1 or len(info[0]) > _HEADER_BYTES_MAX or not secrets:
            return None
        packed, given = info[0].encode("latin-1", "replace"), signature[0].strip().encode("latin-1", "replace")
        # osprofiler signs with SHA-256 since 4.5, and with SHA-1 before.
        # Try every key, so that timing reveals nothing.
        signatures = [hmac.new(key, packed, digest) for key in secrets for digest in (hashlib.sha256, hashlib.sha1)]
        fits = [hmac.compare_digest(expected.hexdigest().encode(), given) for expected in signatures]
        return _unpacked(packed) if any(fits) else None

    return read


def _unpacked(packed: bytes) -> Optional[Context]:
    try:
        info = json.loads(base64.urlsafe_b64decode(packed))
        trace_id, span_id = uuid.UUID(str(info["base_id"])).int, uuid.UUID(str(info["parent_id"])).int
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        return None
    context = Context(trace_id, span_id & (1 << 64) - 1, propagation.SAMPLED, is_debug=True)
    return context if context.is_valid else None


#: Request IDs, named as in ``oslo.middleware``'s own tracing.
REQUEST_IDS = ("request_id", "global_request_id")
CONTEXT_IDS = ("request_id", "global_request_id", "project_id", "user_id", "domain_id")


def request_ids(environ: "Dict[str, Any]") -> "List[Tuple[str, str]]":
    """Returns the ``RequestId`` and ``oslo.context`` IDs in a WSGI environment, as span attributes."""
    found = {f"openstack.{key}": environ.get(f"openstack.{key}") for key in REQUEST_IDS}
    context = environ.get("oslo.context")
    if context is not None:
        for key in CONTEXT_IDS:
            value = getattr(context, key, None)
            if value:
                found[f"openstack.{key}"] = value
    return [(key, str(value)) for key, value in found.items() if value]
