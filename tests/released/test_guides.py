"""Runs the previous release's guides unedited: on a new node, and after an upgrade with either client.

The three nodes mostly wait for tasks, so a guide runs on all of them concurrently. To save CPU time, only `_CORE_GUIDES` do so
unless ALL_SETUPS is set. The others run on the upgraded node with the current client, where the most has changed.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from common.version import VERSION
from examples.lab.host import REPO
from tests.harness.manual import Reader
from tests.harness.release import PREVIOUS_RELEASE, install_release
from tests.released.freeze import FROZEN, extract_frozen_files
from tests.released.node import Node, Setup, start_node
from tests.released.outcomes import GUIDES, deploy_gallery

pytestmark = pytest.mark.slow

_CORE_GUIDES = ("README", "ci", "git")
# Each run of the build step writes another value. No guide changes this stack.
_DEPLOY_BYSTANDER = """
mkdir app
echo 1 >app/lock
printf '%s\\n' 'FROM nginx' 'COPY lock /' 'RUN cat /proc/sys/kernel/random/uuid >/build' >app/Dockerfile
echo 'services: {app: {build: app, restart: always}}' >compose.yaml
shoal up --wait
"""
_DESCRIBE_BYSTANDER = """
shoal inspect -f '{{.Id}} {{.Image}} {{.State.StartedAt}}' "$(shoal ps -q -f label=com.docker.compose.service=app)"
"""


def _run_on_each(nodes: Sequence[Node], action: Callable[[Node], None]) -> None:
    with ThreadPoolExecutor() as pool:
        futures = [pool.submit(action, node) for node in nodes]

    errors = []
    for node, future in zip(nodes, futures, strict=True):
        if error := future.exception():
            error.add_note(f"on {node.setup.value}")
            errors.append(error)
    if errors:
        raise BaseExceptionGroup(f"{len(errors)} of {len(nodes)} nodes failed", errors)


def _open_bystander(node: Node) -> Reader:
    return node.open_guide("README", "bystander")


@pytest.fixture(scope="module")
def nodes() -> Iterator[dict[Setup, Node]]:
    """Yield a node for each setup. The release has deployed the gallery on those that were upgraded."""
    with ExitStack() as stack:
        started = {setup: stack.enter_context(start_node(setup)) for setup in Setup}
        upgraded = [started[Setup.OLD_CLIENT], started[Setup.NEW_CLIENT]]
        _run_on_each(upgraded, deploy_gallery)
        _open_bystander(started[Setup.NEW_CLIENT]).run(f"{_DEPLOY_BYSTANDER}({_DESCRIBE_BYSTANDER}) >released")
        for node in upgraded:
            node.upgrade()
        yield started


def test_frozen_files_are_those_of_the_previous_release() -> None:
    install_release(PREVIOUS_RELEASE)  # skips the test in a shallow clone
    frozen = {path: path.read_text() for path in FROZEN.rglob("*") if path.is_file()}
    assert frozen == extract_frozen_files()


@pytest.mark.parametrize("guide", GUIDES)
def test_guide_has_the_released_outcome(nodes: dict[Setup, Node], guide: str) -> None:
    runs_everywhere = guide in _CORE_GUIDES or os.environ.get("ALL_SETUPS")
    setups = list(Setup) if runs_everywhere else [Setup.NEW_CLIENT]
    _run_on_each([nodes[setup] for setup in setups], GUIDES[guide])


def test_deploy_after_the_upgrade_rebuilds_no_image_and_restarts_no_task(nodes: dict[Setup, Node]) -> None:
    reader = _open_bystander(nodes[Setup.NEW_CLIENT])
    released_client = install_release(PREVIOUS_RELEASE) / "source"

    reader.run(f"PYTHONPATH={released_client} shoal up --wait")
    # The reader keeps its variables from before the upgrade.
    assert VERSION in reader.run(f"export PYTHONPATH={REPO}; shoal --version; shoal up --wait; shoal up --wait --build")
    assert reader.run(_DESCRIBE_BYSTANDER) == reader.run("cat released")
