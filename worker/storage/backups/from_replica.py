"""Backs up a volume from one of its replicas, so that the replica's node does the work and no writer is frozen.

The primary sends the request to the peer port. It passes only the target's name: restic runs as root with the target's
environment, so the definition must come from the managers. restic reads a staging copy, so the replica keeps receiving syncs.

A restore reads the primary's repository. A replica's node therefore saves to a directory only if both nodes share it.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
from asyncio.subprocess import Process
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
import structlog
from aiohttp import web

from common.aio.duties import attempt_duty, defer_cancellation, duty_ledger, is_attempt_idle, report_progress
from common.api import http
from common.errors import InvalidArgument, NoSpace, NotFound, ShoalError, Unavailable, error_from_status
from common.identity.tls import PeerIdentity
from common.model import Target
from common.model.duty import Duty
from common.model.volume_placement import MAX_BACKUP_REPLICA_AGE
from common.net.error_messages import describe_request_error
from worker.peers.client import CONNECT_TIMEOUT, PeerClient
from worker.peers.server import PeerRoute
from worker.storage.backups.operations import BackupOperations
from worker.storage.backups.repository import ProgressMessages, progress_message
from worker.storage.backups.snapshots import parse_snapshot_identity
from worker.storage.backups.staging import StagedMoment, prepare_frozen_pass, run_mirror_pass, stage_directory
from worker.storage.replication.replicator import VolumeReplicator

REPLICA_BACKUP_PATH = "/shoal/v1/copies/{name}/backup"
# restic reports progress continuously
_IDLE_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT, sock_read=60.0)
_STAGING_REPORT_INTERVAL = 10.0  # seconds
_IDLE_KEY = "idle"  # marks the messages that a replica sends while it makes no progress

log = structlog.get_logger()


class ReplicaBackupRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Requests a backup to `target`. A replica older than `since` (on the primary's clock) is rejected.

    `tag` holds the snapshot's tags, separated by commas as in restic's `--tag`. `directory_digest` identifies the primary's
    repository, if it is a directory.
    """

    target: str
    tag: str
    since: datetime
    directory_digest: str = ""


class ReplicaBackupClient:
    """Runs on the primary, and requests backups from the nodes that hold replicas."""

    def __init__(self, replicator: VolumeReplicator, peers: PeerClient) -> None:
        self._replicator = replicator
        self._peers = peers

    async def back_up(self, name: str, target: Target, tags: Sequence[str]) -> ProgressMessages:
        """Back up from the first replica that succeeds. Raises ShoalError if none does."""
        error: ShoalError = Unavailable(f"volume {name} has no replica on another node")
        for node_id, address in self._replicator.consistent_replicas(name):
            try:
                async with (
                    self._peers.keep_open(),
                    aclosing(self._request_backup(name, address, target, tags)) as messages,
                ):
                    async for message in messages:
                        yield message
                return
            except (aiohttp.ClientError, OSError, ShoalError) as failure:
                error = Unavailable(
                    f"failed to back up the replica on node {node_id}: {describe_request_error(failure)}"
                )
        raise error

    async def _request_backup(self, name: str, address: str, target: Target, tags: Sequence[str]) -> ProgressMessages:
        digest = await asyncio.to_thread(_digest_directory_repository, target)
        body = msgspec.json.encode(
            ReplicaBackupRequest(
                target=target.name,
                tag=",".join(tags),
                since=datetime.now(UTC) - MAX_BACKUP_REPLICA_AGE,
                directory_digest=digest,
            )
        )
        path, last = REPLICA_BACKUP_PATH.format(name=name), dict[str, Any]()
        async with self._peers.checked_request("POST", address, path, data=body, timeout=_IDLE_TIMEOUT) as response:
            async for line in response.content:
                last = msgspec.json.decode(line, type=dict[str, Any])
                if "error" in last:
                    raise error_from_status(last["status"], last["error"])
                if not last.pop(_IDLE_KEY, False):
                    report_progress()
                if "aux" in last and target.directory:  # the node may have a copy of the repository
                    await asyncio.to_thread(_require_snapshot_in_directory, target, last["aux"]["ID"])
                yield last
        if "aux" not in last:
            raise Unavailable("the response was truncated")


def _digest_directory_repository(target: Target) -> str:
    """Return a digest that identifies the target's repository on this node, or "" if that is not an existing directory."""
    config = Path(target.directory, "config")
    if not target.directory or not config.is_file():
        return ""
    return hashlib.sha256(config.read_bytes()).hexdigest()


def _require_snapshot_in_directory(target: Target, snapshot_id: str) -> None:
    if not any(name.startswith(snapshot_id) for name in os.listdir(Path(target.directory, "snapshots"))):
        raise Unavailable(f"it has its own repository in {target.directory}")


