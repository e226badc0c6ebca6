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
from worker.network.assembly.networks import LocalNetworks

_KILL_ATTEMPTS = 12


def run_and_kill_child(here: NetworkTestbed, seed: int) -> None:
    """Start a child process on the host's directories, and kill it after a random delay."""
    settings = here.settings
    command = [sys.executable, "-m", "tests.harness.network_child", str(settings.root), str(settings.state), str(seed)]
    child = warm.Popen(
        ["nsenter", f"--net={here.host.inside}", *command],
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
    first = random.randrange(10**6)
    async with network_testbed() as here:
        before = here.rules()
        for seed in range(first, first + _KILL_ATTEMPTS):
            await here.networks.shut_down()
            run_and_kill_child(here, seed)
            here.networks = LocalNetworks(here.settings, here.events, here.plane)
            await here.start()
            for network in here.networks.list():
                assert not network.containers
                if network.name.startswith("net"):
                    await here.networks.remove(network.id)
            until(lambda: not here.leftovers(), f"nothing is left after seed {seed}")
            assert here.rules() == before, f"seed {seed}"
            assert not _mounts(str(here.settings.state)), f"seed {seed}"
            one = await here.open("one", ports=[tcp(80, 8000)])
            assert address(one) == "172.16.0.2", f"no address is leaked (seed {seed})"
            await here.networks.close(one.container_id)
            until(lambda: not here.leftovers(), f"nothing is left (seed {seed})")


def _mounts(folder: str) -> list[str]:
    return [point for point in mount_points() if folder in point]
