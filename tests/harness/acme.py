"""Provides a manager without a daemon, and a server for its HTTP-01 challenges, for tests against Pebble."""

import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from aiohttp.test_utils import TestClient, TestServer

from common.model import Service, ServiceSpec, WebRoute
from manager.api.server import create_local_app
from manager.api.web.web import PATH
from manager.context import Context
from manager.controllers.certificates.endpoints import WebSettingsApi
from manager.controllers.members import StandaloneConsensusGroup
from manager.dispatcher.dispatcher import Dispatcher
from manager.state.bootstrap import bootstrap_changes
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from tests.harness.pebble import EAB_CREDENTIALS, Pebble


class ChallengeServer:
    """Responds to HTTP-01 challenges, as every node does."""

    def __init__(self) -> None:
        self.thumbprint = ""
        outer = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.send_response(200)
                self.end_headers()
                self.wfile.write(f"{self.path.rpartition('/')[2]}.{outer.thumbprint}".encode())

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.port = self.server.server_port


@contextmanager
def challenge_server() -> Iterator[ChallengeServer]:
    instance = ChallengeServer()
    thread = threading.Thread(target=instance.server.serve_forever)
    thread.start()
    try:
        yield instance
    finally:
        instance.server.shutdown()
        instance.server.server_close()
        thread.join()


@asynccontextmanager
async def configured_manager(server: Pebble) -> AsyncIterator[Context]:
    """Yield a manager context with a service at shop.example.com, configured to use this CA."""
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit(bootstrap_changes(store.view(), "node0", ["10.0.0.0/8"]))
        vault = Vault(bytes(32))
        context = Context(store, Dispatcher(store), vault, StandaloneConsensusGroup("node0"), "node0", ["10.0.0.0/8"])
        app = create_local_app(WebSettingsApi(context).routes(), store)
        async with TestClient(TestServer(app)) as client:
            settings = {
                "Directory": server.directory,
                "Roots": server.roots,
                "Email": "ops@example.com",
                "Binding": EAB_CREDENTIALS[0],
                "BindingKey": EAB_CREDENTIALS[1],
            }
            assert (await client.post(f"{PATH}/settings", json=settings)).status == 204
            body = await (await client.get(f"{PATH}/settings")).text()
            assert server.directory in body
            assert EAB_CREDENTIALS[1] not in body
        await store.commit(
            [PutObject(Service(id="web", spec=ServiceSpec(name="web", web=[WebRoute(host="shop.example.com")])))]
        )
        yield context
