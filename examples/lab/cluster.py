"""Forms a cluster on a lab's hosts with `swarm init` and `swarm join`, inspects it, and waits for conditions.

It uses only the docker CLI, so it works on any `Machine`, including virtual ones. Queries go to the first manager that responds,
skipping any that is off, frozen or without a quorum.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, Protocol, TypeVar

from examples.lab.layout import LabError
from examples.lab.processes import wait_for_condition

PORT = 2377
MANAGER_TIMEOUT = 5.0  # seconds before an unresponsive manager is skipped
_TASK_FORMAT = "{{.Name}} on {{.Node}}, desired {{.DesiredState}}: {{.CurrentState}} {{.Error}}"


class Machine(Protocol):
    """The interface that a cluster needs from a host."""

    @property
    def name(self) -> str: ...
    @property
    def ip(self) -> str: ...
    @property
    def is_manager(self) -> bool: ...
    def docker(self, *arguments: str, timeout: float = ...) -> str:
        """Run the docker CLI against the host's daemon and return its output. Raises LabError on failure."""


M = TypeVar("M", bound=Machine)
T = TypeVar("T")


@dataclass(frozen=True)
class Node:
    """One row of `node ls`."""

    id: str
    host: str
    status: str  # Ready, Down, Unknown
    availability: str  # Active, Pause, Drain
    manager: str  # Leader, Reachable, Unreachable; "" for a worker


@dataclass(frozen=True)
class Task:
    """One row of `service ps`."""

    id: str
    name: str
    host: str
    desired: str  # Running, Shutdown, …
    state: str  # Running, Failed, …
    error: str


