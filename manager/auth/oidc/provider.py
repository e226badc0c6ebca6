"""Calls the configured OpenID Connect provider to build sign-in URLs and identify users."""

from __future__ import annotations

import asyncio
import time
from base64 import b64encode
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar
from urllib.parse import quote_plus

import aiohttp
import msgspec
from yarl import URL

from common.aio.bounded_reads import read_bounded
from common.errors import ShoalError, Unauthorized, Unavailable
from common.fs.textfiles import read_text
from common.masking import sanitize_line
from common.net.error_messages import describe_request_error
from common.net.outbound import MAX_RESPONSE_BYTES, outbound_request
from common.settings import DaemonSettings
from common.web.origin_checks import is_loopback
from manager.auth.oidc import idtoken

if TYPE_CHECKING:
    from jwt import PyJWKSet

REQUEST_TIMEOUT = 10.0  # seconds
CACHE_TTL = 3600.0  # seconds to cache the discovery document and keys
KEY_REFETCH_INTERVAL = 30.0  # minimum seconds between key fetches for an unknown key ID
_MAX_ERROR_LENGTH = 200  # characters
T = TypeVar("T")
_SCOPES = ("openid", "profile", "email", "groups", "offline_access")
_DEX_UNKNOWN_TOKEN = "is invalid or has already been claimed by another client"


class TokenSuperseded(Unauthorized):
    """The provider keeps one refresh token per user, and has rejected this one as it does after a later sign-in."""


class DiscoveryDocument(msgspec.Struct, frozen=True):
    """Holds the fields used from the provider's discovery document (OpenID Connect Discovery, section 3)."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str = ""
    scopes_supported: tuple[str, ...] = ("openid", "profile", "email")
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)


class _TokenResponse(msgspec.Struct, frozen=True):
    access_token: str = ""
    id_token: str = ""
    refresh_token: str = ""


class OidcIdentity(NamedTuple):
    """Identifies a signed-in user. `refresh` is the refresh token, or "" if the provider issued none."""

    subject: str
    name: str
    groups: list[str]
    refresh: str


class OidcProvider:
    """Calls the provider at `settings.oidc_issuer`, which must be set."""

    def __init__(self, settings: DaemonSettings) -> None:
        self._settings = settings
        self.issuer = settings.oidc_issuer
        self._lock = asyncio.Lock()
        self._discovery: DiscoveryDocument | None = None
        self._keys: PyJWKSet | None = None
        self._discovery_fetched_at = self._keys_fetched_at = 0.0  # monotonic time

    async def authorization_url(self) -> str:
        """Return the sign-in URL, to which the caller adds the per-request parameters. Raises Unavailable."""
        discovery = await self._get_discovery()
        scopes = self._settings.oidc_scopes or [name for name in _SCOPES if name in discovery.scopes_supported]
        scope = " ".join(dict.fromkeys(["openid", *scopes]))
        params = {"response_type": "code", "client_id": self._settings.oidc_client, "scope": scope}
        return str(URL(discovery.authorization_endpoint).update_query(params))

    async def redeem_code(self, code: str, verifier: str, redirect: str, nonce: str) -> OidcIdentity:
        """Exchange an authorization code for the user's identity. Raises Unauthorized or Unavailable."""
        tokens = await self._request_tokens(
            grant_type="authorization_code", code=code, code_verifier=verifier, redirect_uri=redirect
        )
        if not tokens.id_token:
            raise Unauthorized("OIDC provider returned no ID token: configure the client for OpenID Connect")
        return await self._build_identity(tokens, await self._verify_claims(tokens.id_token, nonce))

    async def redeem_refresh_token(self, refresh: str) -> _TokenResponse:
        """Exchange a refresh token, which the provider may replace. Raises Unauthorized if it rejects the token, or Unavailable."""
        return await self._request_tokens(grant_type="refresh_token", refresh_token=refresh)

    async def fetch_identity(self, tokens: _TokenResponse, subject: str) -> OidcIdentity:
        """Return a user's current identity, given the result of `redeem_refresh_token`. Raises Unauthorized or Unavailable."""
        claims = await self._verify_claims(tokens.id_token) if tokens.id_token else {"sub": subject}
        if claims["sub"] != subject:
            raise Unauthorized("invalid ID token: it was issued for another user")
        return await self._build_identity(tokens, claims)

    async def _build_identity(self, tokens: _TokenResponse, claims: dict[str, Any]) -> OidcIdentity:
        """Build the identity from the claims, querying the userinfo endpoint for any that the ID token lacks."""
        required = {self._settings.oidc_groups_claim, self._settings.oidc_name_claim}
        discovery = await self._get_discovery()
        if not required <= claims.keys() and discovery.userinfo_endpoint and tokens.access_token:
            headers = {"Authorization": f"Bearer {tokens.access_token}"}
            userinfo = _decode_response(
                await self._request("GET", discovery.userinfo_endpoint, headers=headers), dict[str, Any]
            )
            if userinfo.get("sub") != claims["sub"]:
                raise Unauthorized("OIDC provider's userinfo response does not match the subject of the ID token")
            claims = {**userinfo, **claims}
        groups = claims.get(self._settings.oidc_groups_claim) or []
        name = claims.get(self._settings.oidc_name_claim) or claims.get("email") or claims["sub"]
        return OidcIdentity(
            claims["sub"], str(name), [groups] if isinstance(groups, str) else [*map(str, groups)], tokens.refresh_token
        )

    async def _verify_claims(self, token: str, nonce: str | None = None) -> dict[str, Any]:
        keys = await self._get_signing_keys(idtoken.signing_key_id(token))
        return idtoken.verify_id_token(token, keys, self.issuer, self._settings.oidc_client, nonce)

    async def _get_discovery(self) -> DiscoveryDocument:
        async with self._lock:
            if self._discovery is None or time.monotonic() - self._discovery_fetched_at > CACHE_TTL:
                body = await self._request("GET", f"{self.issuer.rstrip('/')}/.well-known/openid-configuration")
                discovery = _decode_response(body, DiscoveryDocument)
                if discovery.issuer != self.issuer:
                    raise Unavailable(
                        f"OIDC provider reports issuer {discovery.issuer}, not {self.issuer}: configure that issuer instead"
                    )
                self._discovery, self._discovery_fetched_at = discovery, time.monotonic()
            return self._discovery

    async def _get_signing_keys(self, key_id: str | None) -> PyJWKSet:
        """Return the signing keys. Providers rotate them, so an unknown key ID triggers a rate-limited refetch."""
        from jwt import PyJWKSet, PyJWTError

        discovery = await self._get_discovery()
        async with self._lock:
            age = time.monotonic() - self._keys_fetched_at
            is_cached = self._keys is not None and any(key_id in (None, key.key_id) for key in self._keys)
            if self._keys is None or age > (CACHE_TTL if is_cached else KEY_REFETCH_INTERVAL):
                try:
                    self._keys = PyJWKSet.from_json((await self._request("GET", discovery.jwks_uri)).decode())
                except (PyJWTError, AttributeError) as error:
                    raise Unavailable(f"invalid signing keys from the OIDC provider: {error}") from None
                self._keys_fetched_at = time.monotonic()
            return self._keys

    async def _request_tokens(self, **form: str) -> _TokenResponse:
        discovery, client = await self._get_discovery(), self._settings.oidc_client
        headers = {}
        if secret := await asyncio.to_thread(_read_client_secret, self._settings.oidc_secret):
            if "client_secret_basic" in discovery.token_endpoint_auth_methods_supported:
                credentials = f"{quote_plus(client)}:{quote_plus(secret)}".encode()
                headers["Authorization"] = f"Basic {b64encode(credentials).decode()}"
            else:
                form |= {"client_id": client, "client_secret": secret}
        else:
            form["client_id"] = client
        return _decode_response(
            await self._request("POST", discovery.token_endpoint, data=form, headers=headers), _TokenResponse
        )

    async def _request(self, method: str, address: str, **options: Any) -> bytes:
        """Send a request and return the JSON body. Raises Unauthorized if the provider rejects a code or token, or Unavailable."""
        try:
            url = URL(address)
            if url.scheme != "https" and not is_loopback(url.authority):
                raise Unavailable(f"OIDC provider URL {url.with_query(None)} must use https://")
            async with outbound_request(method, url, timeout=REQUEST_TIMEOUT, **options) as response:
                body = await read_bounded(response.content, MAX_RESPONSE_BYTES, "the OIDC provider's response")
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise Unavailable(f"OIDC provider {self.issuer} is unreachable: {describe_request_error(error)}") from None
        if response.status == 200:
            return body
        raise _parse_error(response.status, body)


