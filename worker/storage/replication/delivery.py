"""Streams segments to replica nodes. Each node receives them in order; a node that fails is skipped for the rest of the sync."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

import aiohttp
import msgspec

from common.aio.duties import report_progress
from common.aio.shielded_thread import run_in_thread_shielded
from common.errors import ShoalError, Unavailable, leaf_exceptions
from common.ids import random_hex_id
from common.model import EPOCH
from worker.peers.client import PeerClient
from worker.storage.replication.receiver import REPLICATION_PATH, ReplicaStateResponse
from worker.storage.replication.replica_store import GroupMemberCommit, ReplicaMetadata, ReplicaSyncCommit
from worker.volumes.history import VolumeHistory

TRANSFER_ERRORS = (aiohttp.ClientError, TimeoutError, OSError, ShoalError)
_RESPONSE_TIMEOUT = 30.0  # seconds for a node to respond or accept the next chunk
_SEGMENT_TIMEOUT = 300.0  # seconds for a node to write a whole segment to disk
_FULL_VOLUME_TIMEOUT = 3600.0  # seconds for a node to scan its replica or apply a sync
_READ_SIZE = 1 << 20


class ReplicasUnavailable(Unavailable):
    """Reports that a sync failed because of its replica nodes, not because of the primary."""


class VolumeReplicaClient:
    """Talks to a replica node's peer port. Use it inside `peers.keep_open()`. All methods may raise TRANSFER_ERRORS."""

    def __init__(self, peers: PeerClient, node_id: str, address: str, volume: str) -> None:
        self.id = node_id
        self.volume = volume
        self._peers = peers
        self._address = address
        self._path = f"{REPLICATION_PATH}{volume}"

    async def get_state(self, lineage: str, history: VolumeHistory) -> ReplicaStateResponse:
        """Return which snapshot the replica holds. Its ID is "" if there is no complete snapshot that `history` includes."""
        params = {"lineage": lineage, "history": msgspec.json.encode(history).decode()}
        async with (
            asyncio.timeout(_RESPONSE_TIMEOUT),
            self._request("GET", self._path, params=params) as response,
        ):
            try:
                return msgspec.json.decode(await response.read(), type=ReplicaStateResponse)
            except msgspec.MsgspecError as error:
                raise Unavailable(f"invalid response: {error}") from None

    async def is_responding(self) -> bool:
        """Return whether the node's daemon responds at all. The path has no handler in any release, so the request has no effect."""
        if not self._address:
            return False
        try:
            async with asyncio.timeout(_RESPONSE_TIMEOUT), self._peers.request("HEAD", self._address, REPLICATION_PATH):
                return True
        except TRANSFER_ERRORS:
            return False

    async def fetch_manifest(self, key: bytes, path: Path) -> None:
        """Have the node scan its replica, and save the resulting manifest at `path`."""
        async with (
            asyncio.timeout(_FULL_VOLUME_TIMEOUT),
            self._request("POST", f"{self._path}/list", data=key) as response,
        ):
            with path.open("wb") as file:
                async for chunk in response.content.iter_any():
                    await run_in_thread_shielded(file.write, chunk)

    async def send_segment(self, sync_id: str, number: int, segment: Path) -> None:
        await self._put_file(f"{self._path}/{sync_id}/{number}", segment)

    async def send_index(self, snapshot_id: str, index: Path) -> None:
        await self._put_file(f"{self._path}/{snapshot_id}/index", index)

    async def _put_file(self, path: str, file: Path) -> None:
        headers = {"Content-Length": str(file.stat().st_size)}
        async with (
            asyncio.timeout(_RESPONSE_TIMEOUT) as deadline,
            self._request("PUT", path, data=_stream_segment(file, deadline), headers=headers),
        ):
            pass

    async def commit(self, run: str, commit: ReplicaSyncCommit) -> None:
        async with (
            asyncio.timeout(_FULL_VOLUME_TIMEOUT),
            self._request("POST", f"{self._path}/{run}", data=msgspec.json.encode(commit)),
        ):
            pass

    def _request(
        self, method: str, path: str, **options: object
    ) -> AbstractAsyncContextManager[aiohttp.ClientResponse]:
        report_progress()  # the previous step has ended, and each request has its own timeout
        return self._peers.checked_request(method, self._address, path, **options)


async def _stream_segment(segment: Path, deadline: asyncio.Timeout) -> AsyncIterator[bytes]:
    """Yield the segment's contents, extending the timeout each time the node accepts a chunk."""
    clock = asyncio.get_running_loop().time
    with segment.open("rb") as file:
        while chunk := await asyncio.to_thread(file.read, _READ_SIZE):
            deadline.reschedule(clock() + _RESPONSE_TIMEOUT)
            report_progress()
            yield chunk
    deadline.reschedule(clock() + _SEGMENT_TIMEOUT)


