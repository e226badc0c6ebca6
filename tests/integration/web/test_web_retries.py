"""Tests which requests the real HAProxy repeats when a task fails, and what the client and the log receive."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.model import WebRoute
from common.protocol.wire import ServiceEndpoint
from tests.harness.failing_task import CLOSED, HOST, TASK_ADDRESS, FailingTask, logged_errors, route_to_task
from tests.harness.webproxy import LOOPBACK_ADDRESS, PORT, ProxyTestbed, proxy_testbed, service
from worker.proxy.local_ca import make_placeholder_certificate
from worker.proxy.retries import MAX_RETRIES
from worker.proxy.version import check_haproxy_version

pytestmark = pytest.mark.debian_haproxy

each_http_version = pytest.mark.parametrize("version", ["--http1.1", "--http2"])


@pytest.fixture
def task() -> FailingTask:
    return FailingTask()


@pytest.fixture
async def testbed(tmp_path: Path, task: FailingTask) -> AsyncIterator[ProxyTestbed]:
    async with (
        proxy_testbed(tmp_path) as testbed,
        await asyncio.start_server(task.serve, TASK_ADDRESS, PORT),
    ):
        await route_to_task(testbed, WebRoute(host=HOST))
        yield testbed


async def send(version: str, *requests: str, host: str = HOST) -> list[int]:
    """Send requests over one connection, and return their statuses. Each is a path, followed by options for curl."""
    arguments = []
    for request in requests:
        path, *options = request.split()
        arguments += ["--next", version, "-sk", "-m20", "-o/dev/null", "-w%{http_code} ", *options]
        arguments += ["--connect-to", f"::{LOOPBACK_ADDRESS}:", f"https://{host}{path}"]
    process = await asyncio.create_subprocess_exec("curl", *arguments[1:], stdout=asyncio.subprocess.PIPE)
    output, _ = await process.communicate()
    return [*map(int, output.split())]


@each_http_version
async def test_unsafe_request_runs_once_if_its_task_dies(
    testbed: ProxyTestbed, task: FailingTask, version: str
) -> None:
    assert await send(version, "/close -dx") == [502]
    for options in ("-dx", "-XDELETE", "-dx -HExpect:100-continue"):
        assert await send(version, "/", "/ -dx", f"/close {options}") == [200, 200, 502]
    assert task.paths.count("/close") == 4
    assert await logged_errors(testbed, 4) == [(502, CLOSED)] * 4


async def test_interrupted_upload_runs_once(testbed: ProxyTestbed, task: FailingTask) -> None:
    upload = testbed.directory / "upload"
    upload.write_bytes(bytes(20 << 20))
    for path in ("/reset", "/shutdown"):
        await send("--http2", "/", f"{path} -T{upload}")  # curl may fail to send before it reads the status
        assert task.paths.count(path) == 1
    assert await logged_errors(testbed, 2) == [(502, CLOSED)] * 2


@each_http_version
async def test_unsafe_request_runs_once_after_early_hints(
    testbed: ProxyTestbed, task: FailingTask, version: str
) -> None:
    assert await send(version, "/", "/hints -dx") == [200, 502]
    assert task.paths.count("/hints") == 1
    assert await logged_errors(testbed, 1) == [(502, CLOSED)]


async def test_route_with_raw_compression_responds_with_502(testbed: ProxyTestbed) -> None:
    await route_to_task(testbed, WebRoute(host=HOST, haproxy_config=["compression algo gzip"]))
    assert await send("--http2", "/", "/close -dx") == [200, 502]


async def test_rejected_upload_runs_once_and_gets_its_response(testbed: ProxyTestbed, task: FailingTask) -> None:
    upload = testbed.directory / "upload"
    upload.write_bytes(bytes(300_000))
    assert await send("--http1.1", *("/", f"/reject -T{upload}") * 10) == [200, 413] * 10
    assert task.paths.count("/reject") == 10


@each_http_version
async def test_safe_request_is_retried_by_the_proxy_only(
    testbed: ProxyTestbed, task: FailingTask, version: str
) -> None:
    for options in ("", "--head", "-XOPTIONS"):
        assert await send(version, "/", f"/close-if-idle {options}", "/", f"/close {options}") == [200, 200, 200, 502]
    assert task.paths.count("/close") == 3 * (1 + MAX_RETRIES)
    assert await logged_errors(testbed, 3) == [(502, CLOSED)] * 3


@each_http_version
async def test_only_safe_requests_use_idle_connections(testbed: ProxyTestbed, task: FailingTask, version: str) -> None:
    pid = testbed.proxy.processes.pid
    await route_to_task(testbed, WebRoute(host=HOST), WebRoute(host="added.internal"))
    assert testbed.proxy.processes.pid == pid

    for host in (HOST, "added.internal"):
        assert await send(version, *("/", "/close-if-idle -dx") * 3, host=host) == [200] * 6
    assert task.paths.count("/close-if-idle") == 6
    assert task.connections < len(task.paths)


@pytest.fixture
async def tls_server_names(testbed: ProxyTestbed, task: FailingTask) -> AsyncIterator[list[str | None]]:
    """Route to the task over TLS, and provide the server name of each handshake."""
    names: list[str | None] = []
    certificate = testbed.directory / "task.pem"
    certificate.write_bytes(make_placeholder_certificate(HOST))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    context.sni_callback = lambda _socket, name, _context: names.append(name)

    async with await asyncio.start_server(task.serve, TASK_ADDRESS, 8443, ssl=context):
        await route_to_task(testbed, WebRoute(host=HOST, port=8443, protocol="https"))
        yield names


@each_http_version
@pytest.mark.parametrize("failing", ["/close -dx", "/close -dx -HExpect:100-continue", "/hints -dx"])
async def test_unsafe_request_reuses_a_tls_connection_and_runs_once(
    testbed: ProxyTestbed, task: FailingTask, tls_server_names: list[str | None], version: str, failing: str
) -> None:
    assert await send(version, *["/ -dx"] * 5, failing) == [*[200] * 5, 502]
    assert len(task.paths) == 6
    assert len(tls_server_names) < 5
    assert set(tls_server_names) == {HOST}
    assert await logged_errors(testbed, 1) == [(502, CLOSED)]


@each_http_version
async def test_interrupted_upload_to_a_tls_task_runs_once(
    testbed: ProxyTestbed, task: FailingTask, tls_server_names: list[str | None], version: str
) -> None:
    if version == "--http1.1" and await check_haproxy_version() >= (3, 0):
        # HAProxy 3 may keep the client's connection until it times out, and cannot exit before that.
        pytest.skip("needs HAProxy 2")

    upload = testbed.directory / "upload"
    upload.write_bytes(bytes(20 << 20))
    await send(version, "/", "/", f"/reset -T{upload}")
    assert task.paths.count("/reset") == 1
    assert await logged_errors(testbed, 1) == [(502, CLOSED)]


@each_http_version
async def test_unsafe_request_reuses_an_h2c_connection_and_runs_once(
    testbed: ProxyTestbed, task: FailingTask, version: str
) -> None:
    async with await asyncio.start_server(task.serve_http2, TASK_ADDRESS, 8082):
        await route_to_task(testbed, WebRoute(host=HOST, port=8082, protocol="h2c"))
        assert await send(version, *["/ -XPOST"] * 5, "/close -dx") == [*[200] * 5, 502]
    assert len(task.paths) == 6
    assert task.connections < 5
    assert await logged_errors(testbed, 1) == [(502, CLOSED)]


@each_http_version
async def test_other_failures_keep_their_causes(testbed: ProxyTestbed, version: str) -> None:
    await route_to_task(testbed, WebRoute(host=HOST), WebRoute(host="slow.internal", timeout=100_000_000))
    assert await send(version, "/", "/hang -dx -m0.3") == [200, 0], "a client that leaves is no error"
    assert await send(version, "/", "/hang -T/dev/zero -HExpect: --limit-rate 100k -m0.3") == [200, 0]
    assert await send(version, "/", "/invalid -dx") == [200, 502]
    assert await send(version, "/hang -dx", "/hang", host="slow.internal") == [504, 504]
    assert await logged_errors(testbed, 3) == [
        (502, "the task's response is not valid HTTP, or its headers are too large"),
        *[(504, "the task did not respond within the route's timeout")] * 2,
    ]


async def test_error_has_the_routes_page_and_headers(testbed: ProxyTestbed) -> None:
    route = WebRoute(host=HOST, errors={"502": "sorry"}, headers={"X-Shop": "yes"}, compress=True, max_body=1000)
    await route_to_task(testbed, route)
    response = await testbed.get(f"https://{HOST}/close", "--http2", "-dx")
    assert (response.status, response.body, response.headers["x-shop"]) == (502, "Sorry", "yes")


def service_with_standby(new_address: str, *, sticky: bool = False) -> ServiceEndpoint:
    endpoint = service("shop", WebRoute(host=HOST, sticky=sticky), tasks=("127.0.1.1", new_address))
    old, new = endpoint.backends
    return replace(endpoint, backends=[old, replace(new, preferred=True)])


@each_http_version
async def test_standby_receives_only_retries(testbed: ProxyTestbed, task: FailingTask, version: str) -> None:
    await testbed.set_services(service("shop", WebRoute(host=HOST)))
    pid = testbed.proxy.processes.pid
    await testbed.set_services(service_with_standby(TASK_ADDRESS))
    assert await send(version, *("/", "/", "/close") * 2) == [200] * 6
    assert task.paths == ["/", "/", "/close"] * 2

    await testbed.set_services(service_with_standby("127.0.1.8"))  # refuses connections
    assert await send(version, "/", "/ -dx", "/") == [200] * 3

    await testbed.set_services(service_with_standby(TASK_ADDRESS))
    await testbed.set_services(service("shop", WebRoute(host=HOST), tasks=("127.0.1.1", TASK_ADDRESS)))
    task.paths.clear()
    assert await send(version, *["/"] * 6) == [200] * 6
    assert 0 < len(task.paths) < 6
    assert testbed.proxy.processes.pid == pid


async def test_standby_keeps_its_sticky_sessions(testbed: ProxyTestbed, task: FailingTask) -> None:
    await testbed.set_services(service("shop", WebRoute(host=HOST, sticky=True)))
    response = await testbed.get(f"https://{HOST}/")
    cookie = response.headers["set-cookie"].partition(";")[0]

    await testbed.set_services(service_with_standby(TASK_ADDRESS, sticky=True))
    assert await send("--http2", *[f"/ -b{cookie}"] * 4) == [200] * 4
    assert task.paths == []
    assert await send("--http2", *["/"] * 4) == [200] * 4
    assert task.paths == ["/"] * 4