def _decode_response(body: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(body, type=kind)
    except msgspec.MsgspecError as error:
        raise Unavailable(f"invalid response from the OIDC provider: {error}") from None


def _parse_error(status: int, body: bytes) -> ShoalError:
    """Convert an error response (RFC 6749, section 5.2). A rejected code or token becomes Unauthorized, and all else Unavailable.

    Dex reports a revoked or expired refresh token as `invalid_request` with status 400, and its own failures with status 500.
    Only its description tells a superseded token from an expired one, and from other providers' rejections. A token that was
    revoked at Dex gets the same description. Some of Dex's revisions send it with `invalid_grant`.
    """
    try:
        fields = msgspec.json.decode(body, type=dict[str, Any])
    except msgspec.MsgspecError:
        fields = {}
    code = str(fields.get("error", f"status {status}"))
    message = f"{code}: {fields['error_description']}" if fields.get("error_description") else code
    sanitized = sanitize_line(message)[:_MAX_ERROR_LENGTH]
    is_rejected = code == "invalid_grant" or (code, status) == ("invalid_request", 400)
    text = f"OIDC provider rejected the request ({sanitized})"
    if not is_rejected:
        return Unavailable(text)
    return TokenSuperseded(text) if _DEX_UNKNOWN_TOKEN in message else Unauthorized(text)


def _read_client_secret(file: str) -> str:
    """Read the client secret, or return "" if no file is configured. Raises Unavailable."""
    try:
        return read_text(file).strip() if file else ""
    except (OSError, ValueError) as error:
        raise Unavailable(f"failed to read the OIDC client secret from {file}: {error}") from None
