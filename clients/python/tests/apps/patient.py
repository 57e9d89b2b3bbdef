"""Timeout options for tests that expect every message to arrive, and so must outlast the stalls of a busy machine.

``test_timeouts.py`` covers the defaults.
"""

import functools

import metlog

OPTIONS = {f"{name}_timeout_ms": 30_000 for name in ("flush", "exit", "send", "sampling", "dns")}
#: The same for ``metlog.init`` and the facades, in this process and its children.
ENVIRONMENT = {f"METLOG_{key.upper()}": str(value) for key, value in OPTIONS.items()}
Client = functools.partial(metlog.Client, **OPTIONS)
