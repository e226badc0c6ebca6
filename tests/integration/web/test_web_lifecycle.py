"""Tests what happens to client requests while tasks, certificates and HAProxy processes are replaced."""

import asyncio
import os
import signal
import socket as sockets
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import NameOID

from common.aio import supervise
from common.identity.x509_utils import certificate_builder, private_key_to_pem, sign_certificate
from common.model import Certificate, NodeDescription, WebRoute
from tests.harness.signals import pause_process
from tests.harness.wait import eventually
from tests.harness.webproxy import (
    LOOPBACK_ADDRESS,
    PORT,
    LoopbackNetwork,
    ProxyTestbed,
    client_pinned_to,
    proxy_testbed,
    service,
)
from worker.proxy import process as processes
from worker.proxy import proxy, servers, version
from worker.proxy.certificates import normalize_pem, select_certificates
from worker.proxy.isolation import build_isolated_sites
from worker.proxy.local_ca import LocalCA, make_placeholder_certificate
from worker.proxy.plan import ProxyInputs
from worker.proxy.runtime_api import HAProxyClient

pytestmark = pytest.mark.debian_haproxy

SHOP_ROUTE = WebRoute(host="shop.example.com")
URL = "https://shop.example.com/"
TASK_ADDRESSES = tuple(f"127.0.1.{number}" for number in range(1, 5))


@pytest.fixture
async def testbed(tmp_path: Path) -> AsyncIterator[ProxyTestbed]:
    async with proxy_testbed(tmp_path, *TASK_ADDRESSES) as harness:
        await harness.set_services(service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[:2]))
        yield harness


@asynccontextmanager
async def continuous_requests(failures: list[str]) -> AsyncIterator[None]:
    """Send continuous HTTP/1 (keep-alive and new connections) and HTTP/2 requests, and append each failure to `failures`."""
    request_count = 0

    async def send_requests(client: aiohttp.ClientSession, close: bool) -> None:
        nonlocal request_count
        while True:
            try:
                headers = {"Connection": "close"} if close else {}
                async with client.get(URL, headers=headers) as response:
                    await response.read()
                    if response.status != 200:
                        failures.append(str(response.status))
            except (aiohttp.ClientError, OSError) as error:
                failures.append(repr(error))
            request_count += 1
            await asyncio.sleep(0.03)  # keeps the clients from saturating the CPUs

    async with client_pinned_to(LOOPBACK_ADDRESS) as client, continuous_http2_requests(failures):
        clients = [asyncio.create_task(send_requests(client, number % 2 == 0)) for number in range(4)]
        try:
            await eventually(lambda: request_count > 20)
            yield
            before = request_count
            await eventually(lambda: request_count > before + 20)
        finally:
            for task in clients:
                task.cancel()
            await asyncio.gather(*clients, return_exceptions=True)


@asynccontextmanager
async def continuous_http2_requests(failures: list[str]) -> AsyncIterator[None]:
    """Send continuous requests over one persistent HTTP/2 connection."""
    options = ("-o", "/dev/null", "-w", "%{stderr}%{http_version} %{http_code} %{errormsg}\n")
    command = (
        "curl",
        "-sk",
        "--http2",
        "--rate",
        "2000/m",
        "--connect-to",
        f"::{LOOPBACK_ADDRESS}:",
        *options,
        f"{URL}?[1-1000000]",
    )
    process = await asyncio.create_subprocess_exec(*command, stderr=asyncio.subprocess.PIPE)
    try:
        yield
    finally:
        process.terminate()
        _, stderr = await process.communicate()
    responses = stderr.decode().split("\n")[:-1]
    assert responses
    failures += [response for response in responses if response != "2 200 "]


async def test_task_and_settings_changes_drop_no_requests_or_websockets(testbed: ProxyTestbed) -> None:
    """Each settings change starts a new HAProxy process, which exceeds the number of draining processes that a small machine keeps."""
    failures: list[str] = []
    async with (
        client_pinned_to(LOOPBACK_ADDRESS) as client,
        client.ws_connect(f"{URL}socket") as socket,
        continuous_requests(failures),
    ):
        for iteration in range(10):
            task_addresses = TASK_ADDRESSES[iteration % 2 :: 2]
            await testbed.set_services(service("s1", SHOP_ROUTE, tasks=task_addresses))
            await testbed.set_services(service("s1", SHOP_ROUTE, tasks=task_addresses[:1]))
            other = WebRoute(host="other.example.com", headers={"X-Turn": str(iteration)})
            await testbed.set_services(service("s1", SHOP_ROUTE, other, tasks=task_addresses[:1]))
        await socket.send_str("still here")
        assert (await socket.receive_str()).endswith("still here")
        assert testbed.proxy.processes.draining
    assert failures == []


