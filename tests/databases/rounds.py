"""Runs rounds of replication, failover, moves and restores while injecting faults. Each round returns how many operations it completed."""

from __future__ import annotations

import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from typing import TypeVar

from examples.lab.layout import LabError
from tests.chaos.faults import FaultInjector
from tests.chaos.schedule import Fault
from tests.databases.bank_cluster import FAILOVER_AFTER, BankCluster, volume_name
from tests.databases.replica_check import VOLUMES_DIR, ReplicaChecker
from tests.harness.lab import call_host_api
from tests.harness.wait import until

T = TypeVar("T")
ProgressLogger = Callable[[str], None]
HOST_LOSS_FAULTS = ("power cut", "cut off", "cut off, out", "kill shoald and cut off")
FAULTS = ("power cut", "cut off", "kill shoald", "kill manager", "restart", "full disk", "lossy")
_RECOVERY_TIMEOUT = 180.0  # seconds
_FAULT_INTERVAL = 20.0  # seconds between consecutive faults
_BACKUP_TARGET = "spare"


class RoundRunner:
    def __init__(self, world: BankCluster, seed: int, faults: Sequence[str], say: ProgressLogger) -> None:
        self._world = world
        self._made = world.made
        self._random = random.Random(seed)
        self._say = say
        self._kinds = faults
        self._looks = ReplicaChecker(world)
        self._faults = FaultInjector(world.made, say)
        self.faults = Counter[str]()
        self.leaders: list[str] = []

    def copies(self) -> int:
        """Inject a fault, then wait for new periodic replicas and verify them."""
        self._disturb()
        return until(self._looks.new, "new replicas exist", timeout=_RECOVERY_TIMEOUT)

    def losses(self) -> int:
        """Take down or isolate the primary of the most volumes, and wait until they all fail over."""
        world, wait = self._world, self._made.cluster.until
        host = Counter(one["Home"] for one in world.volumes().values()).most_common(1)[0][0]
        names = [name for name, one in world.volumes().items() if one["Home"] == host]
        before = {name: world.started(name) for name in names}
        for name, since in before.items():
            has_replica = partial(world.has_copy, name, without=host, since=since)
            wait(has_replica, f"{name} has a replica", timeout=_RECOVERY_TIMEOUT)
        for loss in self._random.choice(HOST_LOSS_FAULTS).split(" and "):
            self._begin(loss, host)
        for name, since in before.items():
            wait(lambda: world.started(name) > since, f"{name} fails over", timeout=FAILOVER_AFTER + 60)  # noqa: B023
        return len(names)

    def moves(self) -> int:
        """Move all volumes concurrently while injecting a brief fault."""
        world, wait = self._world, self._made.cluster.until
        hosts = [host.name for host in self._made.hosts]
        goals = {
            name: self._random.choice([host for host in hosts if host != one["Home"]])
            for name, one in world.volumes().items()
        }
        for name, goal in goals.items():
            wait(lambda: self._move(name, goal), f"the move of {name} to {goal} is accepted", timeout=_RECOVERY_TIMEOUT)  # noqa: B023
        self._disturb()
        for name in goals:
            wait(lambda: not world.volumes()[name]["Moving"], f"{name} has moved", timeout=_RECOVERY_TIMEOUT)  # noqa: B023
        return sum(world.volumes()[name]["Home"] == goal for name, goal in goals.items())

    def _move(self, name: str, goal: str) -> bool:
        """Request a move. Raises LabError, for example until the managers learn that a full disk has free space again."""
        self._made.managers[0].shoal("volume", "move", "--detach", volume_name(name), goal)
        return True

    def restores(self) -> int:
        """Back up, restore and verify each volume while injecting faults. Commands that fail are retried."""
        with self._disturbed():
            for name in self._world.names:
                self._restore(name)
        return len(self._world.names)

    def _restore(self, name: str) -> None:
        world, began, new = self._world, time.time(), f"{name}-restored"
        home = self._again(lambda: world.home(name))
        self._again(lambda: home.shoal("volume", "backup", volume_name(name), "--to", _BACKUP_TARGET, "--quiet"))

        def restore() -> None:
            """Restore unless the volume exists. An existing volume must be complete, even if the command failed."""
            if new not in (one["Name"] for one in call_host_api(home, "/volumes")["Volumes"]):
                home.shoal("volume", "restore", volume_name(name), "--from", _BACKUP_TARGET, "--to", new, "--quiet")

        self._again(restore)
        found = self._again(lambda: self._looks.start(name, home.root / VOLUMES_DIR / new / "_data"))
        wrong = [*world.history(name).missing(found, began)]
        assert not wrong, f"the restored volume of {name} is invalid: {wrong}"
        self._again(lambda: home.docker("volume", "rm", "--force", new))

    def _again(self, step: Callable[[], T]) -> T:
        """Retry `step` until it succeeds."""
        results: list[T] = []

        def attempt() -> bool:
            try:
                results.append(step())
            except LabError as error:
                self._say(f"retrying after error: {str(error).splitlines()[-1]}")
                time.sleep(1)
                raise
            return True

        self._made.cluster.until(attempt, "the restore step succeeds", timeout=_RECOVERY_TIMEOUT)
        return results[0]

    @contextmanager
    def _disturbed(self) -> Iterator[None]:
        over = threading.Event()

        def inject_faults() -> None:
            self._disturb()
            while not over.wait(_FAULT_INTERVAL):
                self._disturb()

        with ThreadPoolExecutor(1) as beside:
            faults = beside.submit(inject_faults)
            try:
                yield
            finally:
                over.set()
            faults.result()

    def _disturb(self) -> None:
        """Inject one brief fault, favoring the leader's host."""
        if self._kinds:
            hosts = [*(host.name for host in self._made.hosts), self._leader()]
            what, host = self._random.choice(self._kinds), self._random.choice(hosts)
            at = self._random.uniform(0, 4)
            self.faults[what] += 1
            self._faults.play([Fault(at, at + self._random.uniform(1, 8), what, host)], lambda: True)

    def _leader(self) -> str:
        """Return the most recently observed leader."""
        with suppress(LabError):
            if [name := self._made.cluster.leader().name] != self.leaders[-1:]:
                self.leaders.append(name)
        return self.leaders[-1]

    def _begin(self, what: str, host: str) -> None:
        self._say(f"{what}: {host}")
        self.faults[what] += 1
        self._faults.begin(Fault(0, 0, what, host))

    def settle(self) -> None:
        """Revert all faults, wait for recovery and check the ledgers. Raises AssertionError or LabError."""
        self._faults.heal()
        self._world.settle(_RECOVERY_TIMEOUT)
        self._world.judge()
        self._leader()

    def prepare(self) -> None:
        folder = self._world.folder / "backups"
        self._made.managers[0].shoal("volume", "target", "add", _BACKUP_TARGET, str(folder))
        self._world.settle(_RECOVERY_TIMEOUT)
        self._leader()
