"""Tests the errors that the OpenID Connect client reports."""

from unittest.mock import Mock

import aiohttp
import pytest

from common.errors import Unavailable
from common.settings import DaemonSettings
from manager.auth.oidc.provider import OidcProvider


async def test_error_without_message_is_reported_by_type(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(aiohttp.ClientSession, "request", Mock(side_effect=ConnectionResetError))
    provider = OidcProvider(DaemonSettings(oidc_issuer="http://127.0.0.1"))
    with pytest.raises(Unavailable, match=r": ConnectionResetError$"):
        await provider.refresh_identity("token", "subject")
