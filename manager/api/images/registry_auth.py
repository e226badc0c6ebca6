"""Stores the registry credentials that clients send with a service (--with-registry-auth).

The credentials keep the format of the X-Registry-Auth header. They are stored encrypted in the service record, sent to the nodes that
run the service's tasks, and never returned by the API.
"""

from __future__ import annotations

from aiohttp import web

from common.errors import InvalidArgument
from common.model import Service, ServiceSpec
from manager.state.images.pull_credentials import (
    credentials_after_update,
    normalize_auth_header,
    seal_service_credentials,
)
from manager.state.vault import Vault

REGISTRY_AUTH_HEADER = "X-Registry-Auth"


def credentials_for_create(vault: Vault, service_id: str, spec: ServiceSpec, request: web.Request) -> bytes:
    """Return the encrypted credentials to store with a new service. Raises InvalidArgument."""
    return seal_service_credentials(vault, service_id, _request_credentials(request, spec))


def credentials_for_update(
    vault: Vault, service: Service, spec: ServiceSpec, request: web.Request, *, rollback: bool = False
) -> tuple[bytes, bytes]:
    """Return the encrypted credentials for the service's new spec and for its previous spec.

    Credentials in the request take precedence. Otherwise they come from the spec that `registryAuthFrom` selects, or from the previous
    spec on a rollback. Raises InvalidArgument.
    """
    text, source = _request_credentials(request, spec), request.query.get("registryAuthFrom", "")
    if not text and source not in ("", "spec", "previous-spec"):
        raise InvalidArgument(f"unsupported registryAuthFrom value {source!r}: use spec or previous-spec")
    if not text and source == "previous-spec" and service.previous_spec is None:
        raise InvalidArgument(f"service {service.spec.name} does not have a previous spec")
    return credentials_after_update(vault, service, text, is_rollback=rollback or source == "previous-spec")


def _request_credentials(request: web.Request, spec: ServiceSpec) -> str:
    return normalize_auth_header(request.headers.get(REGISTRY_AUTH_HEADER, ""), spec)
