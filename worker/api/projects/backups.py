"""Adds to a deployment what only a daemon knows about its backup targets (manager/stacks/deploys/backup_stops.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from contextlib import suppress

from msgspec.structs import replace

from common.auth import caller
from common.compose.errors import ComposeError
from common.compose.mount_syntax import expand_short_mount_syntax
from common.compose.names import StackContext
from common.compose.values import as_list
from common.errors import NotFound, ShoalError
from common.masking import mask_credentials
from common.model import Deployment
from common.notation.backups import format_backup_label
from common.specs.volume_names import matches_mount_source
from worker.api.backups.backups import ListBackupSnapshotsRequest, SnapshotListing
from worker.api.tunnel.remote_backups import BackupRouter
from worker.membership.manager_api import LocalManagerClient
from worker.storage.backups.snapshots import EMPTY_TAG
from worker.storage.backups.targets import BackupTargetStore

LISTING_TIMEOUT = 20.0  # seconds for which an unreachable target can delay a request
NODE_TIMEOUT = 15.0  # seconds; it is shorter, so that a node that hangs does not hide the backups of the others


class BackupLookup:
    def __init__(self, router: BackupRouter, targets: BackupTargetStore, manager: LocalManagerClient) -> None:
        self._router = router
        self._targets = targets
        self._manager = manager

    async def annotate(self, stack: str, deployment: Deployment) -> Deployment:
        """Set `unknown_local_targets` and `backed_up_volumes`. A target that cannot be read only causes a note."""
        deployment = replace(deployment, unknown_local_targets=[], backed_up_volumes=[])
        schedules = dict(_list_scheduled_volumes(stack, deployment))
        if not schedules:
            return deployment

        local = {name for target in self._targets.list() for name in (target.name, target.repository)}
        deployment = replace(deployment, unknown_local_targets=sorted({*schedules.values()} - local))

        new = await self._select_new(schedules.keys() - {*deployment.volumes})
        # Only stored targets are searched, so that a compose file cannot make the daemon open an address.
        targets = sorted({schedules[name] for name in new if schedules[name] in local or _is_name(schedules[name])})
        listings = await asyncio.gather(*map(self._list_snapshots, targets))

        backed_up: list[str] = []
        notes = [*deployment.notes]
        for target, listing in zip(targets, listings, strict=True):
            if isinstance(listing, Exception):
                notes.append(_describe_failure(target, listing))
                continue

            volumes = {snapshot.volume for snapshot in listing.snapshots if EMPTY_TAG not in snapshot.tags}
            sources = [source for source in new if schedules[source] == target]
            backed_up += (name for source in sources for name in _match(source, volumes))
            if nodes := ", ".join(failure["Node"] for failure in listing.unreachable):
                notes.append(f"failed to check backup target {mask_credentials(target)} for earlier backups on {nodes}")
        return replace(deployment, backed_up_volumes=backed_up, notes=notes)

    async def _select_new(self, names: Collection[str]) -> list[str]:
        """This only saves listings. The manager decides which volumes are new."""
        volumes = await self._manager.get("/shoal/v1/cluster/volumes", []) if names else []
        existing = {volume["Name"] for volume in volumes if volume["Nodes"]}
        return sorted(name for name in names if not _match(name, existing))

    async def _list_snapshots(self, target: str) -> SnapshotListing | Exception:
        """Return the target's backups, or why it cannot be read. Run it in a task of its own.

        It acts as the daemon, because deploy users cannot list backups. The manager reports only volumes that they are allowed to mount.
        """
        caller.set_caller(caller.DAEMON)
        try:
            async with asyncio.timeout(LISTING_TIMEOUT):
                return await self._router.list_snapshots(ListBackupSnapshotsRequest(target=target), NODE_TIMEOUT)
        except NotFound:
            return SnapshotListing(snapshots=[])
        except (ShoalError, OSError) as error:  # includes TimeoutError
            return error


def _list_scheduled_volumes(stack: str, deployment: Deployment) -> Iterator[tuple[str, str]]:
    """Yield the name and the target of each volume with a schedule that a selected service mounts."""
    project = deployment.project
    context = StackContext(stack, project)
    mounted = {*_list_mount_sources(deployment)}
    for key, volume in project.get("volumes", {}).items():
        with suppress(
            KeyError, TypeError, ValueError, ComposeError
        ):  # no schedule, or an error that the manager reports
            target = format_backup_label(volume["x-shoal"]["backup"]).partition(" ")[0]
            if key in mounted:
                yield context.resolve_name("volumes", key, f"volumes.{key}"), target


def _list_mount_sources(deployment: Deployment) -> Iterator[str]:
    for key, service in deployment.project.get("services", {}).items():
        if deployment.only and key not in deployment.only:
            continue
        with suppress(ComposeError):  # the manager reports it
            for mount in as_list(service.get("volumes"), key):
                yield str(expand_short_mount_syntax(mount, key).get("source"))


def _match(source: str, names: Collection[str]) -> list[str]:
    """Return the volumes that a mount source resolves to, which are several for a slot template."""
    return sorted(name for name in names if matches_mount_source(source, name))


def _is_name(target: str) -> bool:
    return "/" not in target and ":" not in target


def _describe_failure(target: str, error: Exception) -> str:
    """Only admins get the reason, which can contain the repository's address."""
    text = f"failed to check backup target {mask_credentials(target)} for earlier backups"
    if isinstance(error, TimeoutError):
        return f"{text}: it did not respond within {LISTING_TIMEOUT:.0f}s"
    return f"{text}: {error}" if caller.current_caller().role == caller.ADMIN else text
