"""Names the target of a command that changes a stack, or that deletes or stops anything, so that a slip is noticed.

The line goes to stderr, because scripts parse stdout. tests/unit/cli/test_remote_target.py checks every command for it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.contexts import DEFAULT_CONTEXT
from cli.escape import echo
from cli.session import CliSession

if TYPE_CHECKING:
    from cli.compose.find import ProjectFiles


def announce_target(session: CliSession, stack: str, files: ProjectFiles | None) -> None:
    """Print the stack, the context and the files, on any node."""
    source = f"from {files}" if files else "selected by name"
    _announce_once(session, f"Stack {stack}", f", {source}")


def announce_remote_target(session: CliSession, kind: str, *names: str) -> None:
    """Print the objects and the context, unless the daemon is local. A context's UNIX socket may be forwarded from a server."""
    if session.context_name != DEFAULT_CONTEXT or session.client.is_remote:
        subject = f"{kind} {', '.join(names)}" if names else kind
        _announce_once(session, subject)


def describe_context(session: CliSession) -> str:
    return f"context {session.context_name} ({session.endpoint.url})"


def _announce_once(session: CliSession, subject: str, details: str = "") -> None:
    if not session.has_announced_target:
        echo(f"{subject} on {describe_context(session)}{details}", err=True)
    session.has_announced_target = True
