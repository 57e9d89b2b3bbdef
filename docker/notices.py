"""Prints the licences of the crates and scripts that the binary contains. Images and packages carry them as LICENSE-THIRD-PARTY.

Usage: notices.py > LICENSE-THIRD-PARTY
"""
import collections, functools, json, re, subprocess, sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LICENCE_FILE = re.compile(r"(?!.*\.(rs|py|sh)$)(licen[sc]e|copying|copyright|notice|unlicense)", re.I)


def cargo(*arguments):
    return subprocess.run(["cargo", *arguments], cwd=ROOT, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout


def linked_crates(package):
    tree = cargo("tree", "--locked", "--all-features", "--package", package, "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    host = re.search(r"^host: (.*)", cargo("-vV"), re.M)[1]
    features = ["--features", "metlog-cli/kafka-tls"]
    crates = json.loads(cargo("metadata", "--locked", *features, "--format-version", "1", "--filter-platform", host))["packages"]
    return [crate for crate in crates if crate["source"] and (crate["name"], "v" + crate["version"]) in linked]


def texts(folder):
    """Those in subfolders too, where crates keep the C libraries that they bundle."""
    files = sorted(file for file in folder.rglob("*") if LICENCE_FILE.match(file.name) and file.is_file())
    return [file.read_text("utf-8", "replace").strip() for file in files]


@functools.cache
def notices(package="metlog-cli"):
    users = collections.defaultdict(set)
    for crate in linked_crates(package):
        missing = f"The crate has no licence file; see {crate['repository']}. Authors: {', '.join(crate['authors'])}"
        for text in texts(Path(crate["manifest_path"]).parent) or [missing]:
            users[text].add(f"{crate['name']} {crate['version']} ({crate['license']})")
    for text in texts(ROOT / "server/web/assets") if package == "metlog-cli" else []:
        users[text].add("scripts of the web page")
    rule = "=" * 80
    return "".join("\n".join([rule, *sorted(names), rule, "", text, "", ""]) for text, names in users.items())


if __name__ == "__main__":
    sys.stdout.buffer.write(notices().encode())
