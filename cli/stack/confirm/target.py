"""Asks before a command changes a remote stack that only the current context has selected."""

from __future__ import annotations

from cli.consent import NOTHING_CHANGED
from cli.endpoint import connection_variables
from cli.escape import escape_control_chars
from cli.session import CliSession
from cli.show.prompt import confirm, is_interactive
from cli.stack.confirm.announce import describe_context
from cli.stack.deployed.node import DeployTargetNode
from common.composefile.load import MergedComposeFiles


def can_ask_about_target(session: CliSession, *, yes: bool) -> bool:
    """A target that the command or SHOAL_HOST names is intended, and the terminal may be that of a CI job."""
    options = session.connection_options
    is_named = options.context or options.host or connection_variables(options).get("SHOAL_HOST")
    return is_interactive() and not yes and not is_named


def confirm_remote_target(session: CliSession, action: str, compose: MergedComposeFiles | None, *, yes: bool) -> None:
    """Ask if `action` changes a remote node that is not for development. Raises SilentExit if the user declines."""
    if not can_ask_about_target(session, yes=yes):
        return
    node = DeployTargetNode(session.client)
    is_remote = node.is_remote_for(compose) if compose else session.client.is_remote
    if is_remote and not node.is_development:
        confirm(False, escape_control_chars(f"This {action} on {describe_context(session)}."), NOTHING_CHANGED)
