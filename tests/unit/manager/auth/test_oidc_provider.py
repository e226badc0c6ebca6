"""Tests the errors that the OpenID Connect client reports."""

from unittest.mock import Mock

import aiohttp
import pytest
from aiohttp import web

from common.errors import ShoalError, Unauthorized, Unavailable
from common.settings import DaemonSettings
from manager.auth.oidc.provider import OidcProvider, TokenSuperseded
from tests.harness.oidc_provider import DEX_REJECTION
from tests.harness.serving import serving


async def test_error_without_message_is_reported_by_type(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(aiohttp.ClientSession, "request", Mock(side_effect=ConnectionResetError))
    provider = OidcProvider(DaemonSettings(oidc_issuer="http://127.0.0.1"))
    with pytest.raises(Unavailable, match=r": ConnectionResetError$"):
        await provider.redeem_refresh_token("token")


@pytest.mark.parametrize(
    ("status", "code", "description", "expected"),
    [
        (400, "invalid_grant", "Session not active", Unauthorized),
        (400, "invalid_request", "Refresh token expired.", Unauthorized),  # Dex
        (400, "invalid_request", DEX_REJECTION["error_description"], TokenSuperseded),
        (400, "invalid_grant", DEX_REJECTION["error_description"], TokenSuperseded),
        (500, "invalid_request", "", Unavailable),  # Dex, if its storage fails
        (401, "invalid_client", "", Unavailable),
    ],
)
async def test_only_a_rejected_refresh_token_ends_the_session(
    status: int, code: str, description: str, expected: type[ShoalError]
) -> None:
    async def respond(request: web.Request) -> web.Response:
        if request.method == "POST":
            return web.json_response({"error": code, "error_description": description}, status=status)
        fields = ("issuer", "authorization_endpoint", "token_endpoint", "jwks_uri")
        return web.json_response(dict.fromkeys(fields, f"http://{request.host}"))

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", respond)
    async with serving(app) as address:
        provider = OidcProvider(DaemonSettings(oidc_issuer=f"http://{address}"))
        with pytest.raises(expected, match=code) as raised:
            await provider.redeem_refresh_token("token")
    assert raised.type is expected
