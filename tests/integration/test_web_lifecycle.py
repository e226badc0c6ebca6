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

import aiohttp
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import NameOID

from common.identity.x509_utils import certificate_builder, private_key_to_pem, sign_certificate
from common.model import Certificate, WebRoute
from tests.harness.wait import eventually
from tests.harness.webproxy import LOOPBACK_ADDRESS, PORT, ProxyTestbed, client_pinned_to, proxy_testbed, service
from worker.proxy import process as processes
from worker.proxy import proxy
from worker.proxy.local_ca import LocalCA, make_placeholder_certificate
from worker.proxy.plan import ProxyInputs

SHOP_ROUTE = WebRoute(host="shop.example.com")
URL = "https://shop.example.com/"
TASK_ADDRESSES = tuple(f"127.0.1.{number}" for number in range(1, 5))


@pytest.fixture
async def shop(tmp_path: Path) -> AsyncIterator[ProxyTestbed]:
    async with proxy_testbed(tmp_path, *TASK_ADDRESSES) as made:
        await made.lead(service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[:2]))
        yield made


@asynccontextmanager
async def continuous_requests(failures: list[str]) -> AsyncIterator[None]:
    """Send continuous HTTP/1 (keep-alive and new connections) and HTTP/2 requests, and append each failure to `failures`."""
    asked = 0

    async def send_requests(client: aiohttp.ClientSession, close: bool) -> None:
        nonlocal asked
        while True:
            try:
                headers = {"Connection": "close"} if close else {}
                async with client.get(URL, headers=headers) as answer:
                    await answer.read()
                    if answer.status != 200:
                        failures.append(str(answer.status))
            except (aiohttp.ClientError, OSError) as error:
                failures.append(repr(error))
            asked += 1
            await asyncio.sleep(0.03)  # keeps the clients from saturating the CPUs

    async with client_pinned_to(LOOPBACK_ADDRESS) as client, continuous_http2_requests(failures):
        clients = [asyncio.create_task(send_requests(client, number % 2 == 0)) for number in range(4)]
        try:
            await eventually(lambda: asked > 20)
            yield
            before = asked
            await eventually(lambda: asked > before + 20)
        finally:
            for one in clients:
                one.cancel()
            await asyncio.gather(*clients, return_exceptions=True)


@asynccontextmanager
async def continuous_http2_requests(failures: list[str]) -> AsyncIterator[None]:
    """Send continuous requests over one persistent HTTP/2 connection."""
    told = ("-o", "/dev/null", "-w", "%{stderr}%{http_version} %{http_code} %{errormsg}\n")
    command = (
        "curl",
        "-sk",
        "--http2",
        "--rate",
        "2000/m",
        "--connect-to",
        f"::{LOOPBACK_ADDRESS}:",
        *told,
        f"{URL}?[1-1000000]",
    )
    process = await asyncio.create_subprocess_exec(*command, stderr=asyncio.subprocess.PIPE)
    try:
        yield
    finally:
        process.terminate()
        _, said = await process.communicate()
    answers = said.decode().split("\n")[:-1]
    assert answers
    failures += [answer for answer in answers if answer != "2 200 "]


async def test_task_and_settings_changes_drop_no_requests_or_websockets(shop: ProxyTestbed) -> None:
    """Each settings change starts a new HAProxy process, which exceeds the number of draining processes that a small machine keeps."""
    failures: list[str] = []
    async with (
        client_pinned_to(LOOPBACK_ADDRESS) as client,
        client.ws_connect(f"{URL}socket") as socket,
        continuous_requests(failures),
    ):
        for turn in range(10):
            there = TASK_ADDRESSES[turn % 2 :: 2]
            await shop.lead(service("s1", SHOP_ROUTE, tasks=there))
            await shop.lead(service("s1", SHOP_ROUTE, tasks=there[:1]))
            other = WebRoute(host="other.example.com", headers={"X-Turn": str(turn)})
            await shop.lead(service("s1", SHOP_ROUTE, other, tasks=there[:1]))
        await socket.send_str("still here")
        assert (await socket.receive_str()).endswith("still here")
        assert shop.proxy.processes.draining
    assert failures == []


