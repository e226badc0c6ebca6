"""Runs commands from several checkouts of the stack `shop` against a simulated cluster."""

import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

from common.compose.variables import DOTENV
from common.composefile.env_files import read_env_files
from common.composefile.env_import.target import ImportTarget
from common.composefile.load import MergedComposeFiles
from common.model import Service, Task
from manager.state.tasks.specs import task_spec
from tests.simulation.sequences.project import Container
from tests.simulation.sequences.virtual import VirtualCluster
from tests.simulation.sequences.world import World

STACK_PATH = "/shoal/v1/cluster/stacks/shop"


def decline(question: str) -> str:
    """Stand in for input()."""
    sys.stdout.write(question)
    return "n"


@contextmanager
def older_manager() -> Iterator[None]:
    """Have the client store variables and record templates in the formats of 0.3.0."""
    with (
        patch("cli.commands.stack.env.find_import_target", return_value=ImportTarget()),
        patch("common.composefile.env_files.find_inherited_names", lambda _, compose: compose.variables.stored.values),
        patch("common.composefile.templates._add_env_files", _add_unnamed_env_files),
    ):
        yield


def _add_unnamed_env_files(template: dict[str, Any], service: str, compose: MergedComposeFiles) -> None:
    """Record a service's env files as 0.3.0 did. None stands for all stored variables."""
    contents: list[dict[str, str] | None] = []
    for file, values in read_env_files(service, compose):
        contents.append(values)
        if file.name == DOTENV or not file.is_read:
            contents.append(None)

    if contents:
        template["Settings"]["environment"] = compose.uninterpolated.sections["services"][service].get("environment")
    if None in contents:
        template["EnvFiles"] = contents
        template["Stored"] = {**compose.variables.stored.values}


class AnyProjectWorld(World):
    """Runs any service. One with the image `migrate` completes, and one with "crash" in its image or environment crashes."""

    def container(self, task: Task) -> Container:
        if task.id not in self._containers:
            spec = task_spec(self.view, task).container_spec
            role = "migrate" if "migrate" in spec.image else "worker"
            fault = "crash" if "crash" in f"{spec.image} {spec.env}" else ""
            blank = Container(*[""] * len(Container._fields))
            self._containers[task.id] = blank._replace(stack="shop", role=role, fault=fault)
        return self._containers[task.id]

    def _find_services(self, stack: str, role: str) -> list[Service]:
        return []

    def _observe_service(self, service: Service, *, is_new: bool) -> None:
        """Only the sequence tester's own services describe their role, from which it predicts outages."""


class Checkout:
    def __init__(self, cluster: VirtualCluster, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        directory.mkdir()

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.directory / name).write_text(f"name: shop\n{text}" if name == "compose.yaml" else text)

    def shoal(self, command: str, code: int = 0) -> str:
        result = self.cluster.run_command(self.directory, shlex.split(command), None)
        assert result.code == code, result.output
        return result.output

    def service(self, name: str = "web") -> dict[str, Any]:
        return self.cluster.get(f"/services/shop_{name}")

    def container(self, name: str = "web") -> dict[str, Any]:
        return self.service(name)["Spec"]["TaskTemplate"]["ContainerSpec"]

    def environment(self, name: str = "web") -> dict[str, str]:
        return dict(item.split("=", 1) for item in self.container(name).get("Env", ()) if "=" in item)

    def revision(self) -> int:
        return self.cluster.get(STACK_PATH)["Revision"]

    def stored(self) -> dict[str, str]:
        return self.cluster.get(f"{STACK_PATH}/variables/values")
