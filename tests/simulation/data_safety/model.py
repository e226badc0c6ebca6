"""Generates operator commands and failures for one database, and checks that it loses no data silently.

The invariant: every acknowledged row is present, or the user deleted it, or a reported loss covers it. A loss that names the time of a
replica covers only the rows that were written after that time. The removal of the node with its only copy
covers nothing: the database must wait until the user restores it or chooses to start empty.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import NamedTuple, Protocol

FAILOVER_AFTER = 20  # seconds
PAUSES = (0, 0, 1, 3, 10, 45, 130)  # seconds after an operation: from mid-transition to after a failover and a sync
RECOVERY_TIMEOUT = 900  # seconds for the database to run again after all failures have been repaired

_STACK_COMMANDS = {
    "up": 6,
    "down": 1,
    "down_volumes": 1,
    "stop": 1,
    "rename": 2,
    "rollback": 1,
    "scale": 1,
    "set_copies": 2,
}
_VOLUME_COMMANDS = {"prune": 2, "move": 6, "run_container": 2, "revert": 3, "choose": 3, "back_up": 3, "restore": 3}
_CLUSTER_COMMANDS = {
    "drain": 2,
    "activate": 3,
    "remove_node": 2,
    "back_up_cluster": 3,
    "restore_cluster": 4,
    "upgrade": 1,
}
_FAILURES = {"crash": 5, "boot": 12, "wipe": 1, "outage": 1}
OPERATION_WEIGHTS = _STACK_COMMANDS | _VOLUME_COMMANDS | _CLUSTER_COMMANDS | _FAILURES
_REPAIRS = ("up", "boot", "activate")


class StackSettings(NamedTuple):
    """Holds the parts of the compose file that vary."""

    service: str = "db"
    replicas: int = 1
    copies: int = 1
    has_backup_schedule: bool = False


class ReportedLoss(NamedTuple):
    """Describes a loss as the cluster reports it. Rows written up to `kept_until`, which may be 0, are claimed to have survived."""

    id: str
    kept_until: float
    is_node_removal: bool = False


class DatabaseCluster(Protocol):
    """Runs one database on a volume. Commands return whether the cluster accepted them, and do not wait for their effect."""

    @property
    def nodes(self) -> Sequence[str]: ...
    def now(self) -> float: ...
    def wait(self, seconds: float) -> None: ...
    def is_connected(self, node: str) -> bool: ...

    def read_rows(self) -> set[int] | None:
        """Return the database's rows, or None if it is not running."""

    def insert_row(self, row: int) -> bool:
        """Return whether the database acknowledged the row."""

    def list_losses(self) -> Sequence[ReportedLoss]: ...
    def acknowledge_losses(self) -> None: ...

    def waiting_reason(self) -> str:
        """Return the error of the database's pending task, if any."""

    def up(self, settings: StackSettings) -> bool: ...
    def down(self, *, volumes: bool) -> bool: ...
    def stop(self) -> bool: ...
    def rollback(self) -> bool: ...
    def prune(self, node: str) -> bool: ...
    def set_availability(self, node: str, availability: str) -> bool: ...
    def move(self, node: str) -> bool: ...
    def revert(self) -> bool: ...
    def choose(self, node: str, *, empty: bool) -> bool: ...

    def remove_node(self, node: str) -> bool:
        """Power off the node and remove it from the cluster. It keeps its disk."""

    def remove_former_nodes(self) -> bool:
        """Remove the entries that a restored cluster state has for nodes that have since rejoined under a new ID."""

    def run_container(self, node: str) -> bool:
        """Run a standalone container that mounts the volume's name, which creates an empty volume if there is none."""

    def back_up(self) -> bool: ...

    def restore(self, node: str) -> bool:
        """Stop the database, and restore the last backup on the primary or, if that is down, on `node`."""

    def back_up_cluster(self) -> bool: ...
    def restore_cluster(self) -> bool: ...

    def upgrade(self) -> bool:
        """Restart on data as an earlier release stored it, without lineages."""

    def crash(self, node: str) -> bool: ...

    def boot(self, node: str) -> bool:
        """Power on the node, and join it to the cluster if it is not a member."""

    def wipe(self, node: str) -> bool:
        """Power off the node and erase its volumes."""

    def outage(self) -> bool:
        """Power off all nodes, and start only the manager again."""


