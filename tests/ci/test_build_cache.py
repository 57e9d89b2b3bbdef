"""`.ci/run` tests the clone that it is in, although all clones share one build directory."""

import os
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]


def make_clone(directory):
    """A project with the real `.ci/run`, and an xtask that prints the directory's name."""
    files = {
        "Cargo.toml": '[package]\nname = "xtask"\nedition = "2024"\n[workspace]\n',
        ".cargo/config.toml": '[alias]\nxtask = "run --offline --"\n',
        ".ci/run": (ROOT / ".ci/run").read_text(),
        "src/main.rs": f'fn main() {{ print!("{directory.name}"); }}\n',
    }
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    shutil.copy(ROOT / "rust-toolchain.toml", directory)
    subprocess.run(["git", "init", "--quiet", directory], check=True)
    return directory


def test_each_clone_runs_its_own_code_and_a_repeat_compiles_nothing(tmp_path):
    first, second = make_clone(tmp_path / "first"), make_clone(tmp_path / "second clone")
    environment = {**os.environ, "CARGO_TARGET_DIR": str(tmp_path / "target")}
    for clone, compiles in [(first, True), (second, True), (second, False), (first, True)]:
        run = subprocess.run(["bash", clone / ".ci/run"], env=environment, capture_output=True, text=True, check=False)
        assert (run.returncode, run.stdout, "Compiling" in run.stderr) == (0, clone.name, compiles), run.stderr


def test_clone_with_a_development_build_reuses_it(tmp_path):
    clone = make_clone(tmp_path / "built")
    environment = {name: value for name, value in os.environ.items() if name != "CARGO_TARGET_DIR"}
    environment["XDG_CACHE_HOME"] = str(tmp_path / "cache")
    subprocess.run(["cargo", "build", "--offline"], cwd=clone, env=environment, check=True)
    run = subprocess.run(["bash", clone / ".ci/run"], env=environment, capture_output=True, text=True, check=False)
    assert (run.returncode, run.stdout, "Compiling" in run.stderr) == (0, "built", False), run.stderr
