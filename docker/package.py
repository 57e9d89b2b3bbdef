"""Builds the Debian packages and the Python wheel around binaries. `cargo xtask package` installs the tools and runs this.

Usage: package.py BINARY FOLDER [deb] [wheel]

BINARY is metlog. The Debian packages also need metlog-agent beside it.
"""
import email.utils, os, shutil, subprocess, sys, sysconfig, tempfile, time
from pathlib import Path

from notices import notices

ROOT = Path(__file__).resolve().parent.parent
GZIP_LEVEL = int(os.environ.get("METLOG_GZIP_LEVEL", 6))


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def install(source, target, mode=0o644):
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(source, target)
    target.chmod(mode)


def stage_documents(binary, share, name, crate):
    """Manual pages, licences and the documented configuration of the program `name`."""
    run(binary, "man", share / "man/man1")
    install(ROOT / "docker/metlog.toml", share / f"doc/{name}/examples/metlog.toml")
    (share / f"doc/{name}/LICENSE-THIRD-PARTY").write_text(notices(crate), "utf-8")


def stage_completions(binary, share, name, zsh_folder):
    for shell, path in (("bash", f"bash-completion/completions/{name}"), ("zsh", f"zsh/{zsh_folder}/_{name}"),
                        ("fish", f"fish/vendor_completions.d/{name}.fish")):
        (share / path).parent.mkdir(parents=True)
        (share / path).write_text(run(binary, "completions", shell))


def programs(binary):
    agent = binary.with_name("metlog-agent")
    if not agent.exists():
        sys.exit(f"{agent} is missing: copy it there after `cargo build --profile agent --package metlog-agent`")
    return ("metlog", binary, "metlog-cli"), ("metlog-agent", agent, "metlog-agent")


def deb(binary, version, work):
    source = work / "metlog"
    shutil.copytree(ROOT / "docker/debian", source / "debian")
    for name, program, crate in programs(binary):
        install(program, source / name / "bin" / name, 0o755)
        install(ROOT / "LICENSE-MIT", source / name / f"share/doc/{name}/LICENSE-MIT")
        stage_documents(program, source / name / "share", name, crate)
        stage_completions(program, source / name / "share", name, "vendor-completions")
    maintainer = (source / "debian/control").read_text().split("Maintainer: ")[1].splitlines()[0]
    date = email.utils.formatdate(int(os.environ.get("SOURCE_DATE_EPOCH", time.time())), localtime=True)
    (source / "debian/changelog").write_text(
        f"metlog ({version}) unstable; urgency=medium\n\n  * Release {version}.\n\n -- {maintainer}  {date}\n")
    run("debian/rules", "binary", cwd=source, env={**os.environ, "DEB_RULES_REQUIRES_ROOT": "no", "GZIP_LEVEL": str(GZIP_LEVEL)})
    return work.glob("*.deb")


def wheel(binary, version, work):
    """The Python client's wheel with the binary added, because `pipx run metlog` needs both under one name."""
    def tool(*arguments):
        return run(sys.executable, "-m", *arguments, env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"})

    shutil.copytree(ROOT / "clients/python", work / "client", ignore=shutil.ignore_patterns("build", ".*", "*.egg-info"))
    tool("pip", "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", work, work / "client")
    tool("wheel", "unpack", "--dest", work, work / f"metlog-{version}-py3-none-any.whl")
    tree, platform = work / f"metlog-{version}", sysconfig.get_platform().replace("-", "_")
    install(binary, tree / f"{tree.name}.data/scripts/metlog", 0o755)
    share = tree / f"{tree.name}.data/data/share"
    stage_documents(binary, share, "metlog", "metlog-cli")
    stage_completions(binary, share, "metlog", "site-functions")
    tags = tree / f"{tree.name}.dist-info/WHEEL"
    tags.write_text(tags.read_text().replace("none-any", f"none-{platform}").replace("Purelib: true", "Purelib: false"))
    tool("wheel", "pack", "--dest-dir", work, tree)
    # Finds the manylinux tag that the binary's symbols allow, and bundles OpenSSL if the binary links it.
    tool("auditwheel", "repair", f"--zip-compression-level={GZIP_LEVEL}", "--wheel-dir", work / "repaired", next(work.glob(f"*{platform}.whl")))
    return work.glob("repaired/*.whl")


def main():
    builders = {"deb": deb, "wheel": wheel}
    if len(sys.argv) < 3 or not set(sys.argv[3:]) <= set(builders):
        sys.exit(__doc__)
    binary, folder = Path(sys.argv[1]).resolve(), Path(sys.argv[2])
    for name in sys.argv[3:] or builders:
        with tempfile.TemporaryDirectory() as work:
            for built in builders[name](binary, run(binary, "--version").split()[1], Path(work)):
                install(built, folder / built.name)
                print(folder / built.name)


if __name__ == "__main__":
    main()
