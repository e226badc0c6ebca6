"""Runs one sync of a sync group (sync_groups.py), which brings the replicas of all its volumes to the same moment.

The first passes compare and send data while containers keep writing. The writers are then frozen once for a final pass over all
volumes, which writes only to the local disk. The freeze is skipped if there were no concurrent writes, and no data is sent for a
volume that has not changed. A node commits the snapshots together, so one that fails for any volume receives none of them.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from datetime import UTC, datetime

import aiohttp

from common.errors import ShoalError, Unavailable, leaf_exceptions
from common.model import Task
from worker.engine.lifecycle.freezer import MAX_FREEZE_SECONDS
from worker.storage.replication.child_client import VolumeScanPassResult
from worker.storage.replication.delivery import (
    TRANSFER_ERRORS,
    all_replicas_failed_error,
    commit_transfers,
    describe_errors,
)
from worker.storage.replication.quiesce import VolumeQuiescer, describe_long_pause
from worker.storage.replication.receiver import ReplicaStateResponse
from worker.storage.replication.replica_store import ReplicaMetadata
from worker.storage.replication.schedule import VolumeSyncCost
from worker.storage.replication.sync import VolumeSync, VolumeSyncResult
from worker.storage.replication.sync_groups import SyncGroup

_STRAGGLER_TIMEOUT = 2.0  # seconds for the other nodes to report their state, once a current replica has
_SHORT_PASS_DURATION = 1.0  # seconds; a pass this short is followed by the final pass
# So is a pass that used this little CPU. It was slow only because the node is busy, and another would reread the same files.
_SHORT_PASS_CPU_SECONDS = 0.3
_CONVERGENCE_RATIO = 0.7  # live passes continue only while each takes less than this share of the previous one
_MAX_LIVE_PASSES = 4
# After a freeze has timed out, no other is tried while a live pass takes more than this multiple of the freeze limit.
_MAX_FROZEN_SPEEDUP = 2

NodeStates = dict[str, list[ReplicaStateResponse]]  # by node ID, in the order of the members


class GroupSync:
    """Performs one sync of `members` to `node_ids`. Only a group of one can have hooks or `pause: off`.

    Nodes that would delay a more current replica are left to the group's catch-ups, and take part once they have received their
    backlog. A sync that `blocks_services` leaves no node out.
    """

    def __init__(
        self,
        group: SyncGroup,
        members: Sequence[VolumeSync],
        node_ids: Sequence[str],
        quiescer: VolumeQuiescer,
        get_tasks: Callable[[], Mapping[str, Task]],
        *,
        blocks_services: bool = False,
    ) -> None:
        self._group = group
        self._members = members
        self._names = [member.name for member in members]
        self._spec = members[0].spec
        self._quiescer = quiescer
        self._get_tasks = get_tasks
        self._blocks_services = blocks_services
        self._catch_ups = None if blocks_services else group.catch_ups
        awaiting = self._catch_ups.awaiting_sync() if self._catch_ups else {}
        self._joining = {id: awaiting[id] for id in node_ids if id in awaiting}
        self._queried = [id for id in node_ids if id not in awaiting]
        self._selected: list[str] = []
        self.failed: dict[str, Exception] = {}
        self.deferred: set[str] = set()  # the nodes that were left to a catch-up
        self.cost = VolumeSyncCost()

    async def run(self) -> dict[str, VolumeSyncResult]:
        """Sync the replicas, and return the results by volume name. Raises ShoalError or OSError if no node was updated."""
        try:
            return await self._sync()
        except (aiohttp.ClientError, TimeoutError, ShoalError, ExceptionGroup) as error:
            causes = [*leaf_exceptions(error)]
            if any(not isinstance(cause, TRANSFER_ERRORS) for cause in causes):
                raise
            if any(type(cause) is ShoalError for cause in causes):
                for member in self._members:
                    await member.discard_index()  # it may be corrupt: force a full comparison next time
            raise next(
                (cause for cause in causes if isinstance(cause, ShoalError)), Unavailable(describe_errors(error))
            ) from None
        finally:
            self.cost.has_shadows = all(member.has_shadows for member in self._members)
            self.cost.changed_bytes = sum(member.changed_bytes for member in self._members)
            if scans := [member.cpu_seconds for member in self._members if member.cpu_seconds is not None]:
                self.cost.cpu_seconds = sum(scans)

    async def _sync(self) -> dict[str, VolumeSyncResult]:
        taken_at = datetime.now(UTC)
        for member in self._members:
            await member.prepare()
        await self._add_replicas()

        # If one volume has changed, all are scanned, because the others may change before the freeze.
        if not all(member.is_unchanged() for member in self._members):
            async with AsyncExitStack() as scanners:
                for member in self._members:
                    await scanners.enter_async_context(member.scanning(self.failed))
                taken_at = await self._run_passes()

        results = {member.name: member.describe_result(taken_at, self.failed) for member in self._members}
        snapshots = {member.name: await member.record_snapshot(results[member.name]) for member in self._members}
        await self._commit(snapshots)
        self._group.last_freeze_seconds = self.cost.frozen_seconds  # also if it needed none
        return {member.name: await member.finish(results[member.name]) for member in self._members}

    # -- replicas

    async def _add_replicas(self) -> None:
        states = await self._query_replicas()
        self._selected = [*self._select_replicas(states), *self._joining]
        for node_id in self._selected:
            try:
                await self._add_replica(node_id, states)
            except TRANSFER_ERRORS as error:
                self.failed[node_id] = error

        remaining = self._require_remaining_nodes()
        for member in self._members:
            member.retain_replicas(remaining)

    async def _add_replica(self, node_id: str, states: NodeStates) -> None:
        for position, member in enumerate(self._members):
            if node_id in self._joining:
                member.add_joining_replica(self._joining[node_id])
            else:
                await member.add_replica(node_id, states[node_id][position])

    async def _query_replicas(self) -> NodeStates:
        """Return the states of each node that responds in time."""
        states: NodeStates = {}

        async def query(node_id: str, deadline: asyncio.Timeout) -> None:
            try:
                states[node_id] = [await member.query_replica(node_id) for member in self._members]
            except TRANSFER_ERRORS as error:
                self.failed[node_id] = error
                return
            self._group.commits_groups[node_id] = states[node_id][0].commits_groups
            is_current = all(map(VolumeSync.is_last_snapshot, self._members, states[node_id]))
            if is_current and self._catch_ups and deadline.when() is None:
                deadline.reschedule(asyncio.get_running_loop().time() + _STRAGGLER_TIMEOUT)

        with suppress(TimeoutError):
            async with asyncio.timeout(None) as deadline, asyncio.TaskGroup() as tasks:
                for node_id in self._queried:
                    tasks.create_task(query(node_id, deadline))
        return states

    def _select_replicas(self, states: NodeStates) -> list[str]:
        """Return the nodes that take part in this sync, and let the others catch up."""
        if self._catch_ups is None or not states:
            return [*states]
        best = max(states.values(), key=lambda held: [*map(VolumeSync.rank_replica, self._members, held)])
        best_ids = [state.id for state in best]
        selected = [node_id for node_id, held in states.items() if [state.id for state in held] == best_ids]
        for node_id in {*self._queried} - {*selected, *self.failed}:
            self._catch_ups.start(node_id, self._names)
            self.deferred.add(node_id)
        return selected

    def _require_remaining_nodes(self) -> list[str]:
        remaining = [node_id for node_id in self._selected if node_id not in self.failed]
        if not remaining:
            raise all_replicas_failed_error(self.failed)
        return remaining

    # -- passes

    async def _run_passes(self) -> datetime:
        """Run all passes, and return the time of the snapshots."""
        taken_at = datetime.now(UTC)
        result = await self._run_live_pass()
        if self._blocks_services and not any(self._quiescer.has_writer_since(name, taken_at) for name in self._names):
            return taken_at
        is_done = not result.steps or result.still or not self._spec.pause
        if is_done and not self._spec.pre_copy:
            return taken_at

        result = await self._shrink_difference(result)
        started = time.monotonic()
        async with self._quiescer.copy_hooks(self._spec, self._get_tasks()):
            # A hook that fencing has paused would be charged for the whole outage.
            self.cost.hook_seconds = time.monotonic() - max(started, self._quiescer.last_resumed_at(self._spec.name))
            if self._spec.pause:
                return await self._run_frozen_pass(result)
            taken_at = datetime.now(UTC)
            await self._run_live_pass()
            return taken_at

    async def _shrink_difference(self, result: VolumeScanPassResult) -> VolumeScanPassResult:
        """Run more live passes while they are long and get shorter. Return the last result."""
        previous = float("inf")
        for _ in range(_MAX_LIVE_PASSES - 1):
            is_converging = _SHORT_PASS_DURATION < result.seconds < previous * _CONVERGENCE_RATIO
            if not is_converging or result.cpu_seconds <= _SHORT_PASS_CPU_SECONDS:
                break
            previous = result.seconds
            result = await self._run_live_pass()
        return result

    async def _run_live_pass(self) -> VolumeScanPassResult:
        await self._start_pass(is_frozen=False)
        return await self._finish_pass()

    async def _run_frozen_pass(self, last: VolumeScanPassResult) -> datetime:
        if self._group.has_freeze_timed_out and last.seconds > _MAX_FROZEN_SPEEDUP * MAX_FREEZE_SECONDS:
            raise Unavailable(describe_long_pause(self._names))
        async with self._quiescer.quiesced(*self._names) as writers:
            taken_at = datetime.now(UTC)
            started = time.monotonic()
            try:
                await self._start_pass(is_frozen=True)
            finally:
                self.cost.frozen_seconds = time.monotonic() - started if writers else 0.0
                self._group.last_freeze_seconds = self.cost.frozen_seconds
        await self._finish_pass()
        return taken_at

    async def _start_pass(self, *, is_frozen: bool) -> None:
        async with asyncio.TaskGroup() as tasks:
            for member in self._members:
                tasks.create_task(member.start_pass(is_frozen=is_frozen))

    async def _finish_pass(self) -> VolumeScanPassResult:
        """Return the combined result. Volumes that are each `still` may have been so at different moments, so a group never is."""
        async with asyncio.TaskGroup() as tasks:
            passes = [tasks.create_task(member.finish_pass()) for member in self._members]
        results = [each.result() for each in passes]
        return results[0]._replace(
            steps=sum(result.steps for result in results),
            still=len(results) == 1 and results[0].still,
            seconds=max(result.seconds for result in results),
            cpu_seconds=sum(result.cpu_seconds for result in results),
        )

    # -- the commit

    async def _commit(self, snapshots: Mapping[str, ReplicaMetadata]) -> None:
        """Commit the snapshots on each node. The indexes know them already, because a node whose response is lost may have committed."""
        async with asyncio.TaskGroup() as tasks:
            for node_id in self._require_remaining_nodes():
                tasks.create_task(self._commit_on_node(node_id, snapshots))
        self._require_remaining_nodes()

    async def _commit_on_node(self, node_id: str, snapshots: Mapping[str, ReplicaMetadata]) -> None:
        if catch_up := self._joining.get(node_id):
            catch_up.finish(snapshots)  # applying the backlog must not delay the next sync
            self.deferred.add(node_id)
            return
        try:
            await commit_transfers([member.transfers[node_id] for member in self._members], snapshots)
        except TRANSFER_ERRORS as error:
            self.failed[node_id] = error
