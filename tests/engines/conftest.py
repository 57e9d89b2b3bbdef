"""Other engines need Python environments of their own, so each file here is run by a stage that names it."""

import os
import time

import pytest
from metlog_process import Metlog
from reloading import token
from sample_warehouse import SampleWarehouse


@pytest.fixture(scope="session", autouse=True)
def environment():
    """Small, quickly starting JVMs that stay on this host."""
    os.environ["JAVA_TOOL_OPTIONS"] = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.timezone=UTC"
    os.environ |= {"SPARK_LOCAL_IP": "127.0.0.1", "AWS_EC2_METADATA_DISABLED": "true", "TZ": "UTC"}
    time.tzset()


@pytest.fixture
def warehouse(binary, tmp_path):
    return SampleWarehouse(binary, tmp_path)


@pytest.fixture
def exported(warehouse):
    warehouse.run("compact")
    return warehouse


@pytest.fixture
def catalog(exported, binary, tmp_path_factory):
    """The address of the export's REST catalog. The token `analyst` reads everything, and `shop` one logger."""
    tokens = token("access", "analyst") + token("access", "shop", 'loggers = ["shop"]')
    server = Metlog(binary, tmp_path_factory.mktemp("server"), tokens, command="serve", warehouse=exported.root)
    yield f"http://127.0.0.1:{server.http}/iceberg"
    server.kill()
