"""What becomes of old backups: those that a plan does not keep are removed, and their space is freed by one node at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from datetime import UTC, datetime, timedelta
from typing import Protocol

import msgspec

from common.errors import Conflict
from worker.backups.restic import NOT_REMOVED, Restic, failure

IN_USE = 5  # times that old backups are tried to be removed while others use the repository
PAUSE = 20.0  # seconds between them
RECENT = timedelta(days=7)  # a node that has saved nothing for so long looks after no repository


class _Snapshot(msgspec.Struct, frozen=True):
    id: str


class _Group(msgspec.Struct, frozen=True):
    """What `restic forget` says of one volume."""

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
    said = await restic.read("forget", "--json", "--tag", tag, "--path", path, "--group-by", "paths", *periods)
    groups = msgspec.json.decode(said.splitlines()[0], type=list[_Group] | None) if said.strip() else None
    removed = {one.id for group in groups or () for one in group.remove or ()}
    if removed and removed & await _ids(restic):  # restic 0.18 says nothing of it
        raise failure(1, NOT_REMOVED, restic.place)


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
