"""Clones and `.ci/run` share one build of the dependencies, and none ever runs another's code.

The same goes for the linter, and a crate's first compilation records nothing for a second.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.real_clock(reason="Cargo goes by the times of files, which are real for it")

ROOT = Path(__file__).parents[2]
LONG_AGO = 1_000_000_000
# How the stage `lint` calls Cargo.
LINT = 'RUSTC_WORKSPACE_WRAPPER="$PWD/.ci/lint-only" cargo build --workspace --all-targets --target-dir target/lint'


@pytest.fixture(autouse=True)
def own_caches(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith(("CARGO_", "CLIPPY_", "GIT_"))]:
        monkeypatch.delenv(name)
    # These are a developer's builds. Where `CI` is set, Cargo compiles nothing incrementally.
    monkeypatch.delenv("CI", raising=False)
    monkeypatch.setenv("CARGO_HOME", str(tmp_path / "cargo"))
    monkeypatch.setenv("METLOG_CACHE", str(tmp_path / "cache"))
    write(tmp_path / "library/Cargo.toml", manifest("library"))
    write(tmp_path / "library/src/lib.rs", "")


def write(file, text):
    """All files have the same old time, so that only their content can tell them apart."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    os.utime(file, (LONG_AGO, LONG_AGO))


def manifest(name):
    return f'[package]\nname = "{name}"\nedition = "2024"\n'


def say(clone, word):
    write(clone / "src/word.rs", f'pub const WORD: &str = "{word}";')


def make_clone(clone, word):
    """A project with the real `.ci/run` and Cargo settings, and an xtask that prints the word."""
    dependencies = f'[dependencies]\nmember.path = "member"\nlibrary.path = "{clone.parent}/library"\n'
    write(clone / "Cargo.toml", manifest("xtask") + "[workspace]\n" + dependencies)
    write(clone / "member/Cargo.toml", manifest("member"))
    write(clone / "member/src/lib.rs", "")
    write(clone / "src/main.rs", 'mod word; fn main() { print!("{}", word::WORD); }')
    say(clone, word)
    write(clone / ".cargo/config.toml", (ROOT / ".cargo/config.toml").read_text().replace("run --quiet", "run"))
    shutil.copytree(ROOT / ".ci", clone / ".ci")
    for name in [".cargo/per-clone", ".gitignore", "rust-toolchain.toml"]:
        shutil.copy(ROOT / name, clone / name)
    run(clone, "git init && git add . && git -c user.name=test -c user.email=test@example.org commit -m.")
    return clone


def run(clone, command):
    """Returns the output, and the crates that were compiled."""
    done = subprocess.run(command, shell=True, cwd=clone, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout, set(re.findall(r"Compiling (\w+)", done.stderr))


def test_ci_compiles_exactly_the_crates_whose_content_changed(tmp_path):
    first = make_clone(tmp_path / "first", "one")
    assert run(first, ".ci/run") == ("one", {"library", "member", "xtask"})
    assert run(make_clone(tmp_path / "same", "one"), ".ci/run") == ("one", set())
    assert run(make_clone(tmp_path / "another clone", "two"), ".ci/run") == ("two", {"xtask"})
    assert run(first, ".ci/run") == ("one", {"xtask"})
    say(first, "new")
    assert run(first, ".ci/run") == ("new", {"xtask"})


def test_ci_keeps_no_file_of_an_earlier_run(tmp_path):
    clone = make_clone(tmp_path / "clone", "one")
    run(clone, ".ci/run")
    say(tmp_path / "cache/ci", "edited in the copy")
    write(tmp_path / "cache/ci/build.rs", "left behind")
    assert run(clone, ".ci/run")[0] == "one"
    (clone / "src/word.rs").unlink()
    with pytest.raises(AssertionError, match="file not found for module `word`"):
        run(clone, ".ci/run")


def test_working_clones_and_ci_share_only_the_dependencies(tmp_path):
    first = make_clone(tmp_path / "first", "one")
    second = make_clone(tmp_path / "second", "two")
    assert run(first, "cargo run") == ("one", {"library", "member", "xtask"})
    assert run(second, "cargo run") == ("two", {"member", "xtask"})
    assert run(make_clone(tmp_path / "third", "six"), ".ci/run") == ("six", {"member", "xtask"})
    assert run(first, ".ci/run") == ("one", set())


@pytest.mark.parametrize("lint", ["cargo clippy --workspace -- -D warnings", LINT], ids=["clippy", "stage"])
def test_clippy_does_not_trust_its_verdict_on_another_clone(tmp_path, lint):
    clean = make_clone(tmp_path / "clean", "one")
    faulty = make_clone(tmp_path / "faulty", "one")
    write(faulty / "member/src/lib.rs", "fn unused() {}")
    run(clean, lint)
    with pytest.raises(AssertionError, match="never used"):
        run(faulty, lint)


def test_linting_shares_the_built_dependencies_and_leaves_the_program_alone(tmp_path):
    clone = make_clone(tmp_path / "clone", "one")
    write(clone / "build.rs", 'fn main() { println!("cargo::rustc-env=FROM_SCRIPT=yes"); }')
    write(clone / "tests/script.rs", '#[test] fn has_run() { assert!(!env!("FROM_SCRIPT").is_empty()); }')
    run(clone, "cargo build")
    assert run(clone, LINT)[1] == {"member", "xtask"}
    assert run(clone, LINT)[1] == set()
    assert run(clone, "target/debug/xtask")[0] == "one"
    assert run(clone, "cargo run") == ("one", set())


NEEDLESS_RETURN = "fn _one() -> u8 { return 1; }"


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("member/src/lib.rs", NEEDLESS_RETURN),
        ("member/src/lib.rs", f"#[cfg(test)] {NEEDLESS_RETURN}"),
        ("member/tests/outside.rs", NEEDLESS_RETURN),
        ("member/examples/example.rs", f"fn main() {{}} {NEEDLESS_RETURN}"),
        ("member/build.rs", f"fn main() {{}} {NEEDLESS_RETURN}"),
        ("src/main.rs", f"fn main() {{}} {NEEDLESS_RETURN}"),
    ],
)
def test_linting_finds_a_new_fault_in_every_kind_of_target_until_it_is_mended(tmp_path, file, text):
    clone = make_clone(tmp_path / "clone", "one")
    run(clone, LINT)
    write(clone / file, text)
    (clone / file).touch()
    for _ in range(2):
        with pytest.raises(AssertionError, match="needless_return"):
            run(clone, LINT)
    (clone / file).write_text(text.replace("return 1;", "1"))
    run(clone, LINT)


def test_a_crate_is_compiled_incrementally_once_it_has_changed(tmp_path):
    def recorded():
        """The workspace's crates that have incremental state."""
        folders = tmp_path.glob("cargo/metlog-build/debug/incremental/*")
        return {folder.name.split("-")[0] for folder in folders} & {"member", "xtask"}

    clone = make_clone(tmp_path / "a clone", "one")
    assert run(clone, "cargo run")[0] == "one"
    assert recorded() == set()
    say(clone, "two")
    (clone / "src/word.rs").touch()
    assert run(clone, "cargo run") == ("two", {"xtask"})
    assert recorded() == {"xtask"}
