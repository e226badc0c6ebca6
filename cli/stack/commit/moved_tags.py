"""Asks on a terminal before a moved tag gives a service with data another image (manager/stacks/moved_tags.py)."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from cli.api.errors import ApiError
from cli.escape import escape_control_chars
from cli.show.prompt import ask_yes_or_no
from cli.stack.commit.plan import read_deploy_error
from cli.stack.commit.request import DeploymentBody
from common.compose.images import ASK_FOR_DATA, KEEP_FOR_DATA, KEEP_OFFICIAL

if TYPE_CHECKING:
    from common.responses.plans import Plan

_QUESTION = """A new image may convert the service's data, which a rollback does not undo.
Use the new image? Otherwise, the deploy continues with the current one."""


def deploy_confirming_moved_tags(deploy: Callable[[DeploymentBody], Plan], body: DeploymentBody) -> Plan:
    """Call `deploy`, and again with the user's answer if the managers have a question."""
    if body["MovedTags"] != KEEP_OFFICIAL:
        return deploy(body)
    try:
        return deploy({**body, "MovedTags": ASK_FOR_DATA})
    except ApiError as error:
        moved = read_deploy_error(error).get("MovedTags")
        if not moved:
            raise

    is_accepted = ask_yes_or_no("\n".join((*map(escape_control_chars, moved), _QUESTION)))
    return deploy(body if is_accepted else {**body, "MovedTags": KEEP_FOR_DATA})
