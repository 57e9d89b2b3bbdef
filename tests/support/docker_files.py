"""Containers as Docker's engine keeps them on disk, with its `json-file` driver."""

import hashlib
import json
import time
from pathlib import Path

import clock

SECRET = "s3cret-of-the-environment"


class Container:
    def __init__(self, containers: Path, name: str, image: str = "nginx:1.27", service: str | None = None) -> None:
        self.id = hashlib.sha256(name.encode()).hexdigest()
        self.directory, self.image, self.service = containers / self.id, image, service
        self.log, self.config = self.directory / f"{self.id}-json.log", self.directory / "config.v2.json"
        self.directory.mkdir(parents=True)
        self.rename(name)

    def rename(self, name: str) -> None:
        labels = self.service and {"com.docker.compose.project": "shop", "com.docker.compose.service": self.service}
        config = {"Env": [f"PASSWORD={SECRET}"], "Cmd": ["run", SECRET], "Image": self.image, "Labels": labels}
        document = {"State": {"Running": True}, "ID": self.id, "Args": [SECRET], "Config": config}
        document |= {"Image": f"sha256:{'0' * 64}", "LogPath": str(self.log), "Name": f"/{name}"}
        document |= {"MountPoints": {"/data": {"Name": "volume"}}}
        (self.directory / ".tmp").write_text(json.dumps(document))
        (self.directory / ".tmp").rename(self.config)

    def write(self, *lines: str) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%S.000000001Z", time.gmtime(clock.now()))
        entries = ({"log": f"{line}\n", "stream": "stdout", "time": now} for line in lines)
        with open(self.log, "a") as file:
            file.write("".join(json.dumps(entry, separators=(",", ":")) + "\n" for entry in entries))
