"""Setup for all tests."""

import pathlib
import sys

import apps.patient  # noqa: F401

# For `metlog_process`.
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3] / "tests" / "support"))
