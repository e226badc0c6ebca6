"""Asks before a new cluster's context replaces a development node's as the current one.

The current context applies in every directory, so after such a switch, the next bare `shoal up` would deploy to the cluster.
"""

from __future__ import annotations

from cli import contexts
from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.node_info import is_development_node
from cli.context_pin import load_pinned_context
from cli.endpoint import ConnectionOptions, resolve_daemon_endpoint
from cli.escape import escape_control_chars
from cli.manager_selection import PROBE_TIMEOUT
from cli.show.prompt import ask_yes_or_no, is_interactive


def should_switch_context(name: str, *, yes: bool = False) -> bool:
    """Return whether `name` is to become the current context. Only a terminal is asked, unless `yes`."""
    if yes or not is_interactive():
        return True

    current = contexts.current_context()
    if current == name or not _is_development_context(current):
        return True

    question = (
        f'The current context, "{current}", is a development node. If you switch to "{name}", commands such as '
        "`shoal up` act on that cluster in every directory."
    )
    return ask_yes_or_no(f'{escape_control_chars(question)}\nMake "{name}" the current context?')


def describe_kept_context(name: str) -> str:
    current = escape_control_chars(contexts.current_context())
    return f'"{current}" is still the current context. To reach the cluster, run `shoal --context {name} COMMAND`.'


def _is_development_context(name: str) -> bool:
    """Prefer what the context has recorded, because a laptop's virtual machine may be stopped."""
    context = load_pinned_context(name)
    if context and context.is_development is not None:
        return context.is_development

    try:
        endpoint = resolve_daemon_endpoint(ConnectionOptions(context=name))
        info = DaemonClient(endpoint, timeout=PROBE_TIMEOUT).get("/info")
    except CliError:
        return False
    return is_development_node(info)
