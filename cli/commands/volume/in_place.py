"""Requests or cancels an in-place restore, which the managers carry out, and shows its progress."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from cli.api.client import DaemonClient
from cli.api.clock import PollTimer
from cli.api.errors import ApiError, CliError
from cli.api.urls import CLUSTER_PATH, object_path
from cli.commands.volume.restore_warnings import print_warning
from cli.escape import echo, escape_control_chars
from cli.names.actions import POLL_INTERVAL, wait_until_started
from cli.show.status_area import StatusLines

if TYPE_CHECKING:
    from common.responses.backups import RestoreIdJson, RestoreJson, RestoreStartedJson

RESTORE_IN_PLACE_PATH = "/shoal/v1/volumes/restore/in-place"


def restore_in_place(
    client: DaemonClient, request: dict[str, Any], *, quiet: bool, accepted: Sequence[str] = ()
) -> None:
    volume = request["Volume"]
    begun: RestoreStartedJson = client.post(RESTORE_IN_PLACE_PATH, request)

    for warning in begun["Warnings"]:
        if warning not in accepted:
            print_warning(warning)
    if not quiet:
        echo(f"Restoring volume {volume} from the backup taken at {begun['Time'][:19].replace('T', ' ')} UTC")
    follow_restore(client, volume, begun["ID"], quiet=quiet)


def follow_restore(client: DaemonClient, volume: str, id: str = "", *, quiet: bool) -> None:
    """Wait for a restore, by default the volume's latest, and then for its services. Raises CliError if either fails."""
    restore = _wait_for_restore(client, id or volume, volume, quiet=quiet)
    if restore["State"] == "failed":
        raise CliError(f"failed to restore volume {volume}: {restore['Message']}")
    if not quiet:
        echo(f"Restored volume {volume} from snapshot {restore['Snapshot'][:8]}")
    if warning := restore.get("Warning"):
        echo(f"WARNING: {escape_control_chars(warning)}", err=True)
    if restore["Message"]:
        raise CliError(restore["Message"])
    _wait_for_services(client, restore)


def cancel_restore(client: DaemonClient, volume: str, *, quiet: bool) -> None:
    canceled: RestoreIdJson = client.delete(CLUSTER_PATH + object_path("restores", volume))
    restore = _wait_for_restore(client, canceled["ID"], volume, quiet=quiet)
    if restore["State"] == "restored":
        raise CliError(f"volume {volume} was already restored: its previous data is in {volume}.before-N")
    if not quiet:
        echo(f"Volume {volume}: {restore['Message']}")
    _wait_for_services(client, restore)


def _wait_for_restore(client: DaemonClient, id: str, volume: str, *, quiet: bool) -> RestoreJson:
    title = f"volume {volume}"
    lines = StatusLines([title], quiet=quiet)
    timer = PollTimer(client.clock, POLL_INTERVAL)
    try:
        with lines:
            while True:
                restore: RestoreJson = client.get(CLUSTER_PATH + object_path("restores", id))
                if restore["State"] in ("restored", "failed"):
                    lines.set_status(title, restore["State"], transient=True)
                    return restore
                lines.set_status(title, restore["Message"], "yellow")
                timer.sleep()
    except (KeyboardInterrupt, CliError) as error:
        if not isinstance(error, ApiError) or error.status >= 500:
            echo(
                f"The cluster continues the restore: see `shoal volume restore {volume} --wait` or `--cancel`.",
                err=True,
            )
        raise


def _wait_for_services(client: DaemonClient, restore: RestoreJson) -> None:
    if ids := restore["Restarted"]:
        services = client.get("/services", filters={"id": ids})
        wait_until_started(client, [service for service in services if not service.get("Stopped")])