@pytest.mark.parametrize("beside", ["", "passthrough"])
async def test_keepalive_connection_to_old_process_routes_to_current_tasks(tmp_path: Path, beside: str) -> None:
    """Each request is the last one that the old HAProxy process accepts on that connection. The daemon has restarted by then."""
    both, log = WebRoute(host=SHOP_ROUTE.host, tls="both"), tmp_path / "web.log"
    other = WebRoute(host="other.example.com", tls=beside)
    async with proxy_testbed(tmp_path, *TASK_ADDRESSES, log=log) as shop, AsyncExitStack() as stack:
        await shop.lead(service("s1", both, other, tasks=TASK_ADDRESSES[:1]))
        plain, secure, upgraded, refused = [
            await stack.enter_async_context(client_pinned_to(LOOPBACK_ADDRESS)) for _ in range(4)
        ]
        for client, scheme in ((plain, "http"), (secure, "https"), (upgraded, "https"), (refused, "https")):
            await (await client.get(f"{scheme}://{SHOP_ROUTE.host}/")).read()
        former = shop.proxy.processes.pid
        closed = WebRoute(host=SHOP_ROUTE.host, path="/closed", allow=["192.0.2.0/24"])
        await shop.lead(service("s1", both, other, closed, tasks=TASK_ADDRESSES[:1]))
        await eventually(lambda: _refuses_connections(tmp_path / "web" / f"{former}.sock"))
        shop.restart()
        await shop.lead(service("s1", both, other, closed, tasks=TASK_ADDRESSES[1:2]))
        assert shop.proxy.processes.draining == [former]
        for client, scheme in ((plain, "http"), (secure, "https")):
            async with client.post(f"{scheme}://{SHOP_ROUTE.host}/last", data=bytes(100_000)) as answer:
                seen = await answer.json()
            assert answer.headers["Connection"] == "close", "the old process sent the response"
            assert (seen["task"], seen["length"]) == (TASK_ADDRESSES[1], 100_000)
            assert (seen["headers"]["x-forwarded-proto"], seen["headers"]["x-forwarded-for"]) == (
                scheme,
                LOOPBACK_ADDRESS,
            )
        assert (await refused.get(f"{URL}closed")).status == 403
        async with upgraded.ws_connect(f"{URL}socket") as socket:
            await socket.send_str("hello")
            assert await socket.receive_str() == f"{TASK_ADDRESSES[1]} hello"
        await eventually(lambda: not shop.proxy.processes.draining and b"/socket" in log.read_bytes())
        assert log.read_bytes().count(b"/last") == 2


