"""The process-wide effect of ``statsd = false``.

The setting can come from ``METLOG_STATSD``, ``metlog.init``, a metlog-py configuration or a paste section, before or
after a client is created. If any of them says false, statsd is off. Only ``metlog.init`` can override the variable.
"""

from __future__ import annotations

import os
import weakref
from typing import Any, Dict, Mapping, Optional

from ._config import FALSE_WORDS, truth

#: The source that stands for the ``statsd`` option of the default client.
INIT = "init"

_settings: Dict[str, bool] = {}
_pipes: "weakref.WeakSet[Any]" = weakref.WeakSet()


def is_on() -> bool:
    """Returns False if statsd is turned off for this process."""
    if INIT not in _settings and os.environ.get("METLOG_STATSD", "").strip().lower() in FALSE_WORDS:
        return False
    return False not in _settings.values()


def turn(source: str, on: Optional[bool]) -> None:
    """Records the setting of one source, or with ``None`` that it has none, and applies the result."""
    if on is None:
        _settings.pop(source, None)
    else:
        _settings[source] = on
    for pipe in list(_pipes):
        pipe.allow_statsd(is_on())


def sources() -> Dict[str, bool]:
    """Returns the setting of each source that has one."""
    return dict(_settings)


def follow(pipe: Any) -> None:
    """From now on, the pipe takes statsd values only while the switch is on."""
    _pipes.add(pipe)
    pipe.allow_statsd(is_on())


def following(config: Mapping[str, Any]) -> Dict[str, Any]:
    """Returns the configuration without ``statsd = true``, which would exempt its client from the switch.

    Raises:
        ConfigError: if ``statsd`` is neither true nor false.
    """
    return {key: value for key, value in config.items() if key != "statsd" or not truth(key, value)}
