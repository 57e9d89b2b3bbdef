"""Fixtures of the system tests: the binary under test, running instances of it, and installed tools."""

import os
from pathlib import Path

import pytest
from metlog_process import Metlog, all_stored, balanced
from s3_server import run_seaweedfs
from shifted_clock import Clock


def path_from(variable):
    if variable not in os.environ:
        pytest.fail(f"{variable} is not set: run `cargo xtask pytest`", pytrace=False)
    return Path(os.environ[variable])


@pytest.fixture(scope="session")
def binary():
    return str(path_from("METLOG_BINARY"))


@pytest.fixture(scope="session")
def agent_binary(binary):
    return str(Path(binary).with_name("metlog-agent"))


@pytest.fixture(scope="session")
def node_modules():
    """Returns the directory of the packages that `environments/node/NAME/package.json` lists."""
    return lambda name: path_from("METLOG_CACHE") / "node" / name / "node_modules"


@pytest.fixture(scope="session")
def jars():
    """Returns the directory of the jars that `environments/java/NAME/pom.xml` lists."""
    return lambda name: path_from("METLOG_CACHE") / "java" / name


@pytest.fixture(scope="session")
def conda_program():
    """Returns the path of a program that the stage installed from conda-forge."""
    return lambda package, program: path_from("METLOG_CACHE") / "conda" / package / "bin" / program


@pytest.fixture
def seaweedfs(conda_program, tmp_path):
    """The endpoint of an S3 server."""
    with run_seaweedfs(conda_program("seaweedfs", "weed"), tmp_path) as endpoint:
        yield endpoint


@pytest.fixture
def clock(tmp_path_factory):
    """A wall clock that the test sets. Start metlog with `environment=clock.environment`."""
    return Clock(tmp_path_factory.mktemp("clock"))


@pytest.fixture
def start_metlog(binary, tmp_path_factory):
    """Starts `metlog up` on its own ports and in its own directory, with the options of `Metlog`.

    An instance that still runs when the test ends must store everything that it accepted: a ledger also balances when
    good data is set aside. A test that expects some passes `sets_aside=True`, and one that sets `roll` decides itself
    when rows are stored.
    """
    started = []

    def start(*, sets_aside=False, **options):
        metlog = Metlog(binary, tmp_path_factory.mktemp("metlog"), **options)
        started.append((metlog, sets_aside, "roll" in options))
        return metlog

    yield start
    try:
        for metlog, sets_aside, has_own_roll in started:
            if metlog.process.poll() is None:
                ledger = metlog.ledger()
                balanced(ledger)
                assert sets_aside or ledger["set_aside"] == 0, metlog.log()
                if not sets_aside and not has_own_roll:
                    all_stored(metlog)
    finally:
        for metlog, *_ in started:
            metlog.kill()
