"""Setup for all tests."""

import os
import pathlib
import sys

import pytest
from apps import patient
from inbox import Inbox

os.environ.update(patient.ENVIRONMENT)

# For `metlog_process`.
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3] / "tests" / "support"))


@pytest.fixture
def inbox():
    with Inbox() as opened:
        yield opened
