"""Verifies a password or identity token with a registry, for POST /auth (`docker login`)."""

from __future__ import annotations

import asyncio

from common.errors import InvalidArgument, Unauthorized, Unavailable, Unsupported
from common.settings import DaemonSettings
from worker.host.registry_errors import RegistryError, TokenDenied
from worker.images.distribution.credentials import RegistryCredentials
from worker.images.distribution.endpoints import registry_endpoints, registry_host
from worker.images.distribution.tokens import RegistryAuthorizer
from worker.images.distribution.transport import (
    NETWORK_ERRORS,
    RegistryEndpointClient,
    RegistryTransport,
    normalize_origin,
    unreachable_registry_error,
)

_DENIED_STATUSES = (401, 403)
# Seconds for each of a registry's HTTPS and HTTP endpoints. A manager must wait longer than both (manager/local_daemon.py).
ENDPOINT_TIMEOUT = 20.0


async def verify_registry_login(credentials: RegistryCredentials, settings: DaemonSettings) -> str:
    """Verify the credentials and return an identity token to store instead of the password, or "" if the registry issues none.

    Raises Unauthorized, Unavailable, InvalidArgument and Unsupported.
    """
    if credentials.registry_token:
        raise Unsupported("login with a registry token is not supported: use a username and password")
    if not (credentials.username or credentials.identity_token):
        raise InvalidArgument("a username is required to log in: pass --username")
    registry, failure = registry_host(credentials.server_address), None
    transport = RegistryTransport(settings)
    async with transport.keep_open():
        for endpoint in registry_endpoints(registry, settings, push=True):
            try:
                async with asyncio.timeout(ENDPOINT_TIMEOUT):
                    return await _log_in(RegistryEndpointClient(transport, endpoint), credentials)
            except NETWORK_ERRORS as error:
                failure = error
            except RegistryError as rejection:
                raise Unavailable(
                    f"login failed: the registry's token server returned status {rejection.status}: try again later"
                ) from None
    raise unreachable_registry_error(registry, failure, settings)


async def _log_in(client: RegistryEndpointClient, credentials: RegistryCredentials) -> str:
    base, authorizer = f"{client.endpoint.url}/v2/", RegistryAuthorizer(client, credentials, offline=True)
    async with await client.send_request("GET", base) as response:
        if response.status == 200:
            return ""
        challenges = response.headers.getall("WWW-Authenticate", [])
    if not challenges:
        raise Unsupported(f"login failed: {base} returned status {response.status} without an authentication challenge")
    if normalize_origin(response.url) != normalize_origin(base):
        raise Unauthorized(
            f"login failed: {client.endpoint.host} redirects to {response.url.origin()}, which must not receive its "
            "credentials: log in to that registry, and use its name in image references"
        )
    try:
        await authorizer.handle_challenge(challenges, "", "")
    except TokenDenied as error:
        raise _login_denied_error(client, 401, error.reason) from None
    headers = {"Authorization": header} if (header := await authorizer.get_auth_header("")) else {}
    async with await client.send_request("GET", base, headers=headers) as response:
        if response.status in _DENIED_STATUSES:
            raise _login_denied_error(client, response.status)
        if response.status >= 400:
            raise Unavailable(f"login attempt to {base} failed with status {response.status}: try again later")
    return authorizer.identity_token


def _login_denied_error(client: RegistryEndpointClient, status: int, reason: str = "") -> Unauthorized:
    host = client.endpoint.host.rpartition(":")[0] or client.endpoint.host
    message = f"login failed: incorrect username or password (status {status} from {host})"
    return Unauthorized(f"{message}: {reason}" if reason and reason not in message else message)
