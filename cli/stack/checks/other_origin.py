"""Describes how a command's files differ from those that the stack was last deployed from. `shoal down` uses it too."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from cli.compose.find import ProjectFiles
from cli.escape import escape_control_chars
from cli.stack.checkout.origin import list_own_directories
from cli.stack.checks.finding import Finding, Severity

if TYPE_CHECKING:
    from common.responses.stacks import StackSummaryJson


def find_other_files(
    deployed: StackSummaryJson, stack: str, files: ProjectFiles, services: Iterable[str], verb: str
) -> list[Finding]:
    """`services` are those that the command "replaces" or "removes" (`verb`)."""
    takeover = _describe_takeover(deployed, stack, files.directory, services, verb)
    texts = (takeover, _describe_origin_change(deployed, stack, files))
    return [Finding(escape_control_chars(text), Severity.NOTE) for text in texts if text]


def _describe_origin_change(deployed: StackSummaryJson, stack: str, files: ProjectFiles) -> str:
    origin = deployed.get("Origin")
    if not origin:
        return ""
    last = ProjectFiles(origin.get("Directory", ""), tuple(origin.get("Files", ())))
    if last.names == files.names and last.directory in list_own_directories(deployed, files.directory):
        return ""
    return f"Stack {stack} was last deployed from {last}, but this command uses {files}."


def _describe_takeover(
    deployed: StackSummaryJson, stack: str, directory: str, services: Iterable[str], verb: str
) -> str:
    origins: dict[str, str] = deployed.get("Directories") or {}
    own = list_own_directories(deployed, directory)
    if not (affected := [key for key in services if origins.get(key, directory) not in own]):
        return ""
    return (
        f"This {verb} {', '.join(affected)} of stack {stack}, deployed from {origins[affected[0]]}. "
        "If that is another project, use -p to give this one its own name."
    )
