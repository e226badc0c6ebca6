"""Accounts for the registries of services' images: kept sealed with the service, opened only for the nodes that run its tasks.

Each names its registry (`serveraddress`). A later image of another registry, which somebody with fewer rights may choose, does not get it.
"""

from __future__ import annotations

from typing import Any

from common.errors import InvalidArgument
from common.model import ContainerSpec, Service, ServiceSpec, Stack
from common.parse import encode_header, parse_header
from common.reference import parse_reference
from manager.state.vault import Vault

MAX_AUTH_HEADER_BYTES = 1 << 16  # bytes
_SECRET_FIELDS = ("password", "auth", "identitytoken", "registrytoken")


def normalize_auth_header(header: str, spec: ServiceSpec) -> str:
    """The header where it has something secret in it, with the registry's name; clients that have no account send an empty one.
    Raises InvalidArgument."""
    if len(header) > MAX_AUTH_HEADER_BYTES:
        raise InvalidArgument(f"an account for a registry is longer than {MAX_AUTH_HEADER_BYTES} bytes")
    account = parse_header(header, dict[str, Any]) if header else {}
    return _with_server_address(header, account, spec) if any(account.get(name) for name in _SECRET_FIELDS) else ""


def _with_server_address(header: str, account: dict[str, Any], spec: ServiceSpec) -> str:
    """With the registry of the service's image where the client left it out."""
    if any(value for name, value in account.items() if name.lower() == "serveraddress"):
        return header
    image = (spec.task_template.container_spec or ContainerSpec()).image
    whole = {**account, "serveraddress": parse_reference(image).domain}
    return encode_header(whole)


def seal_service_credentials(vault: Vault, service_id: str, header: str) -> bytes:
    """What is kept of a header as clients send it; nothing of an empty one."""
    return vault.seal(credentials_seal_id(service_id), header.encode()) if header else b""


def credentials_after_update(
    vault: Vault, service: Service, header: str = "", *, back: bool = False
) -> tuple[bytes, bytes]:
    """For a service whose image may change: the account from now on, and that of the spec to return to. The first is `header`'s where
    there is one, that of the previous spec for who goes `back`, else it stays. Raises Unavailable."""
    now, known = _load_credentials(vault, service.id, service.account, service.spec)
    previous, _ = _load_credentials(vault, service.id, service.previous_account, service.previous_spec)
    before = previous if service.trial and not back else now  # while it is tried, nobody returns to the present one
    if header:
        return now if header == known else seal_service_credentials(vault, service.id, header), before
    return previous if back else now, before


def _load_credentials(vault: Vault, id: str, account: bytes, spec: ServiceSpec | None) -> tuple[bytes, str]:
    """An account and its header. Earlier releases did not add the registry's name."""
    if not account or spec is None:
        return account, ""
    header = vault.unseal(credentials_seal_id(id), account).decode()
    named = normalize_auth_header(header, spec)
    return account if named == header else seal_service_credentials(vault, id, named), named


def seal_stack_credentials(vault: Vault, stack_id: str, header: str) -> bytes:
    """What a stack that follows a repository keeps of a header with accounts for several registries (X-Registry-Config)."""
    if len(header) > MAX_AUTH_HEADER_BYTES:
        raise InvalidArgument(f"the accounts for registries are longer than {MAX_AUTH_HEADER_BYTES} bytes")
    return vault.seal(credentials_seal_id(stack_id), header.encode()) if parse_header(header, dict[str, Any]) else b""


def unseal_stack_credentials(vault: Vault, stack: Stack) -> str:
    """Raises Unavailable."""
    return vault.unseal(credentials_seal_id(stack.id), stack.accounts).decode() if stack.accounts else ""


def credentials_seal_id(id: str) -> str:
    """What the account that is kept with a service, or those of a stack, are bound to."""
    return f"{id}/account"
