"""Parses registry credentials from X-Registry-Auth, X-Registry-Config and the body of POST /auth."""

from __future__ import annotations

import base64
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import TypeVar

import msgspec
from msgspec import field

from common.api.parse import encode_base64_json_header, parse_base64_json_header
from common.model.base import EngineSpec
from worker.host.registry_errors import PullDenied
from worker.images.distribution.endpoints import registry_host

AUTH_HEADER, CONFIG_HEADER = "X-Registry-Auth", "X-Registry-Config"
T = TypeVar("T")


class RegistryCredentials(EngineSpec, frozen=True, kw_only=True):
    """Holds the credentials for one registry. Field names are lowercase on the wire."""

    username: str = ""
    password: str = ""
    auth: str = ""  # base64 of "username:password", sent by some clients instead
    email: str = ""
    server_address: str = field(default="", name="serveraddress")
    identity_token: str = field(default="", name="identitytoken")
    registry_token: str = field(default="", name="registrytoken")


ANONYMOUS = RegistryCredentials()


def credentials_from_headers(headers: Mapping[str, str], domain: str) -> RegistryCredentials:
    """Return the request's credentials for a registry, or ANONYMOUS if they are missing or unreadable."""
    if text := headers.get(AUTH_HEADER):
        return _expand_auth(parse_base64_json_header(text, RegistryCredentials))
    if text := headers.get(CONFIG_HEADER):
        entries = parse_base64_json_header(text, dict[str, RegistryCredentials])
        return next(
            (_expand_auth(entry) for name, entry in entries.items() if registry_host(name) == registry_host(domain)),
            ANONYMOUS,
        )
    return ANONYMOUS


def credentials_for_registry(auth_headers: Iterable[str], domain: str) -> list[RegistryCredentials]:
    """Decode X-Registry-Auth values, and omit those that name another registry."""
    candidates = (credentials_from_headers({AUTH_HEADER: header}, domain) for header in auth_headers if header)
    return [auth for auth in candidates if registry_host(auth.server_address or domain) == registry_host(domain)]


async def try_credentials(
    candidates: Iterable[RegistryCredentials], attempt: Callable[[RegistryCredentials], Awaitable[T]]
) -> T:
    """Call `attempt` with each set of credentials until the registry accepts one, then fall back to anonymous access.

    The fallback keeps expired credentials from blocking a public image. If anonymous access is also denied, raise the error from the
    last authenticated attempt.
    """
    denied: PullDenied | None = None
    for credentials in dict.fromkeys(credentials for credentials in candidates if credentials != ANONYMOUS):
        try:
            return await attempt(credentials)
        except PullDenied as error:
            denied = error
    try:
        return await attempt(ANONYMOUS)
    except PullDenied as error:
        raise denied or error from None


def encode_auth_header(credentials: RegistryCredentials) -> str:
    """Encode credentials as an X-Registry-Auth value."""
    fields = {name.replace("_", ""): value for name, value in msgspec.structs.asdict(credentials).items() if value}
    return encode_base64_json_header(fields)


def _expand_auth(credentials: RegistryCredentials) -> RegistryCredentials:
    if credentials.username or not credentials.auth:
        return credentials
    try:
        name, _, password = base64.b64decode(credentials.auth).decode().partition(":")
    except ValueError:
        return credentials
    return msgspec.structs.replace(credentials, username=name, password=password.rstrip("\0"))
