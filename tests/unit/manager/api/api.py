"""Serves the manager API from an in-memory store for endpoint tests, without workers or background control loops."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import chain
from typing import Any
from unittest.mock import AsyncMock

import msgspec
from aiohttp.test_utils import TestClient, TestServer

from common.api.parse import parse_base64_json_header
from common.errors import Unauthorized
from common.protocol.tag_lookup_api import TagLookupResult
from common.settings import DaemonSettings
from manager.api.routes import routes
from manager.api.server import create_local_app
from manager.api.stacks.service_upgrade import ServiceUpgradeApi
from manager.context import Context
from manager.controllers.certificates.endpoints import WebSettingsApi
from manager.controllers.members import StandaloneConsensusGroup
from manager.controllers.registry_credentials.endpoints import RegistryCredentialsApi
from manager.dispatcher.dispatcher import Dispatcher
from manager.loops.all import create_control_loops
from manager.loops.driver import build_next_batch
from manager.loops.workqueue import ReconcileQueue
from manager.state.bootstrap import bootstrap_changes
from manager.state.images.tag_lookups import LookUpTag
from manager.state.vault import Vault
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store

NODE = "node0"
POOLS = ["10.0.0.0/8"]


class Api:
    """Wraps a client for the API. `call` returns (status, decoded body), and `settle` runs all control loops until they converge."""

    def __init__(self, context: Context, store: StateStore, client: TestClient[Any, Any]) -> None:
        self.store = store
        self.context = context
        self.vault = context.vault
        self.client = client

    async def call(
        self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None, **params: str
    ) -> tuple[int, Any]:
        data = None if body is None else msgspec.json.encode(body)
        headers = {"Content-Type": "application/json", **(headers or {})}
        async with self.client.request(method, path, data=data, params=params, headers=headers) as response:
            raw = await response.read()
            return response.status, msgspec.json.decode(raw) if raw else None

    async def get(self, path: str, **params: str) -> Any:
        status, payload = await self.call("GET", path, **params)
        assert status == 200, payload
        return payload

    async def post(self, path: str, body: object, headers: dict[str, str] | None = None, **params: str) -> Any:
        status, payload = await self.call("POST", path, body, headers, **params)
        assert status in (200, 201), payload
        return payload

    async def expect_error(
        self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None, **params: str
    ) -> tuple[int, str]:
        status, payload = await self.call(method, path, body, headers, **params)
        assert status >= 400, payload
        return status, payload["message"]

    async def settle(self) -> None:
        queue = ReconcileQueue(create_control_loops())
        queue.start(self.store.view())
        events = self.store.watch()
        while batch := await build_next_batch(queue, self.store.view()):
            await self.store.commit(batch.changes)
            queue.observe(await anext(events))


async def fake_registry_login(header: str) -> str:
    """Accept all registry credentials except those with the password "wrong"."""
    if parse_base64_json_header(header, dict[str, str]).get("password") == "wrong":
        raise Unauthorized("login failed: incorrect username or password")
    return ""


@asynccontextmanager
async def open_manager_api(look_up_tag: LookUpTag | None = None) -> AsyncIterator[Api]:
    look_up_tag = look_up_tag or AsyncMock(return_value=TagLookupResult())
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit(bootstrap_changes(store.view(), NODE, POOLS))
        vault = Vault(bytes(32))
        fallback = DaemonSettings().ingress_fallback_subnets
        context = Context(
            store,
            Dispatcher(store),
            vault,
            StandaloneConsensusGroup(NODE),
            NODE,
            POOLS,
            ingress_fallback_subnets=fallback,
        )
        extra_apis = WebSettingsApi(context), RegistryCredentialsApi(context, fake_registry_login)
        all_routes = [*routes(context), *chain.from_iterable(part.routes() for part in extra_apis)]
        all_routes += ServiceUpgradeApi(context, look_up_tag, AsyncMock()).routes()
        async with TestClient(TestServer(create_local_app(all_routes, store, vault))) as client:
            api = Api(context, store, client)
            await api.settle()
            yield api
