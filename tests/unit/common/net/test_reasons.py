"""Tests human-readable descriptions of request errors."""

import aiohttp
import pytest

from common.net import tls_trust
from common.net.error_messages import describe_request_error
from tests.harness.ports import free_port


async def test_connection_error_shows_address_without_object_reprs() -> None:
    async with aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(ssl=tls_trust.system_tls_client_context())
    ) as session:
        with pytest.raises(aiohttp.ClientConnectorError) as caught:
            await session.get(f"https://127.0.0.1:{(port := free_port())}/")
    assert describe_request_error(caught.value).startswith(f"cannot connect to 127.0.0.1:{port} (")
    assert "object at" not in describe_request_error(caught.value)


def test_timeouts_and_generic_errors_are_described() -> None:
    assert describe_request_error(ValueError("it is odd")) == "it is odd"
    assert describe_request_error(TimeoutError()) == "request timed out"
    assert describe_request_error(ConnectionResetError()) == "ConnectionResetError"
