"""Gives each target a registry in its own network namespace."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.comparison.scripts.project import REGISTRY_PORT
from tests.comparison.targets import Target, start_targets
from tests.harness.registry import docker_registry


@contextmanager
def start_script_targets(compose: Path, release: str = "") -> Iterator[list[Target]]:
    with start_targets(compose, release) as targets, ExitStack() as stack:
        for target in targets:
            target.registry_data = stack.enter_context(docker_registry(target.engine, REGISTRY_PORT))
        yield targets
