"""Shows what the daemon knows against a restore: it asks on a terminal, and warns in a script."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.escape import echo, escape_control_chars
from cli.show.prompt import confirm, is_interactive

if TYPE_CHECKING:
    from common.responses.backups import RestorePlanJson

RESTORE_PLAN_PATH = "/shoal/v1/volumes/restore/plan"
use_reserve_option = click.option(
    "--use-reserve", is_flag=True, help="Let the restore use the disk space that is reserved for applications"
)


def print_warning(warning: str) -> None:
    if warning:
        echo(f"WARNING: {warning}", err=True)


def confirm_restore(client: DaemonClient, request: dict[str, Any]) -> bool:
    """On a terminal, ask whether to restore despite the daemon's warnings. Return whether the user has seen any."""
    if not is_interactive():
        return False
    try:
        plan: RestorePlanJson = client.post(RESTORE_PLAN_PATH, request)
    except ApiError:  # the restore reports the error in its own terms
        return False

    warnings = plan.get("Warnings", [])
    if warnings:
        confirm(False, "\n".join(map(escape_control_chars, warnings)), "Nothing was changed.")
    return bool(warnings)
