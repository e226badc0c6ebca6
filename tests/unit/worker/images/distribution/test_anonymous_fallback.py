"""Tests that credentials which a token server rejects do not block a public image."""

from unittest.mock import MagicMock

from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials, try_credentials
from worker.images.distribution.tokens import _read_token_response


async def test_pull_is_retried_anonymously_if_the_token_server_rejects_the_credentials() -> None:
    async def pull(credentials: RegistryCredentials) -> RegistryCredentials:
        if credentials != ANONYMOUS:
            await _read_token_response(MagicMock(status=401), "https://auth.example.com/token")
        return credentials

    assert await try_credentials([RegistryCredentials(username="ops", password="expired")], pull) == ANONYMOUS
