"""Fixtures of the system tests: the binary under test, running instances of it, their clock, and installed tools."""

import os
from pathlib import Path

import pytest
from clock import following
from metlog_process import Metlog, all_stored, balanced
from s3_server import run_seaweedfs
from shifted_clock import Clock, build_library

# The names of a file's fixtures that outlast a test.
MODULE_FIXTURES = pytest.StashKey[set[str]]()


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
def seaweedfs(conda_program, tmp_path, followed_clock):
    """The endpoint of an S3 server."""
    assert not followed_clock, "SeaweedFS checks signatures by the real clock: mark the test `real_clock`"
    with run_seaweedfs(conda_program("seaweedfs", "weed"), tmp_path) as endpoint:
        yield endpoint


@pytest.fixture(scope="session")
def new_clock(tmp_path_factory):
    """Returns a clock at 12:20 UTC for a test or a file, or `None` if that is marked `real_clock`."""
    library = build_library(tmp_path_factory.mktemp("library"))

    def new(node, shifts_files=True):
        if marker := node.get_closest_marker("real_clock"):
            assert marker.kwargs.get("reason"), "the mark `real_clock` needs a `reason`"
            return None
        return Clock(tmp_path_factory.mktemp("clock"), library, shifts_files)

    return new


def pytest_fixture_setup(fixturedef, request):
    if fixturedef.scope == "module" and fixturedef.argname != "module_clock":
        request.node.stash.setdefault(MODULE_FIXTURES, set()).add(fixturedef.argname)


@pytest.fixture(scope="module", autouse=True)
def module_clock(request, new_clock):
    """The clock of a file's fixtures that outlast a test, and of the tests that use them."""
    shifted = new_clock(request.node)
    with following(shifted):
        yield shifted


@pytest.fixture(autouse=True)
def followed_clock(request, new_clock, module_clock):
    """The clock that the module `clock` reads during this test, and that every program which it starts follows."""
    shifted = new_clock(request.node, shifts_files="clock" not in request.fixturenames)
    module_fixtures = request.node.getparent(pytest.Module).stash.get(MODULE_FIXTURES, set())
    if shifted and not module_fixtures.isdisjoint(request.fixturenames):
        shifted = module_clock
    with following(shifted):
        yield shifted


@pytest.fixture
def clock(followed_clock):
    """The test's clock, for a test that sets it. The times of files then stay real."""
    return followed_clock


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
