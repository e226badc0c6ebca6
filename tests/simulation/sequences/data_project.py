"""Defines a project with every kind of storage, and the directories that its services would see in Compose."""

import json
from collections.abc import Iterator
from typing import NamedTuple

from tests.simulation.sequences.project import REPOSITORY

DATA_STACK = "wiki"
SECOND_FILE = "monitoring.yaml"
NAMED_VOLUME = "wiki-rows"
SHARED_NAME = "shared"  # of the network, the secret and the config
VOLUME_IMAGE = f"{REPOSITORY}:volume"  # declares IMAGE_VOLUME
IMAGE_VOLUME = "/cache"


class DirectoryView(NamedTuple):
    """States that a service sees a directory at `target`. A renamed directory keeps its identifier."""

    service: str
    target: str
    directory: str


class DataProject(NamedTuple):
    release: int = 1
    db_path: str = "db"
    moved_from: str = ""
    reused_path: str = ""  # an earlier `db_path`, which another service mounts
    new_paths: tuple[str, ...] = ()  # those that start with "src" have a tracked file
    store: str = "volume"  # the service with the named "volume" can also be "plain", or "none"
    cache: str = "volume"  # likewise for the one with an image's VOLUME
    fault: str = ""  # of the service that mounts `.`
    tools: tuple[str, ...] = ()  # the services of the profile `tools`; the job "restore" exists only there

    def list_views(self) -> Iterator[DirectoryView]:
        yield DirectoryView("db", "/data", "db")
        yield DirectoryView("app", f"/app/{self.db_path}", "db")
        for path in self.new_paths:
            yield DirectoryView("jobs", f"/{path}", path)
        if self.reused_path:
            yield DirectoryView("other", "/other", "reused")
        if self.store == "volume":
            yield DirectoryView("store", "/data", NAMED_VOLUME)
        if self.cache == "volume":
            yield DirectoryView("cache", IMAGE_VOLUME, IMAGE_VOLUME)

    def files(self) -> dict[str, str]:
        document = {
            "name": DATA_STACK,
            "services": self._services(),
            "volumes": {"rows": {"name": NAMED_VOLUME}} if self.store == "volume" else {},
            "networks": {"default": {"name": SHARED_NAME}},
            "secrets": {"key": {"name": SHARED_NAME, "file": "./key.txt"}},
            "configs": {"app": {"name": SHARED_NAME, "file": "./key.txt"}},
        }
        if self.moved_from:
            document["x-shoal"] = {"paths": {f"./{self.db_path}": {"moved_from": f"./{self.moved_from}"}}}
        tracked = [".", *(path for path in self.new_paths if path.startswith("src"))]
        releases = {f"{path}/release": str(self.release) for path in tracked}
        second = {"name": DATA_STACK, "services": {"metrics": _service()}}
        return {"compose.yaml": json.dumps(document), SECOND_FILE: json.dumps(second), "key.txt": "1", **releases}

    def _services(self) -> dict[str, dict]:
        services = {
            "app": _service(".:/app", fault=self.fault),
            "db": _service(f"./{self.db_path}:/data") | {"secrets": ["key"], "configs": ["app"]},
        }
        if self.new_paths:
            services["jobs"] = _service(*(f"./{path}:/{path}" for path in self.new_paths))
        if self.reused_path:
            services["other"] = _service(f"./{self.reused_path}:/other")
        if self.store != "none":
            mounts = ["rows:/data"] if self.store == "volume" else []
            services["store"] = _service(*mounts) | {"image": "postgres:17"}
        if self.cache != "none":
            services["cache"] = _service() | {"image": f"{REPOSITORY}:{self.cache}"}
        if "restore" in self.tools:
            services["restore"] = _service(role="migrate") | {"restart": "no"}
        for key in services.keys() & self.tools:
            services[key]["profiles"] = ["tools"]
        return services


def _service(*mounts: str, fault: str = "", role: str = "worker") -> dict:
    return {
        "image": f"{REPOSITORY}:0",
        "environment": {"APP": f"{DATA_STACK}|{role}|||{fault}||"},
        "restart": "always",
        "volumes": mounts,
    }
