"""Tests a complete manager on etcd: it restarts with an empty disk, and etcd holds no plaintext secrets."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import aiohttp

from tests.harness.etcd import etcd
from tests.integration.cluster.test_manager import SERVICE, _get_json, manager

STORE_PATH = "/shoal/v1/cluster/store"


async def test_state_persists_in_etcd_without_plaintext_secrets(tmp_path: Path) -> None:
    with etcd() as server:
        store = {"store": "etcd://" + server.urls[0].removeprefix("http://"), "store_prefix": "/shoal/test"}
        async with manager(tmp_path, **store) as client:
            async with client.post("/services/create", json=SERVICE) as response:
                assert response.status == 201
            async with client.post("/secrets/create", json={"Name": "it", "Data": "dG9wIHNlY3JldA=="}) as response:
                assert response.status == 201
            before = await _get_json(client, "/swarm")
        dump = server.members[0].read_data_files()
        assert b"/shoal/test/standalone/node0:log/entry/" in dump
        assert not any(text in dump for text in (b"top secret", b"dG9wIHNlY3JldA"))
        assert not (tmp_path / "root" / "raft").exists()
        async with manager(tmp_path, **store) as client:
            assert [service["Spec"]["Name"] for service in await _get_json(client, "/services")] == ["web"]
            await _poll_until(client, "/tasks", lambda tasks: len(tasks) == 1)
            assert (await _get_json(client, "/swarm"))["JoinTokens"] == before["JoinTokens"]


async def test_sharing_an_etcd_prefix_does_not_join_the_cluster(tmp_path: Path) -> None:
    """The second manager remains a separate cluster until it joins."""
    with etcd() as server:
        store = {"store": "etcd://" + server.urls[0].removeprefix("http://")}
        first_dir, second_dir = tmp_path / "ours", tmp_path / "other"
        first_dir.mkdir()
        second_dir.mkdir()
        async with manager(first_dir, **store) as client:
            async with client.post("/services/create", json=SERVICE) as response:
                assert response.status == 201
            async with manager(second_dir, node="stranger", **store) as other_client:
                assert await _poll_until(other_client, "/services", lambda services: True) == []
                assert (await _get_json(other_client, STORE_PATH))["store"] == store["store"]
            assert len(await _get_json(client, "/nodes")) == 1


async def test_running_manager_migrates_to_etcd_and_back(tmp_path: Path) -> None:
    with etcd() as server:
        store = "etcd://" + server.urls[0].removeprefix("http://")
        async with manager(tmp_path) as client:
            async with client.post("/services/create", json=SERVICE) as response:
                assert response.status == 201
            before = await _get_json(client, "/swarm")
            for number, (to, prefix) in enumerate(((store, "/shoal/moved"), ("raft", "")), 1):
                async with client.post("/shoal/v1/cluster/migrate", json={"store": to, "prefix": prefix}) as response:
                    assert response.status == 200, await response.text()
                await _poll_until(client, STORE_PATH, lambda status, to=to: status["store"] == to)  # type: ignore[misc]
                assert (await _get_json(client, "/swarm"))["JoinTokens"] == before["JoinTokens"]
                name = {"Name": f"after{number}"}
                async with client.post("/services/create", json=SERVICE | name) as response:
                    assert response.status == 201
                assert (tmp_path / "root" / "raft").exists() is (to == "raft")
        async with manager(tmp_path) as client:
            names = {service["Spec"]["Name"] for service in await _get_json(client, "/services")}
            assert names == {"web", "after1", "after2"}
            await _poll_until(client, "/tasks", lambda tasks: len(tasks) == 3)


async def _poll_until(client: aiohttp.ClientSession, path: str, predicate: Callable[[Any], bool]) -> Any:
    async with asyncio.timeout(15):
        while True:
            response = await _get_json(client, path)
            if response is not None and predicate(response):
                return response
            await asyncio.sleep(0.02)
