"""Delivers the calls of workers that end without running ``atexit``: ``multiprocessing``'s, Celery's and RQ's.

Leaving a ``with Pool()`` block even kills its workers, with SIGTERM. A handler for that signal is no remedy: Python
runs handlers only between bytecodes, so a worker inside a long C call could no longer be terminated. Instead, a worker
flushes before it sends a result, so its parent never sees the result of a task whose calls are still queued.
"""

from __future__ import annotations

import contextlib
import functools
import os
import signal
import sys
import threading
from typing import Any, Callable

#: The modules that have a finalizer, each with the process that registered it.
_finalized: "set[tuple[str, int]]" = set()
_wraps_exit = False


def watch(flush: Callable[[], None], close: Callable[[], None]) -> None:
    """Has a worker call ``flush`` before it writes to another process, and ``close`` when it ends. Idempotent."""
    for name in ("multiprocessing.util", "billiard.util"):
        util = sys.modules.get(name)
        if util is not None and (name, os.getpid()) not in _finalized:
            _finalized.add((name, os.getpid()))
            _install(util, flush, close)
            # A forked worker discards its finalizers when it starts, possibly after importing the application.
            util.register_after_fork(util, lambda util: _install(util, flush, close))


def flush_before_os_exit(flush: Callable[[], None]) -> None:
    """Wraps ``os._exit``, the usual end of a forked child. Idempotent.

    Every process does this, because one that imports the client only after its fork cannot tell that it is a child.
    """
    global _wraps_exit
    if _wraps_exit:
        return
    _wraps_exit = True
    original = os._exit

    @functools.wraps(original)
    def flush_and_exit(status: int) -> None:
        try:
            flush()
        finally:
            original(status)

    # pickle finds a function by its module and name.
    flush_and_exit.__module__ = "os"
    vars(os)["_exit"] = flush_and_exit


def may_be_terminated() -> bool:
    """True in a ``multiprocessing`` worker that ``terminate()`` would kill on the spot."""
    return _is_worker() and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL


def _is_worker() -> bool:
    process = sys.modules.get("multiprocessing.process")
    if process is None:
        return False
    # A worker has no parent yet while it imports the main module.
    return process.parent_process() is not None or getattr(process.current_process(), "_inheriting", False)


def _install(util: Any, flush: Callable[[], None], close: Callable[[], None]) -> None:
    util.Finalize(None, _finish, (close,), exitpriority=-100)
    if _is_worker():
        from multiprocessing import connection

        # Not ``send`` and ``send_bytes``, which both call this: a queue binds those before a forked worker gets here.
        for name in ("Connection", "PipeConnection"):
            pipe: Any = getattr(connection, name, None)
            send = getattr(pipe, "_send_bytes", None)
            # This process or an ancestor may have wrapped it.
            if send is not None and not hasattr(send, "metlog_flushes"):
                pipe._send_bytes = _after(flush, send)


def _after(flush: Callable[[], None], send: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(send)
    def flush_and_send(*arguments: Any, **keywords: Any) -> None:
        with contextlib.suppress(RuntimeError):  # another thread created a client meanwhile
            flush()
        send(*arguments, **keywords)

    vars(flush_and_send)["metlog_flushes"] = True
    return flush_and_send


def _finish(close: Callable[[], None]) -> None:
    try:
        if _is_worker():
            # The worker would join its threads next, and they may still make calls.
            getattr(threading, "_shutdown", lambda: None)()
    finally:
        close()