class Cluster(Generic[M]):
    def __init__(self, machines: Sequence[M], *, pace: float = 1.0) -> None:
        """Wrap the machines. `pace` multiplies all timeouts, for example on emulated machines."""
        self.machines = list(machines)
        self.pace = pace

    @property
    def managers(self) -> list[M]:
        return [machine for machine in self.machines if machine.is_manager]

    def form(self) -> None:
        """Initialize a cluster on the first manager and join all other hosts to it."""
        first = self.managers[0]
        for machine in self.machines:
            self.until(lambda at=machine: self.manages(at), f"the manager on {machine.name} responds")  # type: ignore[misc]
        first.docker("swarm", "init", "--advertise-addr", first.ip)
        for is_manager in (True, False):
            joining = [
                machine for machine in self.machines if machine is not first and machine.is_manager == is_manager
            ]
            token = _join_token(first, joining[0]) if joining else ""
            for machine in joining:
                _join(machine, first, token)
        self.until_ready()

    def manages(self, machine: M) -> bool:
        """Return whether the machine's manager responds. It may also raise LabError."""
        return bool(machine.docker("node", "ls"))

    def join(self, machine: M, by: M | None = None) -> None:
        """Join a machine in its role through the manager `by`, which defaults to the first that responds."""
        by = by or self.speaker()
        _join(machine, by, _join_token(by, machine))

    # Queries

    def ask(self, *arguments: str, timeout: float = MANAGER_TIMEOUT, without: Sequence[M] = ()) -> str:
        """Run the docker CLI against the first manager that responds. Raises LabError with each manager's error."""
        return self.first(lambda machine: machine.docker(*arguments, timeout=timeout * self.pace), without)

    def first(self, question: Callable[[M], T], without: Sequence[M] = ()) -> T:
        """Call `question` on each manager until one succeeds, and return the result. Raises LabError with each manager's error."""
        reasons = []
        for machine in self.managers:
            if machine not in without:
                try:
                    return question(machine)
                except LabError as error:
                    reasons.append(f"{machine.name}: {error}")
        raise LabError("no manager responded\n" + "\n".join(reasons))

    def speaker(self) -> M:
        """Return the first manager that responds. Raises LabError."""
        name = self.ask("info", "--format", "{{.Name}}").strip()
        return next(machine for machine in self.managers if machine.name == name)

    def nodes(self) -> list[Node]:
        lines = self._query_rows("node", "ls")
        return [Node(v["ID"], v["Hostname"], v["Status"], v["Availability"], v["ManagerStatus"]) for v in lines]

    def leader(self) -> M:
        """Return the leader. Raises LabError if there is none."""
        return self._find_machine(next((node.host for node in self.nodes() if node.manager == "Leader"), ""))

    def _find_machine(self, host: str) -> M:
        for machine in self.machines:
            if machine.name == host:
                return machine
        raise LabError("the cluster has no leader" if not host else f"cluster node {host} is not a host of this lab")

    def tasks(self, service: str) -> list[Task]:
        """Return all of a service's tasks, including finished ones."""
        lines = self._query_rows("service", "ps", "--no-trunc", service)
        return [
            Task(v["ID"], v["Name"], v["Node"], v["DesiredState"], v["CurrentState"].partition(" ")[0], v["Error"])
            for v in lines
        ]

    def running(self, service: str) -> list[Task]:
        """Return the tasks whose desired and current states are both Running."""
        return [task for task in self.tasks(service) if (task.desired, task.state) == ("Running", "Running")]

    def _query_rows(self, *arguments: str) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.ask(*arguments, "--format", "{{json .}}").splitlines()]

    # Waiting

    def until(self, condition: Callable[[], object], what: str, *, timeout: float = 30.0) -> float:
        """Wait for a condition, retrying on LabError, and return the seconds it took. Raises LabError naming `what`."""
        started, last = time.monotonic(), ""

        def check_condition() -> object:
            nonlocal last
            try:
                return condition()
            except LabError as error:
                last = str(error)
                return False

        try:
            wait_for_condition(check_condition, what, timeout=timeout * self.pace, every=0.05 * self.pace)
        except LabError as error:
            raise LabError(f"{error}\n{last}\n{self.picture()}".rstrip()) from None
        return time.monotonic() - started

    def until_ready(self, count: int | None = None, *, timeout: float = 30.0) -> float:
        """Wait until `count` nodes (default: all) are Ready, the managers among them are reachable, and there is a leader."""
        wanted = len(self.machines) if count is None else count

        def is_ready() -> bool:
            nodes = [node for node in self.nodes() if node.status == "Ready" and node.manager != "Unreachable"]
            return len(nodes) == wanted and any(node.manager == "Leader" for node in nodes)

        return self.until(is_ready, f"{wanted} nodes are ready", timeout=timeout)

    def until_running(self, service: str, count: int, *, without: Sequence[M] = (), timeout: float = 60.0) -> float:
        """Wait until the service has exactly `count` desired tasks, all running and none on the hosts in `without`."""
        names = [machine.name for machine in without]

        def is_running() -> bool:
            wanted = [task for task in self.tasks(service) if task.desired == "Running"]
            good = [task for task in wanted if task.state == "Running" and task.host not in names]
            return len(wanted) == len(good) == count

        return self.until(is_running, f"{count} tasks of {service} are running", timeout=timeout)

    def picture(self) -> str:
        """Return a manager's view of nodes, services and tasks, for diagnosing a timeout."""
        parts = []
        try:
            parts += [self.ask("node", "ls"), self.ask("service", "ls")]
            if services := self.ask("service", "ls", "--quiet").split():
                parts.append(self.ask("service", "ps", "--no-trunc", "--format", _TASK_FORMAT, *services))
        except LabError as error:
            parts.append(str(error))
        return "\n".join(parts)


def _join_token(by: Machine, joining: Machine) -> str:
    return by.docker("swarm", "join-token", "--quiet", "manager" if joining.is_manager else "worker").strip()


def _join(machine: Machine, by: Machine, token: str) -> None:
    try:
        machine.docker("swarm", "join", "--token", token, "--advertise-addr", machine.ip, f"{by.ip}:{PORT}")
    except LabError as error:
        if "continue in the background" not in str(error):  # a slow machine; `until_ready` waits for it
            raise
