"""The memory and CPU time of a process together with its descendants, and the CPU time of `metlog compact`."""

import contextlib
import os
import subprocess
import time
from pathlib import Path

from attack import family, status_kib
from metlog_process import Metlog


def mebibytes(pid: int) -> float:
    """The proportional set size. It is too low while unrelated processes run the same file and share its pages."""
    return float(sum(status_kib(member, "Pss:", "smaps_rollup") for member in family(pid))) / 1024


def private_mebibytes(pid: int) -> float:
    """The proportional set size without the clean pages of files, such as code, which the kernel can take back."""
    kinds = ("Pss_Anon:", "Pss_Shmem:")
    return float(sum(status_kib(member, kind, "smaps_rollup") for member in family(pid) for kind in kinds)) / 1024


def cpu_seconds(pid: int) -> float:
    """Of the living processes, and of the children that they have waited for."""
    seconds = 0.0
    for member in family(pid):
        with contextlib.suppress(OSError):
            # This is `clock_getcpuclockid`, which Python lacks. Ticks are too coarse for an idle process.
            seconds += time.clock_gettime(~member << 3 | 2)
            ticks = Path(f"/proc/{member}/stat").read_text().rsplit(")", 1)[1].split()[13:15]
            seconds += sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
    return seconds


def compact(metlog: Metlog) -> float:
    """Runs a complete pass over a server's warehouse, and returns its CPU seconds."""
    before = sum(os.times()[2:4])
    subprocess.run([metlog.binary, "compact", "--config", metlog.config], check=True, capture_output=True)
    return sum(os.times()[2:4]) - before
