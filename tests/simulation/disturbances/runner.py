"""Runs one sequence in a new world. The same steps give the same run."""

import random
from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from unittest.mock import patch

from tests.simulation.disturbances.application import Application
from tests.simulation.disturbances.containers import simulated_kernel
from tests.simulation.disturbances.processes import SHORT_POLLS, UPTIME_AT_START, ProcessLoop
from tests.simulation.disturbances.steps import Steps
from tests.simulation.disturbances.world import World

CLUSTER_DEFAULTS = "servers=3 managers=1 style=up sites=2 start=0 store=node1 volumes=1 job=node1 poll=0 seed=0"
UNSTRETCHED_STAGGER_DELAY = SHORT_POLLS[1] + 0.01  # seconds; the real one is shorter, but would be taken for a poll


def run_steps(steps: Sequence[str], log: Callable[[str], None] = lambda text: None) -> None:
    """Raises Violation. `log` receives each step before it starts, and indented events."""
    _, *settings = steps[0].split()
    options = dict(setting.split("=") for setting in (*CLUSTER_DEFAULTS.split(), *settings))
    hosts = [f"node{number}" for number in range(1, int(options["servers"]) + 1)]
    application = Application(
        int(options["sites"]),
        float(options["start"]),
        is_project=options["style"] == "up",
        volume_count=int(options["volumes"]),
    )
    generator = random.Random(int(options["seed"]))
    loop = ProcessLoop(float(options["poll"]))

    def log_event(text: str) -> None:
        log(f"  {loop.now - UPTIME_AT_START:7.1f} {text}")

    async def perform_all(world: World) -> None:
        performer = Steps(world)
        log(steps[0])
        await performer.install(hosts[: int(options["managers"])], options["store"], options["job"])
        for step in steps[1:]:
            log(step)
            log_event("the step starts")
            await performer.perform(step)

    with (
        TemporaryDirectory() as directory,
        patch("common.ids.secrets", SimpleNamespace(token_bytes=generator.randbytes, choice=generator.choice)),
        patch("worker.agent.session.dialer.random", generator),
        patch("worker.agent.session.dialer.STAGGER_DELAY", UNSTRETCHED_STAGGER_DELAY),
        patch("worker.agent.shutdown.is_host_shutting_down", lambda: True),
        simulated_kernel(lambda lease_directory: world.runtimes[lease_directory.parent.name]),
    ):
        world = World(loop, generator, Path(directory), hosts, application, log_event)
        loop.run(perform_all(world))
