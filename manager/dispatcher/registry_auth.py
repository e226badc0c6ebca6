"""Provides the registry credentials for a service's images. Only the nodes that run or stand by for the service receive them."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import ClusterCredentials, Service
from common.protocol.wire import ServiceCredentials
from manager.state.images import cluster_credentials, pull_credentials
from manager.store.base import StoreView


def has_registry_credentials(view: StoreView, service: Service) -> bool:
    """Return whether the service's nodes receive a ServiceCredentials, which may only name withheld registries."""
    if service.credentials or cluster_credentials.credentials_for_service(view, service):
        return True
    return bool(cluster_credentials.find_withheld_registries(view, service))


def unseal_service_credentials(
    view: StoreView, service: Service, unseal: cluster_credentials.Unseal
) -> ServiceCredentials | None:
    """Return the service's decrypted credentials, or None if it has none. Raises Unavailable."""
    if not has_registry_credentials(view, service):
        return None
    by_registry = cluster_credentials.auth_headers_by_registry(
        unseal, cluster_credentials.credentials_for_service(view, service)
    )
    header = (
        unseal(pull_credentials.credentials_seal_id(service.id), service.credentials).decode()
        if service.credentials
        else ""
    )
    first = next(cluster_credentials.image_registries(service.spec), "")
    return ServiceCredentials(
        id=service.id,
        header=header or by_registry.get(first, ""),
        registries=by_registry,
        withheld=cluster_credentials.find_withheld_registries(view, service),
    )


def services_using_credentials(view: StoreView, credentials: ClusterCredentials) -> Iterator[str]:
    """Yield the IDs of the services that use these credentials. Credentials change rarely, so a full scan is acceptable."""
    for service in view.all(Service):
        specs = (service.spec, service.previous_spec)
        if any(credentials.spec.name in cluster_credentials.image_registries(spec) for spec in specs if spec):
            yield service.id