class ReplicaBackupServer:
    """Backs up this node's replicas when their primaries request it."""

    def __init__(self, backups: BackupOperations, replicator: VolumeReplicator) -> None:
        self._backups = backups
        self._replicator = replicator

    def route(self) -> PeerRoute:
        return PeerRoute("POST", REPLICA_BACKUP_PATH, self._handle_request)

    async def _handle_request(self, request: web.Request, peer: PeerIdentity) -> web.StreamResponse:
        name = request.match_info["name"]
        self._replicator.require_primary(name, peer.node_id)
        try:
            spec = msgspec.json.decode(await request.read(), type=ReplicaBackupRequest)
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid backup request: {error}") from None

        lines = self._stream_backup(name, spec, peer.node_id)
        subject = f"the replica of {name}"
        try:
            async with attempt_duty(Duty.VOLUME_BACKUP, subject):
                with defer_cancellation("the volume's primary has not canceled it yet"):  # it owns the schedule
                    return await http.stream_response(request, lines, must_complete=True)
        finally:
            duty_ledger().forget(Duty.VOLUME_BACKUP, subject)

    def _assigned_target(self, name: str) -> Target:
        """Return a target that the managers assigned to this node. Raises NotFound."""
        if name not in self._backups.targets.assigned:
            raise NotFound(f"backup target {name} is not assigned to this node", ("target", name))
        return self._backups.targets.find(name)

    async def _stream_backup(self, name: str, spec: ReplicaBackupRequest, primary: str) -> AsyncGenerator[bytes, None]:
        """Run the backup and yield JSON lines; an error is the last line. The snapshot's host is `primary`, not this node."""
        try:
            async with aclosing(self._back_up(name, spec, ["--host", primary])) as messages:
                async for message in messages:
                    marks = {_IDLE_KEY: True} if is_attempt_idle() else {}
                    yield msgspec.json.encode(message | marks) + b"\n"
        except (ShoalError, OSError) as error:
            status = error.status if isinstance(error, ShoalError) else ShoalError.status
            yield msgspec.json.encode({"status": status, "error": str(error)}) + b"\n"

    async def _back_up(self, name: str, spec: ReplicaBackupRequest, options: Sequence[str]) -> ProgressMessages:
        tags = spec.tag.split(",")
        repository = self._backups.repository(self._assigned_target(spec.target))
        if spec.directory_digest not in ("", await asyncio.to_thread(_digest_directory_repository, repository.target)):
            raise Unavailable(f"it does not share the primary's repository in {repository.target.directory}")

        async with self._lock_replica(name, spec) as (directory, _):
            capture = partial(self._capture_replica, name, spec)
            staging = stage_directory(self._backups.volumes, name, directory, repository.target.location, capture)

        async with AsyncExitStack() as stack:
            copying = asyncio.create_task(stack.enter_async_context(staging), name=f"stage replica {name}")
            try:
                while not copying.done():  # the primary gives up on a silent node
                    yield progress_message(name, "Copying the replica")
                    await asyncio.wait([copying], timeout=_STAGING_REPORT_INTERVAL)
            finally:
                copying.cancel()
                await asyncio.gather(copying, return_exceptions=True)

            try:
                saving = copying.result().save(repository, name, tags, options)
            except NoSpace:
                log.warning("no space for a staging copy, so the replica is not synced during its backup", volume=name)
                directory, taken_at = await stack.enter_async_context(self._lock_replica(name, spec))
                saving = repository.save(name, directory, tags=tags, taken_at=taken_at, options=options)
            async with aclosing(saving) as messages:
                async for message in messages:
                    yield message

    async def _capture_replica(self, name: str, spec: ReplicaBackupRequest, mirror: Process) -> StagedMoment:
        await prepare_frozen_pass(mirror, lambda: ())
        async with self._lock_replica(name, spec) as (_, taken_at):
            await run_mirror_pass(mirror, "frozen", ())
        return StagedMoment(taken_at)

    @asynccontextmanager
    async def _lock_replica(self, name: str, spec: ReplicaBackupRequest) -> AsyncIterator[tuple[Path, datetime]]:
        """Delay syncs, and yield the replica's directory and the time of its data. Raises Unavailable if it is unsuitable."""
        async with self._replicator.replica_readers.lock_for_reading(name, spec.since) as (directory, replica):
            identity = parse_snapshot_identity(spec.tag.split(","))
            if identity and (replica.epoch != identity.epoch or replica.lineage not in ("", identity.lineage)):
                raise Unavailable(f"the replica of volume {name} predates its last move, failover or restore")
            yield directory, replica.taken_at
