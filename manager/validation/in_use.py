"""Rejects the removal of a volume, network, secret or config that has an active reference, with Docker's messages."""

from __future__ import annotations

from common.errors import Conflict, Forbidden, InvalidArgument
from common.model import Config, Network, PreviewGroup, Secret, Service, Task
from manager.state.lookup import redact_if_hidden
from manager.state.references import ReferenceReason, describe_holder, find_references, referencing_services
from manager.state.tasks.slots import should_task_run
from manager.store.base import StoreView
from manager.store.resource_keys import ResourceKind


def check_volume_unused(view: StoreView, name: str) -> None:
    """Raise Conflict, naming the services that mount the volume. Nodes wait for stopping tasks before they remove it."""
    if services := referencing_services(find_references(view, "volume", name), ReferenceReason.SPEC):
        names = ", ".join(sorted(service.spec.name for service in services))
        raise Conflict(f"volume {name} is in use by service {names}: remove the service first", ("volume", name))


def check_network_unused(view: StoreView, network: Network) -> None:
    """Raise Forbidden, naming a service, task or container that uses the network.

    No spec names the ingress network, so a stopped service does not need it: the allocator moves the service to its successor.
    """
    stopped = set()
    if network.spec.ingress:
        for service in view.all(Service):
            if _has_stopped(view, service):
                stopped.add(service.id)
            elif any(port.publish_mode == "ingress" for port in service.endpoint.ports):
                raise Forbidden(f"ingress network cannot be removed because service {service.spec.name} depends on it")
    for reference in find_references(view, "network", network.id):
        if reference.is_active and reference.holder.id not in stopped:
            holder = describe_holder(view, reference)
            raise Forbidden(f"network {network.id} is in use by {holder}", ("network", network.id))


def _has_stopped(view: StoreView, service: Service) -> bool:
    return service.stopped and not any(map(should_task_run, view.find(Task, "service", service.id)))


def check_secret_or_config_unused(view: StoreView, object: Secret | Config) -> None:
    """Raise InvalidArgument, naming the services that use the secret or config. Unfinished tasks of older versions count too."""
    kind: ResourceKind = "secret" if isinstance(object, Secret) else "config"
    references = find_references(view, kind, object.id)
    services = referencing_services(references, ReferenceReason.SPEC, ReferenceReason.RUNNING)
    if users := sorted({redact_if_hidden(view, service, service.spec.name) for service in services}):
        plural = "services" if len(users) > 1 else "service"
        raise InvalidArgument(f"{kind} '{object.spec.name}' is in use by the following {plural}: {', '.join(users)}")
    for reference in references:
        if isinstance(reference.holder, PreviewGroup) and reference.is_active:
            holder = describe_holder(view, reference)
            raise InvalidArgument(f"{kind} '{object.spec.name}' is in use as the password of {holder}")
