"""Builds the Authorization header for a registry: Basic, or a bearer token from the realm in its challenge."""

from __future__ import annotations

import asyncio
import base64
from typing import Any

import aiohttp
import msgspec

from common.api.http import read_bounded, read_first_bytes
from common.errors import Unavailable, Unsupported
from worker.host.registry_errors import RegistryError, TokenDenied
from worker.images.distribution import challenge
from worker.images.distribution.credentials import RegistryCredentials

CLIENT_ID = "shoal"
_MAX_RESPONSE_BYTES = 1 << 20  # limit for a token server's response


class RegistryAuthorizer:
    """Obtains and caches one token per scope.

    `http` is the `RegistryEndpointClient`, which applies the proxy and TLS settings. `sent_credentials` records whether the client
    identified itself. With `offline`, the authorizer also requests a refresh token, which can replace the password, and stores it in
    `identity_token`.
    """

    def __init__(self, http: Any, credentials: RegistryCredentials, *, offline: bool = False) -> None:
        self._http = http
        self._credentials = credentials
        self._headers: dict[str, str] = {}
        self._lock = asyncio.Lock()
        self._offline = offline
        self.identity_token = ""
        self.sent_credentials = bool(credentials.registry_token)
        if credentials.registry_token:
            self._headers[""] = f"Bearer {credentials.registry_token}"

    def cached_auth_header(self, scope: str) -> str:
        """Return the cached Authorization header for a scope, or "" if there is none yet."""
        return self._headers.get(scope) or self._headers.get("", "")

    async def handle_challenge(self, headers: list[str], scope: str, rejected: str) -> bool:
        """Handle a 401's challenge `headers`. Return True if there is now an Authorization header other than `rejected`."""
        async with self._lock:
            if self.cached_auth_header(scope) != rejected:
                return True  # another request already refreshed it
            chosen = challenge.choose_auth_challenge(challenge.parse_auth_challenges(headers))
            if chosen is None:
                if headers:
                    raise Unsupported(f"the registry requires an unsupported authentication scheme: {headers[0]!r}")
                return False
            if chosen.scheme == "basic":
                return self._use_basic_auth(rejected)
            self._headers[scope] = f"Bearer {await self._fetch_token(dict(chosen.fields), scope)}"
            return self._headers[scope] != rejected

    def _use_basic_auth(self, rejected: str) -> bool:
        self.sent_credentials = bool(self._credentials.username)
        self._headers[""] = _basic_auth_header(self._credentials) if self.sent_credentials else ""
        return self._headers[""] not in ("", rejected)

    async def _fetch_token(self, fields: dict[str, str], scope: str) -> str:
        scopes = list(dict.fromkeys([*scope.split(" "), *fields.get("scope", "").split(" ")]))
        credentials, realm = self._credentials, fields["realm"]
        self.sent_credentials = bool(credentials.identity_token or credentials.username)
        service = fields.get("service", "")
        if credentials.identity_token:
            form = {"grant_type": "refresh_token", "refresh_token": credentials.identity_token, "service": service}
            form |= {"client_id": CLIENT_ID, "scope": " ".join(filter(None, scopes))}
            response = await self._http.send_request("POST", realm, data=form)
        else:
            query = [("service", service), ("client_id", CLIENT_ID), *(("scope", name) for name in scopes if name)]
            if credentials.username:
                query.append(("account", credentials.username))
            if self._offline:
                query.append(("offline_token", "true"))
            headers = {"Authorization": _basic_auth_header(credentials)} if credentials.username else {}
            response = await self._http.send_request("GET", realm, params=query, headers=headers)
        body = await _read_token_response(response, realm)
        self.identity_token = str(body.get("refresh_token") or credentials.identity_token)
        if not (token := body.get("token") or body.get("access_token")):
            raise Unavailable(
                f"authorization server {response.url.host} did not include a token in the response: "
                "check the registry's token service and any proxy in front of it"
            )
        return str(token)


async def _read_token_response(response: aiohttp.ClientResponse, realm: str) -> dict[str, Any]:
    async with response:
        if response.status in (401, 403):
            raise TokenDenied(
                f"unauthorized: incorrect username or password: {response.url.host} denied the token request (status {response.status})"
            )
        if response.status >= 400:
            raise RegistryError(response.status, await read_first_bytes(response.content, _MAX_RESPONSE_BYTES), realm)
        data = await read_bounded(
            response.content, _MAX_RESPONSE_BYTES, f"the response of authorization server {response.url.host}"
        )
    try:
        return msgspec.json.decode(data, type=dict[str, Any])
    except msgspec.MsgspecError:
        return {}


def _basic_auth_header(credentials: RegistryCredentials) -> str:
    return "Basic " + base64.b64encode(f"{credentials.username}:{credentials.password}".encode()).decode()
