"""The machine that runs these tests: its folders and installed tools, and ways to call commands and servers."""
import atexit, json, os, shutil, subprocess, sys, tempfile, time, urllib.parse, urllib.request
from pathlib import Path

from metlog_process import until

ROOT, CACHE = Path(__file__).resolve().parents[2], Path(sys.argv[2]).resolve()
DOCKER = ROOT / "docker"
WORK = Path(tempfile.mkdtemp(prefix="metlog-deploy-"))
atexit.register(shutil.rmtree, WORK, ignore_errors=True)
os.environ["PATH"] = f"{CACHE}/python/deploy/bin:{CACHE}/conda/deploy/bin:{os.environ['PATH']}:/usr/sbin"


def sh(*command, **options):
    """The output of a command, which must succeed."""
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, **{"timeout": 600, **options})
    assert done.returncode == 0, f"{' '.join(map(str, command))}: exit code {done.returncode}\n{done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout


def agent_of(binary):
    return Path(binary).with_name("metlog-agent")


def folder(files=(), owner=0):
    """A new folder with these files, given as names and texts."""
    path = Path(tempfile.mkdtemp(dir=WORK))
    for name, text in dict(files).items():
        (path / name).write_text(text)
    path.chmod(0o755)
    os.chown(path, owner, owner)
    return path


def eventually(what, holds, seconds=180):
    """Like `until`, for servers that are still starting: errors are retried, and the last one is reported."""
    errors = [""]

    def attempt():
        try:
            return holds() or time.sleep(0.5)
        except (OSError, AssertionError) as error:
            errors.append(error)
            time.sleep(0.5)

    try:
        return until(what, attempt, seconds)
    except AssertionError as error:
        raise AssertionError(f"{error}; {errors[-1]}") from None


def get(url, **parameters):
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"{url}?{urllib.parse.urlencode(parameters)}", timeout=60) as response:
        return response.read()


def column(call, query, *options):
    """The first column of a result. `call` runs a command where `metlog` is on the path."""
    return [next(iter(row.values())) for row in json.loads(call("metlog", "query", "--format=json", *options, query))]
