"""Takes away the node of a sole writer on shared storage, and returns the seconds until each action of the manual's failure table."""

from pathlib import Path
from unittest.mock import patch

from common.model import Task, TaskState
from tests.databases.predictions.table import Action
from tests.simulation.fencing_faults import manager_links, simulate
from tests.simulation.fencing_world import MANAGERS
from tests.simulation.sequences import virtual
from tests.simulation.shared_storage_world import SharedStorageWorld
from tests.simulation.variables.checkout import AnyProjectWorld, Checkout

_LEASED_OUTAGE = 100  # seconds
_UNLEASED_OUTAGE = 900  # seconds, which exceed every timer of the table
_COMPOSE_FILE = """
services:
  db: {image: db, restart: always, volumes: ['files:/files']}
volumes:
  files: {driver_opts: {type: nfs, o: addr=nas, device: ':/db'}}
"""


def cut_off_leased_writer(directory: Path) -> dict[Action, float]:
    world = _start_leased_writer(directory)
    world.cut = manager_links(world.task.node_id)
    return _observe_leased_writer(world)


def lose_quorum(directory: Path) -> dict[Action, float]:
    world = _start_leased_writer(directory)
    world.cut = {(one, other) for one in MANAGERS for other in MANAGERS if one != other}
    return _observe_leased_writer(world)


def _start_leased_writer(directory: Path) -> SharedStorageWorld:
    world = SharedStorageWorld(1, directory)
    world.max_delay = 0.0
    simulate(world, 15, faults=False)
    return world


def _observe_leased_writer(world: SharedStorageWorld) -> dict[Action, float]:
    (owner,) = (worker for worker in world.shared_workers if worker.shared_writer)
    start = world.now
    actions: dict[Action, float] = {}
    while world.now < start + _LEASED_OUTAGE:
        simulate(world, 1, faults=False)
        if not owner.shared_writer:
            actions.setdefault(Action.STOP, world.now - start)
        if any(worker.shared_writer for worker in world.shared_workers if worker is not owner):
            actions.setdefault(Action.START_ELSEWHERE, world.now - start)
    return actions


def power_off_unleased_writer(directory: Path) -> dict[Action, float]:
    """Afterward, require that `service repin` ends the wait."""
    with patch.object(virtual, "World", AnyProjectWorld), virtual.virtual_cluster() as cluster:
        laptop = Checkout(cluster, directory / "laptop")
        laptop.write({"compose.yaml": _COMPOSE_FILE})
        laptop.shoal("up -d")
        world = cluster.world
        (writer,) = world.view.all(Task)

        def has_successor() -> bool:
            others = (task for task in world.view.all(Task) if task.id != writer.id)
            return any(task.status.state == TaskState.RUNNING for task in others)

        world.powered_off.add(writer.node_id)
        world.set_node(writer.node_id, state="down")
        for elapsed in range(10, _UNLEASED_OUTAGE + 1, 10):
            cluster.wait(10)
            if has_successor():
                return {Action.START_ELSEWHERE: elapsed}

        target = "node1" if writer.node_id == "node0" else "node0"
        laptop.shoal(f"service repin shop_db {target}")
        cluster.wait(10)
        assert has_successor(), "`service repin` has not ended the wait"
        return {}
