"""Deploys host monitors in a stack of their own. They must share a node, and leave it only when it is drained or down.

These steps require virtual time.
"""

import json
from collections.abc import Callable
from itertools import count
from pathlib import Path

from common.model import Task
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import REPOSITORY
from tests.simulation.sequences.virtual import VirtualCluster

MONITOR_STACK = "metrics"
SETTLE_TIME = 90  # seconds
MONITORS = {"exporter": "/proc", "cadvisor": "/var/run", "disks": "/"}  # the path that each mounts


class MonitorSteps:
    def __init__(self, target: VirtualCluster, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._directory = directory
        self._log = log
        self._counter = count(1)
        self._releases = dict.fromkeys(MONITORS, 0)

    def do_monitor_up(self, changed: str) -> None:
        """Deploy a new release of one monitor, or of "all"."""
        for name in MONITORS if changed == "all" else (changed,):
            self._releases[name] = next(self._counter)
        self._deploy()

    def do_monitor_break(self, broken: str) -> None:
        self._deploy()
        self._deploy(broken=broken)

    def do_monitor_add(self, name: str) -> None:
        """Remove a monitor, and add it again."""
        self._deploy(omitted=name)
        self.do_monitor_up(name)

    def do_monitor_stop_start(self) -> None:
        self._deploy()
        before = self._find_nodes()
        self._shoal("compose", "stop")
        self._shoal("compose", "start")
        self._check_unmoved(before)

    def do_monitor_crash(self, name: str) -> None:
        before = self._find_nodes()
        self._target.world.kill(*(task for monitor, task in self._list_running() if monitor == name))
        self._check_unmoved(before)

    def check_after_any_step(self) -> None:
        if not self._directory.exists():
            return
        self._target.wait(SETTLE_TIME)
        places = sorted((name, task.node_id) for name, task in self._list_running())
        require([name for name, _ in places] == sorted(MONITORS), "monitors-run", places)
        require(len(self._find_nodes()) == 1, "monitors-share-a-node", places)

    def _list_running(self) -> list[tuple[str, Task]]:
        world = self._target.world
        return [(world.container(task).name, task) for task in world.find_running(MONITOR_STACK, "worker")]

    def _find_nodes(self) -> set[str]:
        return {task.node_id for _, task in self._list_running()}

    def _deploy(self, *, broken: str = "", omitted: str = "") -> None:
        before = self._find_nodes()
        self._write_file(broken, omitted)
        self._shoal("up", "--wait", is_broken=bool(broken))
        self._check_unmoved(before)

    def _check_unmoved(self, before: set[str]) -> None:
        self._target.wait(SETTLE_TIME)
        if before:
            require(self._find_nodes() == before, "monitors-stay-on-their-node", f"{before} to {self._find_nodes()}")

    def _shoal(self, *arguments: str, is_broken: bool = False) -> None:
        result = self._target.run_command(self._directory, arguments, None)
        self._log(f"    shoal {' '.join(arguments)} -> {result.code}")
        require(result.code == int(is_broken), "monitor-command-reports-its-result", result.output)

    def _write_file(self, broken: str, omitted: str) -> None:
        names = (name for name in MONITORS if name != omitted)
        services = {name: self._define_service(name, "crash" if name == broken else "") for name in names}
        self._directory.mkdir(exist_ok=True)
        (self._directory / "compose.yaml").write_text(json.dumps({"name": MONITOR_STACK, "services": services}))

    def _define_service(self, name: str, fault: str) -> dict:
        return {
            "image": f"{REPOSITORY}:0",
            "environment": {"APP": f"{MONITOR_STACK}|worker|{name}|{self._releases[name]}|{fault}||"},
            "restart": "always",
            "volumes": [f"{MONITORS[name]}:/host:ro"],
        }
