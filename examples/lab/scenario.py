"""Runs a failover demo: deploys a service, kills the leader and a worker, and shows the recovery with timings.

It works on any Cluster, including virtual machines. A failed step raises LabError.
"""

from __future__ import annotations

import sys
import time
from collections import Counter
from typing import Generic, Protocol, TypeVar

from examples.lab.cluster import Cluster, Machine
from examples.lab.layout import LabError
from examples.lab.processes import wait_for_condition

IMAGE = "localhost:5000/hello:latest"
SERVICE, SECOND_SERVICE = "scenario-web", "scenario-next"
# Disable the image's health check, which would delay each task's Running state by five seconds.
_CREATE_ARGS = ("service", "create", "--detach", "--no-resolve-image", "--no-healthcheck")
_BOLD, _RESET = ("\x1b[1m", "\x1b[0m") if sys.stdout.isatty() else ("", "")


class KillableMachine(Machine, Protocol):
    """A machine whose power can be cut and restored."""

    def kill(self) -> None: ...
    def start(self) -> None: ...


B = TypeVar("B", bound=KillableMachine)


class Scenario(Generic[B]):
    def __init__(self, cluster: Cluster[B], replicas: int = 6) -> None:
        self.cluster = cluster
        self.replicas = replicas
        self.timings: dict[str, float] = {}

    def run(self) -> None:
        """Run all steps, then remove the services. Raises LabError at the first failure."""
        try:
            self.deploy()
            leader = self.kill_the_leader()
            worker = self.kill_a_worker(leader)
            self.restart_hosts(leader, worker)
        finally:
            self.remove_services()
        print_heading("Measured")
        for what, seconds in self.timings.items():
            print(f"{seconds:7.2f} s  {what}")

    def deploy(self) -> None:
        print_heading(f"Deploy {self.replicas} replicas")
        self.show_nodes()
        self.cluster.ask(*_CREATE_ARGS, "--name", SERVICE, "--replicas", str(self.replicas), IMAGE)
        self.record_timing("service create → all replicas running", self.cluster.until_running(SERVICE, self.replicas))
        self.show_tasks()

    def kill_the_leader(self) -> B:
        leader = self.cluster.leader()
        print_heading(f"Power off the leader, {leader.name}")
        leader.kill()
        started = time.monotonic()
        wait_for_condition(
            lambda: self._try_create_service(leader),
            "another manager accepts a new service",
            timeout=30 * self.cluster.pace,
            every=0.02,
        )
        self.record_timing("leader killed → next service create acknowledged", time.monotonic() - started)
        self.cluster.until_running(SECOND_SERVICE, 1, without=[leader])
        print(f"{self.cluster.leader().name} is the new leader, and the new service is running")
        self.cluster.until_running(SERVICE, self.replicas, without=[leader])
        self.record_timing("leader killed → its tasks running on other nodes", time.monotonic() - started)
        self.show_tasks()
        return leader

    def _try_create_service(self, dead: B) -> bool:
        """Try to create the second service. A name conflict counts as success: an attempt that timed out got through."""
        try:
            self.cluster.ask(*_CREATE_ARGS, "--name", SECOND_SERVICE, IMAGE, timeout=2, without=[dead])
        except LabError as error:
            return "already" in str(error) or "conflicts" in str(error)
        return True

    def kill_a_worker(self, *dead: B) -> B:
        busy = Counter(task.host for task in self.cluster.running(SERVICE))
        workers = [machine for machine in self.cluster.machines if not machine.is_manager]
        if not workers:
            raise LabError("the scenario requires at least one worker")
        victim = max(workers, key=lambda machine: busy[machine.name])
        print_heading(f"Power off {victim.name}, which runs {busy[victim.name]} of the tasks")
        victim.kill()
        seconds = self.cluster.until_running(SERVICE, self.replicas, without=[*dead, victim])
        self.record_timing("worker killed → its tasks running on other nodes", seconds)
        self.show_nodes()
        self.show_tasks()
        return victim

    def restart_hosts(self, *dead: B) -> None:
        print_heading(f"Boot {' and '.join(machine.name for machine in dead)} again")
        started = time.monotonic()
        for machine in dead:
            machine.start()
        self.cluster.until_ready(timeout=60)
        self.cluster.until_running(SERVICE, self.replicas)
        self.record_timing("power on → all nodes ready and all replicas running", time.monotonic() - started)
        self.show_nodes()

    def remove_services(self) -> None:
        for service in (SERVICE, SECOND_SERVICE):
            try:
                self.cluster.ask("service", "rm", service)
            except LabError:
                continue

    def record_timing(self, what: str, seconds: float) -> None:
        self.timings[what] = seconds
        print(f"{_BOLD}{seconds:.2f} s{_RESET}: {what}")

    def show_nodes(self) -> None:
        for node in self.cluster.nodes():
            print(f"  {node.host:10} {node.status:8} {node.manager}")

    def show_tasks(self) -> None:
        places = Counter(task.host for task in self.cluster.running(SERVICE))
        print("  " + "  ".join(f"{host}: {count}" for host, count in sorted(places.items())))


def print_heading(text: str) -> None:
    print(f"\n{_BOLD}» {text}{_RESET}", flush=True)
