"""Asks before a command changes a remote stack, or one that was last deployed from other files.

Without this, a bare `shoal up` could silently replace a production stack with the development settings of the same project.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.compose.find import ProjectFiles
from cli.escape import escape_control_chars
from cli.session import CliSession
from cli.show.prompt import confirm, is_interactive
from cli.stack.confirm.announce import describe_context
from cli.stack.confirm.differences import CheckoutDifference, confirm_differences
from cli.stack.deployed.node import DeployTargetNode
from common.composefile.load import MergedComposeFiles

if TYPE_CHECKING:
    from common.responses.stacks import StackSummaryJson


def can_ask_about_target(session: CliSession, *, yes: bool) -> bool:
    return is_interactive() and not yes and not session.connection_options.context


def confirm_remote_target(session: CliSession, action: str, compose: MergedComposeFiles | None, *, yes: bool) -> None:
    """Prompt on a terminal before `action` on a remote node that is not for development. Raises SilentExit if the user declines."""
    if not can_ask_about_target(session, yes=yes):
        return
    node = DeployTargetNode(session.client)
    is_remote = node.is_remote_for(compose) if compose else session.client.is_remote
    if is_remote and not node.is_development:
        confirm(False, escape_control_chars(f"This {action} on {describe_context(session)}."), "Nothing was changed.")


def confirm_origin(
    client: DaemonClient, stack: str, files: ProjectFiles, services: Iterable[str], verb: str, *, prompt: bool
) -> None:
    """Prompt on a terminal, or else warn, if the stack was deployed from other files. Raises SilentExit if the user declines.

    A terminal is also prompted if one of the `services`, which the command "replaces" or "removes" (`verb`), came from another
    directory of the same name. Scripts get a note about those from the manager.
    """
    deployed = DeployTargetNode(client).fetch_stack_summary(stack)
    confirm_differences(find_other_files(deployed, stack, files, services, verb, prompt=prompt), prompt=prompt)


def find_other_files(
    deployed: StackSummaryJson, stack: str, files: ProjectFiles, services: Iterable[str], verb: str, *, prompt: bool
) -> list[CheckoutDifference]:
    texts = [_describe_origin_change(deployed, stack, files)]
    if prompt and is_interactive():
        texts.insert(0, _describe_takeover(deployed, stack, files.directory, services, verb))
    return [CheckoutDifference(escape_control_chars(text)) for text in texts if text]


def _describe_origin_change(deployed: StackSummaryJson, stack: str, files: ProjectFiles) -> str:
    origin = deployed.get("Origin")
    if not origin or (last := ProjectFiles(origin.get("Directory", ""), tuple(origin.get("Files", ())))) == files:
        return ""
    return f"Stack {stack} was last deployed from {last}, but this command uses {files}."


def _describe_takeover(
    deployed: StackSummaryJson, stack: str, directory: str, services: Iterable[str], verb: str
) -> str:
    origins: dict[str, str] = deployed.get("Directories") or {}
    if not (affected := [key for key in services if origins.get(key, directory) != directory]):
        return ""
    return (
        f"This {verb} {', '.join(affected)} of stack {stack}, deployed from {origins[affected[0]]}. "
        "If that is another project, use -p to give this one its own name."
    )
