"""`cli/build.rs` finds the commit in a clone and in an archive, and only builds for users follow new commits."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.real_clock(reason="Cargo goes by the times of files, which are real for it")

ROOT = Path(__file__).parents[2]
DATE = "2026-03-04"


def run(directory, *command, **variables):
    # In a shared build directory, Cargo would take one test's build script output for another's.
    shared = ("CARGO_TARGET", "CARGO_BUILD_BUILD_DIR", "GIT_")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(shared)}
    environment |= {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_COMMITTER_DATE": f"{DATE}T12:00:00Z", **variables}
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done


def commit(clone):
    """Returns what `--version` should show of the new commit."""
    run(clone, "git", "-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--allow-empty", "-m.")
    return f"{run(clone, 'git', 'rev-parse', 'HEAD').stdout[:8]} {DATE}"


def build(source, profile="release", **variables):
    """Returns the commit that the program prints, and whether it had to be compiled."""
    done = run(source / "cli", "cargo", "run", "--offline", "--profile", profile, **variables)
    return done.stdout, "Compiling" in done.stderr


@pytest.fixture
def clone(tmp_path):
    """A repository with the real build script, and a program that prints its result."""
    clone = tmp_path / "a clone"
    (clone / "cli/src").mkdir(parents=True)
    for name in ["cli/build.rs", ".gitattributes", "rust-toolchain.toml"]:
        shutil.copy(ROOT / name, clone / name)
    manifest = '[package]\nname = "cli"\nedition = "2024"\n[workspace]\n[profile.checks]\ninherits = "release"\n'
    (clone / "cli/Cargo.toml").write_text(manifest)
    (clone / "cli/src/main.rs").write_text('fn main() { print!(env!("METLOG_COMMIT")); }\n')
    run(clone, "git", "init")
    run(clone, "git", "add", ".")
    return clone


def test_clone_compiles_only_for_a_new_commit(clone):
    first = commit(clone)
    run(clone, "git", "pack-refs", "--all")
    assert [build(clone), build(clone)] == [(first, True), (first, False)]
    second = commit(clone)
    assert build(clone) == (second, True)
    run(clone, "git", "tag", "unrelated")
    assert build(clone) == (second, False)
    run(clone, "git", "checkout", "--detach", "HEAD~")
    assert [build(clone), build(clone)] == [(first, True), (first, False)]


@pytest.mark.parametrize("profile", ["dev", "checks"])
def test_development_build_is_not_compiled_for_a_new_commit(clone, profile):
    commit(clone)
    assert build(clone, profile) == ("development build", True)
    commit(clone)
    assert build(clone, profile) == ("development build", False)


def test_archive_knows_its_commit_even_inside_another_repository(clone):
    archived = commit(clone)
    run(clone, "git", "archive", "--prefix=unpacked/", "--output=source.tar", "HEAD")
    run(clone, "tar", "xf", "source.tar")
    commit(clone)
    assert [build(clone / "unpacked"), build(clone / "unpacked")] == [(archived, True), (archived, False)]


def test_plain_copy_takes_the_commit_from_the_environment(clone):
    commit(clone)
    copy = clone / "copy"
    shutil.copytree(clone / "cli", copy / "cli")
    assert [build(copy), build(copy)] == [("unknown commit", True), ("unknown commit", False)]
    assert build(copy, METLOG_COMMIT=f"0123456789abcdef {DATE}") == (f"01234567 {DATE}", True)


def test_binary_prints_name_version_and_commit(binary):
    name, version, rest = run(ROOT, binary, "--version").stdout.split(" ", 2)
    assert name == "metlog"
    assert f'\nversion = "{version}"\n' in (ROOT / "Cargo.toml").read_text()
    assert re.fullmatch(r"\(([0-9a-f]{8} \d{4}-\d\d-\d\d|unknown commit|development build)\)\n", rest)
