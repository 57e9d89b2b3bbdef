"""Tests everything in docker/ without a Docker engine. `cargo xtask deploy` installs the tools into CACHE and runs this.

Usage: deploy BINARY CACHE [CHECK…]
"""
import os, sys

sys.path.append(os.path.dirname(sys.path[0]))
ONLY_RENDERS = sys.argv[3:] and set(sys.argv[3:]) <= {"chart", "values", "settings"}
if os.geteuid() != 0 and not ONLY_RENDERS:
    sys.exit("these tests create containers and network namespaces: run them as root")

from archives import archives
from chart import chart
from chart_values import settings, values
from cluster import cluster
from compose import compose, pipeline
from image import image, lint
from metlog_process import run
from packages import deb, wheel

CHECKS = {check.__name__: check for check in (lint, chart, values, settings, image, archives, wheel, deb, pipeline, compose, cluster)}
run([CHECKS[name] for name in sys.argv[3:] or CHECKS], sys.argv[1])
