"""Parses registry credentials from X-Registry-Auth, X-Registry-Config and the body of POST /auth."""

from __future__ import annotations

import base64
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import TypeVar

import msgspec
from msgspec import field

from common.api.parse import encode_header, parse_header
from common.model.base import EngineSpec
from worker.host.registry_errors import PullDenied
from worker.images.distribution.endpoints import registry_host

AUTH_HEADER, CONFIG_HEADER = "X-Registry-Auth", "X-Registry-Config"
T = TypeVar("T")


class Credentials(EngineSpec, frozen=True, kw_only=True):
    """Holds the credentials for one registry. Field names are lowercase on the wire."""

    username: str = ""
    password: str = ""
    auth: str = ""  # base64 of "username:password", sent by some clients instead
    email: str = ""
    server_address: str = field(default="", name="serveraddress")
    identity_token: str = field(default="", name="identitytoken")
    registry_token: str = field(default="", name="registrytoken")


ANONYMOUS = Credentials()


def credentials_from_headers(headers: Mapping[str, str], domain: str) -> Credentials:
    """Return the request's credentials for a registry, or ANONYMOUS if they are missing or unreadable."""
    if text := headers.get(AUTH_HEADER):
        return _expand_auth(parse_header(text, Credentials))
    if text := headers.get(CONFIG_HEADER):
        accounts = parse_header(text, dict[str, Credentials])
        return next(
            (_expand_auth(found) for name, found in accounts.items() if registry_host(name) == registry_host(domain)),
            ANONYMOUS,
        )
    return ANONYMOUS


async def try_credentials(accounts: Iterable[Credentials], attempt: Callable[[Credentials], Awaitable[T]]) -> T:
    """Call `attempt` with each set of credentials until the registry accepts one, then fall back to anonymous access.

    The fallback keeps expired credentials from blocking a public image. If it is denied too, raise the error for the last
    credentials.
    """
    refused: PullDenied | None = None
    for account in dict.fromkeys(account for account in accounts if account != ANONYMOUS):
        try:
            return await attempt(account)
        except PullDenied as error:
            refused = error
    try:
        return await attempt(ANONYMOUS)
    except PullDenied as error:
        raise refused or error from None


def encode_auth_header(account: Credentials) -> str:
    """Encode credentials as an X-Registry-Auth value."""
    known = {name.replace("_", ""): value for name, value in msgspec.structs.asdict(account).items() if value}
    return encode_header(known)


def _expand_auth(given: Credentials) -> Credentials:
    """Fill in the username and password from `auth` if only that field is set."""
    if given.username or not given.auth:
        return given
    try:
        name, _, password = base64.b64decode(given.auth).decode().partition(":")
    except ValueError:
        return given
    return msgspec.structs.replace(given, username=name, password=password.rstrip("\0"))
