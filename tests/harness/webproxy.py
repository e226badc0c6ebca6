"""Runs the web proxy from the test process in its own network namespace, with backends that echo the requests they receive."""

import asyncio
import json
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
from aiohttp import WSMsgType, web
from aiohttp.abc import AbstractResolver, ResolveResult

from common.model import WebRoute
from common.model.web import ProxyListenConfig
from common.protocol.wire import Assignments, Backend, ServedHostname, ServiceEndpoint
from tests.harness.netns import Host, host
from tests.harness.wait import eventually
from worker.network.services.balance import IngressMesh
from worker.network.services.proxy_sockets import ProxySockets
from worker.proxy.accesslog import AccessLog
from worker.proxy.plan import ProxyInputs
from worker.proxy.proxy import WebProxy

PORT = 8000  # backend port
LOOPBACK_ADDRESS = "127.0.0.1"
_FIELD_SEPARATOR = "\x1e"


class CurlResponse(NamedTuple):
    status: int
    headers: dict[str, str]
    body: str

    @property
    def echoed(self) -> Any:
        """Return the request as echoed by the backend."""
        return json.loads(self.body)


class _LoopbackMesh(IngressMesh, frozen=True):
    def can_reach(self, address: str) -> bool:
        return True


class LoopbackNetwork:
    """Implements ProxyNetwork for tasks that listen on loopback addresses."""

    def __init__(self, listen: ProxyListenConfig) -> None:
        self.ingress_mesh = _LoopbackMesh()
        self.ingress_changed = asyncio.Event()
        self.proxy_sockets = ProxySockets(listen, self.ingress_changed.set)

    def describe_port_publisher(self, protocol: str, port: int) -> str:
        return ""

    def set_serves_dashboard(self, serves_dashboard: bool) -> None: ...

    async def wait_programmed(self) -> None: ...


class ProxyTestbed:
    """Controls a proxy: `set_services` configures its services, and `get` runs curl locally or from `outside`.

    `directory` must be empty. `log` is the path of the access log.
    """

    def __init__(self, where: Host, folder: Path, group: asyncio.TaskGroup, log: Path | None = None) -> None:
        self.host = where
        self.directory = folder
        self.listen = ProxyListenConfig()  # takes effect on restart
        self.error_log = folder / "web-errors.log"
        self._log = log
        self._group = group
        self._previous_proxies: list[WebProxy] = []
        self.hostnames: dict[str, ServedHostname] = {}  # take effect in `set_services`
        self._start()

    def _start(self) -> None:
        access_log = AccessLog(self.directory / "web.pipe", self.error_log, self._log)
        network = self._network = LoopbackNetwork(self.listen)
        proxy = self.proxy = WebProxy(
            self.directory / "web", self.directory / "root", network, network.wait_programmed, access_log
        )

        async def run() -> None:
            await proxy.start_up()
            await proxy.run()

        self._running = self._group.create_task(run())

    def restart(self) -> None:
        """Simulate a daemon restart. The new instance has no configuration yet."""
        self._running.cancel()
        self._network.proxy_sockets.close()
        self._previous_proxies.append(self.proxy)
        self._start()

    async def stop(self) -> None:
        await self.set_services()
        self._running.cancel()
        await eventually(
            lambda: not any(proxy.processes.running_pids for proxy in (*self._previous_proxies, self.proxy))
        )

    async def set_services(
        self, *services: ServiceEndpoint, needs: ProxyInputs | None = None, confirmed: bool = True
    ) -> None:
        inputs = needs or ProxyInputs()
        endpoints = {endpoint.id: endpoint for endpoint in services}
        assignments = Assignments(
            endpoints=endpoints,
            web={"": inputs.settings},
            certificates=inputs.certificates,
            hostnames={**self.hostnames},
        )
        self.proxy.set_desired(assignments, confirmed=confirmed)
        await self.proxy.wait_applied()

    async def get(self, url: str, *options: str, outside: bool = False) -> CurlResponse:
        address = self.host.address if outside else LOOPBACK_ADDRESS
        namespace = self.host.outside if outside else self.host.inside
        command = ["nsenter", f"--net={namespace}", "--", "curl", "-sk", "--path-as-is", "--max-time", "20"]
        flags = (
            "-w",
            f"{_FIELD_SEPARATOR}%{{http_code}}{_FIELD_SEPARATOR}%{{header_json}}",
            "--connect-to",
            f"::{address}:",
        )
        process = await asyncio.create_subprocess_exec(*command, *flags, *options, url, stdout=asyncio.subprocess.PIPE)
        out, _ = await process.communicate()
        body, status, headers = out.decode().split(_FIELD_SEPARATOR)
        return CurlResponse(
            int(status), {name: values[-1] for name, values in json.loads(headers or "{}").items()}, body
        )


