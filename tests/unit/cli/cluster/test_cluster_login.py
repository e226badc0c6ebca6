"""Tests the port on which `shoal login` receives the identity provider's redirect."""

import pytest

from cli.api.errors import CliError
from cli.oidc_login import _CallbackServer
from tests.harness.ports import free_port


def test_callback_uses_the_requested_port_and_reports_a_conflict() -> None:
    port = free_port()
    with _CallbackServer(port) as listener:
        assert listener.redirect_uri == f"http://127.0.0.1:{port}/"
        with pytest.raises(CliError, match=rf"cannot listen on 127\.0\.0\.1:{port} .* --callback-port"):
            _CallbackServer(port)
