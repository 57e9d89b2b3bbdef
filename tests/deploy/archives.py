"""Checks the files of a release, and follows the manual's first page with the metlog of its archive."""

import os
import platform
import tarfile

from host import CACHE, folder, sh
from manual_reader import Reader

RELEASE = CACHE / "packages"


def unpack(name, version):
    """Installs a program as the manual says, and returns the prefix."""
    prefix = folder()
    file = RELEASE / f"{name}-{version}-{platform.machine()}-linux.tar.gz"
    sh("tar", "-xzf", file, "--strip-components=1", "-C", prefix)
    with tarfile.open(file) as tar:
        assert {(member.uid, member.mode & 0o022) for member in tar} == {(0, 0)}
    assert sorted(os.listdir(prefix)) == ["bin", "share"]
    assert sh(prefix / "bin" / name, "--version").split()[:2] == [name, version]
    share = prefix / "share"
    assert "Apache License" in (share / f"doc/{name}/LICENSE-APACHE").read_text()
    assert "Permission is hereby granted" in (share / f"doc/{name}/LICENSE-MIT").read_text()
    assert ("datafusion" in (share / f"doc/{name}/LICENSE-THIRD-PARTY").read_text()) == (name == "metlog")
    assert ".TH " in (share / f"man/man1/{name}-status.1").read_text()
    assert (share / f"zsh/site-functions/_{name}").read_text().startswith(f"#compdef {name}\n")
    assert f"complete -c {name} " in (share / f"fish/vendor_completions.d/{name}.fish").read_text()
    assert completions(share / "bash-completion/completions" / name, name, "hea") == ["health"]
    assert "--json" in completions(share / "bash-completion/completions" / name, name, "status", "--j")
    return prefix


def completions(file, *words):
    """What bash offers for the last word."""
    script = """
        . "$0"; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
        function=$(complete -p "$1" | sed 's/.*-F \\([^ ]*\\).*/\\1/')
        "$function" "$1" "${@: -1}" "${@: -2:1}"; echo "${COMPREPLY[@]}"
    """
    return sh("bash", "-c", script, file, *words).split()


def archives(binary):
    version = sh(binary, "--version").split()[1]
    checked = {line.removesuffix(": OK") for line in sh("sha256sum", "--check", "SHA256SUMS", cwd=RELEASE).splitlines()}
    assert checked == set(os.listdir(RELEASE)) - {"SHA256SUMS"}
    assert sorted(name.rsplit(".", 1)[1] for name in checked) == ["deb", "deb", "gz", "gz", "tgz", "whl"]

    unpack("metlog-agent", version)
    with Reader(str(unpack("metlog", version) / "bin/metlog"), "start/getting-started.md", folder()) as reader:
        reader.follow()
        assert "payment provider is slow" in reader.views[0].text

    project = folder({"package.json": "{}"})
    sh("npm", "install", "--offline", "--no-audit", RELEASE / f"metlog-{version}.tgz", cwd=project)
    assert sh("node", "--print", "typeof require('metlog').send", cwd=project) == "function\n"
    return f"{len(checked)} files match their checksums; the first page runs from the archive; npm installs the client"
