"""Keeps an admin's rollback or change of variables from publishing a name that a deploy user chose.

Both derive their specs from a revision's project, which does not show the scopes of names (manager/state/services/network_names.py).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from common.model import Network, Revision, Service, ServiceSpec, Stack
from common.model.service import PRIVATE_SCOPE, NetworkAttachmentConfig
from manager.stacks.plans.translate import PreparedDeployment
from manager.state.scoped_view import is_shared_across_stacks
from manager.state.services.network_names import has_private_names, list_published_names
from manager.store.base import StoreView


def record_published_names(planned: StoreView, stack: Stack) -> Stack:
    """Record in the current revision which names the stack publishes on each shared network."""
    names: dict[str, set[str]] = {}
    for service in planned.find(Service, "stack", stack.spec.name):
        for attachment in service.spec.task_template.networks:
            if network := _find_shared_network(planned, attachment.target):
                names.setdefault(network.spec.name, set()).update(list_published_names(service.spec, network.id))
    if not names:
        return stack

    published = {network: sorted(each) for network, each in names.items()}
    revision = replace(stack.current_revision, published_names=published)
    return replace(stack, revisions=[*stack.revisions[:-1], revision])


def limit_published_names(
    view: StoreView, prepared: PreparedDeployment, restored: Revision | None
) -> PreparedDeployment:
    """Submit as private the names that `restored` did not publish. Admission still keeps those that are published now.

    Without such a record, only a stack that no deploy user has changed gets new published names.
    """
    published = restored.published_names if restored else {}
    services = view.find(Service, "stack", prepared.name)
    if not published and not any(has_private_names(service.spec) for service in services):
        return prepared

    specs = {key: _with_private_names(view, spec, published) for key, spec in prepared.services.items()}
    return prepared._replace(services=specs)


def _with_private_names(view: StoreView, spec: ServiceSpec, published: Mapping[str, Collection[str]]) -> ServiceSpec:
    networks = []
    for attachment in spec.task_template.networks:
        if network := _find_shared_network(view, attachment.target):
            networks.append(_hide_names(spec, attachment, {spec.name.lower(), *published.get(network.spec.name, ())}))
        else:
            networks.append(attachment)
    return replace(spec, task_template=replace(spec.task_template, networks=networks))


def _hide_names(
    spec: ServiceSpec, attachment: NetworkAttachmentConfig, published: Collection[str]
) -> NetworkAttachmentConfig:
    container = spec.task_template.container_spec
    if container and container.hostname and container.hostname.lower() not in published:
        attachment = replace(attachment, hostname_scope=PRIVATE_SCOPE)

    aliases = [alias for alias in attachment.aliases if alias.lower() in published]
    hidden = [alias for alias in attachment.aliases if alias.lower() not in published]
    return replace(attachment, aliases=aliases, stack_aliases=[*attachment.stack_aliases, *hidden])


def _find_shared_network(view: StoreView, reference: str) -> Network | None:
    network = view.get(Network, reference) or next(iter(view.find(Network, "name", reference)), None)
    return network if network and is_shared_across_stacks(network) else None
