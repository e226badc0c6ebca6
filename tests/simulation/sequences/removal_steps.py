"""Removes a node with the only copy of a volume, which must wait for a user. This requires virtual time."""

import json
import re
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from common.model import Node
from common.model.volume_copy import VolumeCopy
from manager.store.base import PutObject
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import REPOSITORY
from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import VirtualCluster

_STACK = "ledger"
_VOLUME = f"{_STACK}_data"
_UP = ("up", "--wait")
_STACK_DEPLOY = ("stack", "deploy", "--detach=false", "-c", "compose.yaml", _STACK)
_SETTLE_TIME = 30  # seconds


class RemovalSteps:
    def __init__(self, target: VirtualCluster, user: StackUser) -> None:
        self._target = target

    def do_lose_node(self, protection: str) -> None:
        """Lose the node of a volume that is "scheduled" for backups, "plain", or that of a "swarm" service."""
        is_scheduled = protection == "scheduled"
        deploy = _STACK_DEPLOY if protection == "swarm" else _UP
        with TemporaryDirectory(dir="/dev/shm") as name:
            directory = Path(name)
            node = self._deploy_on_new_node(directory, deploy, is_scheduled=is_scheduled)
            self._target.world.disconnect(node, 20)
            refusal = self._target.run_command(directory, ("node", "rm", node), None)
            require(refusal.is_stop and _VOLUME in refusal.output, "removal-of-only-copy-stops", refusal.output)
            removal = self._run(directory, "node", "rm", "--yes", node)
            self._target.wait(_SETTLE_TIME)

            require("its tasks wait" in removal, "removal-announces-the-wait", removal)
            require(not self._is_running(), "lost-volume-waits", removal)
            self._follow_advice(directory)
            self._run(directory, "down", "--volumes")
            self._target.wait(_SETTLE_TIME)

    def _deploy_on_new_node(self, directory: Path, deploy: tuple[str, ...], *, is_scheduled: bool) -> str:
        service = {
            "image": f"{REPOSITORY}:0",
            "environment": {"APP": f"{_STACK}|worker|||||"},
            "restart": "always",
            "volumes": ["data:/data"],
        }
        volume = {"x-shoal": {"backup": {"to": "offsite", "every": "6h"}}} if is_scheduled else {}
        project = {"name": _STACK, "services": {"db": service}, "volumes": {"data": volume}}
        (directory / "compose.yaml").write_text(json.dumps(project))

        world = self._target.world
        id = f"lost{world.new_id()}"
        self._set_availability(directory, "pause")
        world.add_node(id)
        self._run(directory, *deploy)
        self._set_availability(directory, "active")

        node = world.view.get(Node, id)  # the other simulated nodes report no lineages
        copies = {_VOLUME: [VolumeCopy(lineage=id, epoch=1)]}
        world.commit(PutObject(replace(node, description=replace(node.description, volume_copies=copies))))
        return id

    def _set_availability(self, directory: Path, availability: str) -> None:
        for node in self._target.nodes:
            self._run(directory, "node", "update", "--availability", availability, node)

    def _follow_advice(self, directory: Path) -> None:
        for command in (_UP, ("status",), ("stack", "ps", "--no-trunc", _STACK)):
            output = self._target.run_command(directory, command, None).output
            advice = re.search(r"`shoal (volume choose [^`]+)`", output)
            require(advice, "wait-is-explained", f"{command}: {output}")
        require(not self._is_running(), "lost-volume-waits", output)

        self._run(directory, *advice[1].split())
        self._target.wait(_SETTLE_TIME)
        require(self._is_running(), "advice-ends-the-wait", advice[1])

    def _is_running(self) -> bool:
        world = self._target.world
        return any(world.view.get(Node, task.node_id) for task in world.find_running(_STACK, "worker"))

    def _run(self, directory: Path, *arguments: str) -> str:
        result = self._target.run_command(directory, arguments, None)
        require(result.code == 0, "removal-command-succeeds", result.output)
        return result.output
