"""Deploys a sidecar group in a stack of its own, which the cluster's steps then drain, isolate and reboot.

The simulated nodes start whatever they are assigned, so only the managers keep the group together. These steps require virtual time.
"""

import json
from collections.abc import Callable
from itertools import count
from pathlib import Path

from common.model import Task
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import REPOSITORY
from tests.simulation.sequences.virtual import VirtualCluster

SIDECAR_STACK = "tunnel"
SETTLE_TIME = 90  # seconds
_OWNERS = {"app": "vpn", "debug": "app"}
_NAMES = ("vpn", *_OWNERS)


class SidecarSteps:
    def __init__(self, target: VirtualCluster, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._directory = directory
        self._log = log
        self._counter = count(1)
        self._releases = dict.fromkeys(_NAMES, 0)
        self._holder = "none"
        self._excluded = ""

    def do_sidecar_up(self, changed: str) -> None:
        """Deploy a new release of one member, or of "all"."""
        for name in _NAMES if changed == "all" else (changed,):
            self._releases[name] = next(self._counter)
        self._deploy()

    def do_sidecar_break(self, broken: str) -> None:
        """Deploy a new release of all members, in which one crashes."""
        self._deploy()
        working = self._releases
        self._releases = dict.fromkeys(_NAMES, next(self._counter))
        self._write_file(broken)
        self._shoal("up", "-d")
        self._target.wait(2 * SETTLE_TIME)
        self._releases = working
        running = {name: self._target.world.container(task).release for name, task in self._list_running()}
        require(running == {name: str(working[name]) for name in _NAMES}, "group-rolls-back-together", running)

    def do_sidecar_volume(self, holder: str) -> None:
        """Mount a replicated volume in one member, or in "none"."""
        self._holder = holder
        self._deploy()

    def do_sidecar_avoid(self, number: str) -> None:
        """Keep the last member of the chain off a node."""
        self._excluded = self._target.nodes[int(number)]
        self._deploy()

    def do_sidecar_crash(self, name: str) -> None:
        self._target.world.kill(*(task for member, task in self._list_running() if member == name))

    def check_after_any_step(self) -> None:
        if not self._directory.exists():
            return
        self._target.wait(SETTLE_TIME)
        nodes = {name: {task.node_id for member, task in self._list_running() if member == name} for name in _NAMES}
        for sharer, owner in _OWNERS.items():
            require(nodes[sharer] <= nodes[owner], "sharer-runs-with-owner", nodes)
        require(all(len(each) == 1 for each in nodes.values()), "group-runs", nodes)

    def _list_running(self) -> list[tuple[str, Task]]:
        world = self._target.world
        return [(world.container(task).name, task) for task in world.find_running(SIDECAR_STACK, "worker")]

    def _deploy(self) -> None:
        self._write_file()
        code = self._shoal("up", "-d")
        require(code == 0, "group-deploys", code)
        self._target.wait(SETTLE_TIME)

    def _shoal(self, *arguments: str) -> int:
        result = self._target.run_command(self._directory, arguments, None)
        self._log(f"    shoal {' '.join(arguments)} -> {result.code}\n{result.output if result.code else ''}")
        return result.code

    def _write_file(self, broken: str = "") -> None:
        services = {name: self._define_service(name, "crash" if name == broken else "") for name in _NAMES}
        services["app"]["network_mode"] = "service:vpn"
        services["debug"]["pid"] = "service:app"
        if self._excluded:
            services["debug"]["deploy"] = {"placement": {"constraints": [f"node.hostname!={self._excluded}"]}}
        document = {"name": SIDECAR_STACK, "services": services, "volumes": {"data": {"x-shoal": {"copies": 2}}}}
        self._directory.mkdir(exist_ok=True)
        (self._directory / "compose.yaml").write_text(json.dumps(document))

    def _define_service(self, name: str, fault: str) -> dict:
        volume = "data" if name == self._holder else ""
        return {
            "image": f"{REPOSITORY}:0",
            "environment": {"APP": f"{SIDECAR_STACK}|worker|{name}|{self._releases[name]}|{fault}||{volume}"},
            "restart": "always",
            "volumes": ["data:/data"] if volume else [],
        }
