"""Tests that a restarted daemon cleans up after SIGKILL at random moments during network and sandbox operations."""

import random
import subprocess
import sys

import pytest

from tests.harness import warm
from tests.harness.daemon import REPO
from tests.harness.machine import mount_points
from tests.harness.networks import NetworkTestbed, address, network_testbed, tcp
from tests.harness.wait import until
from worker.network.assembly.networks import LocalNetworkManager

_KILL_ATTEMPTS = 12


def run_and_kill_child(node: NetworkTestbed, seed: int) -> None:
    """Start a child process on the host's directories, and kill it after a random delay."""
    settings = node.settings
    command = [sys.executable, "-m", "tests.harness.network_child", str(settings.root), str(settings.state), str(seed)]
    child = warm.Popen(
        ["nsenter", f"--net={node.host.inside}", *command],
        cwd=REPO,
        stdout=subprocess.PIPE,
        env={"PYTHONPATH": str(REPO)},
    )
    assert child.stdout
    with child.stdout:
        assert child.stdout.readline() == b"ready\n"
        with pytest.raises(subprocess.TimeoutExpired):  # otherwise the child failed on its own
            child.wait(random.Random(seed).uniform(0, 0.3))
        child.kill()
        child.wait()


@pytest.mark.slow
async def test_restart_cleans_up_after_random_kills() -> None:
    first_seed = random.randrange(10**6)
    async with network_testbed() as node:
        before = node.rules()
        for seed in range(first_seed, first_seed + _KILL_ATTEMPTS):
            await node.networks.shut_down()
            run_and_kill_child(node, seed)
            node.networks = LocalNetworkManager(node.settings, node.events, node.control_plane)
            await node.start()
            for network in node.networks.list():
                assert not network.containers
                if network.name.startswith("net"):
                    await node.networks.remove(network.id)
            until(lambda: not node.leftovers(), f"nothing is left after seed {seed}")
            assert node.rules() == before, f"seed {seed}"
            assert not _mounts(str(node.settings.state)), f"seed {seed}"
            sandbox = await node.open("one", ports=[tcp(80, 8000)])
            assert address(sandbox) == "172.17.0.2", f"no address is leaked (seed {seed})"
            await node.networks.close_sandbox(sandbox.container_id)
            until(lambda: not node.leftovers(), f"nothing is left (seed {seed})")


def _mounts(directory: str) -> list[str]:
    return [point for point in mount_points() if directory in point]
