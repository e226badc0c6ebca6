"""What the first of a target's nodes does for the repository that they keep: it gives the others what they lack, and removes old backups.

Old ones go only while all nodes are there, and one node alone removes any: else what one still has would come back. While that one is
away, the next one that answers gives the others what they lack.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import msgspec
import structlog

from common.checkup import WARNING, Finding
from common.errors import Conflict, NotFound, Unavailable
from common.model import Target
from common.within import within
from worker.backups.backups import Backups
from worker.backups.depot import CONFIG, KINDS, LOCKS, SNAPSHOTS, Depot
from worker.backups.remote import FAILURES, Remote
from worker.backups.retention import patiently
from worker.backups.road import told
from worker.backups.timing import TIDY
from worker.sharing.peers import Peers

EVERY = 3600.0  # seconds between looks at what other nodes have
AGAIN = 60.0  # the same where one has not got everything
LATER = 600.0  # the same where old backups stay because others use the repository
UNLOCK = 2.0  # seconds in which restic takes its lock away after a backup
_OFTEN = 3  # failures in a row that are told: a node may start anew
_LISTED = [kind for kind in KINDS if kind not in (CONFIG, LOCKS)]

log = structlog.get_logger()


class _Done(NamedTuple):
    """As of when old backups went."""

    snapshots: frozenset[str]
    keep: Mapping[str, Mapping[str, int]]


class Care:
    """`node_id`: this node's own at present."""

    def __init__(self, backups: Backups, depot: Depot, peers: Peers, node_id: Callable[[], str]) -> None:
        self._backups = backups
        self._depot = depot
        self._peers = peers
        self._node_id = node_id
        self._targets: Mapping[str, Target] = {}
        self._done: dict[str, _Done] = {}
        self._tidied: dict[str, float] = {}
        self._trouble: dict[str, tuple[int, str]] = {}  # how often in a row, and why

    def want(self, targets: Mapping[str, Target]) -> None:
        """All targets that the managers tell this node of, by name."""
        if targets is not self._targets:
            self._targets = targets
            self._depot.want(targets)
            self._depot.arrived.set()

    async def run(self) -> None:
        """For ever."""
        while True:
            self._depot.arrived.clear()
            own = [one for one in self._targets.values() if self._node_id() in (place.node_id for place in one.places)]
            self._trouble = {one.name: self._trouble[one.name] for one in own if one.name in self._trouble}
            pauses = [await self._look_after(target) for target in own]
            if await within(min(pauses, default=None), self._depot.arrived):
                await asyncio.sleep(UNLOCK)

    async def _look_after(self, target: Target) -> float:
        """Seconds until the next time."""
        remotes = [Remote(self._peers, place, target.name) for place in target.places]
        rank = next((at for at, place in enumerate(target.places) if place.node_id == self._node_id()), len(remotes))
        try:
            async with self._peers.use():
                there = [await _answers(remote) for remote in remotes] if rank else []
                if any(there[:rank]):
                    self._trouble.pop(target.name, None)
                    return EVERY if all(there) else AGAIN  # that one may go before the missing one is back
                snapshots = await level(remotes)
            if not rank:
                await self._remove_old(target, snapshots)
        except Conflict as error:
            log.info("old backups stay for now", target=target.name, error=error.message)
            return LATER
        except (*FAILURES, msgspec.MsgspecError) as error:
            log.warning("backups were not looked after", target=target.name, error=str(error))
            self._trouble[target.name] = self._trouble.get(target.name, (0, ""))[0] + 1, str(error)
            return AGAIN
        self._trouble.pop(target.name, None)
        return EVERY

    async def _remove_old(self, target: Target, snapshots: frozenset[str]) -> None:
        if not target.keep or not snapshots or self._done.get(target.name) == _Done(snapshots, target.keep):
            return
        for volume, keep in target.keep.items():
            await patiently(partial(self._backups.thin_out, volume, target, keep))
        if time.monotonic() - self._tidied.get(target.name, -TIDY) >= TIDY:
            await patiently(partial(self._backups.tidy_up, target))
            self._tidied[target.name] = time.monotonic()
        self._done[target.name] = _Done(snapshots, target.keep)

    def findings(self) -> Iterator[Finding]:
        for name, (times, why) in sorted(self._trouble.items()):
            if times >= _OFTEN:
                yield Finding(
                    level=WARNING,
                    topic="backups",
                    text=f"backups at target {name} are not on all of its nodes, or old ones stay: {why}",
                    next=f"start the node, free space on it, or check the target by `shoal volume check {name}`",
                )


async def level(remotes: Sequence[Remote]) -> frozenset[str]:
    """Give each node what any other one has; the names of all snapshots. Raises Unavailable where one has not got everything.

    Lists are made the other way round: so all that a snapshot needs is in them.
    """
    failed: dict[Remote, Exception] = {}
    held: dict[Remote, dict[str, bytes]] = {}
    for remote in remotes:
        try:
            held[remote] = await _files(remote)
        except FAILURES as error:
            failed[remote] = error
    if len({has[CONFIG] for has in held.values() if CONFIG in has}) > 1:
        raise Unavailable("nodes keep different repositories: remove the folder of the one that is not wanted")
    for remote, has in held.items():
        try:
            for kind in (CONFIG, *_LISTED):
                for other, files in held.items():
                    for file in [file for file in files if file.startswith(kind) and file not in has]:
                        await _pass_on(other, remote, file)
                        has[file] = files[file]
        except FAILURES as error:
            failed[remote] = error
    if failed:
        raise Unavailable(told(failed))
    return frozenset(file for files in held.values() for file in files if file.startswith(SNAPSHOTS))


async def _answers(remote: Remote) -> bool:
    try:
        await remote.list(LOCKS)
    except FAILURES:
        return False
    return True


async def _files(remote: Remote) -> dict[str, bytes]:
    """What tells each file from others of its name: only repositories' configurations have the same."""
    found = {f"{kind}/{one.name}": b"" for kind in reversed(_LISTED) for one in await remote.list(kind)}
    try:
        async with remote.open("GET", CONFIG) as answer:
            return {CONFIG: await answer.read(), **found}
    except NotFound:
        return found


async def _pass_on(one: Remote, other: Remote, file: str) -> None:
    async with one.open("GET", file) as answer:
        await other.put(file, int(answer.headers["Content-Length"]), answer.content.iter_any())
