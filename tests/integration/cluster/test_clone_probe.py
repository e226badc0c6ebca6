"""Tests, over real TLS, how a daemon distinguishes its own manager from that of a cloned host."""

import pytest
from msgspec.structs import replace

from tests.harness.manager import manager
from worker.membership.address_check import is_clone_running_at


async def test_own_manager_is_not_a_clone() -> None:
    async with manager(daemon_token="own") as server:
        assert not await is_clone_running_at(server.address, server.identity, "own")


@pytest.mark.parametrize("token", ["other", pytest.param("", id="release without tokens")])
async def test_manager_of_another_daemon_with_the_same_node_id_is_a_clone(token: str) -> None:
    async with manager(daemon_token=token) as server:
        assert await is_clone_running_at(server.address, server.identity, "own")


async def test_other_node_or_closed_port_is_not_a_clone() -> None:
    async with manager(daemon_token="other") as server:
        assert not await is_clone_running_at(server.address, replace(server.identity, node_id="n2"), "own")
    assert not await is_clone_running_at(server.address, server.identity, "own")
