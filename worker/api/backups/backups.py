"""Serves the volume backup endpoints under /shoal/v1/volumes."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import Any, Protocol

import msgspec
from aiohttp import web
from msgspec.structs import force_setattr

from common.api import http
from common.backup_keys import parse_backup_key
from common.errors import ShoalError, Unavailable
from common.masking import mask_credentials
from common.model import Target
from common.model.base import EngineSpec
from common.responses.nodes import NodeFailureJson
from worker.api.images.registries import stream_json_messages
from worker.storage.backups.operations import BackupOperations, TargetRef
from worker.storage.backups.repository import ProgressMessages
from worker.storage.backups.snapshots import BackupSnapshot, RestorePlan

VOLUMES_PATH = "/shoal/v1/volumes"


class BackupRequestBase(EngineSpec, frozen=True, kw_only=True, omit_defaults=True):
    """Holds the fields common to all backup requests.

    `target` is a directory, a restic address or a target name. A backup with an empty `target` uses the volume's scheduled target.
    `key` unlocks a repository that is new to this node. `on` is the node that does the work. A forwarding node sets `full_target`,
    which includes the credentials.
    """

    target: str = ""
    key: str = ""
    on: str = ""
    full_target: Target | None = msgspec.field(name="Account", default=None)

    def __post_init__(self) -> None:
        """Drop the passphrase of the cluster's backups, because the request may be forwarded to a worker."""
        force_setattr(self, "key", parse_backup_key(self.key).password)

    @property
    def resolved_target(self) -> TargetRef:
        return self.full_target or self.target


class BackupRequest(BackupRequestBase, frozen=True, kw_only=True):
    volume: str


class ListBackupSnapshotsRequest(BackupRequestBase, frozen=True, kw_only=True):
    """Requests a list of snapshots. An empty `volume` means all volumes."""

    volume: str = ""


class RestoreVolumeRequest(BackupRequestBase, frozen=True, kw_only=True):
    """Requests a restore.

    `to` is the new volume's name, if different. `at` is a time, formatted like `since` for logs, or `snapshot:ID`. `node` is a
    node ID prefix that limits the choice to that node's snapshots. `set_aside` renames any existing volume with the new volume's name.
    `use_reserve` lets the restore use the disk space that is reserved for applications.

    The leader sets `operation` to the ID of an in-place restore, which is carried out only once. With `canceled`, the request
    fails unless that has already happened.
    """

    volume: str
    to: str = ""
    at: str = ""
    node: str = ""
    set_aside: bool = False
    operation: str = ""
    canceled: bool = False
    use_reserve: bool = False

    @property
    def keeps_name(self) -> bool:
        return self.to in ("", self.volume)

    def format_command(self) -> str:
        """Return the equivalent command line, without the flags that select a snapshot."""
        flags = {"--from": mask_credentials(self.target), "--to": self.to, "--on": self.on}
        words = [word for flag, value in flags.items() if value for word in (flag, value)]
        return (
            f"shoal volume restore {shlex.join([self.volume, *words])}{' --rename-existing' if self.set_aside else ''}"
        )


class CheckBackupRepoRequest(BackupRequestBase, frozen=True, kw_only=True):
    """Requests a repository check. `data` also reads all data. `restore` tests the newest backup of `volume`, or of every volume.

    With `require_fit`, a backup that may not fit on the disk is skipped, and counts as failed.
    """

    data: bool = False
    restore: bool = False
    volume: str = ""
    use_reserve: bool = False
    require_fit: bool = False


