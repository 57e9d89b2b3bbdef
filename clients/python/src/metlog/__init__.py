"""Fire-and-forget messages, metrics and traces, with every loss counted.

>>> import metlog
>>> metlog.init(logger="sync")
>>> metlog.send(("browserid", "login"), "user 25")
<Outcome.QUEUED: 'queued'>

Call ``init`` once, then use these functions from anywhere. They never wait for the network, never raise, and do
nothing until ``init`` is called.
"""

from __future__ import annotations

import os
from typing import Any, Mapping, Optional

from . import _config
from ._client import Client
from ._config import ConfigError, from_environment, from_ini, from_toml
from ._decode import Message
from ._default import capture, default
from ._outcome import Outcome, Stats
from ._outlet import Captured, Destination
from ._scope import bind, scope
from ._spans import Span, current_context
from ._timer import Timer
from .propagation import Context

__version__ = "0.2.0"
__all__ = [
    "Captured", "Client", "ConfigError", "Context", "Destination", "Message", "Outcome", "Span", "Stats", "Timer",
    "bind", "capture", "close", "count", "current_context", "decr", "default", "flush", "gauge", "gauge_delta",
    "histogram", "incr", "init", "message", "scope", "send", "set", "span", "stats", "timer", "timing",
]  # fmt: skip


def init(
    config: "Optional[Mapping[str, Any] | str | os.PathLike[str]]" = None, *, section: str = "metlog", **keywords: Any
) -> Client:
    """Configures and returns the process-wide client. Workers of ``multiprocessing`` inherit the configuration.

    ``config`` is a mapping, or the path of a ``.toml``, ``.ini`` or ``.cfg`` file. Environment variables such as
    ``METLOG_LOGGER`` override it, and keywords override both. The options::

        host = "127.0.0.1"                    # the listener, for messages and statsd values
        destinations = ["<host>:5565"]        # each message goes to all of them; also "unix:/path" and "stderr"
        statsd = True                         # False: no statsd is sent, nor by facades and other clients
        statsd_destination = "<host>:8125"    # without `host`, on the host of the first destination
        statsd_prefix = ""                    # "sync": each statsd name becomes `sync.<name>`
        logger = ""                           # the name of the service or component
        service_version = ""                  # sent with each message and span; a new one is a deploy
        fields = {}                           # of each message; those of file, variable and keyword are merged
        severity = 6                          # the default severity of messages
        type = "metlog"                       # the default type of messages
        hostname = …                          # defaults to the system's hostname
        datagram_bytes = None                 # a hard limit; None: batches of 1432, a long message up to 65507
        statsd_datagram_bytes = 1432
        queue_messages = 10000                # at this many, callers help to send, or else drop and count
        key_id, key = …                       # datagrams of messages are signed
        disabled_timers = []                  # names, or ["*"]
        filters = {}                          # severity_max, type_blacklist, type_whitelist, type_severity_max
        sampling = 1.0                        # the fraction of new traces to sample
        thread = "native"                     # "none": the calling thread sends, when a datagram is full
        flush_timeout_ms = 1000               # how long `flush` and `close` wait
        exit_timeout_ms = 250                 # how long an exiting process waits
        send_timeout_ms = 20                  # how long the sender waits for a full socket
        sampling_timeout_ms = 2000            # how long a sampling server may take to respond
        dns_timeout_ms = 1000                 # how long messages stay queued for the first DNS lookup

    Raises:
        ConfigError: if an option is invalid. The old configuration stays in effect.
        OSError: if the file cannot be read.
    """
    given: "dict[str, Any]" = {}
    if isinstance(config, Mapping):
        given.update(config)
    elif config is not None:
        path = os.fspath(config)
        read = from_ini if path.lower().endswith((".ini", ".cfg")) else from_toml
        given.update(read(path, section))
    environment = from_environment()
    if "filters" in environment and isinstance(given.get("filters"), Mapping):
        environment["filters"] = {**given["filters"], **environment["filters"]}
    fields = [_config.fields(source.get("fields")) for source in (given, environment, keywords)]
    given.update(environment)
    given.update(keywords)
    given["fields"] = {key: value for source in fields for key, value in source.items()}
    default.configure(given)
    return default


send = default.send
message = default.message
incr = default.incr
decr = default.decr
count = default.count
gauge = default.gauge
gauge_delta = default.gauge_delta
histogram = default.histogram
timing = default.timing
set = default.set  # noqa: A001 - statsd's word
timer = default.timer
span = default.span
flush = default.flush
close = default.close
stats = default.stats
