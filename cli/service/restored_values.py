"""Confirms a rollback that restores values which may be revoked credentials."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.escape import escape_control_chars
from cli.show.prompt import confirm

if TYPE_CHECKING:
    from common.responses.plans import Plan


def confirm_restored_values(plan: Plan) -> None:
    """Prompt if the plan of a rollback names such values. Raises SilentExit if the user declines."""
    if names := plan.get("RestoredValues"):
        warning = (
            f"This restores the earlier values of {', '.join(names)}, which may have been revoked. "
            "To keep the current ones, deploy the earlier code with `shoal up` instead."
        )
        confirm(False, escape_control_chars(warning), "Nothing was changed.")