class SnapshotListing(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Holds a target's snapshots, oldest first. `unreachable` names the nodes whose directories could not be read."""

    snapshots: Sequence[BackupSnapshot]
    unreachable: list[NodeFailureJson] = []

    def require_snapshots(self) -> Sequence[BackupSnapshot]:
        """Raise Unavailable instead of returning an empty list that may be wrong."""
        if self.unreachable and not self.snapshots:
            failure = self.unreachable[0]
            raise Unavailable(f"cannot list the backups on node {failure['Node']}: {failure['Reason']}")
        return self.snapshots


class BackupExecutor(Protocol):
    """Executes backup requests, either on this node or on the node that has the volume."""

    def back_up(self, request: BackupRequest) -> ProgressMessages: ...

    def restore(self, request: RestoreVolumeRequest) -> ProgressMessages: ...

    async def plan_restore(self, request: RestoreVolumeRequest) -> RestorePlan:
        """Return the snapshot that a restore would use, without changing anything."""

    def check_repository(self, request: CheckBackupRepoRequest) -> ProgressMessages: ...

    async def list_snapshots(self, request: ListBackupSnapshotsRequest) -> SnapshotListing: ...


class LocalBackupExecutor:
    """Executes backup requests on this node."""

    def __init__(self, backups: BackupOperations) -> None:
        self._backups = backups

    def back_up(self, request: BackupRequest) -> ProgressMessages:
        return self._backups.back_up(request.volume, request.resolved_target, request.key)

    def restore(self, request: RestoreVolumeRequest) -> ProgressMessages:
        if request.operation:
            return self._backups.restore_once(
                request.operation,
                request.volume,
                request.resolved_target,
                request.at,
                canceled=request.canceled,
                use_reserve=request.use_reserve,
            )
        return self._backups.restore(
            request.volume,
            request.resolved_target,
            to=request.to,
            at=request.at,
            node=request.node,
            key=request.key,
            set_aside=request.set_aside,
            command=request.format_command(),
            use_reserve=request.use_reserve,
        )

    async def plan_restore(self, request: RestoreVolumeRequest) -> RestorePlan:
        command = request.format_command()
        if request.keeps_name:
            command += " --in-place"
        return await self._backups.plan_restore(
            request.volume,
            request.resolved_target,
            to=request.to,
            at=request.at,
            node=request.node,
            key=request.key,
            command=command,
            use_reserve=request.use_reserve,
        )

    def check_repository(self, request: CheckBackupRepoRequest) -> ProgressMessages:
        return self._backups.check_repository(
            request.resolved_target,
            data=request.data,
            restore=request.restore,
            volume=request.volume,
            key=request.key,
            use_reserve=request.use_reserve,
            require_fit=request.require_fit,
        )

    async def list_snapshots(self, request: ListBackupSnapshotsRequest) -> SnapshotListing:
        snapshots = await self._backups.list_snapshots(request.resolved_target, request.volume, request.key)
        return SnapshotListing(snapshots=snapshots)


def backup_routes(executor: BackupExecutor) -> list[web.RouteDef]:
    """Return the backup routes. Progress is streamed as JSON lines, as for a pull."""

    async def back_up(request: web.Request) -> web.StreamResponse:
        """`POST /shoal/v1/volumes/backup`: [Backs up a volume](backups.md) and streams progress, as a pull does. A message with
        `warning` does not end the operation. Body: `{"Volume": "data", "Target": "/mnt/backups"}`.

        * `Key`: The repository key, if the node lacks it.
        * `On`: The node that does the work, by default the one with the volume. If there is none, the node that receives the
          request does the work.
        """
        return await stream_json_messages(request, executor.back_up(await http.read_json(request, BackupRequest)))

    async def snapshots(request: web.Request) -> web.Response:
        """List snapshots, and with `nodes` also the unreachable nodes. This is a POST because a target may contain a password.

        `POST /shoal/v1/volumes/snapshots`: Lists a target's snapshots. Body: `{"Target": "/mnt/backups", "Volume": ""}`. With
        `?nodes=1`, it returns `Snapshots` and the `Unreachable` nodes.
        """
        listing = await executor.list_snapshots(await http.read_json(request, ListBackupSnapshotsRequest))
        if http.query_bool(request, "nodes"):
            return http.json_response(listing)
        return http.json_response(listing.require_snapshots())

    async def restore(request: web.Request) -> web.StreamResponse:
        """`POST /shoal/v1/volumes/restore`: Restores a volume. It streams progress like `…/volumes/backup`, and takes that body
        with these additional fields:

        * `To`: The new volume's name.
        * `At`: A time or `snapshot:ID`.
        * `Node`: A node ID, to choose only among that node's snapshots.
        * `SetAside`: If `true`, an existing volume of that name is renamed first.
        * `UseReserve`: If `true`, the restore may use the disk's reserve.
        """
        return await stream_json_messages(
            request, executor.restore(await http.read_json(request, RestoreVolumeRequest)), _error_with_status
        )

    async def plan_restore(request: web.Request) -> web.Response:
        """`POST /shoal/v1/volumes/restore/plan`: Only returns the snapshot that a restore would use. The response has
        `Warnings`, for example if the backup [may not fit](backups.md#disk-space-for-a-restore). If the disk can spare nothing,
        it has a `SpaceError`, with which the restore would fail.
        """
        return http.json_response(await executor.plan_restore(await http.read_json(request, RestoreVolumeRequest)))

    async def check(request: web.Request) -> web.StreamResponse:
        """`POST /shoal/v1/volumes/check`: Checks the repository of a `Target`. `"Data": true` also reads and verifies all data.
        `Key`, `On` and the streamed progress are as for `…/volumes/backup`.
        """
        return await stream_json_messages(
            request, executor.check_repository(await http.read_json(request, CheckBackupRepoRequest))
        )

    return [
        web.post(f"{VOLUMES_PATH}/backup", back_up),
        web.post(f"{VOLUMES_PATH}/snapshots", snapshots),
        web.post(f"{VOLUMES_PATH}/restore", restore),
        web.post(f"{VOLUMES_PATH}/restore/plan", plan_restore),
        web.post(f"{VOLUMES_PATH}/check", check),
    ]


def _error_with_status(error: ShoalError) -> dict[str, Any]:
    """Include the status, from which the leader decides whether to retry."""
    return {"code": error.status, "message": error.message}
