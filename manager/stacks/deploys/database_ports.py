"""Stops a deploy that newly publishes a database on all addresses, unless the compose file writes the address."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from common.compose.ports import has_written_address, translate_ports
from common.compose.service_names import display_service_name
from common.compose.values import as_list
from common.model import ServiceSpec
from common.specs.database_ports import DatabasePort, find_database_ports
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.services.renames import stack_services_by_id
from manager.store.base import StoreView


def find_database_port_stops(view: StoreView, prepared: PreparedDeployment) -> Iterator[str]:
    services = stack_services_by_id(view, prepared.name).values()
    deployed = {port.numbers for service in services for port in _list_database_ports(service.spec)}
    for key, spec in prepared.services.items():
        for port in _list_database_ports(spec):
            if port.numbers not in deployed and port.numbers not in _list_addressed_ports(prepared, key):
                yield f"{port.describe()}: {port.suggest_remedy()}. {port.suggest_consent()}"


def _list_database_ports(spec: ServiceSpec) -> list[DatabasePort]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else []
    return find_database_ports(display_service_name(spec.name, spec.labels), msgspec.to_builtins(ports))


def _list_addressed_ports(prepared: PreparedDeployment, key: str) -> Iterator[tuple[int, int]]:
    """A spec omits the address 0.0.0.0, so that writing it replaces no task. Only the project still has it."""
    for entry in as_list(prepared.deployment.project["services"][key].get("ports"), key):
        if has_written_address(entry):
            yield from (port.numbers for port in find_database_ports(key, translate_ports(entry, key)))
