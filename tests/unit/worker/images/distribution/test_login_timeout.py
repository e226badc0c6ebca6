"""Tests a login at a registry that accepts connections and never responds."""

import socket

import pytest

from common.errors import Unavailable
from common.settings import DaemonSettings
from manager.local_daemon import LOGIN_TIMEOUT
from worker.images.distribution import login
from worker.images.distribution.credentials import RegistryCredentials


async def test_error_names_the_registry_before_the_manager_gives_up(monkeypatch: pytest.MonkeyPatch) -> None:
    assert 2 * login.ENDPOINT_TIMEOUT < LOGIN_TIMEOUT
    monkeypatch.setattr(login, "ENDPOINT_TIMEOUT", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        registry = f"127.0.0.1:{listener.getsockname()[1]}"
        credentials = RegistryCredentials(username="me", password="hush", server_address=registry)
        with pytest.raises(Unavailable, match=f"registry {registry} is unreachable: request timed out"):
            await login.verify_registry_login(credentials, DaemonSettings())
