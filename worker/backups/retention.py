"""What becomes of old backups: those that a plan does not keep are removed, and their space is freed by one node at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from datetime import UTC, datetime, timedelta
from typing import Protocol

import msgspec

from common.errors import Conflict
from worker.backups.restic import NOT_REMOVED, Restic, failure
from worker.backups.series import assign_series

IN_USE = 5  # times that old backups are tried to be removed while others use the repository
PAUSE = 20.0  # seconds between them
FORGET_BATCH_SIZE = 1000  # snapshot IDs per command line
RECENT = timedelta(days=7)  # a node that has saved nothing for so long looks after no repository


class _Snapshot(msgspec.Struct, frozen=True):
    id: str
    time: datetime
    tags: list[str] | None = None


class _Group(msgspec.Struct, frozen=True):
    """What `restic forget` says of one volume."""

    keep: list[_Snapshot] | None = None
    remove: list[_Snapshot] | None = None


class Made(Protocol):
    """A snapshot."""

    @property
    def node(self) -> str: ...

    @property
    def time(self) -> datetime: ...


async def thin_out(restic: Restic, path: str, tag: str, keep: Mapping[str, int]) -> None:
    """Raises Conflict where others use the repository, and Forbidden where it lets nothing be removed."""
    if not keep:
        return
    await restic.read("unlock")  # what killed runs left; those of living ones stay
    periods = [f"--keep-{name}={count}" for name, count in keep.items()]
    selection = "--tag", tag, "--path", path, "--group-by", "paths"
    output = await restic.read("forget", "--dry-run", "--no-lock", "--json", *selection, *periods)
    groups = msgspec.json.decode(output.splitlines()[0], type=list[_Group] | None) if output.strip() else None
    expired = [id for group in groups or () for id in _select_expired(group)]
    if not expired:
        return
    for start in range(0, len(expired), FORGET_BATCH_SIZE):
        await restic.read("forget", *expired[start : start + FORGET_BATCH_SIZE])
    if not (await _ids(restic)).isdisjoint(expired):  # restic 0.18 says nothing of it
        raise failure(1, NOT_REMOVED, restic.place)


def _select_expired(group: _Group) -> list[str]:
    """Return the IDs that the policy expires in the current series. An earlier series may hold the only copy of a lost volume."""
    if not group.remove:
        return []
    snapshots = [*(group.keep or ()), *group.remove]
    series = assign_series(snapshots)
    current = series[max(snapshots, key=lambda snapshot: snapshot.time).id]
    return [snapshot.id for snapshot in group.remove if series[snapshot.id] == current]


async def _ids(restic: Restic) -> set[str]:
    found = msgspec.json.decode(await restic.read("snapshots", "--json", "--no-lock"), type=list[_Snapshot] | None)
    return {one.id for one in found or ()}


async def prune(restic: Restic) -> None:
    """Raises Conflict where others use the repository."""
    await restic.read("prune")


async def patiently(work: Callable[[], Awaitable[None]]) -> None:
    """Again while others use the repository. Raises Conflict once it was often enough."""
    for _ in range(IN_USE):
        try:
            await work()
            return
        except Conflict:
            await asyncio.sleep(PAUSE)
    await work()


def keeper(found: Collection[Made], now: datetime | None = None) -> str:
    """The id of the node that looks after the repository: all that save there agree on it, and another one follows one that is gone."""
    since = (now or datetime.now(UTC)) - RECENT
    return min((one.node for one in found if one.time >= since), default="")
