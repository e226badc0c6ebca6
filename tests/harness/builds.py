"""Builds images through the classic build endpoint, with in-memory contexts."""

import io
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import docker
from docker.errors import BuildError

from tests.harness.daemon import Daemon
from tests.harness.images import layer

Files = Mapping[str, bytes | str | None]


@dataclass(frozen=True)
class BuildResult:
    """Holds the image ID ("sha256:…") and the raw messages of a build."""

    id: str
    messages: list[dict[str, Any]]

    @property
    def text(self) -> str:
        return "".join(str(message.get("stream", "")) for message in self.messages)

    @property
    def cached(self) -> int:
        """Return the number of cached steps."""
        return self.text.count("Using cache")


class BuildClient:
    """Runs builds on one daemon. The caller must close it."""

    def __init__(self, daemon: Daemon) -> None:
        self.daemon = daemon
        self.client = docker.DockerClient(base_url=daemon.url, timeout=120)

    def close(self) -> None:
        self.client.close()

    def messages(self, dockerfile: str, files: Files | None = None, **options: Any) -> list[dict[str, Any]]:
        """Run a build and return all its messages, including errors."""
        modes = options.pop("modes", None)
        options = {"rm": True, "forcerm": True, **options}
        context = layer({"Dockerfile": dockerfile.encode(), **(files or {})}, modes=modes)
        return list(self.client.api.build(fileobj=io.BytesIO(context), custom_context=True, decode=True, **options))

    def build(self, dockerfile: str, files: Files | None = None, **options: Any) -> BuildResult:
        """Build an image. Raises BuildError on failure."""
        messages = self.messages(dockerfile, files, **options)
        if failure := next((message for message in messages if "error" in message), None):
            raise BuildError(failure["error"], iter(messages))
        return BuildResult([message["aux"]["ID"] for message in messages if "aux" in message][-1], messages)

    def build_error(self, dockerfile: str, files: Files | None = None, **options: Any) -> dict[str, Any]:
        """Run a build that must fail after it starts, and return its errorDetail."""
        messages = self.messages(dockerfile, files, **options)
        assert "errorDetail" in messages[-1], messages
        detail: dict[str, Any] = messages[-1]["errorDetail"]
        return detail

    def run(self, built: BuildResult, script: str, *options: str) -> str:
        """Run a shell script in a container of the image and return its output."""
        return self.daemon.docker("run", "--rm", "--network", "none", *options, built.id, "sh", "-c", script)

    def config(self, image: BuildResult) -> dict[str, Any]:
        config: dict[str, Any] = self.client.api.inspect_image(image.id)["Config"]
        return config

    def history(self, image: BuildResult) -> list[str]:
        """Return the command of each step, oldest first."""
        return [row["CreatedBy"] for row in reversed(self.client.api.history(image.id))]

    def cache(self) -> list[dict[str, Any]]:
        entries = json.loads(self.daemon.curl("/system/df?type=build-cache"))["BuildCache"]
        return list(entries or [])
