"""Accounts of registries that clients send along with a service (--with-registry-auth): kept sealed with it, for its tasks' nodes.

They are never shown again. What they are is between clients and registries: here they are the header's text.
"""

from __future__ import annotations

from aiohttp import web

from common.errors import InvalidArgument
from common.model import Service, ServiceSpec
from manager.state.accounts import credentials_after_update, normalize_auth_header, seal_service_credentials
from manager.state.vault import Vault

REGISTRY_AUTH_HEADER = "X-Registry-Auth"


def credentials_for_create(vault: Vault, service_id: str, spec: ServiceSpec, request: web.Request) -> bytes:
    """What is kept with a new service. Raises InvalidArgument."""
    return seal_service_credentials(vault, service_id, _request_credentials(request, spec))


def credentials_for_update(
    vault: Vault, service: Service, spec: ServiceSpec, request: web.Request, *, back: bool = False
) -> tuple[bytes, bytes]:
    """What is kept with a service from now on, and with its present spec: the account that comes along, else that of the spec that the
    client names, or that the service goes `back` to. Raises InvalidArgument."""
    text, source = _request_credentials(request, spec), request.query.get("registryAuthFrom", "")
    if not text and source not in ("", "spec", "previous-spec"):
        raise InvalidArgument(f"unsupported registryAuthFrom value {source!r}: it is spec or previous-spec")
    if not text and source == "previous-spec" and service.previous_spec is None:
        raise InvalidArgument(f"service {service.spec.name} does not have a previous spec")
    return credentials_after_update(vault, service, text, back=back or source == "previous-spec")


def _request_credentials(request: web.Request, spec: ServiceSpec) -> str:
    return normalize_auth_header(request.headers.get(REGISTRY_AUTH_HEADER, ""), spec)