async def test_reload_completes_only_after_old_process_stops_accepting(
    shop: ProxyTestbed, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The old process does not know the new route, and on a busy machine it receives its stop signal late."""
    later, send, former = asyncio.get_running_loop().call_later, processes._send_signal, shop.proxy.processes.pid
    with monkeypatch.context() as patched:
        patched.setattr(processes, "_send_signal", lambda *what: later(0.5, send, *what))
        await shop.lead(service("s1", SHOP_ROUTE, WebRoute(host="new.example.com", headers={"X-New": "1"})))
    assert shop.proxy.processes.pid != former
    assert _refuses_connections(tmp_path / "web" / f"{former}.sock")


def _refuses_connections(path: Path) -> bool:
    with sockets.socket(sockets.AF_UNIX) as one:
        return one.connect_ex(str(path)) != 0


async def test_500_route_changes_drop_no_requests_or_websockets(shop: ProxyTestbed) -> None:
    """Each round adds and removes routes with their own certificates. HAProxy applies most changes without a reload."""
    failures: list[str] = []
    processes = set()
    async with (
        client_pinned_to(LOOPBACK_ADDRESS) as client,
        client.ws_connect(f"{URL}socket") as socket,
        continuous_requests(failures),
    ):
        for turn in range(25):
            host = f"shop{turn}.example.com"
            addresses = [WebRoute(host=host, path=f"/{number};b", also=[f"www.{host}"]) for number in range(10)]
            await shop.lead(
                service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[:2]), service("s2", *addresses, tasks=TASK_ADDRESSES[2:])
            )
            processes.add(shop.proxy.processes.pid)
            async with client.get(f"https://www.{host}/9;b") as answer:
                assert (answer.url.host, (await answer.json())["task"] in TASK_ADDRESSES[2:]) == (host, True)
        await shop.lead(service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[:2]))
        assert (await shop.get(f"https://{host}/9;b")).status == 0, "the route and its certificate are removed"
        await socket.send_str("still here")
        assert (await socket.receive_str()).endswith("still here")
    assert failures == []
    assert len(processes) < 10


async def test_request_to_dead_task_is_retried_when_safe(shop: ProxyTestbed) -> None:
    """A request that the task may have started processing is retried only if it is idempotent."""
    begun: list[str] = []

    async def abort_after_request_line(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        begun.append((await reader.readline()).decode().split()[0])
        writer.transport.abort()

    async def post() -> int:
        # on a reused connection, HAProxy closes without a response
        async with client_pinned_to(LOOPBACK_ADDRESS) as once:
            return (await once.post(URL)).status

    nobody, dying = "127.0.1.8", "127.0.1.9"
    async with (
        client_pinned_to(LOOPBACK_ADDRESS) as client,
        await asyncio.start_server(abort_after_request_line, dying, PORT),
    ):
        await shop.lead(service("s1", SHOP_ROUTE, tasks=(nobody, TASK_ADDRESSES[0])))
        assert {(await client.post(URL)).status for _ in range(6)} == {200}
        await shop.lead(service("s1", SHOP_ROUTE, tasks=(dying, TASK_ADDRESSES[0])))
        assert {(await client.get(URL)).status for _ in range(6)} == {200}
        assert {*begun} == {"GET"}
        answers = [await post() for _ in range(6)]
        assert (answers.count(200), answers.count(502)) == (3, 3)
        assert begun.count("POST") == 3


async def test_certificate_renewal_drops_no_requests_or_websockets(shop: ProxyTestbed) -> None:
    async def served_certificate() -> str:
        _, writer = await asyncio.open_connection(
            LOOPBACK_ADDRESS, 443, ssl=_unverified_tls_context(), server_hostname="shop.example.com"
        )
        try:
            return str(writer.get_extra_info("ssl_object").getpeercert(True).hex())
        finally:
            writer.close()

    failures: list[str] = []
    process, seen = shop.proxy.processes.pid, [await served_certificate()]
    async with (
        client_pinned_to(LOOPBACK_ADDRESS) as client,
        client.ws_connect(f"{URL}socket") as socket,
        continuous_requests(failures),
    ):
        for _ in range(5):
            pem = make_placeholder_certificate("shop.example.com").decode()
            start = pem.index("-----BEGIN PRIVATE")
            chain = pem[:start] + "\n\nset server x/y state maint\n"
            one = Certificate(names=["shop.example.com"], chain=chain, key=pem[start:])
            await shop.lead(
                service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[:2]), needs=ProxyInputs(certificates={"c1": one})
            )
            seen.append(await served_certificate())
        await socket.send_str("still here")
        assert (await socket.receive_str()).endswith("still here")
    assert failures == []
    assert len({*seen}) == 6
    assert shop.proxy.processes.pid == process


async def test_weak_certificate_does_not_break_other_routes(shop: ProxyTestbed) -> None:
    key = rsa.generate_private_key(65537, 1024)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "weak.example.com")])
    now = datetime.now(UTC)
    pem = sign_certificate(certificate_builder(subject, key.public_key(), (now, now + timedelta(days=1))), key)
    one = Certificate(names=["weak.example.com"], chain=pem, key=private_key_to_pem(key))
    addresses = [WebRoute(host=f"{name}.example.com", certificate=id) for name, id in (("weak", "c1"), ("good", ""))]
    await shop.lead(service("s1", *addresses, tasks=TASK_ADDRESSES[:1]), needs=ProxyInputs(certificates={"c1": one}))
    assert [(await shop.get(f"https://{address.host}/")).status for address in addresses] == [200, 200]


async def test_killed_proxy_restarts_without_refusing_connections(shop: ProxyTestbed) -> None:
    process = shop.proxy.processes.pid
    os.kill(process, signal.SIGKILL)
    assert (await shop.get(URL)).status == 200
    assert shop.proxy.processes.pid not in (0, process)


async def test_missing_haproxy_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proxy, "PROGRAM", "no-such-program")
    async with proxy_testbed(tmp_path) as shop:
        await shop.lead(service("s1", SHOP_ROUTE))
        assert shop.proxy.error == "no-such-program is not installed: run `shoald setup` to install it"


async def test_rejected_haproxy_config_leaves_existing_routes_working(shop: ProxyTestbed) -> None:
    """The proxy retries the configuration later and keeps applying task changes.

    In production, managers reject such an invalid network.
    """
    bad = WebRoute(host="bad.example.com", allow=["no network"])
    for tasks in (TASK_ADDRESSES[:1], TASK_ADDRESSES[1:2]):
        await shop.lead(service("s1", SHOP_ROUTE, bad, tasks=tasks))
        assert {(await shop.get(URL)).seen["task"] for _ in range(3)} == {*tasks}
        assert "'no network'" in shop.proxy.error
    await shop.lead(service("s1", SHOP_ROUTE, WebRoute(host="good.example.com"), tasks=TASK_ADDRESSES[:1]))
    assert ((await shop.get("https://good.example.com/")).status, shop.proxy.error) == (200, "")


async def test_restarted_daemon_adopts_running_proxy(shop: ProxyTestbed) -> None:
    failures: list[str] = []
    process = shop.proxy.processes.pid
    async with continuous_requests(failures):
        shop.restart()
        await shop.proxy.set_endpoints(
            [service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[1:2])], None, (), lambda address: True
        )
        assert {(await shop.get(URL)).seen["task"] for _ in range(3)} == {TASK_ADDRESSES[1]}, (
            "endpoints are applied before a manager is reachable"
        )
        await shop.lead(service("s1", SHOP_ROUTE, tasks=TASK_ADDRESSES[:2]))
        assert shop.proxy.processes.pid == process
        await shop.lead(
            service("s1", SHOP_ROUTE, WebRoute(host="new.example.com", port=PORT), tasks=TASK_ADDRESSES[:2])
        )
        assert (await shop.get("https://new.example.com/")).status == 200
    assert failures == []


async def test_restarted_daemon_adopts_proxy_whose_start_was_interrupted(shop: ProxyTestbed) -> None:
    pid = shop.proxy.processes.pid
    api_socket = shop.proxy.processes._directory / f"{pid}.sock"
    api_socket.rename(api_socket.with_name("next.sock"))  # its name until the daemon has seen the process respond
    shop.restart()
    await shop.lead(service("s1", SHOP_ROUTE))
    assert pid in shop.proxy.processes.running_pids
    assert (await shop.get(URL)).status == 200


async def test_proxy_for_localhost_routes_starts_on_first_request(tmp_path: Path) -> None:
    async with proxy_testbed(tmp_path, TASK_ADDRESSES[0]) as shop:
        await shop.lead(service("s1", WebRoute(host="shop.localhost")))
        assert shop.proxy.processes.pid == 0
        assert (await shop.get("https://shop.localhost/")).status == 200
        assert (await shop.get("https://shop.localhost/", outside=True)).status == 0
        (tmp_path / "ca.pem").write_text(LocalCA(tmp_path / "root").certificate)
        checked = await asyncio.create_subprocess_exec(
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
        assert await checked.wait() == 0


def _unverified_tls_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
