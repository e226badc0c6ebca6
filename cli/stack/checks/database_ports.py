"""Points out the databases that a deploy to a server publishes on all addresses."""

from __future__ import annotations

from contextlib import suppress

from cli.compose.find import ComposeProject
from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack
from common.compose.errors import ComposeError
from common.compose.ports import translate_ports
from common.compose.values import parse_each
from common.specs.database_ports import DatabasePort, find_database_ports


def check_database_ports(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    ports = _find_exposed_ports(checkout.project)
    if not ports or (stack.is_on_development_node and not stack.is_remote):
        return []

    findings = []
    for port in ports:
        text = escape_control_chars(f"{port.describe()}: {port.suggest_remedy()}")
        if port in stack.published_database_ports:
            findings.append(Finding(text, Severity.NOTE, is_repeat=True))
        else:
            findings.append(Finding(text, Severity.STOP))
    return findings


def _find_exposed_ports(project: ComposeProject) -> list[DatabasePort]:
    services = project.compose["services"]
    ports = []
    for name in project.only or services:
        with suppress(ComposeError):  # the manager reports it, together with all other errors
            for entry in parse_each(services[name].get("ports"), name, translate_ports):
                ports += find_database_ports(f"{project.name}_{name}", entry)
    return ports
