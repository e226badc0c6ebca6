"""Accounts for the registries of services' images: the nodes that run such a service's tasks get them, and no others."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import RegistryAccount, Service
from common.wire import ServiceCredentials
from manager.state import accounts, logins
from manager.store.base import View


def has_credentials(view: View, service: Service) -> bool:
    return bool(service.account or logins.credentials_for_service(view, service))


def credentials_for_service(view: View, service: Service, unseal: logins.Unseal) -> ServiceCredentials | None:
    """Raises Unavailable."""
    if not has_credentials(view, service):
        return None
    known = logins.auth_headers_by_registry(unseal, logins.credentials_for_service(view, service))
    own = unseal(accounts.credentials_seal_id(service.id), service.account).decode() if service.account else ""
    first = next(logins.image_registries(service.spec), "")
    return ServiceCredentials(id=service.id, header=own or known.get(first, ""), registries=known)


def affected_services(view: View, account: RegistryAccount) -> Iterator[str]:
    """Ids of the services whose nodes hear of the account. It changes so rarely that all may be looked at."""
    for service in view.all(Service):
        specs = (service.spec, service.previous_spec)
        if any(account.spec.name in logins.image_registries(spec) for spec in specs if spec):
            yield service.id
