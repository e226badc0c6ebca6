"""Tests that clients which concurrently pull, run, commit, push and remove images cause no internal errors or store corruption."""

import random
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.registry import docker_registry
from tests.soak.kills.fsck import fsck
from tests.soak.kills.workload import (
    CLUSTER_REGISTRY_PORT,
    IMAGE_COUNT,
    UPSTREAM_PORT,
    ImageWorkload,
    check_registry_images,
)

pytestmark = pytest.mark.long

CLIENT_COUNT, OPERATIONS_PER_CLIENT = 5, 20


@pytest.mark.slow
def test_concurrent_image_use_and_removal_keeps_store_consistent(tmp_path: Path) -> None:
    with daemon("--registry", f"localhost:{CLUSTER_REGISTRY_PORT}") as node, docker_registry(node, UPSTREAM_PORT):
        ImageWorkload(node, tmp_path, random.Random(0)).prepare()
        with ThreadPoolExecutor(CLIENT_COUNT) as pool:
            for client in [pool.submit(_run_client, node, number) for number in range(CLIENT_COUNT)]:
                client.result()
        assert '"request failed"' not in node.log.read_text()
        assert not [*fsck(node.root), *check_registry_images(node)]


def _run_client(node: Daemon, number: int) -> None:
    """Run random image commands, ignoring failures because other clients can cause them."""
    rng, name = random.Random(number), f"client{number}"
    committed = f"localhost:{CLUSTER_REGISTRY_PORT}/{name}"
    for _ in range(OPERATIONS_PER_CLIENT):
        image = f"localhost:{UPSTREAM_PORT}/up:{rng.randrange(IMAGE_COUNT)}"
        commit = [
            ("create", "--name", name, image, "true"),
            ("commit", name, committed),
            ("rm", name),
            ("push", committed),
        ]
        single = [("pull", image), ("rmi", "-f", image), ("image", "prune", "-af"), ("run", "--rm", image, "true")]
        for command in rng.choice([commit, *([operation] for operation in single)]):
            node.docker(*command, check=False)
