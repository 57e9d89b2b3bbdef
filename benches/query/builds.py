"""Starts the build that a benchmark measures, and the one that takes turns with it."""

import argparse
import contextlib
from typing import NamedTuple

from metlog_process import Metlog, free_port, running


class Build(NamedTuple):
    """A running build of metlog, and the port of its HTTP intake."""

    metlog: Metlog
    port: int


def start_builds(
    stack: contextlib.ExitStack, options: argparse.Namespace, roll: str, parquet: str = "", extra: str = ""
) -> dict[str, Build]:
    """Starts `options.binary`, and `options.against` if it is given. Neither merges by itself, so that merging can be
    measured apart."""
    extra = f'[warehouse]\ncompactor = "none"\n{extra}'

    def start(binary: str) -> Build:
        port = free_port()
        server = running(binary, roll=roll, listener=f'http = "127.0.0.1:{port}"\n', parquet=parquet, extra=extra)
        return Build(stack.enter_context(server), port)

    binaries = {"metlog": options.binary, "the other build": options.against}
    return {name: start(binary) for name, binary in binaries.items() if binary}
