"""Checks whether a network, secret or config is still in use."""

from __future__ import annotations

from collections.abc import Iterator

from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import Forbidden, InvalidArgument
from common.model import Network, Node, Service, ServiceSpec, Task
from common.web.service_routes import route_secret_and_config_ids
from manager.state.lookup import redact_if_hidden
from manager.state.slots import should_task_run
from manager.store.base import StoreView
from manager.store.indices import referenced_config_ids, referenced_secret_ids


def check_network_unused(view: StoreView, network: Network) -> None:
    """Raise Forbidden, naming a service, task or container that uses the network."""
    if network.spec.ingress:
        users = [s.spec.name for s in view.all(Service) if any(p.publish_mode == "ingress" for p in s.endpoint.ports)]
        if users:
            raise Forbidden(f"ingress network cannot be removed because service {users[0]} depends on it")
    for service in view.find(Service, "network", network.id):
        user = redact_if_hidden(view, service, f"service {service.spec.name}")
        raise Forbidden(f"network {network.id} is in use by {user}", ("network", network.id))
    tasks = [
        task
        for task in view.find(Task, "network", network.id)
        if should_task_run(task) and not task.status.state.terminal
    ]
    if tasks:
        user = redact_if_hidden(view, tasks[0], f"task {tasks[0].id}")
        raise Forbidden(f"network {network.id} is in use by {user}", ("network", network.id))
    for node, container in attached_containers(view, network):
        # A standalone container belongs to no stack, so deploy users do not see its ID.
        subject = "a container" if caller.current_caller().role == DEPLOY else f"container {container[:12]}"
        location = f"on node {node.description.hostname}"
        raise Forbidden(f"network {network.id} is in use by {subject} {location}", ("network", network.id))


def is_network_unused(view: StoreView, network: Network) -> bool:
    try:
        check_network_unused(view, network)
    except Forbidden:
        return False
    return True


def attached_containers(view: StoreView, network: Network) -> Iterator[tuple[Node, str]]:
    """Yield (node, container ID) for each standalone container attached to the network."""
    for node in view.find(Node, "network", network.id):
        for guest in node.attached_containers:
            if guest.network_id == network.id:
                yield node, guest.container_id


def check_secret_or_config_unused(view: StoreView, kind: str, name: str, id: str) -> None:
    """Raise InvalidArgument, naming the services that use the secret or config. Unfinished tasks of older versions count too."""
    services = [
        service for service in view.find(Service, "held", id) if service_uses_secret_or_config(view, service, kind, id)
    ]
    users = {redact_if_hidden(view, service, service.spec.name) for service in services}
    if users:
        plural = "services" if len(users) > 1 else "service"
        raise InvalidArgument(f"{kind} '{name}' is in use by the following {plural}: {', '.join(sorted(users))}")


def is_secret_or_config_needed(view: StoreView, kind: str, id: str) -> bool:
    """Return whether a service uses the secret or config, or would use it after a rollback."""
    return any(
        service_uses_secret_or_config(view, service, kind, id)
        or (service.previous_spec is not None and _spec_references_file(service.previous_spec, kind, id))
        for service in view.find(Service, "held", id)
    )


def service_uses_secret_or_config(view: StoreView, service: Service, kind: str, id: str) -> bool:
    """Return whether the service, or an unfinished task of an older version, uses the secret or config."""
    if _spec_references_file(service.spec, kind, id):
        return True
    references = referenced_secret_ids if kind == "secret" else referenced_config_ids
    past = {version for version, template in service.past_templates.items() if id in references(template)}
    tasks = view.find(Task, "service", service.id) if past else ()
    return any(task.spec_version.index in past and not task.status.state.terminal for task in tasks)


def _spec_references_file(spec: ServiceSpec, kind: str, id: str) -> bool:
    references = referenced_secret_ids if kind == "secret" else referenced_config_ids
    return id in references(spec.task_template) or id in route_secret_and_config_ids(spec)
