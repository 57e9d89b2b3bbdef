"""Converts callers' payloads, fields and attributes into the values that are sent."""

from __future__ import annotations

import math
from collections.abc import Mapping
from itertools import islice
from typing import Any, Callable, Dict, Iterator, List, Optional, Tuple

#: Containers nested deeper than this are converted with ``str``.
DEPTH_MAX = 16
#: No frame holds more nested items than this, so traversal stops here.
ITEMS_MAX = 32_768
#: Stands in for a container that contains itself.
CYCLE = "<cycle>"
#: The field of an exception's traceback.
STACK = "exception.stacktrace"
_SCALARS = frozenset((str, int, float, bool, bytes, type(None)))


#: Set by :func:`prepare`.
_format_exception: Optional[Callable[..., List[str]]] = None
_encode_json: Callable[[Any], str] = repr


def prepare() -> None:
    """Imports what calls may need. A call cannot do that: in a signal handler, during interpreter shutdown or without
    a free file descriptor, an import may fail."""
    global _encode_json, _format_exception
    import tokenize  # noqa: F401 - from Python 3.13 on, `traceback` would import it for its first line of source
    from json import JSONEncoder
    from traceback import format_exception

    _encode_json = JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_for_json).encode
    _format_exception = format_exception


def as_text(value: Any) -> str:
    """Converts a value to a string: ``true``, ``false`` and ``null`` as in JSON, bytes as UTF-8, an instance
    without a text of its own by its attributes, and anything else by ``str``. If that raises, returns the type's
    name."""
    if type(value) is str:
        return value
    if value is None:
        return "null"
    if value is True:
        return "true"
    if value is False:
        return "false"
    if type(value) is float:
        return decimal(value) if math.isfinite(value) else "NaN" if math.isnan(value) else str(value)
    try:
        if isinstance(value, (bytes, bytearray, memoryview)):
            return bytes(value).decode("utf-8", "replace")
        attributes = _attributes(value)
        if attributes:
            return f"{type(value).__name__}({', '.join(f'{name}={item!r}' for name, item in attributes.items())})"
        # A subclass of str equals its plain value as a cache key, so it must encode as that value too.
        return str.__str__(value if issubclass(type(value), str) else str(value))
    except Exception:  # noqa: BLE001 - whatever a caller's __str__ raises is not the application's problem
        return "<" + type(value).__name__ + ">"


def payload_text(value: Any) -> str:
    """Like :func:`as_text`, but a collection becomes JSON."""
    if type(value) in _SCALARS:
        return as_text(value)
    try:
        if not isinstance(value, (dict, list, tuple, set, frozenset, Mapping)):
            return as_text(value)
        try:
            return _encode_json(value)
        except (RecursionError, TypeError, ValueError):  # a cycle, a NaN, or a key that JSON does not allow
            return _encode_json(_finite(snapshot(value)))
    except Exception:  # noqa: BLE001 - it cannot be read, so it is sent as text
        return as_text(value)


def _for_json(value: Any) -> Any:
    """Stands in for a value of a type that JSON lacks."""
    contents = _container(value)
    return as_text(value) if contents is None else contents


def _finite(value: Any) -> Any:
    """Replaces NaN and the infinities in a snapshot by null, as JavaScript does in JSON."""
    if isinstance(value, list):
        return [_finite(item) for item in value]
    if isinstance(value, dict):
        return {key: _finite(item) for key, item in value.items()}
    return None if isinstance(value, float) and not math.isfinite(value) else value


def _attributes(value: Any) -> Optional[Dict[str, Any]]:
    """The public attributes of an instance whose ``str`` would only give its address."""
    kind: Any = type(value)
    if kind.__str__ is not object.__str__ or kind.__repr__ is not object.__repr__:
        return None
    names = list(getattr(value, "__dict__", ()))
    for base in kind.__mro__:
        slots = vars(base).get("__slots__", ())
        names += [slots] if isinstance(slots, str) else slots
    return {name: getattr(value, name) for name in names if not name.startswith("_") and hasattr(value, name)}


