"""Builds the Authorization header for a registry: Basic, or a bearer token from the realm in its challenge."""

from __future__ import annotations

import asyncio
import base64
from typing import Any

import aiohttp
import msgspec

from common.api.http import read_bounded, read_prefix
from common.errors import Forbidden, Unavailable, Unsupported
from worker.host.registry_errors import RegistryError
from worker.images.distribution import challenge
from worker.images.distribution.credentials import Credentials

CLIENT_ID = "shoal"
_MAX_RESPONSE_BYTES = 1 << 20  # limit for a token server's response


class RegistryAuthorizer:
    """Obtains and caches one token per scope.

    `http` is the `EndpointClient`, which applies the proxy and TLS settings. `sent_credentials` records whether the client
    identified itself. With `offline`, a refresh token that can replace the password is requested and stored in `identity_token`.
    """

    def __init__(self, http: Any, credentials: Credentials, *, offline: bool = False) -> None:
        self._http = http
        self._credentials = credentials
        self._headers: dict[str, str] = {}
        self._lock = asyncio.Lock()
        self._offline = offline
        self.identity_token = ""
        self.sent_credentials = bool(credentials.registry_token)
        if credentials.registry_token:
            self._headers[""] = f"Bearer {credentials.registry_token}"

    def header(self, scope: str) -> str:
        """Return the cached Authorization header for a scope, or "" if there is none yet."""
        return self._headers.get(scope) or self._headers.get("", "")

    async def handle_challenge(self, headers: list[str], scope: str, failed: str) -> bool:
        """Respond to the challenges of a 401, where `failed` is the rejected header. Return whether there is a new header to try."""
        async with self._lock:
            if self.header(scope) != failed:
                return True  # another request already refreshed it
            chosen = challenge.choose_challenge(challenge.parse_challenges(headers))
            if chosen is None:
                if headers:
                    raise Unsupported(
                        f"the registry asks for authentication of a kind that is not known: {headers[0]!r}"
                    )
                return False
            if chosen.scheme == "basic":
                return self._use_basic_auth(failed)
            self._headers[scope] = f"Bearer {await self._fetch_token(dict(chosen.fields), scope)}"
            return self._headers[scope] != failed

    def _use_basic_auth(self, failed: str) -> bool:
        self.sent_credentials = bool(self._credentials.username)
        self._headers[""] = _basic_auth_header(self._credentials) if self.sent_credentials else ""
        return self._headers[""] not in ("", failed)

    async def _fetch_token(self, fields: dict[str, str], scope: str) -> str:
        scopes = list(dict.fromkeys([*scope.split(" "), *fields.get("scope", "").split(" ")]))
        given, realm = self._credentials, fields["realm"]
        self.sent_credentials = bool(given.identity_token or given.username)
        service = fields.get("service", "")
        if given.identity_token:
            form = {"grant_type": "refresh_token", "refresh_token": given.identity_token, "service": service}
            form |= {"client_id": CLIENT_ID, "scope": " ".join(filter(None, scopes))}
            answer = await self._http.send_request("POST", realm, data=form)
        else:
            query = [("service", service), ("client_id", CLIENT_ID), *(("scope", name) for name in scopes if name)]
            if given.username:
                query.append(("account", given.username))
            if self._offline:
                query.append(("offline_token", "true"))
            headers = {"Authorization": _basic_auth_header(given)} if given.username else {}
            answer = await self._http.send_request("GET", realm, params=query, headers=headers)
        found = await _read_token_response(answer, realm)
        self.identity_token = str(found.get("refresh_token") or given.identity_token)
        if not (token := found.get("token") or found.get("access_token")):
            raise Unavailable(
                f"authorization server {answer.url.host} did not include a token in the response: "
                "check the registry's token service and any proxy in front of it"
            )
        return str(token)


async def _read_token_response(answer: aiohttp.ClientResponse, realm: str) -> dict[str, Any]:
    async with answer:
        if answer.status in (401, 403):
            raise Forbidden(
                f"unauthorized: incorrect username or password: {answer.url.host} gives no token ({answer.status})"
            )
        if answer.status >= 400:
            raise RegistryError(answer.status, await read_prefix(answer.content, _MAX_RESPONSE_BYTES), realm)
        data = await read_bounded(
            answer.content, _MAX_RESPONSE_BYTES, f"the response of authorization server {answer.url.host}"
        )
    try:
        return msgspec.json.decode(data, type=dict[str, Any])
    except msgspec.MsgspecError:
        return {}


def _basic_auth_header(given: Credentials) -> str:
    return "Basic " + base64.b64encode(f"{given.username}:{given.password}".encode()).decode()
