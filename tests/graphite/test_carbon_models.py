"""The models of whisper and of carbon-aggregator do what the real programs do with the same random points."""

import json
import os
import random
import subprocess
from pathlib import Path

import pytest
from graphite_models import Aggregator, Whisper

START = 1_800_000_000
ARCHIVES = [(2, 40), (10, 200), (50, 1000)]
STEP = 2
# Prints the points of each archive after each write.
REAL_WHISPER = """
import json, struct, sys, whisper
file, archives, points = json.load(sys.stdin)
whisper.create(file, [(step, retention // step) for step, retention in archives], 0, "sum")
found = []
for _, at, value, now in points:
    whisper.update_many(file, [(at, value)], int(now))
    content = open(file, "rb").read()
    rings = [content[it["offset"] : it["offset"] + it["size"]] for it in whisper.info(file)["archives"]]
    found.append([[it for it in struct.iter_unpack(whisper.pointFormat, ring) if it[0]] for ring in rings])
print(json.dumps(found))
"""
# Runs the aggregator's own buffers, with its default settings, on a simulated clock. Prints what they write, and when.
REAL_AGGREGATOR = """
import json, sys, types
from twisted.internet import task
from carbon import events, instrumentation, state
from carbon.aggregator import buffers
step, points, end = json.load(sys.stdin)
clock = task.Clock()
def looping_call(function):
    call = task.LoopingCall(function)
    call.clock = clock
    return call
buffers.LoopingCall = looping_call
buffers.time = types.SimpleNamespace(time=clock.seconds)
buffers.log = types.SimpleNamespace(debug=lambda text: None)
state.events, state.instrumentation = events, instrumentation
found = []
events.metricGenerated.addHandler(lambda path, point: found.append([path, *point, clock.seconds()]))
def advance(now):
    while clock.seconds() < now:
        clock.advance(0.25)
clock.advance(points[0][3])
for path, at, value, now in points:
    advance(now)
    buffer = buffers.BufferManager.get_buffer(path)
    if not buffer.configured:
        buffer.configure_aggregation(step, sum)
    buffer.input((at, value))
advance(end)
print(json.dumps(found))
"""


def run_real(program, arguments):
    python = Path(os.environ["METLOG_CACHE"]) / "python/graphite/bin/python"
    done = subprocess.run(
        [python, "-c", program], input=json.dumps(arguments), capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def random_points(chance, ages):
    """Each point's path, time and value, and the time of its arrival, which is a multiple of a quarter second."""
    now = START
    points = []
    for _ in range(500):
        now += chance.choice([0, 0.25, 0.5, 1, 3, 20])
        points.append(
            (chance.choice("ab"), int(now) - chance.randint(0, chance.choice(ages)), chance.randint(1, 99), now)
        )
    return points


@pytest.mark.parametrize("seed", [0, 1])
def test_whisper(tmp_path, seed):
    points = random_points(random.Random(seed), [10, 50, 250, 1200])
    real = run_real(REAL_WHISPER, [str(tmp_path / "a.wsp"), ARCHIVES, points])
    model = Whisper(ARCHIVES)
    for (_, at, value, now), expected in zip(points, real, strict=True):
        model.update("a", at, value, now)
        assert [model.points("a", step) for step, _ in ARCHIVES] == [dict(archive) for archive in expected]


@pytest.mark.parametrize("seed", [0, 1])
def test_aggregator(seed):
    points = random_points(random.Random(seed), [4, 20])
    end = points[-1][3] + 10 * STEP
    written = []
    model = Aggregator(STEP, lambda *point: written.append(list(point)))
    for point in points:
        model.update(*point)
    model.advance(end)
    assert sorted(written) == sorted(run_real(REAL_AGGREGATOR, [STEP, points, end]))