def _container(value: Any) -> "Optional[List[Any] | Dict[Any, Any]]":
    """The contents of a collection or instance, as a list or a dict. ``None`` if it has none, or they raise."""
    try:
        if isinstance(value, (list, tuple)):
            return list(islice(value, ITEMS_MAX))
        if isinstance(value, (set, frozenset)):
            # The order of a set differs between processes.
            return sorted(islice(value, ITEMS_MAX), key=as_text)
        if isinstance(value, Mapping):
            return dict(islice(value.items(), ITEMS_MAX))
        return _attributes(value) or None
    except Exception:  # noqa: BLE001 - the value is then sent as text
        return None


def _stack(error: BaseException, frames: Any) -> str:
    """An exception's traceback, with those of its causes, and without local variables."""
    if _format_exception is None:
        return ""  # no client was configured, so nothing is sent
    return "".join(_format_exception(type(error), error, frames or error.__traceback__)).rstrip("\n")


def exception_fields(error: BaseException, frames: Any = None) -> Dict[str, str]:
    """The fields that describe an exception, under OpenTelemetry's names. ``frames`` replaces its own traceback."""
    return {"exception.type": type(error).__name__, "exception.message": as_text(error), STACK: _stack(error, frames)}


#: Formatters of the field values that need no flattening.
SCALAR_TEXT = dict.fromkeys(_SCALARS, as_text)


def decimal(value: float) -> str:
    """A finite number without an exponent."""
    text = repr(value)
    if text.endswith(".0"):
        return text[:-2]
    if "e" not in text:
        return text
    mantissa, _, exponent = text.lstrip("-").partition("e")
    sign = "-" if value < 0 else ""
    digits = mantissa.replace(".", "")
    # ``repr`` uses an exponent only if the point lies outside of the digits.
    point = int(exponent) + 1
    return sign + digits.ljust(point, "0") if point > 0 else f"{sign}0.{'0' * -point}{digits}"


def flat(fields: Mapping[Any, Any]) -> "List[Tuple[str, str]]":
    """Flattens a message's fields: nested mappings become dotted keys, and list items ``key[0]``. ``None`` gives no
    field."""
    out = []
    # Once it is spent, each further field still gets one item, so that a shortened record can keep it.
    budget = ITEMS_MAX
    for key, value in islice(fields.items(), ITEMS_MAX):
        if value is None:
            continue
        if type(value) in _SCALARS:
            out.append((key if type(key) is str else as_text(key), value if type(value) is str else as_text(value)))
        else:
            items = list(islice(_flat(as_text(key), value, (id(fields),)), budget))
            out += [(name, text) for name, text in items if text is not None]
            budget = max(budget - len(items), 1)
    return out


def _flat(key: str, value: Any, ancestors: Tuple[int, ...]) -> Iterator[Tuple[str, Optional[str]]]:
    """Yields ``None`` too, so that it counts towards the limit on the traversal."""
    if id(value) in ancestors:
        yield key, CYCLE
        return
    contents = None if type(value) in _SCALARS or len(ancestors) > DEPTH_MAX else _container(value)
    if contents is None:
        yield key, None if value is None else as_text(value)
        if isinstance(value, BaseException) and (value.__traceback__ or value.__cause__):
            yield key + ".stacktrace", _stack(value, None)
    elif not contents:
        yield key, "{}" if isinstance(contents, dict) else "[]"
    elif isinstance(contents, dict):
        for inner, item in contents.items():
            yield from _flat(key + "." + as_text(inner), item, (*ancestors, id(value)))
    else:
        for at, item in enumerate(contents):
            yield from _flat(f"{key}[{at}]", item, (*ancestors, id(value)))


def snapshot(value: Any) -> Any:
    """Copies a span attribute into built-in types, so that the sender thread never touches the application's objects.

    Raises:
        ValueError: if it has more than :data:`ITEMS_MAX` nested items.
    """
    return value if type(value) in _SCALARS else _copy(value, (), iter(range(ITEMS_MAX)))


def _copy(value: Any, ancestors: Tuple[int, ...], budget: Iterator[int]) -> Any:
    if next(budget, None) is None:
        raise ValueError("too many nested items")
    if type(value) in _SCALARS:
        return value
    if id(value) in ancestors:
        return CYCLE
    if len(ancestors) < DEPTH_MAX:
        ancestors = (*ancestors, id(value))
        contents = _container(value)
        if isinstance(contents, list):
            return [_copy(item, ancestors, budget) for item in contents]
        if contents is not None:
            return {as_text(key): _copy(item, ancestors, budget) for key, item in contents.items()}
    return bytes(value) if isinstance(value, (bytes, bytearray)) else as_text(value)
