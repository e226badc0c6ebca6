"""Runs a manager and a node's TLS API in this process, for tests of user authentication and roles."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from types import SimpleNamespace
from typing import Any

import aiohttp
import msgspec
from aiohttp import web

from common.identity import requests
from common.net import tls_trust
from common.settings import DaemonSettings
from manager.api import server as manager_server
from manager.api.access.oidc import OidcApi
from manager.api.access.tickets import AuthTicketsApi
from manager.api.access.users import PATH
from manager.api.routes import routes as manager_routes
from manager.dispatcher.remote.managers import NoRemoteManagers
from tests.harness.certificates import CertificateAuthority
from tests.harness.manager import Manager, manager
from tests.harness.ports import free_port
from tests.harness.serving import background_tasks
from worker.api import server
from worker.api.access.auth import ApiAuthenticator
from worker.api.access.private_values import PrivateValueReader
from worker.api.public_endpoints import UnauthenticatedEndpoints
from worker.api.transport.tls import ApiTls
from worker.membership.authenticator import UserAuthenticator
from worker.membership.manager_api import LocalManagerClient as Client


class UserApi:
    """Gives access to the API that listens on `host`. Client certificates signed by `authority` have root access."""

    def __init__(
        self, host: str, authority: CertificateAuthority, chief: Manager, client: Client, users: UserAuthenticator
    ) -> None:
        self.host = host
        self.authority = authority
        self.manager = chief
        self.users = users
        self._client = client

    async def call(self, method: str, path: str, body: object = None) -> Any:
        """Send a request to the manager as root."""
        response = await self._client.call(method, path, body)
        return msgspec.json.decode(response) if response else None

    async def create_token_user(self, name: str, role: str, *stacks: str, **fields: Any) -> str:
        """Create a user and return its token."""
        return str((await self.call("POST", PATH, {"Name": name, "Role": role, "Stacks": stacks, **fields}))["Token"])

    async def create_certificate_user(self, name: str, role: str, *stacks: str) -> ssl.SSLContext:
        """Create a user and return a client TLS context with its certificate."""
        key, csr = requests.generate_key_and_csr()
        response = await self.call("POST", PATH, {"Name": name, "Role": role, "Stacks": stacks, "CSR": csr})
        context = self.context()
        with NamedTemporaryFile("w") as file:
            file.write(key + response["Certificate"])
            file.flush()
            context.load_cert_chain(file.name)
        return context

    def context(self, files: tuple[Path, Path] | None = None) -> ssl.SSLContext:
        context = tls_trust.create_tls_client_context(self.authority.file)
        if files is not None:
            context.load_cert_chain(*files)
        return context

    @asynccontextmanager
    async def session(
        self, context: ssl.SSLContext | None = None, **headers: str
    ) -> AsyncIterator[aiohttp.ClientSession]:
        connector = aiohttp.TCPConnector(ssl=context or self.context())
        async with aiohttp.ClientSession(f"https://{self.host}", connector=connector, headers=headers) as session:
            yield session


Routes = Callable[[Client], Iterable[web.RouteDef]]


@asynccontextmanager
async def serve_user_api(folder: Path, routes: Routes, *, page: bool = False, **more: Any) -> AsyncIterator[UserApi]:
    """Run the API. `routes` builds its routes from a manager client, `page` adds the dashboard, and `more` holds extra settings."""
    authority, host = CertificateAuthority(folder / "pki"), f"127.0.0.1:{free_port()}"
    certificate, key = authority.issue("server", use="server")
    settings = DaemonSettings(
        state=folder,
        hosts=[f"tcp://{host}"],
        tls_ca=str(authority.file),
        tls_cert=str(certificate),
        tls_key=str(key),
        **more,
    )
    async with manager() as test_manager:
        membership: Any = SimpleNamespace(
            runs_manager=True,
            is_standalone=False,
            no_manager_reason=str,
            identity=test_manager.identity,
            client_context=lambda: None,
        )
        membership.wait_for_trust_change = asyncio.Event().wait
        tickets, sign_in = AuthTicketsApi(NoRemoteManagers(test_manager.store)), OidcApi(test_manager.context, settings)
        app = manager_server.create_local_app(
            [*manager_routes(test_manager.context), *tickets.routes(), *sign_in.routes()], test_manager.store
        )
        async with manager_server.serve(app, settings.manager_socket), Client(settings, membership) as client:
            users, tls = UserAuthenticator(client, membership), ApiTls(settings, membership, client)
            api = server.create_api_app(
                routes(client),
                ApiAuthenticator(users, tls, PrivateValueReader(client, tuple).read).authenticate,
                public_endpoints=UnauthenticatedEndpoints(users).dispatch if page else None,
            )
            async with background_tasks(users.watch_user_updates(), tls.run()), server.serve_api(api, settings, tls):
                yield UserApi(host, authority, test_manager, client, users)
