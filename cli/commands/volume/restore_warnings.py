"""Stops a restore that would do harm, and prints the daemon's other warnings."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.consent import require_consent
from cli.escape import echo, escape_control_chars

if TYPE_CHECKING:
    from common.responses.backups import RestorePlanJson

RESTORE_PLAN_PATH = "/shoal/v1/volumes/restore/plan"
use_reserve_option = click.option(
    "--use-reserve", is_flag=True, help="Let the restore use the disk space that is reserved for applications"
)


def print_warning(warning: str) -> None:
    if warning:
        echo(f"WARNING: {warning}", err=True)


def require_consent_to_restore(client: DaemonClient, request: dict[str, Any], *, in_place: bool) -> list[str]:
    """Return the daemon's warnings that the user has accepted on a terminal. Raises Stopped or SilentExit.

    A lack of space matters only in place, where services stop first. Any other restore just fails at the disk's reserve.
    """
    try:
        plan: RestorePlanJson = client.post(RESTORE_PLAN_PATH, request)
    except ApiError:  # the restore reports the error in its own terms
        return []
    if plan.get("SpaceError"):  # likewise
        return []

    warnings = []
    harms = []
    if missed := plan.get("MissedBackup"):
        warnings.append(missed)
        harms.append(f"This would restore an older backup: {missed}.")
    if in_place and plan.get("MayNotFit"):
        shortage = plan.get("Warnings", [])[-1]
        warnings.append(shortage)
        advice = "Free some space first" if request.get("UseReserve") else "Free some space, or pass --use-reserve"
        harms.append(f"This would stop the volume's services, although {shortage}. {advice}.")

    require_consent([*map(escape_control_chars, harms)], yes=False)
    return warnings
