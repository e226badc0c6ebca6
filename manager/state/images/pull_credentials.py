"""Stores the registry credentials of services and stacks.

Credentials are encrypted, and a node receives them only for the services whose tasks it runs. They are bound to one registry through
`serveraddress`, so a less privileged user cannot leak them by switching to an image from another registry.
"""

from __future__ import annotations

from typing import Any

from common.api.parse import encode_base64_json_header, parse_base64_json_header
from common.errors import InvalidArgument
from common.model import ContainerSpec, Service, ServiceSpec, Stack
from common.text.image_reference import parse_reference
from manager.state.services.stable_version import is_unproven
from manager.state.vault import Vault

MAX_AUTH_HEADER_BYTES = 1 << 16
_SECRET_FIELDS = ("password", "auth", "identitytoken", "registrytoken")


def normalize_auth_header(header: str, spec: ServiceSpec) -> str:
    """Return an X-Registry-Auth header with its registry filled in, or "" if it contains no secret. Raises InvalidArgument.

    Clients without credentials send a header with empty fields.
    """
    if len(header) > MAX_AUTH_HEADER_BYTES:
        raise InvalidArgument(f"registry credentials exceed the limit of {MAX_AUTH_HEADER_BYTES} bytes")
    auth = parse_base64_json_header(header, dict[str, Any]) if header else {}
    return _with_server_address(header, auth, spec) if any(auth.get(name) for name in _SECRET_FIELDS) else ""


def _with_server_address(header: str, auth: dict[str, Any], spec: ServiceSpec) -> str:
    """Add the registry of the service's image if the client omitted `serveraddress`."""
    if any(value for name, value in auth.items() if name.lower() == "serveraddress"):
        return header
    image = (spec.task_template.container_spec or ContainerSpec()).image
    completed = {**auth, "serveraddress": parse_reference(image).domain}
    return encode_base64_json_header(completed)


def seal_service_credentials(vault: Vault, service_id: str, header: str) -> bytes:
    """Encrypt a client's X-Registry-Auth header for storage. An empty header yields b""."""
    return vault.seal(credentials_seal_id(service_id), header.encode()) if header else b""


def transfer_credentials(vault: Vault, sealed: bytes, source_id: str, target_id: str) -> bytes:
    """Return one service's encrypted credentials, encrypted for another service. Raises Unavailable."""
    header = vault.unseal(credentials_seal_id(source_id), sealed).decode() if sealed else ""
    return seal_service_credentials(vault, target_id, header)


def credentials_after_update(
    vault: Vault, service: Service, header: str = "", *, is_rollback: bool = False
) -> tuple[bytes, bytes]:
    """Return the encrypted credentials for the new spec and for the rollback spec of an updated service. Raises Unavailable.
    The new spec uses `header` if given, the previous credentials on a rollback, and the current ones otherwise.
    """
    current, plaintext = _load_credentials(vault, service.id, service.credentials, service.spec)
    previous, _ = _load_credentials(vault, service.id, service.previous_credentials, service.previous_spec)
    # a spec that has not proved itself is never a rollback target
    rollback = previous if is_unproven(service) and not is_rollback else current
    if header:
        return current if header == plaintext else seal_service_credentials(vault, service.id, header), rollback
    return previous if is_rollback else current, rollback


def _load_credentials(vault: Vault, id: str, sealed: bytes, spec: ServiceSpec | None) -> tuple[bytes, str]:
    """Return stored credentials in encrypted and plaintext form, adding the registry name that older releases omitted."""
    if not sealed or spec is None:
        return sealed, ""
    header = vault.unseal(credentials_seal_id(id), sealed).decode()
    normalized = normalize_auth_header(header, spec)
    return sealed if normalized == header else seal_service_credentials(vault, id, normalized), normalized


def seal_stack_credentials(vault: Vault, stack_id: str, header: str) -> bytes:
    """Encrypt the X-Registry-Config header, which covers several registries, for a GitOps stack."""
    if len(header) > MAX_AUTH_HEADER_BYTES:
        raise InvalidArgument(f"registry credentials exceed the limit of {MAX_AUTH_HEADER_BYTES} bytes")
    return (
        vault.seal(credentials_seal_id(stack_id), header.encode())
        if parse_base64_json_header(header, dict[str, Any])
        else b""
    )


def unseal_stack_credentials(vault: Vault, stack: Stack) -> str:
    """Decrypt the stack's X-Registry-Config header. Raises Unavailable."""
    return vault.unseal(credentials_seal_id(stack.id), stack.credentials).decode() if stack.credentials else ""


def credentials_seal_id(id: str) -> str:
    """Return the associated data that binds encrypted credentials to a service or stack."""
    return f"{id}/account"
