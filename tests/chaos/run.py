"""Runs clients against a cluster while injecting faults, then reverts the faults and checks the invariants."""

import contextlib
import shutil
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from examples.lab.host import Host
from examples.lab.layout import LabError
from examples.lab.processes import load_factor
from tests.chaos.clients import Client, OperationLog, OutcomeUnknown, RequestNotSent, call_api
from tests.chaos.faults import FaultInjector
from tests.chaos.history import Operation, find_violation
from tests.chaos.leaks import container_ids, list_resources, unexpected_errors
from tests.chaos.schedule import generate_schedule
from tests.chaos.watcher import InvariantWatcher, VersionChecker, slot_violations
from tests.chaos.workload import SimulatedUser
from tests.harness.lab import ClusterLab, lab
from tests.harness.services import SLEEP

CLIENTS = 6
REMOVAL_BATCH_SIZE = 10  # objects per rm command, so that it returns quickly
MEAN_OPERATION_DELAY = 0.2  # mean seconds between a client's operations
CONVERGENCE_TIMEOUT = 30.0  # seconds after recovery, scaled by machine load
ProgressLogger = Callable[[str], None]


def run_chaos(seed: int, seconds: float, logs: Path | None = None, *, workers: int = 0) -> None:
    """Run one chaos test with `workers` simulated users that deploy, build, push, pull, exec and follow logs.

    Raises AssertionError or LabError on failure, after saving the host logs and the run's output in the directory `logs`.
    """
    said: list[str] = []
    started = time.monotonic()

    def log_progress(text: str) -> None:
        said.append(f"{time.monotonic() - started:7.2f} {text}")
        print(said[-1], flush=True, file=sys.stderr)

    with lab(managers=3, workers=2, clocks=True) as made:
        try:
            _ChaosRun(made, seed, seconds, log_progress, workers).run()
        except BaseException as error:
            log_progress(f"seed {seed} failed: {error}")
            if logs is not None:
                _save_logs(made, logs, said)
            raise


def _save_logs(made: ClusterLab, logs: Path, said: list[str]) -> None:
    logs.mkdir(parents=True, exist_ok=True)
    (logs / "run.log").write_text("\n".join(said))
    for host in made.hosts:
        if host.log.exists():
            shutil.copy(host.log, logs / f"{host.name}.log")
    print(f"logs: {logs}", file=sys.stderr)