@pytest.mark.parametrize("other_tls", ["", "passthrough"])
async def test_keepalive_connection_to_old_process_routes_to_current_tasks(tmp_path: Path, other_tls: str) -> None:
    """Each request is the last one that the old HAProxy process accepts on that connection. The daemon has restarted by then."""
    both, log = WebRoute(host=SHOP_ROUTE.host, tls="both"), tmp_path / "web.log"
    other = WebRoute(host="other.example.com", tls=other_tls)
    async with proxy_testbed(tmp_path, *TASK_ADDRESSES, log=log) as testbed, AsyncExitStack() as stack:
        await testbed.set_services(service("s1", both, other, tasks=TASK_ADDRESSES[:1]))
        plain, secure, upgraded, refused = [
            await stack.enter_async_context(client_pinned_to(LOOPBACK_ADDRESS)) for _ in range(4)
        ]
        for client, scheme in ((plain, "http"), (secure, "https"), (upgraded, "https"), (refused, "https")):
            await (await client.get(f"{scheme}://{SHOP_ROUTE.host}/")).read()
        old_pid = testbed.proxy.processes.pid
        closed = WebRoute(host=SHOP_ROUTE.host, path="/closed", allow=["192.0.2.0/24"])
        await testbed.set_services(service("s1", both, other, closed, tasks=TASK_ADDRESSES[:1]))
        await eventually(lambda: _refuses_connections(tmp_path / "web" / f"{old_pid}.sock"))
        testbed.restart()
        await testbed.set_services(service("s1", both, other, closed, tasks=TASK_ADDRESSES[1:2]))
        assert testbed.proxy.processes.draining == [old_pid]
        for client, scheme in ((plain, "http"), (secure, "https")):
            async with client.post(f"{scheme}://{SHOP_ROUTE.host}/last", data=bytes(100_000)) as response:
                echoed = await response.json()
            assert response.headers["Connection"] == "close", "the old process sent the response"
            assert (echoed["task"], echoed["length"]) == (TASK_ADDRESSES[1], 100_000)
            assert (echoed["headers"]["x-forwarded-proto"], echoed["headers"]["x-forwarded-for"]) == (
                scheme,
                LOOPBACK_ADDRESS,
            )
        assert (await refused.get(f"{URL}closed")).status == 403
        async with upgraded.ws_connect(f"{URL}socket") as socket:
            await socket.send_str("hello")
            assert await socket.receive_str() == f"{TASK_ADDRESSES[1]} hello"
        await eventually(lambda: not testbed.proxy.processes.draining and b"/socket" in log.read_bytes())
        assert log.read_bytes().count(b"/last") == 2


