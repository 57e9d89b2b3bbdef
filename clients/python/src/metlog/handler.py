"""A handler for the standard library's ``logging``: each record becomes a message.

>>> import logging, metlog.handler
>>> logging.getLogger().addHandler(metlog.handler.Handler())

The logger's name becomes the message's logger, the level its severity, and ``extra`` its fields. The client's own
logger becomes the field ``service.name``. A record that exceeds a datagram is shortened, and marked with the field
``metlog.truncated``. The README shows structlog and loguru.
"""

from __future__ import annotations

import logging
import sys
import threading
from typing import Any, Dict, Optional

from . import _records, _severity, _values, default
from ._client import Client
from ._stderr import complain

#: Attributes that every record has; all others were passed as ``extra``.
_OWN = frozenset(vars(logging.LogRecord("", 0, "", 0, "", (), None))) | {"message", "asctime", "taskName"}
#: What structlog's ``wrap_for_formatter`` adds to a record, whose ``msg`` is then the event's dictionary.
_OF_STRUCTLOG = ("_logger", "_name")


def severity_of(level: int) -> int:
    """Maps a ``logging`` level to an RFC 5424 severity."""
    return _severity.of_level(level)


def _structlog_event(record: logging.LogRecord) -> Optional[Dict[str, Any]]:
    if isinstance(record.msg, dict) and all(hasattr(record, name) for name in _OF_STRUCTLOG):
        return record.msg
    return None


def _exception_fields(given: Any) -> Dict[str, str]:
    """Describes an ``exc_info``: an exception, a triple, or true for the exception that is being handled."""
    if given is True:
        given = sys.exc_info()
    if isinstance(given, BaseException):
        return _values.exception_fields(given)
    if isinstance(given, tuple) and len(given) == 3 and isinstance(given[1], BaseException):
        # The triple's traceback may be another than the exception's own.
        return _values.exception_fields(given[1], given[2])
    return {}


class _NoLock:
    """A no-op lock: some versions of ``logging`` do not accept ``None``."""

    def __enter__(self) -> None:
        return None

    def __exit__(self, *_: object) -> None:
        return None

    def acquire(self) -> None:
        """Nothing is locked."""

    def release(self) -> None:
        """Nothing was locked."""

    def _at_fork_reinit(self) -> None:
        """Nothing is held."""


class Handler(logging.Handler):
    """Sends records as messages, of type ``log`` unless another one is given.

    It takes no lock, never raises, and ignores records that are logged while it handles another.
    """

    def __init__(self, client: Optional[Client] = None, type: str = "log", level: int = logging.NOTSET) -> None:  # noqa: A002
        super().__init__(level)
        self._client = default if client is None else client
        self._type = type
        self._inside = threading.local()

    def createLock(self) -> None:  # noqa: N802 - the name is the base class's
        """Installs a no-op lock, because a real one could be held across a fork."""
        self.lock = _NoLock()  # type: ignore[assignment]

    def emit(self, record: logging.LogRecord) -> None:
        """Sends one record."""
        if getattr(self._inside, "is_emitting", False):
            return
        self._inside.is_emitting = True
        try:
            _records.send(
                self._client,
                self._text(record),
                self._fields(record),
                type_name=self._type,
                logger=record.name,
                severity=None if record.levelno is None else severity_of(record.levelno),
                timestamp=record.created,
            )
        except Exception as why:  # noqa: BLE001 - never raise into the application
            complain("cannot send a log record", why)
        finally:
            self._inside.is_emitting = False

    def _text(self, record: logging.LogRecord) -> str:
        try:
            if self.formatter is not None:
                return self.format(record)
            event = _structlog_event(record)
            if event is not None:
                return _values.payload_text(event.get("event", ""))
            if isinstance(record.msg, (dict, list)) and not record.args:
                return _values.payload_text(record.msg)
            return record.getMessage()
        except Exception:  # noqa: BLE001 - arguments that do not fit the text
            return _values.as_text(record.msg)

    def _fields(self, record: logging.LogRecord) -> Dict[str, Any]:
        fields: Dict[str, Any] = {"level": record.levelname, "source": f"{record.pathname}:{record.lineno}"}
        extra = {key: value for key, value in vars(record).items() if key not in _OWN}
        exc_info: Any = record.exc_info
        event = _structlog_event(record)
        if event is not None:
            extra = {key: value for key, value in {**extra, **event}.items() if key not in (*_OF_STRUCTLOG, "event")}
            exc_info = extra.pop("exc_info", exc_info)
        if not exc_info and isinstance(record.msg, BaseException):
            exc_info = record.msg
        if exc_info:
            fields.update(_exception_fields(exc_info))
        elif record.exc_text:
            # A record from another process has only the text.
            fields[_values.STACK] = record.exc_text
        if record.stack_info:
            fields["code.stacktrace"] = record.stack_info
        settings = self._client._settings
        if settings is not None and settings.logger not in ("", record.name):
            fields[_records.SERVICE] = settings.logger
        return {**fields, **extra}