def service(id: str, *web: WebRoute, tasks: tuple[str, ...] = ("127.0.1.1",)) -> ServiceEndpoint:
    """Return a service endpoint with a backend at each address in `tasks`."""
    backends = [Backend(task_id=task, address=task, web_port=PORT) for task in tasks]
    return ServiceEndpoint(service_id=id, service_name=id, network_id="ingress", web=[*web], backends=backends)


def client_pinned_to(address: str) -> aiohttp.ClientSession:
    """Return a client that resolves every name to `address` and skips certificate verification."""
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(resolver=_Resolver(address), ssl=False))


class _Resolver(AbstractResolver):
    def __init__(self, address: str) -> None:
        self._address = address

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return [ResolveResult(hostname=host, host=self._address, port=port, family=socket.AF_INET, proto=0, flags=0)]

    async def close(self) -> None: ...


@asynccontextmanager
async def proxy_testbed(directory: Path, *tasks: str, log: Path | None = None) -> AsyncIterator[ProxyTestbed]:
    with host() as test_host:
        async with asyncio.TaskGroup() as group, echo_backends(*tasks or ("127.0.1.1",)):
            testbed = ProxyTestbed(test_host, directory, group, log)
            try:
                yield testbed
            finally:
                await testbed.stop()


@asynccontextmanager
async def echo_backends(*addresses: str) -> AsyncIterator[None]:
    """Run a backend on each address; see `_handle_request`."""
    runners = []
    for address in addresses:
        application = web.Application(client_max_size=1 << 30)
        application.router.add_route("*", "/{rest:.*}", _handle_request)
        runner = web.AppRunner(application, shutdown_timeout=0.1, max_line_size=1 << 16, max_field_size=1 << 16)
        await runner.setup()
        await web.TCPSite(runner, address, PORT, reuse_address=True).start()
        runners.append(runner)
    try:
        yield
    finally:
        for runner in runners:
            await runner.cleanup()


async def _handle_request(request: web.Request) -> web.StreamResponse:
    """Echo the request as JSON, except on special paths.

    /status/N responds with status N, /socket is a WebSocket echo, /events sends two events with a pause, /slow waits one second,
    /headers/N responds with N headers, and /verify is a forward-auth endpoint that accepts the session "tom".
    """
    if request.path.startswith("/status/"):
        return web.Response(status=int(request.path.rpartition("/")[2]), text="the task's own page")
    if request.path.startswith("/headers/"):
        return web.Response(headers={f"X-{number}": "x" for number in range(int(request.path.rpartition("/")[2]))})
    if request.path == "/socket":
        return await _echo_websocket(request)
    if request.path == "/events":
        return await _stream_events(request)
    if request.path == "/slow":
        await asyncio.sleep(1)
    if request.path == "/verify":
        return _handle_forward_auth(request)
    echo = {
        "task": _local_address(request),
        "path": request.raw_path,
        "headers": {name.lower(): value for name, value in request.headers.items()},
        "length": len(await request.read()),
    }
    return web.json_response(echo)


def _local_address(request: web.Request) -> str:
    assert request.transport is not None
    return str(request.transport.get_extra_info("sockname")[0])


def _handle_forward_auth(request: web.Request) -> web.Response:
    if request.cookies.get("session") == "tom":
        return web.Response(headers={"Remote-User": "tom", "Set-Cookie": "renewed=yes"})
    original_url = "{}://{}{}".format(*(request.headers[f"X-Forwarded-{name}"] for name in ("Proto", "Host", "Uri")))
    return web.Response(status=302, headers={"Location": f"https://{request.host}/?to={original_url}"})


async def _echo_websocket(request: web.Request) -> web.WebSocketResponse:
    websocket = web.WebSocketResponse()
    await websocket.prepare(request)
    async for message in websocket:
        if message.type is WSMsgType.TEXT:
            await websocket.send_str(f"{_local_address(request)} {message.data}")
    return websocket


async def _stream_events(request: web.Request) -> web.StreamResponse:
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    await response.prepare(request)
    for number in range(2):
        await response.write(f"data: {number}\n\n".encode())
        await asyncio.sleep(0.5)
    return response
