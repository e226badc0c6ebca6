"""Reads and encrypts the cluster-wide registry credentials, and determines which of them a service uses."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

import msgspec

from common.errors import InvalidArgument
from common.model import ClusterCredentials, Service, ServiceSpec
from common.text.image_reference import parse_reference
from manager.state.vault import Vault
from manager.store.base import StoreView

Unseal = Callable[[str, bytes], bytes]


class RegistryLogin(msgspec.Struct, frozen=True, kw_only=True):
    """Holds decrypted credentials: the X-Registry-Auth `header` and the credential helper's `environment`."""

    header: str = ""
    environment: dict[str, str] = {}


def seal_registry_login(vault: Vault, id: str, login: RegistryLogin) -> bytes:
    return vault.seal(id, msgspec.msgpack.encode(login))


def unseal_registry_login(unseal: Unseal, credentials: ClusterCredentials) -> RegistryLogin:
    """Decrypt the credentials. Raises Unavailable."""
    return msgspec.msgpack.decode(unseal(credentials.id, credentials.sealed), type=RegistryLogin)


def auth_headers_by_registry(unseal: Unseal, all_credentials: Sequence[ClusterCredentials]) -> dict[str, str]:
    """Return the X-Registry-Auth header for each registry. Raises Unavailable."""
    return {account.spec.name: unseal_registry_login(unseal, account).header for account in all_credentials}


def find_registry_credentials(view: StoreView, registry: str) -> ClusterCredentials | None:
    return next(iter(view.find(ClusterCredentials, "name", registry)), None)


def credentials_for_service(view: StoreView, service: Service) -> list[ClusterCredentials]:
    """Return the credentials that the service may use for the images in its current and previous specs."""
    return [account for account in _find_matching_credentials(view, service) if may_use_credentials(service, account)]


def find_withheld_registries(view: StoreView, service: Service) -> tuple[str, ...]:
    """Return the service's registries for which the cluster has credentials that the service may not use."""
    accounts = _find_matching_credentials(view, service)
    return tuple(account.spec.name for account in accounts if not may_use_credentials(service, account))


def may_use_credentials(service: Service, credentials: ClusterCredentials) -> bool:
    return credentials.spec.shared or not service.spec.confined or service.spec.from_commit


def _find_matching_credentials(view: StoreView, service: Service) -> list[ClusterCredentials]:
    if not view.count(ClusterCredentials):
        return []
    specs = (service.spec, service.previous_spec)
    names = dict.fromkeys(name for spec in specs if spec for name in image_registries(spec))
    accounts = (find_registry_credentials(view, name) for name in names)
    return [account for account in accounts if account]


def describe_credentials(credentials: ClusterCredentials) -> str:
    """Describe the credentials to any user that can see the service. The error details are omitted, because they are for admins only."""
    warning = " (failing: run `shoal registry credentials` for details)" if credentials.error else ""
    return f"cluster credentials for {credentials.spec.name}{warning}"


def image_registries(spec: ServiceSpec) -> Iterator[str]:
    """Yield the registry of the container's image, then those of its image mounts."""
    if container := spec.task_template.container_spec:
        for image in (container.image, *(mount.source for mount in container.mounts if mount.type == "image")):
            with suppress(InvalidArgument):
                yield parse_reference(image).domain
