"""Builds all files of a release around two binaries. `cargo xtask release` installs the tools and runs this.

Usage: release.py BINARY DIRECTORY

BINARY is metlog, with metlog-agent beside it. DIRECTORY is replaced once everything is built.
METLOG_GZIP_LEVEL=1 makes larger files sooner.
"""

import gzip
import hashlib
import os
import platform
import shutil
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path

from package import GZIP_LEVEL, ROOT, deb, install, programs, run, stage_completions, stage_documents, wheel


def archives(binary: Path, version: str, work: Path) -> Iterator[Path]:
    """One for each program, laid out like a prefix such as /usr/local."""
    for name, program, crate in programs(binary):
        tree = work / f"{name}-{version}-{platform.machine()}-linux"
        install(program, tree / "bin" / name, 0o755)
        stage_documents(program, tree / "share", name, crate)
        stage_completions(program, tree / "share", name, "site-functions")
        for document in ("LICENSE-APACHE", "LICENSE-MIT", "README.md"):
            install(ROOT / document, tree / "share/doc" / name / document)
        file = work / f"{tree.name}.tar.gz"
        with gzip.GzipFile(file, "wb", GZIP_LEVEL, mtime=0) as stream, tarfile.open(fileobj=stream, mode="w") as tar:
            tar.add(tree, tree.name, filter=without_builder)
        yield file


def without_builder(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Root would otherwise unpack the files with the builder's user ID and umask."""
    member.uid = member.gid = 0
    member.uname = member.gname = "root"
    member.mode = 0o755 if member.mode & 0o100 else 0o644
    member.mtime = int(os.environ.get("SOURCE_DATE_EPOCH", member.mtime))
    return member


def npm_package(_binary: Path, version: str, work: Path) -> Iterator[Path]:
    run("npm", "pack", "--silent", ROOT / "clients/js", cwd=work)
    yield work / f"metlog-{version}.tgz"


def checksum_line(file: Path) -> str:
    """As `sha256sum --check` reads it."""
    with file.open("rb") as content:
        return f"{hashlib.file_digest(content, 'sha256').hexdigest()}  {file.name}\n"


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    binary = Path(sys.argv[1]).resolve()
    directory = Path(sys.argv[2])
    builds = {run(program, "--version").split(maxsplit=1)[1].strip() for _, program, _ in programs(binary)}
    if len(builds) > 1:
        sys.exit(f"metlog and metlog-agent are different builds: {' and '.join(sorted(builds))}")
    version = builds.pop().split()[0]
    with tempfile.TemporaryDirectory() as finished:
        for build in (npm_package, archives, deb, wheel):
            with tempfile.TemporaryDirectory() as work:
                for file in build(binary, version, Path(work)):
                    shutil.move(file, finished)
        files = sorted(Path(finished).iterdir())
        shutil.rmtree(directory, ignore_errors=True)
        for file in files:
            install(file, directory / file.name)
            print(directory / file.name)
    (directory / "SHA256SUMS").write_text("".join(checksum_line(directory / file.name) for file in files))
    print(directory / "SHA256SUMS")


if __name__ == "__main__":
    main()
