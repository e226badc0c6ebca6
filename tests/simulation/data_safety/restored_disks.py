"""Generates disk restores between moves and failures, and checks that older data never replaces newer data.

A restore destroys the rows that only that disk had. Every other row must stay on some disk at all times. Once all nodes are back,
it must be in the database, or a loss must have been reported.
"""

from __future__ import annotations

from random import Random

from tests.simulation.data_safety.model import PAUSES, SilentDataLoss, StackSettings
from tests.simulation.data_safety.world import SimulatedDatabaseCluster

_OPERATION_WEIGHTS = {
    "snapshot_disk": 3,
    "restore_disk": 3,
    "restore_manager": 1,
    "set_copies": 2,
    "move": 2,
    "crash": 2,
    "boot": 4,
}


class RestoredDiskModel:
    def __init__(self, cluster: SimulatedDatabaseCluster, seed: int) -> None:
        self._cluster = cluster
        self._random = Random(seed)
        self._history = [f"SHOAL_DATA_SEED={seed}"]
        self._last_row = 0
        self._rows: dict[int, float] = {}  # with the times at which they were written
        self._reported: set[int] = set()

    def run(self, steps: int) -> None:
        """Raises SilentDataLoss."""
        cluster = self._cluster
        cluster.up(StackSettings(copies=self._random.choice((1, 2))))
        for node in cluster.nodes:
            self._apply("snapshot_disk", node, max(PAUSES))
        for name in self._random.choices([*_OPERATION_WEIGHTS], [*_OPERATION_WEIGHTS.values()], k=steps):
            self._apply(name, self._random.choice(cluster.nodes), self._random.choice(PAUSES))

        for node in cluster.nodes:
            self._apply("boot", node, max(PAUSES))
        if "shoal volume choose" in cluster.waiting_reason():
            return  # the conflict is the report
        rows = cluster.read_rows()
        assert rows is not None, f"the database stays down: {cluster.waiting_reason()}, after {self._history}"
        self._require_rows(rows | self._reported, "lost silently")

    def _apply(self, name: str, node: str, pause: float) -> None:
        cluster = self._cluster
        self._history.append(f"{name} {node}, then {pause} s")
        if name == "set_copies":
            cluster.up(StackSettings(copies=self._random.randrange(len(cluster.nodes))))
        elif name in ("restore_disk", "restore_manager"):
            cluster.restore_disk(node, is_manager=name == "restore_manager")
            self._rows = {row: self._rows[row] for row in self._rows.keys() & cluster.read_stored_rows()}
        else:
            getattr(cluster, name)(node)

        for _ in range(2):
            cluster.wait(pause / 2)
            self._check_and_write()

    def _check_and_write(self) -> None:
        cluster = self._cluster
        self._require_rows(cluster.read_stored_rows(), "erased")
        for loss in cluster.list_losses():
            self._reported |= {row for row, written_at in self._rows.items() if written_at >= loss.kept_until}
        cluster.acknowledge_losses()

        self._last_row += 1
        if cluster.insert_row(self._last_row):
            self._rows[self._last_row] = cluster.now()

    def _require_rows(self, found: set[int], problem: str) -> None:
        if missing := self._rows.keys() - found:
            raise SilentDataLoss(f"rows {sorted(missing)} were {problem}, after:\n" + "\n".join(self._history))
