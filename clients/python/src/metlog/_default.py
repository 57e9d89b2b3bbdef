"""The process-wide client, how tests capture it, and how its configuration reaches workers that are not forked.

``multiprocessing`` copies the dictionary ``_config`` of the current process into each new ``Process``, which ``spawn``
and ``forkserver`` then pickle. An item in it that configures the client when it is unpickled thus reaches every worker,
and theirs in turn. Unlike the environment, that pipe shows the signing key to no other program.
"""

from __future__ import annotations

import contextlib
from typing import Any, Dict, Iterator, Mapping, Optional, Tuple

from . import _client, _config, _switch
from ._client import Client
from ._outlet import Captured


class _DefaultClient(Client):
    """The process-wide client, whose ``statsd`` option also applies to the facades and to other clients."""

    def configure(self, config: Mapping[str, Any]) -> None:
        super().configure(_switch.following(config))
        _switch.turn(_switch.INIT, _config.truth("statsd", config["statsd"]) if "statsd" in config else None)

        # Imported here, because the application may do so only when it starts its first worker.
        with contextlib.suppress(AttributeError, ImportError):  # a Python without workers
            from multiprocessing import current_process

            vars(current_process())["_config"]["metlog"] = _Inherited()


#: The process-wide client behind the package's functions.
default: Client = _DefaultClient()


@contextlib.contextmanager
def capture() -> Iterator[Captured]:
    """For tests: ``with metlog.capture() as sent:`` collects what all clients and threads of this process send in the
    block, and sends nothing. Read ``sent.messages()`` and ``sent.statsd_lines()``, in the block or after it.

    It works with or without ``init``, also with one in the block. The earlier configuration returns at the end."""
    sent = Captured()
    sent._flush = _client._flush_all
    configured, statsd = default._configured, _switch.sources().get(_switch.INIT)
    _client.captures.append(sent)
    try:
        default._apply(configured)
        _client.redirect_others(default)
        yield sent
    finally:
        _client.captures.remove(sent)
        _switch.turn(_switch.INIT, statsd)
        default._apply(configured)
        _client.redirect_others(default)
        sent._flush = None


class _Inherited:
    """Is pickled as the configuration that the process has when it starts a worker."""

    def __reduce__(self) -> Tuple[Any, ...]:
        return _inherit, (default._settings, _switch.sources())


def _inherit(settings: Optional[_config.Settings], sources: Dict[str, bool]) -> _Inherited:
    """Runs in a worker, after it has imported the main module. If that has called ``init``, its configuration stays."""
    if default._settings is None:
        for source, on in sources.items():
            _switch.turn(source, on)
        if settings is not None:
            default._apply(settings)
    return _Inherited()
