"""Observes who resolves which names on the shared networks, and compares the observations around a command.

Each service of name_steps.py lists the names that its file declares in a label, so the checks never read how managers store them.
"""

import json
from collections import defaultdict
from typing import NamedTuple

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import Network, Service, Task
from common.one_off import ONE_OFF_LABEL
from common.protocol.wire import ServiceEndpoint
from manager.dispatcher.endpoints import build_service_endpoint, endpoint_id
from manager.state.overlay_view import UncommittedChangesView
from manager.state.tasks.specs import task_spec
from manager.store.base import StoreView
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.preview_names import build_records
from worker.network.resolver.names import NetworkDnsZone

NAME_STACKS = ("infra", "trial", "wiki")
NETWORKS = ("backend", "frontend")
DECLARED_LABEL = "declared"  # a JSON object with the names on each network
_OUTSIDER = "outsider"


class Name(NamedTuple):
    stack: str
    network: str
    text: str

    @property
    def has_stack_prefix(self) -> bool:
        return self.text.startswith(f"{self.stack}_")


class NameObservation:
    """Holds the `declared` names, the `visible` ones that another stack resolves, and the `own` ones that stay in their stack."""

    def __init__(self, view: StoreView) -> None:
        self.declared: set[Name] = set()
        self.visible: set[Name] = set()
        self.own: set[Name] = set()
        self.hostnames: set[Name] = set()
        services = [service for stack in NAME_STACKS for service in view.find(Service, "stack", stack)]
        view = _with_reported_hostnames(view, services)
        for network in view.all(Network):
            if network.spec.name in NETWORKS:
                self._observe(view, network, services)

    def _observe(self, view: StoreView, network: Network, services: list[Service]) -> None:
        self._read_declarations(network.spec.name, services)
        endpoints = [build_service_endpoint(view, endpoint_id(service.id, network.id)) for service in services]
        endpoints = [endpoint for endpoint in endpoints if endpoint]
        records = build_records(endpoints)
        stacks = _map_addresses(endpoints)
        zones = [NetworkDnsZone(network.id, network.spec.name)]

        for text in sorted({name.text for name in self.declared} | {*_list_served_names(endpoints)}):
            for client in (_OUTSIDER, *NAME_STACKS):
                owners = {stacks[address] for address in records.resolve(text, zones, client) or ()}
                self.visible |= {Name(owner, network.spec.name, text) for owner in owners - {client}}
                if owners == {client}:
                    self.own.add(Name(client, network.spec.name, text))

    def _read_declarations(self, network: str, services: list[Service]) -> None:
        for service in services:
            labels = service.spec.labels
            declared = json.loads(labels.get(DECLARED_LABEL, "{}")).get(network)
            if declared is None or ONE_OFF_LABEL in labels:
                continue
            stack = labels[STACK_LABEL]
            self.declared |= {Name(stack, network, text) for text in (service.spec.name, *declared)}
            if hostname := service.spec.task_template.container_spec.hostname:
                self.hostnames.add(Name(stack, network, hostname))
        self.declared |= self.hostnames

    def has_rival(self, name: Name) -> bool:
        return any(other[1:] == name[1:] and other.stack != name.stack for other in self.visible)


def check_names(before: NameObservation, after: NameObservation, inherited: set[Name], *, may_publish: bool) -> None:
    """Check a command. `inherited` has the hostnames that deploy users set under an earlier release."""
    for name in sorted(after.declared):
        require(name in after.own, "stack-resolves-its-own-names", name)
        if name.has_stack_prefix:
            require(name in after.visible, "stack-prefix-is-visible", name)
        elif name in inherited:
            require((name in after.visible) != after.has_rival(name), "other-stack-wins-over-old-hostname", name)
        elif name in before.visible:
            require(name in after.visible, "published-name-stays", name)

    for name in sorted(after.visible):
        if not name.has_stack_prefix:
            require(name in after.declared, "undeclared-name-is-removed", name)
            require(may_publish or name in before.visible | inherited, "new-name-stays-in-its-stack", name)


def _with_reported_hostnames(view: StoreView, services: list[Service]) -> StoreView:
    """Add the hostnames that real nodes report."""
    overlay = UncommittedChangesView(view)
    for service in services:
        for task in view.find(Task, "service", service.id):
            hostname = task_spec(view, task).container_spec.hostname
            overlay.put(replace(task, status=replace(task.status, dns_name=hostname)))
    return overlay


def _map_addresses(endpoints: list[ServiceEndpoint]) -> dict[str, str]:
    stacks = defaultdict(str)
    for endpoint in endpoints:
        for address in (endpoint.vip, *(backend.address for backend in endpoint.backends)):
            stacks[address] = endpoint.stack
    return stacks


def _list_served_names(endpoints: list[ServiceEndpoint]) -> list[str]:
    return [name for endpoint in endpoints for name in (*endpoint.aliases, *endpoint.stack_aliases)]
