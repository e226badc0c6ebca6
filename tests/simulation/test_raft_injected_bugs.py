"""Injects bugs known from other Raft implementations, and verifies that the simulation's checks detect each one.

Forgotten votes and truncation of matching entries have their own scenarios in tests/unit/manager/store/raft/scenarios.
"""

from collections.abc import Callable, Sequence

import pytest

from manager.store.raft.core import RaftEntry, RaftMemberConfig, RaftReady
from manager.store.raft.core.entries import RaftEntryLog
from manager.store.raft.core.progress import FollowerProgress
from tests.simulation.raft_member import Disk
from tests.simulation.raft_world import RaftWorld
from tests.simulation.test_raft import simulate_seed

pytestmark = pytest.mark.long

SEED_COUNT = 100


def writes_are_not_synced(patch: pytest.MonkeyPatch) -> None:
    """Acknowledge entries that are not on disk, so that a crash loses acknowledged writes."""

    def write_unreliably(disk: Disk, ready: RaftReady) -> None:
        disk.hard_state = ready.hard_state
        if ready.snapshot is not None:
            disk.snapshot, disk.entries = ready.snapshot, []
        elif ready.entries and ready.entries[0].index % 7:
            write(disk, ready)

    write = Disk.write
    patch.setattr(Disk, "write", write_unreliably)


def half_is_a_quorum(patch: pytest.MonkeyPatch) -> None:
    """Let half of the voters form a quorum, so that two of four can commit."""
    patch.setattr(RaftMemberConfig, "quorum", property(lambda config: max(1, len(config.voters) // 2)))


def log_is_truncated_before_snapshot_is_saved(patch: pytest.MonkeyPatch) -> None:
    """Truncate the log without saving the snapshot, so that a crash loses both."""

    def save_snapshot(disk: Disk, snapshot: object) -> None:
        disk.entries = [entry for entry in disk.entries if entry.index > snapshot.index]  # type: ignore[attr-defined]

    patch.setattr(Disk, "save_snapshot", save_snapshot)


def wiped_member_keeps_its_identity(patch: pytest.MonkeyPatch) -> None:
    def arrive(world: RaftWorld, message: object, sender: str, target_incarnation: str) -> None:
        member = world.members.get(message.to)  # type: ignore[attr-defined]
        if member is not None and member.up:
            member.receive(message)  # type: ignore[arg-type]

    patch.setattr(RaftWorld, "_arrive", arrive)


def conflicts_are_kept(patch: pytest.MonkeyPatch) -> None:
    """Make followers append new entries after conflicting ones instead of truncating."""

    def merge(log: RaftEntryLog, entries: Sequence[RaftEntry]) -> None:
        log._entries.extend(entry for entry in entries if entry.index == log.last_index + 1)

    patch.setattr(RaftEntryLog, "merge", merge)


def leader_trusts_old_acknowledgments(patch: pytest.MonkeyPatch) -> None:
    """Never lower a follower's match index, so that a restored follower stays behind."""

    def handle_rejection(progress: FollowerProgress, rejected: int, hint: int) -> bool:
        return rejected > progress.match and original(progress, rejected, hint)

    original = FollowerProgress.handle_rejection
    patch.setattr(FollowerProgress, "handle_rejection", handle_rejection)


def simulate_all_seeds() -> None:
    for seed in range(SEED_COUNT):
        simulate_seed(seed)


@pytest.mark.parametrize(
    "inject_bug",
    [
        writes_are_not_synced,
        half_is_a_quorum,
        log_is_truncated_before_snapshot_is_saved,
        wiped_member_keeps_its_identity,
        conflicts_are_kept,
        leader_trusts_old_acknowledgments,
    ],
)
def test_simulation_detects_injected_bug(
    inject_bug: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    inject_bug(monkeypatch)
    with pytest.raises(AssertionError, match=r"^seed \d+"):
        simulate_all_seeds()