async def test_reload_completes_only_after_old_process_stops_accepting(
    testbed: ProxyTestbed, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The old process does not know the new route, and on a busy machine it receives its stop signal late."""
    later, send, old_pid = asyncio.get_running_loop().call_later, processes._send_signal, testbed.proxy.processes.pid
    with monkeypatch.context() as patched:
        patched.setattr(processes, "_send_signal", lambda *args: later(0.5, send, *args))
        await testbed.set_services(service("s1", SHOP_ROUTE, WebRoute(host="new.example.com", headers={"X-New": "1"})))
    assert testbed.proxy.processes.pid != old_pid
    assert _refuses_connections(tmp_path / "web" / f"{old_pid}.sock")


def _refuses_connections(path: Path) -> bool:
    with sockets.socket(sockets.AF_UNIX) as sock:
        return sock.connect_ex(str(path)) != 0


async def test_500_route_changes_drop_no_requests_or_websockets(testbed: ProxyTestbed) -> None:
    """Each round adds and removes routes with their own certificates. HAProxy applies most changes without a reload."""
    failures: list[str] = []
    processes = set()
    async with (
        client_pinned_to(LOOPBACK_ADDRESS) as client,
        client.ws_connect(f"{URL}socket") as socket,
        continuous_requests(failures),
    ):
        for iteration in range(25):
            host = f"shop{iteration}.example.com"
            routes = [WebRoute(host=host, path=f"/{number};b", redirect_from=[f"www.{host}"]) for number in range(10)]
            await testbed.set_services(
                service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[:2]), service("s2", *routes, tasks=TASK_ADDRESSES[2:])
            )
            processes.add(testbed.proxy.processes.pid)
            async with client.get(f"https://www.{host}/9;b") as response:
                assert (response.url.host, (await response.json())["task"] in TASK_ADDRESSES[2:]) == (host, True)
        await testbed.set_services(service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[:2]))
        assert (await testbed.get(f"https://{host}/9;b")).status == 0, "the route and its certificate are removed"
        await socket.send_str("still here")
        assert (await socket.receive_str()).endswith("still here")
    assert failures == []
    assert len(processes) < 10


async def test_request_to_dead_task_is_retried_when_safe(testbed: ProxyTestbed) -> None:
    """A request that the task may have started processing is retried only if it is idempotent."""
    received_methods: list[str] = []

    async def abort_after_request_line(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received_methods.append((await reader.readline()).decode().split()[0])
        writer.transport.abort()

    unused_address, aborting_address = "127.0.1.8", "127.0.1.9"
    async with (
        client_pinned_to(LOOPBACK_ADDRESS) as client,
        await asyncio.start_server(abort_after_request_line, aborting_address, PORT),
    ):
        await testbed.set_services(service("s1", SHOP_ROUTE, tasks=(unused_address, TASK_ADDRESSES[0])))
        assert {(await client.post(URL)).status for _ in range(6)} == {200}
        await testbed.set_services(service("s1", SHOP_ROUTE, tasks=(aborting_address, TASK_ADDRESSES[0])))
        assert {(await client.get(URL)).status for _ in range(6)} == {200}
        assert {*received_methods} == {"GET"}
        responses = [(await client.post(URL)).status for _ in range(6)]
        assert (responses.count(200), responses.count(502)) == (3, 3)
        assert received_methods.count("POST") == 3


async def test_certificate_renewal_drops_no_requests_or_websockets(testbed: ProxyTestbed) -> None:
    async def served_certificate() -> str:
        _, writer = await asyncio.open_connection(
            LOOPBACK_ADDRESS, 443, ssl=_unverified_tls_context(), server_hostname="shop.example.com"
        )
        try:
            return str(writer.get_extra_info("ssl_object").getpeercert(True).hex())
        finally:
            writer.close()

    failures: list[str] = []
    process, served = testbed.proxy.processes.pid, [await served_certificate()]
    async with (
        client_pinned_to(LOOPBACK_ADDRESS) as client,
        client.ws_connect(f"{URL}socket") as socket,
        continuous_requests(failures),
    ):
        for _ in range(5):
            pem = make_placeholder_certificate("shop.example.com").decode()
            start = pem.index("-----BEGIN PRIVATE")
            chain = pem[:start] + "\n\nset server x/y state maint\n"
            certificate = Certificate(names=["shop.example.com"], chain=chain, key=pem[start:])
            await testbed.set_services(
                service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[:2]), needs=ProxyInputs(certificates={"c1": certificate})
            )
            served.append(await served_certificate())
        await socket.send_str("still here")
        assert (await socket.receive_str()).endswith("still here")
    assert failures == []
    assert len({*served}) == 6
    assert testbed.proxy.processes.pid == process


async def test_weak_certificate_does_not_break_other_routes(testbed: ProxyTestbed) -> None:
    key = rsa.generate_private_key(65537, 1024)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "weak.example.com")])
    now = datetime.now(UTC)
    pem = sign_certificate(certificate_builder(subject, key.public_key(), (now, now + timedelta(days=1))), key)
    certificate = Certificate(names=["weak.example.com"], chain=pem, key=private_key_to_pem(key))
    routes = [WebRoute(host=f"{name}.example.com", certificate=id) for name, id in (("weak", "c1"), ("good", ""))]
    await testbed.set_services(
        service("s1", *routes, tasks=TASK_ADDRESSES[:1]), needs=ProxyInputs(certificates={"c1": certificate})
    )
    assert [(await testbed.get(f"https://{route.host}/")).status for route in routes] == [200, 200]


async def test_killed_proxy_restarts_without_refusing_connections(testbed: ProxyTestbed) -> None:
    process = testbed.proxy.processes.pid
    os.kill(process, signal.SIGKILL)
    assert (await testbed.get(URL)).status == 200
    assert testbed.proxy.processes.pid not in (0, process)


async def test_service_that_releases_a_port_during_a_reload_is_not_reported_as_another_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    publishers = {80: "service nginx"}

    def describe_and_release(_network: object, _protocol: str, port: int) -> str:
        asyncio.get_running_loop().call_soon(publishers.clear)
        return publishers.get(port, "")

    monkeypatch.setattr(LoopbackNetwork, "describe_port_publisher", describe_and_release)
    async with proxy_testbed(tmp_path) as testbed:
        await testbed.set_services(service("s1", SHOP_ROUTE))
        assert "another process" not in testbed.proxy.error


async def test_missing_haproxy_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(version, "PROGRAM", "no-such-program")
    async with proxy_testbed(tmp_path) as testbed:
        await testbed.set_services(service("s1", SHOP_ROUTE))
        assert testbed.proxy.error == "no-such-program is not installed: run `shoald setup --yes` to install it"


@pytest.mark.parametrize(
    ("setting", "cause"), [({"allow": ["no network"]}, "'no network'"), ({"login": "http://[a"}, "ValueError")]
)
async def test_unusable_route_is_disabled_while_others_keep_changing(
    testbed: ProxyTestbed, setting: dict[str, Any], cause: str
) -> None:
    """HAProxy rejects the first route, and the second cannot be rendered. In production, managers reject both."""
    bad = WebRoute(host=SHOP_ROUTE.host, path="/admin", **setting)
    for number, address in enumerate(TASK_ADDRESSES[:2]):
        new = WebRoute(host=f"new{number}.example.com", headers={"X-New": "1"})
        await testbed.set_services(service("s1", SHOP_ROUTE, bad, new, tasks=(address,)))
        assert {(await testbed.get(url)).echoed["task"] for url in (URL, new.url)} == {address}
        assert (await testbed.get(f"{URL}admin")).status == 503, "the request must not reach the shorter path"
        node = testbed.proxy.describe(NodeDescription())
        assert (node.proxy_error, [*node.route_errors]) == ("", [bad.host_path])
        assert cause in node.route_errors[bad.host_path]
    await testbed.set_services(service("s1", SHOP_ROUTE, WebRoute(host=bad.host, path=bad.path)))
    assert (await testbed.get(f"{URL}admin")).status == 200
    assert testbed.proxy.describe(NodeDescription()).route_errors == {}


async def test_certificate_failure_affects_one_hostname_and_is_retried(
    testbed: ProxyTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(proxy, "_RETRY_DELAY", 0.05)
    local, new = WebRoute(host="shop.internal"), WebRoute(host="new.example.com")
    with monkeypatch.context() as patched:
        patched.setattr(LocalCA, "issue", lambda *_: 1 / 0)
        await testbed.set_services(service("s1", local, new))
        assert [(await testbed.get(route.url)).status for route in (local, new)] == [0, 200]
        assert [*testbed.proxy.describe(NodeDescription()).route_errors] == [local.host]
    await eventually(lambda: local.host in testbed.proxy.loader._active_certificates)
    assert (await testbed.get(local.url)).status == 200
    assert testbed.proxy.describe(NodeDescription()).route_errors == {}


async def test_proxy_restarts_after_an_unexpected_exception(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervise, "_RETRY_DELAYS", (0.05, 0.05))
    async with proxy_testbed(tmp_path) as testbed:
        with monkeypatch.context() as patched:
            patched.setattr(servers, "assign_server_slots", lambda *_: 1 / 0)
            await testbed.set_services(service("s1", SHOP_ROUTE))
            assert "ZeroDivisionError" in testbed.proxy.error
        await eventually(lambda: not testbed.proxy.error)
        assert (await testbed.get(URL)).status == 200


async def test_restarted_daemon_adopts_running_proxy(testbed: ProxyTestbed) -> None:
    failures: list[str] = []
    process = testbed.proxy.processes.pid
    async with continuous_requests(failures):
        testbed.restart()
        await testbed.set_services(service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[1:2]), confirmed=False)
        assert {(await testbed.get(URL)).echoed["task"] for _ in range(3)} == {TASK_ADDRESSES[1]}, (
            "endpoints are applied before a manager is reachable"
        )
        await testbed.set_services(service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[:2]))
        assert testbed.proxy.processes.pid == process
        await testbed.set_services(
            service("s1", SHOP_ROUTE, WebRoute(host="new.example.com", port=PORT), tasks=TASK_ADDRESSES[:2])
        )
        assert (await testbed.get("https://new.example.com/")).status == 200
    assert failures == []


@asynccontextmanager
async def restart_during_stall(testbed: ProxyTestbed, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[int]:
    """Restart the daemon while HAProxy is stalled and no manager responds. Yield the PID, which resumes after the block."""
    pid = testbed.proxy.processes.pid
    monkeypatch.setattr(HAProxyClient.request, "__defaults__", (1.0,))
    monkeypatch.setattr(HAProxyClient.get_pid, "__defaults__", (1.0,))
    pause_process(pid)
    try:
        testbed.restart()
        await testbed.set_services(service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[1:2]), confirmed=False)
        await eventually(lambda: testbed.proxy.error)
        yield pid
    finally:
        os.kill(pid, signal.SIGCONT)


async def test_restarted_daemon_keeps_stalled_proxy_while_no_manager_responds(
    testbed: ProxyTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with restart_during_stall(testbed, monkeypatch) as pid:
        pass
    assert (await testbed.get(URL)).status == 200
    await eventually(lambda: not testbed.proxy.error)
    assert (await testbed.get(URL)).echoed["task"] == TASK_ADDRESSES[1]
    assert testbed.proxy.processes.pid == pid


async def test_restarted_daemon_replaces_stalled_proxy_once_a_manager_responds(
    testbed: ProxyTestbed, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with restart_during_stall(testbed, monkeypatch) as pid:
        await testbed.set_services(service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[1:2]))
        await eventually(lambda: testbed.proxy.processes.pid != pid)
        assert (await testbed.get(URL)).echoed["task"] == TASK_ADDRESSES[1]


async def test_restarted_daemon_does_not_take_a_draining_proxy_for_the_active_one(testbed: ProxyTestbed) -> None:
    pid = testbed.proxy.processes.pid
    async with client_pinned_to(LOOPBACK_ADDRESS) as client, client.ws_connect(f"{URL}socket"):
        testbed.proxy.processes.drain_active()
        await eventually(lambda: not testbed.proxy.processes.runtime_api(pid).is_listening())
        testbed.restart()
        await testbed.set_services(service("s1", SHOP_ROUTE), confirmed=False)
        assert testbed.proxy.processes.draining == [pid]
        assert (await testbed.get(URL)).status == 200


def test_custom_certificate_of_a_private_hostname_is_kept_until_a_manager_responds(tmp_path: Path) -> None:
    sites, _ = build_isolated_sites([service("s1", WebRoute(host="shop.internal", certificate="secret1"))])
    current = make_placeholder_certificate("shop.internal")
    assert select_certificates(sites, {}, lambda _: current, LocalCA(tmp_path)) == ({"shop.internal": current}, {})


def test_wildcard_certificate_is_renewed_while_the_custom_one_is_invalid(tmp_path: Path) -> None:
    """Managers never send a custom certificate that they cannot parse."""
    sites, _ = build_isolated_sites([service("s1", WebRoute(host="shop.example.com", certificate="secret1"))])
    expiring = make_placeholder_certificate("*.example.com")
    renewed = make_placeholder_certificate("*.example.com")
    certificates = {"wildcard": Certificate(names=["*.example.com"], chain=renewed.decode(), key="")}
    selected, _ = select_certificates(sites, certificates, lambda _: expiring, LocalCA(tmp_path))
    assert selected == {"shop.example.com": normalize_pem(renewed.decode())}


def test_local_certificate_is_renewed_while_the_custom_one_is_invalid(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sites, _ = build_isolated_sites([service("s1", WebRoute(host="shop.internal", certificate="secret1"))])
    ca = LocalCA(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr("worker.proxy.local_ca._LEAF_LIFETIME", timedelta(days=1))
        expiring = ca.issue("shop.internal")
    selected, _ = select_certificates(sites, {}, lambda _: expiring, ca)
    assert ca.is_issued_and_fresh(selected["shop.internal"])


async def test_restarted_daemon_adopts_proxy_whose_start_was_interrupted(testbed: ProxyTestbed) -> None:
    pid = testbed.proxy.processes.pid
    api_socket = testbed.proxy.processes._directory / f"{pid}.sock"
    api_socket.rename(api_socket.with_name("next.sock"))  # its name until the daemon has seen the process respond
    testbed.restart()
    await testbed.set_services(service("s1", SHOP_ROUTE))
    assert pid in testbed.proxy.processes.running_pids
    assert (await testbed.get(URL)).status == 200


async def test_localhost_route_is_served_only_on_loopback_with_the_local_ca(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path, TASK_ADDRESSES[0]) as testbed:
        await testbed.set_services(service("s1", WebRoute(host="shop.localhost")))
        assert (await testbed.get("https://shop.localhost/")).status == 200
        assert (await testbed.get("https://shop.localhost/", outside=True)).status == 0
        (tmp_path / "ca.pem").write_text(LocalCA(tmp_path / "root").certificate)
        curl = await asyncio.create_subprocess_exec(
            *(
                "curl",
                "-s",
                "--cacert",
                str(tmp_path / "ca.pem"),
                "--resolve",
                f"shop.localhost:443:{LOOPBACK_ADDRESS}",
            ),
            *("-o", "/dev/null", "https://shop.localhost/"),
        )
        assert await curl.wait() == 0


def _unverified_tls_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
