"""One run: nodes with copies of a volume get what they lack of its present state.

First everything is compared and sent while containers go on writing. Then they stand still for the rest, which goes to the local disk
alone. Where nobody wrote meanwhile, nobody has to stand still, and where nothing changed, nothing is sent.

    volumes/<volume>/lists/<id>    what the volume had in the state with this id (entries.py), for as long as a node has that state
    volumes/<volume>/spool/        files of steps on their way
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import aiohttp

from common.errors import ShoalError, Unavailable, leaves
from common.ids import hex_id
from common.model import Task, VolumeHome
from worker.copies.delivery import FAILURES, Delivery, Node, all_failed, words
from worker.copies.entries import KEY, head_of
from worker.copies.glance import Glance, glance
from worker.copies.pause import is_used, prepared, still
from worker.copies.shelf import Commit, Kept
from worker.copies.work import PARTS, Look, Seen, looking
from worker.engine.lifecycle.holding import LONGEST
from worker.images.layout import remove_tree
from worker.node.host import file_system
from worker.node.node import Engine
from worker.volumes.base import labels_for_replica

LISTS, SPOOL = "lists", "spool"
_TIMELESS = ("tmpfs", "ramfs")  # file systems where no write by mmap ever shows in a file's times
_SHORT = 1.0  # seconds of a pass after which the next one is the pause's
_SHORTER = 0.7  # a pass that takes more of the last one's time is the last that is made while containers go on
_PASSES = 4  # that are made at most while they do
_HOPELESS = 2  # times the longest pause: a pass in a pause is faster, but not by more


class Sent(NamedTuple):
    """`taken`: the moment of which the copies are. `size`: bytes of the volume. `failed`: why by node. `before`: how the volume looked when
    the run began."""

    taken: datetime
    size: int
    failed: Mapping[str, Exception]
    before: Glance | None


class Sender:
    """One run for a volume whose home is here. `last`: the one before, where this daemon made it. `awaited`: services stand still until it
    is over."""

    def __init__(
        self,
        engine: Engine,
        home: VolumeHome,
        nodes: Sequence[Node],
        get_tasks: Callable[[], Mapping[str, Task]],
        last: Sent | None = None,
        *,
        awaited: bool = False,
    ) -> None:
        self._last = last
        self._awaited = awaited
        self._engine = engine
        self._name = name = home.spec.name
        self._spec = home.spec
        self._number = home.number
        self._nodes = nodes
        self._get_tasks = get_tasks
        info = engine.volumes.get(name)
        self._data = Path(info.mountpoint)
        self._labels = labels_for_replica(info)
        self._lists, self._spool = self._data.parent / LISTS, self._data.parent / SPOOL
        self._states: dict[str, str] = {}  # of nodes' copies, by node
        self._failed: dict[str, Exception] = {}
        self._passes: list[int] = []
        self.paused = 0.0  # seconds for which containers stood still, also where that was in vain
        self.commands = 0.0  # and those for which users' commands ran before the copy

    async def send(self) -> Sent:
        """Raises ShoalError, OSError where nobody got anything."""
        try:
            return await self._send()
        except (aiohttp.ClientError, TimeoutError, ShoalError, ExceptionGroup) as error:
            causes = [*leaves(error)]
            if any(not isinstance(cause, FAILURES) for cause in causes):
                raise
            if any(type(cause) is ShoalError for cause in causes):
                await remove_tree(self._lists)  # one may be damaged: the next run compares all there is
            raise next(
                (cause for cause in causes if isinstance(cause, ShoalError)), Unavailable(words(error))
            ) from None

    async def _send(self) -> Sent:
        await remove_tree(self._spool)
        for folder in (self._lists, self._spool):
            folder.mkdir(mode=0o700, exist_ok=True)
        now, before = datetime.now(UTC), await asyncio.to_thread(glance, self._data)
        known = newest(self._lists)
        since, key = head_of(known) if known else (0, os.urandom(KEY))
        bases = {node: base for node in self._nodes if (base := await self._base(node, key))}
        if not bases:
            raise all_failed(self._failed)
        if known and {*bases.values()} == {known} and self._is_unchanged(before, since):
            assert self._last is not None
            await self._commit([*bases], self._kept(known.name, now, self._last.size))
            return self._last._replace(taken=now, failed=self._failed)
        run = hex_id()[:16]
        delivery = Delivery(run, self._spool / PARTS, [*bases])
        timeless = await asyncio.to_thread(file_system, self._data) in _TIMELESS
        others = [*dict.fromkeys(bases.values())]
        async with (
            looking(
                self._data, known, others, self._spool, key, delivery.add, timeless=timeless, awaited=self._awaited
            ) as look,
            delivery.going_on(),
        ):
            taken, seen = await self._look(look)
        self._failed |= delivery.failed
        os.rename(self._lists / f".pass{len(self._passes) - 1}", self._lists / run)
        await self._commit([node for node in bases if node.id not in self._failed], self._kept(run, taken, seen.size))
        return Sent(taken, seen.size, self._failed, before)

    def _is_unchanged(self, before: Glance | None, since: int) -> bool:
        """Commands that change the volume have to run in any case."""
        same = self._last is not None and before is not None and before == self._last.before
        return same and before is not None and before.newest < since and not self._spec.before

    def _kept(self, id: str, taken: datetime, size: int) -> Kept:
        return Kept(id=id, number=self._number, taken=taken, size=size, labels=dict(self._labels))

    async def _base(self, node: Node, key: bytes) -> Path | None:
        """The list of what the node has."""
        try:
            self._states[node.id] = state = await node.state()
            if state and (known := self._lists / state).exists():
                return known
            their = self._lists / f".{node.id}"
            await node.list(key, their)
            return their
        except FAILURES as error:
            self._failed[node.id] = error
            return None

    async def _look(self, look: Look) -> tuple[datetime, Seen]:
        """When the volume was as the steps make it, and what the last pass saw."""
        taken, seen = await self._pass(look)
        if self._awaited and not is_used(self._engine, self._name, taken):
            return taken, seen
        is_done = not seen.steps or seen.still or not self._spec.pause
        if is_done and not self._spec.before:
            return taken, seen
        longest = float("inf")
        while _SHORT < seen.seconds < longest * _SHORTER and len(self._passes) < _PASSES:
            longest = seen.seconds
            _, seen = await self._pass(look)
        began = time.monotonic()
        async with prepared(self._engine, self._spec, self._get_tasks()):
            self.commands = time.monotonic() - began
            return await (self._pause(look, seen) if self._spec.pause else self._pass(look))

    async def _pause(self, look: Look, last: Seen) -> tuple[datetime, Seen]:
        if last.seconds > _HOPELESS * LONGEST:
            raise Unavailable(
                f"volume {self._name} changes so much that its containers would have to stand still for more than {LONGEST} seconds"
            )
        async with still(self._engine, self._name) as writers:
            taken, began = datetime.now(UTC), time.monotonic()
            try:
                await look.begin(self._new, urgent=True)
            finally:
                self.paused = time.monotonic() - began if writers else 0.0
        return taken, await self._end(look)

    async def _pass(self, look: Look) -> tuple[datetime, Seen]:
        began = datetime.now(UTC)
        await look.begin(self._new)
        return began, await self._end(look)

    async def _end(self, look: Look) -> Seen:
        seen = await look.end()
        self._passes.append(seen.parts)
        return seen

    @property
    def _new(self) -> Path:
        return self._lists / f".pass{len(self._passes)}"

    async def _commit(self, nodes: Sequence[Node], kept: Kept) -> None:
        """The list of the new state is there already: a node whose answer is lost may have that state."""
        for node in nodes:
            try:
                await node.commit(kept.id, Commit(kept=kept, passes=self._passes))
                self._states[node.id] = kept.id
            except FAILURES as error:
                self._failed[node.id] = error
        for old in self._lists.iterdir():
            if old.name not in (kept.id, *self._states.values()):
                old.unlink()
        if len(self._failed) == len(self._nodes):
            raise all_failed(self._failed)


def newest(lists: Path) -> Path | None:
    """Any list will do to know what has not changed since; the newest one tells of the most."""
    return max(
        (one for one in lists.iterdir() if one.name[0] != "."), key=lambda one: one.stat().st_mtime, default=None
    )
