"""What becomes of old backups: those that a plan does not keep are removed, and their space is freed by one node at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from datetime import UTC, datetime, timedelta
from typing import Protocol

import msgspec

from common.errors import Conflict
from worker.backups.restic import DELETE_FORBIDDEN_MESSAGE, Restic, translate_restic_error
from worker.backups.series import assign_series

MAX_LOCK_RETRIES = 5  # times that old backups are tried to be removed while others use the repository
LOCK_RETRY_DELAY = 20.0  # seconds between them
FORGET_BATCH_SIZE = 1000  # snapshot IDs per command line
PRUNER_ACTIVITY_WINDOW = timedelta(days=7)  # a node that has saved nothing for so long looks after no repository


class _Snapshot(msgspec.Struct, frozen=True):
    id: str
    time: datetime
    tags: list[str] | None = None


class _ForgetGroup(msgspec.Struct, frozen=True):
    """What `restic forget` says of one volume."""

    keep: list[_Snapshot] | None = None
    remove: list[_Snapshot] | None = None


class NodeSnapshot(Protocol):
    """A snapshot."""

    @property
    def node(self) -> str: ...

    @property
    def time(self) -> datetime: ...


async def forget_expired(restic: Restic, path: str, tag: str, keep: Mapping[str, int]) -> None:
    """Raises Conflict where others use the repository, and Forbidden where it lets nothing be removed."""
    if not keep:
        return
    await restic.run("unlock")  # what killed runs left; those of living ones stay
    periods = [f"--keep-{name}={count}" for name, count in keep.items()]
    selection = "--tag", tag, "--path", path, "--group-by", "paths"
    output = await restic.run("forget", "--dry-run", "--no-lock", "--json", *selection, *periods)
    groups = msgspec.json.decode(output.splitlines()[0], type=list[_ForgetGroup] | None) if output.strip() else None
    expired = [id for group in groups or () for id in _select_expired(group)]
    if not expired:
        return
    for start in range(0, len(expired), FORGET_BATCH_SIZE):
        await restic.run("forget", *expired[start : start + FORGET_BATCH_SIZE])
    if not (await _list_snapshot_ids(restic)).isdisjoint(expired):  # restic 0.18 says nothing of it
        raise translate_restic_error(1, DELETE_FORBIDDEN_MESSAGE, restic.location)


def _select_expired(group: _ForgetGroup) -> list[str]:
    """Return the IDs that the policy expires in the current series. An earlier series may hold the only copy of a lost volume."""
    if not group.remove:
        return []
    snapshots = [*(group.keep or ()), *group.remove]
    series = assign_series(snapshots)
    current = series[max(snapshots, key=lambda snapshot: snapshot.time).id]
    return [snapshot.id for snapshot in group.remove if series[snapshot.id] == current]


async def _list_snapshot_ids(restic: Restic) -> set[str]:
    found = msgspec.json.decode(await restic.run("snapshots", "--json", "--no-lock"), type=list[_Snapshot] | None)
    return {one.id for one in found or ()}


async def prune(restic: Restic) -> None:
    """Raises Conflict where others use the repository."""
    await restic.run("prune")


async def retry_while_locked(work: Callable[[], Awaitable[None]]) -> None:
    """Again while others use the repository. Raises Conflict once it was often enough."""
    for _ in range(MAX_LOCK_RETRIES):
        try:
            await work()
            return
        except Conflict:
            await asyncio.sleep(LOCK_RETRY_DELAY)
    await work()


def elect_pruner(found: Collection[NodeSnapshot], now: datetime | None = None) -> str:
    """The id of the node that looks after the repository: all that save there agree on it, and another one follows one that is gone."""
    since = (now or datetime.now(UTC)) - PRUNER_ACTIVITY_WINDOW
    return min((one.node for one in found if one.time >= since), default="")