class ReplicaTransfer:
    """Sends one node the segments of one or more scans, which it commits together. All requests may raise TRANSFER_ERRORS."""

    def __init__(self, node: VolumeReplicaClient) -> None:
        self.node = node
        self.run_id = random_hex_id()[:16]
        self.logical_time = EPOCH  # of the snapshot that the node held at the start
        self.commits_groups = True
        self._passes: list[int] = []  # the number of each pass's last segment
        self._earlier_segments = 0

    async def begin(self, lineage: str, history: VolumeHistory) -> ReplicaStateResponse:
        """Return the node's state. The node discards any uncommitted transfer."""
        state = await self.node.get_state(lineage, history)
        self.logical_time = state.logical_time
        self.commits_groups = state.commits_groups
        return state

    async def send_segment(self, number: int, segment: Path) -> None:
        await self.node.send_segment(self.run_id, self._earlier_segments + number, segment)

    def record_passes(self, last_segments: Sequence[int]) -> None:
        """End a scan whose segments were all sent. The next scan numbers its segments from 1 again."""
        self._passes += [self._earlier_segments + number for number in last_segments]
        self._earlier_segments = max(self._passes, default=0)

    def build_commit(self, metadata: ReplicaMetadata) -> GroupMemberCommit:
        return GroupMemberCommit(volume=self.node.volume, run=self.run_id, metadata=metadata, passes=self._passes)


async def commit_transfers(transfers: Sequence[ReplicaTransfer], snapshots: Mapping[str, ReplicaMetadata]) -> None:
    """Commit a sync group's transfers to one node, atomically if the node supports that. `snapshots` is keyed by volume name."""
    is_atomic = all(transfer.commits_groups for transfer in transfers)
    batches = [transfers] if is_atomic else [[transfer] for transfer in transfers]
    for batch in batches:
        first, *others = (transfer.build_commit(snapshots[transfer.node.volume]) for transfer in batch)
        commit = ReplicaSyncCommit(metadata=first.metadata, passes=first.passes, others=others)
        await batch[0].node.commit(first.run, commit)


class ReplicaSegmentUploader:
    """Sends each segment to all nodes and deletes it once no node needs it.

    `failed` maps node IDs to errors. The uploaders of a sync group share it.
    """

    def __init__(self, spool: Path, transfers: Sequence[ReplicaTransfer], failed: dict[str, Exception]) -> None:
        self.failed = failed
        self.size = 0  # of all segments so far, in bytes
        self._spool = spool
        self._queues: Mapping[ReplicaTransfer, asyncio.Queue[int | None]] = {
            transfer: asyncio.Queue() for transfer in transfers
        }
        self._pending_counts: dict[int, int] = {}  # number of nodes that still need each segment

    def add(self, number: int) -> None:
        self.size += (self._spool / str(number)).stat().st_size
        self._pending_counts[number] = len(self._queues)
        for queue in self._queues.values():
            queue.put_nowait(number)

    @asynccontextmanager
    async def uploading(self) -> AsyncIterator[None]:
        """Send segments in the background while the block runs. On exit, wait until all have been sent."""
        async with asyncio.TaskGroup() as group:
            for transfer in self._queues:
                group.create_task(self._upload_to(transfer))
            yield
            for queue in self._queues.values():
                queue.put_nowait(None)

    async def _upload_to(self, transfer: ReplicaTransfer) -> None:
        node = transfer.node
        while (number := await self._queues[transfer].get()) is not None:
            segment = self._spool / str(number)
            try:
                if node.id not in self.failed:
                    await transfer.send_segment(number, segment)
            except TRANSFER_ERRORS as error:
                self.failed[node.id] = error
                if all(each.node.id in self.failed for each in self._queues):
                    raise all_replicas_failed_error(self.failed) from None
            self._pending_counts[number] -= 1
            if not self._pending_counts[number]:
                segment.unlink()


def describe_errors(error: BaseException) -> str:
    return "; ".join(str(leaf) or type(leaf).__name__ for leaf in leaf_exceptions(error))


def describe_replica_failure(node_id: str, reason: str) -> str:
    return f"failed to sync to node {node_id}: {reason}"


def all_replicas_failed_error(failed: Mapping[str, Exception]) -> ShoalError:
    return ReplicasUnavailable("; ".join(f"node {id}: {describe_errors(error)}" for id, error in failed.items()))
