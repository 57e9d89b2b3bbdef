"""SeaweedFS as an S3 server on loopback, with dummy credentials."""

import contextlib
import functools
import os
import subprocess

import pyarrow.fs
import requests
from metlog_process import free_port, until

CREDENTIALS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test-secret"}


def responds(url):
    try:
        return requests.get(url, timeout=5).status_code < 500
    except requests.RequestException:
        return False


@contextlib.contextmanager
def run_seaweedfs(program, directory):
    """Yields its endpoint."""
    ports = {
        f"{part}.port{kind}": free_port() for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")
    }
    command = [program, "server", "-s3", "-ip=127.0.0.1", f"-dir={directory}"]
    command += ["-s3.port.iceberg=0", "-master.telemetry=false", "-master.volumeSizeLimitMB=16", "-volume.max=32"]
    command += [f"-{part}.localSocket={directory}/{part}.sock" for part in ("filer", "s3")]
    command += [f"-{name}={port}" for name, port in ports.items()]
    with (
        open(directory / "weed.log", "wb") as log,
        subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | CREDENTIALS, cwd=directory) as server,
    ):
        try:
            endpoint = f"http://127.0.0.1:{ports['s3.port']}"
            until("SeaweedFS starts", lambda: responds(endpoint), 120)
            yield endpoint
        finally:
            server.kill()


def create_bucket(endpoint, name):
    """Returns the server as a file system, and the line of `[sink.parquet]` with its options."""
    key, secret = CREDENTIALS.values()
    files = pyarrow.fs.S3FileSystem(
        access_key=key, secret_key=secret, region="local", endpoint_override=endpoint, allow_bucket_creation=True
    )
    files.create_dir(name)
    options = f'endpoint = "{endpoint}", region = "local", access_key_id = "{key}", secret_access_key = "{secret}"'
    return files, f"options = {{ {options} }}\n"


def upload(directory, files, prefix):
    """Copies a directory to the server. PyArrow can drop the error of an upload, so each object is read back."""
    for path in sorted(path for path in directory.rglob("*") if path.is_file()):
        key = f"{prefix}/{path.relative_to(directory)}"
        until(f"{key} is uploaded", functools.partial(try_upload, files, key, path.read_bytes()), 120)


def try_upload(files, key, content):
    try:
        with files.open_output_stream(key, compression=None) as stream:
            stream.write(content)
        with files.open_input_file(key) as stored:
            return stored.read() == content
    except OSError as error:
        print(f"{key}: {error}")
        return False
