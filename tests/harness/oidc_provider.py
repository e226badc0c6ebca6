"""Runs an OpenID Connect provider on loopback that signs real tokens. Every authorization request succeeds immediately."""

import base64
import hashlib
import json
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import jwt
from aiohttp import web
from cryptography.hazmat.primitives.asymmetric import rsa
from yarl import URL

CLIENT_ID, CLIENT_SECRET = "shoal", "a secret: ä%"
DEX_REJECTION = {
    "error": "invalid_request",
    "error_description": "Refresh token is invalid or has already been claimed by another client.",
}


class FakeOidcProvider:
    """Issues tokens for a single user.

    `claims` holds the user's claims, or None if the user was deleted. `claim_overrides` replaces claims in the ID token. Unless
    `claims_in_id_token` is true, clients must query the userinfo endpoint for the user's claims.

    It replaces a refresh token at each use. If `keeps_one_token` is true, it behaves like Dex: a sign-in deletes the previous
    token, and an unknown token gets Dex's response. `on_response` is awaited before a refresh is answered.
    """

    def __init__(self, issuer: str) -> None:
        self.issuer = issuer
        self.claims: dict[str, Any] | None = {"sub": "7", "preferred_username": "Ann", "groups": ["ops"]}
        self.claim_overrides: dict[str, Any] = {}
        self.claims_in_id_token = True
        self.keeps_one_token = False
        self.refresh_tokens: list[str] = []  # the valid ones, oldest first
        self.refresh_count = 0
        self.rejected_count = 0
        self.is_userinfo_down = False
        self.on_response: Callable[[], Awaitable[object]] | None = None
        self.key = self.new_key("first")
        self._codes: dict[str, dict[str, str]] = {}

    def new_key(self, id: str) -> tuple[str, Any]:
        self.key = id, rsa.generate_private_key(public_exponent=65537, key_size=2048)
        return self.key

    def sign(self, claims: dict[str, Any], **header: Any) -> str:
        return jwt.encode(claims, self.key[1], "RS256", {"kid": self.key[0], **header})

    def id_token(self, nonce: str = "") -> str:
        now = int(time.time())
        standard_claims = {
            "iss": self.issuer,
            "aud": CLIENT_ID,
            "iat": now,
            "exp": now + 300,
            "sub": (self.claims or {})["sub"],
        }
        user_claims = self.claims if self.claims_in_id_token else {}
        return self.sign(
            {**standard_claims, **(user_claims or {}), **({"nonce": nonce} if nonce else {}), **self.claim_overrides}
        )

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/.well-known/openid-configuration", self._describe),
            web.get("/keys", self._keys),
            web.get("/authorize", self._authorize),
            web.post("/token", self._token),
            web.get("/me", self._userinfo),
        ]

    async def _describe(self, _: web.Request) -> web.Response:
        paths = {"authorization_endpoint": "authorize", "token_endpoint": "token", "jwks_uri": "keys"}
        endpoints = {name: f"{self.issuer}/{path}" for name, path in {**paths, "userinfo_endpoint": "me"}.items()}
        return web.json_response({"issuer": self.issuer, "scopes_supported": ["openid", "offline_access"], **endpoints})

    async def _keys(self, _: web.Request) -> web.Response:
        id, key = self.key
        public = json.loads(jwt.algorithms.RSAAlgorithm.to_jwk(key.public_key()))
        return web.json_response({"keys": [{**public, "kid": id, "use": "sig"}]})

    async def _authorize(self, request: web.Request) -> web.Response:
        params = dict(request.query)
        assert (params["client_id"], params["response_type"]) == (CLIENT_ID, "code")
        assert params["code_challenge_method"] == "S256"
        code = secrets.token_urlsafe()
        self._codes[code] = params
        raise web.HTTPFound(URL(params["redirect_uri"]).update_query(code=code, state=params["state"]))

    async def _token(self, request: web.Request) -> web.Response:
        form = await request.post()
        credentials = base64.b64encode(b"shoal:a+secret%3A+%C3%A4%25").decode()  # RFC 6749, 2.3.1
        if request.headers.get("Authorization") != f"Basic {credentials}":
            return web.json_response({"error": "invalid_client"}, status=401)
        if form["grant_type"] == "refresh_token":
            response = self._refresh(str(form["refresh_token"]))
            if self.on_response:
                await self.on_response()
            return response
        params = self._codes.pop(str(form["code"]), None)
        digest = hashlib.sha256(str(form["code_verifier"]).encode()).digest()
        challenge = base64.urlsafe_b64encode(digest).decode().rstrip("=")
        if params is None or (params["code_challenge"], params["redirect_uri"]) != (challenge, form["redirect_uri"]):
            return web.json_response({"error": "invalid_grant", "error_description": "bad code"}, status=400)
        if self.keeps_one_token:
            self.refresh_tokens.clear()
        return self._token_response(params["nonce"])

    def _refresh(self, token: str) -> web.Response:
        if self.claims is None or token not in self.refresh_tokens:
            self.rejected_count += 1
            return web.json_response(DEX_REJECTION if self.keeps_one_token else {"error": "invalid_grant"}, status=400)
        self.refresh_tokens.remove(token)
        self.refresh_count += 1
        return self._token_response("")

    def _token_response(self, nonce: str) -> web.Response:
        self.refresh_tokens.append(secrets.token_urlsafe())
        tokens = {"access_token": "access", "token_type": "Bearer", "refresh_token": self.refresh_tokens[-1]}
        return web.json_response({**tokens, "id_token": self.id_token(nonce)})

    async def _userinfo(self, request: web.Request) -> web.Response:
        assert request.headers["Authorization"] == "Bearer access"
        return web.json_response(self.claims, status=503 if self.is_userinfo_down else 200)


@asynccontextmanager
async def run_oidc_provider(port: int) -> AsyncIterator[FakeOidcProvider]:
    provider = FakeOidcProvider(f"http://127.0.0.1:{port}")
    app = web.Application()
    app.router.add_routes(provider.routes())
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", port).start()
        yield provider
    finally:
        await runner.cleanup()