class _ChaosRun:
    def __init__(self, made: ClusterLab, seed: int, seconds: float, say: ProgressLogger, workers: int) -> None:
        self._made, self._seed, self._seconds, self._say = made, seed, seconds, say
        self._workers = [SimulatedUser(number, made.hosts) for number in range(workers)]
        self._record, self._versions = OperationLog(), VersionChecker()
        self._watcher = InvariantWatcher(made.managers, self._versions)
        self._over = threading.Event()

    def run(self) -> None:
        names = [[host.name for host in hosts] for hosts in (self._made.managers, self._made.workers)]
        faults = generate_schedule(self._seed, self._seconds, *names)
        for fault in faults:
            self._say(f"seed {self._seed}: {fault}")
        before = self._baseline()
        breaker = FaultInjector(self._made, self._say)
        with self._clients():
            breaker.play(faults, lambda: not self._over.is_set())
            self._say("heal")
            breaker.heal()
            healed = time.monotonic()
        self._settle(healed)
        self._judge()
        for worker in self._workers:
            worker.prove()
        self._clean(before)

    def _baseline(self) -> dict[str, set[str]]:
        """Return the resources on each host after it has run and removed one container."""
        cluster = self._made.cluster
        create = ("service", "create", "--detach", "--no-resolve-image", "--stop-signal", "KILL", "--mode", "global")
        cluster.ask(*create, "--name", "first", "busybox", *SLEEP)
        cluster.until_running("first", len(self._made.hosts))
        cluster.ask("service", "rm", "first")
        for host in self._made.hosts:
            cluster.until(lambda at=host: not container_ids(at), f"all containers on {host.name} are removed")  # type: ignore[misc]
        return {host.name: list_resources(host) for host in self._made.hosts}

    @contextlib.contextmanager
    def _clients(self) -> Iterator[None]:
        """Run the clients, simulated users and watcher during the block, then stop them and re-raise their errors."""
        clients = [
            Client(n, self._seed, self._made.managers, self._record, self._versions.sight) for n in range(CLIENTS)
        ]
        with ThreadPoolExecutor(CLIENTS + 1 + len(self._workers)) as pool:

            def should_continue() -> bool:
                return not self._over.is_set()

            works = [pool.submit(client.run, should_continue, MEAN_OPERATION_DELAY) for client in clients]
            works.append(pool.submit(self._watcher.run, should_continue))
            works += [pool.submit(worker.run, should_continue, MEAN_OPERATION_DELAY) for worker in self._workers]
            for work in works:
                work.add_done_callback(lambda done: self._over.set() if done.exception() else None)
            try:
                yield
            finally:
                self._over.set()
            for work in works:
                work.result()
        total = sum((Counter(client.outcomes) for client in clients), Counter[str]())
        self._say(f"writes: {dict(total)}, polls: {self._watcher.looks}, versions seen: {self._versions.count}")
        for worker in self._workers:
            self._say(f"work: {dict(sorted(worker.outcomes.items()))}")
            for kind, error in worker.failures.items():
                self._say(f"last {kind} error: {error}")

    def _settle(self, healed: float) -> None:
        """Wait until every node is ready and every service has converged."""
        cluster = self._made.cluster

        def remaining_timeout() -> float:
            return max(1.0, CONVERGENCE_TIMEOUT - (time.monotonic() - healed) / load_factor())

        cluster.until_ready(timeout=remaining_timeout())
        self._say(f"all nodes are ready {time.monotonic() - healed:.1f} s after recovery")
        last: list[str] = []

        def has_converged() -> bool:
            last[:] = self._unsettled()
            return not last

        try:
            cluster.until(has_converged, "every service has converged", timeout=remaining_timeout())
        except LabError as error:
            raise AssertionError(f"{error}\n" + "\n".join(last)) from None
        self._say(f"all services converged {time.monotonic() - healed:.1f} s after recovery")
        for host in self._made.hosts:
            cluster.until(lambda at=host: not self._surplus(at), f"{host.name} runs exactly its assigned tasks")  # type: ignore[misc]
        self._say(f"all duplicate containers stopped {time.monotonic() - healed:.1f} s after recovery")

    def _unsettled(self) -> list[str]:
        """Return the differences from the desired state that each manager reports."""
        found = []
        for manager in self._made.managers:
            try:
                (_, services), (_, tasks) = (call_api(manager, "GET", path) for path in ("/services", "/tasks"))
            except (RequestNotSent, OutcomeUnknown) as error:
                return [f"{manager.name}: {error}"]
            for service in services:
                wanted = service["Spec"]["Mode"]["Replicated"].get("Replicas", 1)
                mine = [
                    t for t in tasks if t["ServiceID"] == service["ID"] and t["DesiredState"] in ("ready", "running")
                ]
                running = [t for t in mine if t["Status"]["State"] == t["DesiredState"] == "running"]
                if not len(mine) == len(running) == wanted:
                    states = [
                        (t["Slot"], t["DesiredState"], t["Status"]["State"], t["Status"].get("Err")) for t in mine
                    ]
                    found.append(
                        f"{manager.name}: {service['Spec']['Name']} should have {wanted} tasks, but has {states}"
                    )
            found += slot_violations(services, tasks)
        return found

    def _surplus(self, host: Host) -> list[str]:
        """Return the symmetric difference between a host's running containers and those of its running tasks."""
        id = host.docker("info", "--format", "{{.Swarm.NodeID}}").strip()
        _, tasks = call_api(self._made.managers[0], "GET", "/tasks")
        wanted = {
            t["Status"]["ContainerStatus"]["ContainerID"]
            for t in tasks
            if t.get("NodeID") == id and t["DesiredState"] == t["Status"]["State"] == "running"
        }
        return sorted(wanted ^ set(host.docker("ps", "--quiet", "--no-trunc").split()))

    def _judge(self) -> None:
        """Read every object from every manager a final time, then check for lost writes, stale reads and other violations."""
        reader = Client(CLIENTS, self._seed, self._made.managers, self._record, self._versions.sight)
        for key in self._record.operations():
            for manager in self._made.managers:
                found = reader.read(manager, key.partition("-")[0], key)
                assert not isinstance(found, OutcomeUnknown), f"{manager.name} does not respond: {found}"
        wrong = [*self._versions.wrong, *self._watcher.wrong, *self._watcher.leaders.wrong]
        for key, operations in self._record.operations().items():
            if (beginning := find_violation(operations)) is not None:
                wrong.append(_format_violation(key, operations, beginning))
        wrong += [f"{host.name}: {line}" for host in self._made.hosts for line in unexpected_errors(host)]
        wrong += [f"hung: {line}" for worker in self._workers for line in worker.hung]
        assert not wrong, "\n".join(wrong[:10])
        assert self._watcher.looks, "the watcher completed no poll"
        assert self._watcher.leaders.by_term, "the watcher observed no leader"
        terms = ", ".join(f"{term}: {leader}" for term, leader in sorted(self._watcher.leaders.by_term.items()))
        self._say(f"leaders by term: {terms}")
        self._say(f"{sum(map(len, self._record.operations().values()))} operations are linearizable")

    def _clean(self, before: dict[str, set[str]]) -> None:
        """Remove all services and secrets, and check that no host has resources beyond its baseline."""
        cluster = self._made.cluster
        for kind in ("service", "secret"):
            while names := cluster.ask(kind, "ls", "--quiet").split():
                cluster.ask(kind, "rm", *names[:REMOVAL_BATCH_SIZE])
        for host in self._made.hosts:
            left: list[str] = []

            def is_clean(at: Host = host, left: list[str] = left) -> bool:
                left[:] = [f"container {id}" for id in container_ids(at)] or sorted(
                    list_resources(at) - before[at.name]
                )
                return not left

            try:
                cluster.until(is_clean, f"{host.name} is clean")
            except LabError as error:
                raise AssertionError("\n".join([f"{host.name} is not clean:", *left, str(error)])) from None
        self._say("all hosts are clean")


def _format_violation(key: str, operations: list[Operation], beginning: list[Operation]) -> str:
    """Format a non-linearizable history, marking its longest linearizable prefix."""
    first = min(operation.begun for operation in operations)
    lines = [f"{key}: the history is not linearizable; * marks the longest linearizable prefix"]
    for o in sorted(operations, key=lambda o: o.begun):
        taken = "*" if o in beginning else " "
        of = f" of {o.of}" if o.of else ""
        lines.append(
            f" {taken} {o.begun - first:7.3f} {o.ended - first:7.3f} {o.kind} {o.mark}{of} {o.outcome} ({o.by})"
        )
    return "\n".join(lines)
