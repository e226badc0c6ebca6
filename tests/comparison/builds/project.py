"""Holds the inputs of a build, and writes them to a directory."""

import json
import os
import re
import tarfile
from dataclasses import dataclass
from pathlib import Path

from tests.comparison.builds.files import SECRET_FILE, File

SLOT = re.compile("«(.*?)»")
DOWNLOAD_PORT = 8080


@dataclass
class Line:
    template: str
    number: int
    values: dict[str, str]

    def render(self) -> str:
        return SLOT.sub(lambda slot: self.values[slot[1]], self.template).replace("§", str(self.number))


@dataclass
class Project:
    name: str
    stages: list[list[Line]]
    files: dict[str, File | None]
    options: dict[str, str]

    @property
    def lines(self) -> list[Line]:
        return [line for stage in self.stages for line in stage]

    def render_dockerfile(self) -> str:
        header = f"ARG BASE=localhost/base MODE=global URL=http://127.0.0.1:{DOWNLOAD_PORT}/{self.name}/downloads"
        return "\n".join([header, *map(Line.render, self.lines), ""])

    def list_arguments(self) -> list[str]:
        """Return the arguments of `buildx build` and `shoal build`."""
        arguments = ["--tag", f"localhost/{self.name}", "--build-arg", self.options["argument"]]
        arguments += ["--target", self.options["target"], "--network", self.options["network"]]
        arguments += ["--secret", f"id=token,src={SECRET_FILE}", "--ssh", "default"]
        if "from=extra" in self.render_dockerfile():
            arguments += ["--build-context", "extra=extra"]
        return [*arguments, "--progress", "plain", "context"]

    def render_compose_file(self) -> str:
        """Return the same build as a service. It has no replicas, because the image's command may not exist."""
        build: dict[str, object] = {
            "context": "context",
            "args": [self.options["argument"]],
            "target": self.options["target"],
            "network": self.options["network"],
            "secrets": ["token"],
            "ssh": ["default"],
        }
        if "from=extra" in self.render_dockerfile():
            build["additional_contexts"] = {"extra": "extra"}
        service = {"build": build, "network_mode": "none", "deploy": {"replicas": 0}}
        return json.dumps({"services": {"app": service}, "secrets": {"token": {"file": SECRET_FILE}}})


class Checkout:
    """Rewrites only the files that have changed, as a user does."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._written: dict[str, File | None] = {}
        directory.mkdir()

    def write(self, project: Project) -> None:
        files = project.files | {
            "context/Dockerfile": File(content=project.render_dockerfile().encode()),
            "compose.yaml": File(content=project.render_compose_file().encode()),
        }
        for name, file in files.items():
            previous = self._written.get(name)
            if file != previous:
                _replace_file(self.directory / name, previous, file)
        self._written = files


def _replace_file(path: Path, previous: File | None, file: File | None) -> None:
    is_updated_in_place = previous and file and previous.kind == file.kind != tarfile.SYMTYPE
    if previous and not is_updated_in_place:
        remove = os.rmdir if previous.kind == tarfile.DIRTYPE else os.unlink
        remove(path)
    if file is None:
        return
    if file.kind == tarfile.SYMTYPE:
        path.symlink_to(file.link)
        return

    if file.kind == tarfile.DIRTYPE:
        path.mkdir(exist_ok=True)
    else:
        path.write_bytes(file.content)
    os.chown(path, *file.owner)
    path.chmod(file.mode)
