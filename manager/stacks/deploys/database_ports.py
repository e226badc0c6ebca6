"""Stops a deploy that newly publishes a database on all addresses, unless the compose file writes the address."""

from __future__ import annotations

from collections.abc import Iterator

from common.compose.import_choice import IMPORT_PROJECT
from common.compose.ports import has_written_address, translate_ports
from common.compose.values import as_list
from common.model import Deployment
from common.specs.database_ports import find_database_ports
from manager.stacks.deploys.footprints import DeployedFootprints, list_database_ports
from manager.stacks.plans.translate import PreparedDeployment

PortNumbers = tuple[int, int]  # the target and the published port


def find_database_port_stops(prepared: PreparedDeployment, deployed: DeployedFootprints) -> Iterator[str]:
    """A port is not new if another service of the stack has it, as in a rename."""
    current = {port for each in deployed.current.values() for port in each.database_ports}
    current.update(_list_imported_ports(prepared.deployment))
    removed = {port for each in deployed.removed.values() for port in each.database_ports}

    for key, spec in prepared.services.items():
        for port in list_database_ports(spec):
            if port.numbers in current or (port.numbers in removed and key not in deployed.current):
                continue
            if port.numbers not in _list_addressed_ports(prepared.deployment, key):
                yield f"{port.describe()}: {port.suggest_remedy()}. {port.suggest_consent()}"


def _list_imported_ports(deployment: Deployment) -> Iterator[PortNumbers]:
    """Docker does not show whether it has chosen a port, so each also stands for an automatic one."""
    projects = deployment.compose_projects if deployment.import_choice == IMPORT_PROJECT else ()
    for container in (container for project in projects for container in project.containers):
        for published, target in container.published_ports.items():
            yield target, int(published.partition("/")[0] or 0)
            yield target, 0


def _list_addressed_ports(deployment: Deployment, key: str) -> Iterator[PortNumbers]:
    """A spec omits the address 0.0.0.0, so that writing it replaces no task. Only the project still has it."""
    for entry in as_list(deployment.project["services"][key].get("ports"), key):
        if has_written_address(entry):
            yield from (port.numbers for port in find_database_ports(key, translate_ports(entry, key)))
