"""Publishes releases of a tag in a FakeRegistry, and deploys a stack that uses it, for tests of outdated images."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.harness.base_images import MovingBase
from tests.harness.daemon import Daemon
from tests.harness.git_repository import GitRepository
from tests.harness.machine import run
from tests.harness.ports import free_port
from tests.harness.registry import OCI
from tests.harness.wait import until

# Commits can use a registry on loopback only if it is listed.
DAEMON_FLAGS = ("--registry", "localhost:5000", "--insecure-registries", "127.0.0.1")
IDLE = {"replicas": 0}  # the images have no program


class OutdatedStack:
    """Deploys a project from `directory`. Methods take the services' compose keys."""

    def __init__(self, shoald: Daemon, base: MovingBase, directory: Path) -> None:
        self.shoald = shoald
        self.base = base
        self.directory = directory
        self.name = f"s{base.tag}"
        self.file = str(directory / "compose.yaml")
        base.write_context(directory)

    def shoal(self, *arguments: str) -> str:
        result = self.shoald.shoal(*arguments)
        assert result.returncode == 0, result.stderr
        return result.stdout + result.stderr

    def declare(self, **services: dict[str, Any]) -> None:
        complete = {key: {"deploy": IDLE, **settings} for key, settings in services.items()}
        Path(self.file).write_text(
            json.dumps({"name": self.name, "services": complete, "volumes": {"data": {}, "uploads": {}}})
        )

    def up(self) -> None:
        self.shoal("up", "-d", "-f", self.file)

    def check(self) -> dict[str, dict[str, Any]]:
        self.shoal("image", "check")
        return self.notices()

    def notices(self) -> dict[str, dict[str, Any]]:
        status = self.shoald.call_api("/shoal/v1/cluster/status", stack=self.name)
        return {notice["Upgrade"]["Key"]: notice for notice in status["Notices"] if "Upgrade" in notice}

    def upgrade(self, key: str, *flags: str) -> str:
        return self.shoal("service", "upgrade", "-d", *flags, f"{self.name}_{key}")

    def refuse_upgrade(self, key: str, *flags: str) -> str:
        result = self.shoald.shoal("service", "upgrade", "-d", *flags, f"{self.name}_{key}")
        assert result.returncode != 0, result.stdout
        return result.stderr

    def spec(self, key: str) -> dict[str, Any]:
        return self.shoald.call_api(f"/services/{self.name}_{key}")["Spec"]

    def image(self, key: str) -> str:
        return self.spec(key)["TaskTemplate"]["ContainerSpec"]["Image"]

    def settings(self, key: str) -> dict[str, Any]:
        """Return the spec without its image."""
        spec = self.spec(key)
        del spec["TaskTemplate"]["ContainerSpec"]["Image"]
        return spec

    def move_only_other_platform(self) -> None:
        """Replace the index with one that has the same amd64 image, and an attestation instead of the others."""
        registry = self.base.registry
        entries = json.loads(registry.manifests[self.base.tag][1])["manifests"]
        attestation = registry.image("", [], architecture="unknown", created=f"{len(registry.manifests)}")
        entries = [entries[0], attestation | {"platform": {"os": "unknown", "architecture": "unknown"}}]
        registry.manifest(self.base.tag, f"{OCI}index.v1+json", {"manifests": entries})

    @contextmanager
    def follow(self) -> Iterator[GitRepository]:
        """Commit the project, and deploy it from a Git server."""
        repository = GitRepository(self.directory)
        repository.commit({})
        port = str(free_port())
        url = f"http://127.0.0.1:{port}/"
        command = ("-m", "http.server", "-b", "127.0.0.1", "-d", str(self.directory / ".git"), port)
        with subprocess.Popen(self.shoald.inside(sys.executable, *command), stderr=subprocess.DEVNULL) as server:
            try:
                until(lambda: run(*self.shoald.inside("curl", "-sf", f"{url}HEAD"), check=False), "Git is served")
                self.shoal("stack", "follow", "--every", "1h", "-p", self.name, url)
                self.shoal("stack", "sync", self.name)
                yield repository
            finally:
                server.terminate()