class SilentDataLoss(AssertionError):
    pass


class DataSafetyModel:
    """Applies seeded operations to a cluster. `history` lists them, and `checked_rows` counts the rows that were verified."""

    def __init__(
        self,
        cluster: DatabaseCluster,
        seed: int,
        log: Callable[[str], None] = lambda text: None,
        settings: StackSettings | None = None,
    ) -> None:
        self.history: list[str] = []
        self.checked_rows = 0
        self._cluster, self._random, self._log = cluster, Random(seed), log
        self._settings = settings or StackSettings(
            copies=self._random.choice((0, 1, 1, 2)), has_backup_schedule=seed % 3 == 1
        )
        self._is_deployed = self._was_deployed_at_backup = False
        self._was_wiped_since_backup = False
        self._last_row = 0
        self._required: dict[int, float] = {}  # the rows that must be present, and since when the database has had each
        self._excused: set[int] = set()  # rows that the user deleted or that a reported loss covers
        self._backup: set[int] | None = None
        self._seen_losses: set[ReportedLoss] = set()
        # A restored cluster state cannot know what these nodes hold until they connect, so reports are due only then.
        self._unheard_nodes: set[str] = set()

    def run(self, steps: int, weights: Mapping[str, int] = OPERATION_WEIGHTS, pauses: Sequence[float] = PAUSES) -> None:
        """Run random operations, then repair all failures and require the database to run. Raises AssertionError."""
        self.apply("up", "", max(pauses))
        # Each seed favors some operations and omits others, which reaches rare combinations sooner than a uniform mix.
        biased = [
            weight * self._random.choice((1,) if name in _REPAIRS else (0, 1, 1, 3)) for name, weight in weights.items()
        ]
        for name in self._random.choices([*weights], biased, k=steps):
            self.apply(name, self._random.choice(self._cluster.nodes), self._random.choice(pauses))
        self.recover()

    def apply(self, name: str, node: str, pause: float) -> None:
        is_accepted = self._perform(name, node)
        self._record(f"{name} {node}{'' if is_accepted else ' (rejected)'}, then {pause} s")
        self._collect_losses()
        for seconds in (pause / 2, pause / 2):
            self._cluster.wait(seconds)
            self._check_and_write()

    def recover(self) -> None:
        for node in self._cluster.nodes:
            self.apply("boot", node, 0)
            self.apply("activate", node, 0)
        self.apply("remove_former_nodes", "", 0)
        self._settings = self._settings._replace(replicas=1)
        self.apply("up", "", 10)
        deadline = self._cluster.now() + RECOVERY_TIMEOUT
        while not self._check_and_write():
            assert self._cluster.now() < deadline, f"the database stays down: {self._cluster.waiting_reason()}"
            self.apply("choose", self._random.choice(self._cluster.nodes), 10)

    def _record(self, text: str) -> None:
        self.history.append(text)
        self._log(text)

    # -- operations

    def _perform(self, name: str, node: str) -> bool:
        cluster, settings = self._cluster, self._settings
        match name:
            case "up":
                return self._deploy(settings)
            case "rename":
                return self._deploy(settings._replace(service="store" if settings.service == "db" else "db"))
            case "scale":
                return self._deploy(settings._replace(replicas=1 - settings.replicas))
            case "set_copies":
                return self._deploy(settings._replace(copies=self._random.randrange(len(cluster.nodes))))
            case "down" | "down_volumes":
                is_accepted = cluster.down(volumes=name == "down_volumes")
                self._is_deployed &= not is_accepted
                return self._excuse_all(is_accepted) if name == "down_volumes" else is_accepted
            case "prune":
                return cluster.prune(node) if self._is_deployed else self._excuse_all(cluster.prune(node))
            case "drain" | "activate":
                return cluster.set_availability(node, "drain" if name == "drain" else "active")
            case "revert":
                return self._excuse_all(cluster.revert())
            case "choose":
                is_advised = "shoal volume choose" in cluster.waiting_reason()
                return self._excuse_all(
                    is_advised and (cluster.choose(node, empty=False) or cluster.choose(node, empty=True))
                )
            case "back_up":
                return self._back_up()
            case "restore":
                return self._restore(node)
            case "back_up_cluster":
                if is_accepted := cluster.back_up_cluster():
                    self._was_deployed_at_backup, self._was_wiped_since_backup = self._is_deployed, False
                return is_accepted
            case "restore_cluster":
                return self._restore_cluster()
            case "remove_node" | "wipe":
                self._was_wiped_since_backup |= name == "wipe"
                if node in self._unheard_nodes:  # the cluster cannot report data that it has no record of
                    self._excuse_all(is_accepted=True)
                return getattr(cluster, name)(node)
            case "move" | "run_container" | "crash" | "boot":
                return getattr(cluster, name)(node)
        return getattr(cluster, name)()

    def _deploy(self, settings: StackSettings) -> bool:
        if is_accepted := self._cluster.up(settings):
            self._settings, self._is_deployed = settings, True
        return is_accepted

    def _excuse_all(self, is_accepted: bool) -> bool:
        """Record that the user has deleted or replaced the data, if the command was accepted."""
        if is_accepted:
            self._excused |= self._required.keys()
        return is_accepted

    def _back_up(self) -> bool:
        rows = self._cluster.read_rows()
        if rows is None or not self._cluster.back_up():
            return False
        self._backup = rows
        return True

    def _restore(self, node: str) -> bool:
        """Restore the last backup. From then on, its rows are required, and the later ones are not."""
        self._collect_losses()
        if self._backup is None or not self._cluster.restore(node):
            return False
        self._required, self._excused = dict.fromkeys(self._backup, self._cluster.now()), set()
        if self._is_deployed:
            self._deploy(self._settings)
        return True

    def _restore_cluster(self) -> bool:
        self._collect_losses()
        if not self._cluster.restore_cluster():
            return False
        self._is_deployed = self._was_deployed_at_backup
        self._unheard_nodes = set(self._cluster.nodes)
        self._excuse_all(
            self._was_wiped_since_backup
        )  # neither the restored state nor any disk may have a record of that data
        return True

    # -- the invariant

    def _collect_losses(self) -> None:
        """Excuse the rows that new reports cover. The operator acknowledges reports at random times."""
        losses = self._cluster.list_losses()
        for loss in {*losses} - self._seen_losses:
            self._seen_losses.add(loss)
            must_wait = loss.is_node_removal and not loss.kept_until
            if not must_wait:
                self._excused |= {row for row, since in self._required.items() if since >= loss.kept_until}
            self._record(f"  reported: {loss.id}")
        if losses and self._random.random() < 0.2:
            self._cluster.acknowledge_losses()

    def _check_and_write(self) -> bool:
        """Check the invariant and add a row, if the database is running. Return whether it is."""
        self._unheard_nodes = {node for node in self._unheard_nodes if not self._cluster.is_connected(node)}
        rows = self._cluster.read_rows()
        self._collect_losses()
        if rows is None:
            return False
        missing = self._required.keys() - rows - self._excused
        if missing and not self._unheard_nodes:
            raise SilentDataLoss(f"rows {sorted(missing)} were lost silently, after:\n" + "\n".join(self.history))
        self.checked_rows += len(rows - self._excused)
        self._excused &= rows  # a row that returns later is required again
        self._required = {row: self._required.get(row, self._cluster.now()) for row in rows | missing}
        self._last_row += 1
        if self._cluster.insert_row(self._last_row):
            self._required[self._last_row] = self._cluster.now()
        return True
