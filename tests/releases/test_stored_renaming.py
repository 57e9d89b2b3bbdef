"""A listener's former host name and former constant fields are remembered. See `record_renaming.py`."""

import json
import urllib.parse

import pytest
import remote_write
from metlog_process import Metlog, until
from release_archives import NO_COMPACTOR

from .versions import archives_since

pytestmark = pytest.mark.parametrize("archive", archives_since("0.2.0"), ids=lambda path: path.name)


@pytest.fixture
def metlog(binary, recorded, tmp_path, clock):
    clock.set(recorded["renamed"]["at"] + 600)
    # The announcement has copies of both lists.
    (tmp_path / "renamed/warehouse/listeners/web.json").unlink()
    extra = f'{NO_COMPACTOR}[listener.fields]\nrelease = "three"\n'
    options = {"name": "web", "listener": 'hostname = "web"\n', "extra": extra, "environment": clock.environment}
    metlog = Metlog(binary, tmp_path / "renamed", **options)
    yield metlog
    metlog.kill()


def test_gauges_of_the_former_host_name_stay_ended(metlog, clock):
    def pods():
        found = remote_write.api(remote_write.url_of(metlog), "query", query="queue", time=clock.now())["result"]
        return [series["metric"]["pod"] for series in found]

    assert metlog.one("select count(*) from metrics where name = 'queue' and value = 5") == 2
    until("only the present name's gauge counts", lambda: pods() == ["new"])


def test_former_constant_fields_stay_out_of_paths(metlog):
    path = "stats.counters.logins.count"
    assert metlog.one("select count(distinct tags['release']) from metrics where name = 'logins'") == 2
    [series] = json.loads(
        metlog.get("/render?" + urllib.parse.urlencode({"target": path, "from": "-1h", "format": "json"}))
    )
    assert (series["target"], sum(value or 0 for value, _ in series["datapoints"])) == (path, 2)
