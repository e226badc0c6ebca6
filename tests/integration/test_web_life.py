"""What happens to people's requests while tasks, certificates and the proxy's processes come and go."""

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

from common.identity.building import certificate, private_text, signed
from common.model import Certificate, WebAddress
from tests.harness.wait import eventually
from tests.harness.webproxy import HERE, PORT, Front, front, service, through
from worker.web import process as processes
from worker.web import proxy
from worker.web.authority import Authority, provisional
from worker.web.plan import Needs

SHOP = WebAddress(host="shop.example.com")
URL = "https://shop.example.com/"
TASKS = tuple(f"127.0.1.{number}" for number in range(1, 5))


@pytest.fixture
async def shop(tmp_path: Path) -> AsyncIterator[Front]:
    async with front(tmp_path, *TASKS) as made:
        await made.lead(service("s1", SHOP, tasks=TASKS[:2]))
        yield made


@asynccontextmanager
async def load(failures: list[str]) -> AsyncIterator[None]:
    """Clients that ask all the time: by HTTP/1 on kept and on new connections, and by HTTP/2. `failures` gets what was no answer."""
    asked = 0

    async def ask(client: aiohttp.ClientSession, close: bool) -> None:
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
            await asyncio.sleep(0.03)  # else the clients have the processors to themselves

    async with through(HERE) as client, http2(failures):
        clients = [asyncio.create_task(ask(client, number % 2 == 0)) for number in range(4)]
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
async def http2(failures: list[str]) -> AsyncIterator[None]:
    """One such client with a connection that it keeps."""
    told = ("-o", "/dev/null", "-w", "%{stderr}%{http_version} %{http_code} %{errormsg}\n")
    command = ("curl", "-sk", "--http2", "--rate", "2000/m", "--connect-to", f"::{HERE}:", *told, f"{URL}?[1-1000000]")
    process = await asyncio.create_subprocess_exec(*command, stderr=asyncio.subprocess.PIPE)
    try:
        yield
    finally:
        process.terminate()
        _, said = await process.communicate()
    answers = said.decode().split("\n")[:-1]
    assert answers
    failures += [answer for answer in answers if answer != "2 200 "]


async def test_replaced_tasks_and_new_settings_cost_no_request_and_no_websocket(shop: Front) -> None:
    """Each setting has a new process: there are more of them than a small machine keeps for the connections of each."""
    failures: list[str] = []
    async with through(HERE) as client, client.ws_connect(f"{URL}socket") as socket, load(failures):
        for turn in range(10):
            there = TASKS[turn % 2 :: 2]
            await shop.lead(service("s1", SHOP, tasks=there))
            await shop.lead(service("s1", SHOP, tasks=there[:1]))
            other = WebAddress(host="other.example.com", headers={"X-Turn": str(turn)})
            await shop.lead(service("s1", SHOP, other, tasks=there[:1]))
        await socket.send_str("still here")
        assert (await socket.receive_str()).endswith("still here")
        assert shop.proxy.processes.former
    assert failures == []


@pytest.mark.parametrize("beside", ["", "passthrough"])
async def test_a_connection_that_a_former_process_has_kept_leads_to_todays_tasks(tmp_path: Path, beside: str) -> None:
    """Each of these is the one request that the former process still takes by its connection. The daemon is another one by then."""
    both, log = WebAddress(host=SHOP.host, tls="both"), tmp_path / "web.log"
    other = WebAddress(host="other.example.com", tls=beside)
    async with front(tmp_path, *TASKS, log=log) as shop, AsyncExitStack() as stack:
        await shop.lead(service("s1", both, other, tasks=TASKS[:1]))
        plain, secure, upgraded, refused = [await stack.enter_async_context(through(HERE)) for _ in range(4)]
        for client, scheme in ((plain, "http"), (secure, "https"), (upgraded, "https"), (refused, "https")):
            await (await client.get(f"{scheme}://{SHOP.host}/")).read()
        former = shop.proxy.processes.id
        closed = WebAddress(host=SHOP.host, path="/closed", allow=["192.0.2.0/24"])
        await shop.lead(service("s1", both, other, closed, tasks=TASKS[:1]))
        await eventually(lambda: _is_deaf(tmp_path / "web" / f"{former}.sock"))
        shop.restart()
        await shop.lead(service("s1", both, other, closed, tasks=TASKS[1:2]))
        assert shop.proxy.processes.former == [former]
        for client, scheme in ((plain, "http"), (secure, "https")):
            async with client.post(f"{scheme}://{SHOP.host}/last", data=bytes(100_000)) as answer:
                seen = await answer.json()
            assert answer.headers["Connection"] == "close", "it is the former process that answers"
            assert (seen["task"], seen["length"]) == (TASKS[1], 100_000)
            assert (seen["headers"]["x-forwarded-proto"], seen["headers"]["x-forwarded-for"]) == (scheme, HERE)
        assert (await refused.get(f"{URL}closed")).status == 403
        async with upgraded.ws_connect(f"{URL}socket") as socket:
            await socket.send_str("hello")
            assert await socket.receive_str() == f"{TASKS[1]} hello"
        await eventually(lambda: not shop.proxy.processes.former and b"/socket" in log.read_bytes())
        assert log.read_bytes().count(b"/last") == 2


async def test_a_change_is_done_once_the_former_process_takes_no_connection(
    shop: Front, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It does not know the new address. On a busy machine it hears late that it is replaced."""
    later, send, former = asyncio.get_running_loop().call_later, processes._signal, shop.proxy.processes.id
    with monkeypatch.context() as patched:
        patched.setattr(processes, "_signal", lambda *what: later(0.5, send, *what))
        await shop.lead(service("s1", SHOP, WebAddress(host="new.example.com", headers={"X-New": "1"})))
    assert shop.proxy.processes.id != former
    assert _is_deaf(tmp_path / "web" / f"{former}.sock")


def _is_deaf(path: Path) -> bool:
    with sockets.socket(sockets.AF_UNIX) as one:
        return one.connect_ex(str(path)) != 0


async def test_500_changed_addresses_cost_no_request_and_no_websocket(shop: Front) -> None:
    """Some come and some go each time, with certificates of their own, and HAProxy takes most of them while it runs."""
    failures: list[str] = []
    processes = set()
    async with through(HERE) as client, client.ws_connect(f"{URL}socket") as socket, load(failures):
        for turn in range(25):
            host = f"shop{turn}.example.com"
            addresses = [WebAddress(host=host, path=f"/{number};b", also=[f"www.{host}"]) for number in range(10)]
            await shop.lead(service("s1", SHOP, tasks=TASKS[:2]), service("s2", *addresses, tasks=TASKS[2:]))
            processes.add(shop.proxy.processes.id)
            async with client.get(f"https://www.{host}/9;b") as answer:
                assert (answer.url.host, (await answer.json())["task"] in TASKS[2:]) == (host, True)
        await shop.lead(service("s1", SHOP, tasks=TASKS[:2]))
        assert (await shop.get(f"https://{host}/9;b")).status == 0, "it is gone with its certificate"
        await socket.send_str("still here")
        assert (await socket.receive_str()).endswith("still here")
    assert failures == []
    assert len(processes) < 10


async def test_what_a_dead_task_did_not_take_goes_to_another(shop: Front) -> None:
    """What it may have begun is asked again only where that does no harm."""
    begun: list[str] = []

    async def die(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        begun.append((await reader.readline()).decode().split()[0])
        writer.transport.abort()

    async def post() -> int:
        async with through(HERE) as once:  # on a connection that was used before, HAProxy says nothing but its end
            return (await once.post(URL)).status

    nobody, dying = "127.0.1.8", "127.0.1.9"
    async with through(HERE) as client, await asyncio.start_server(die, dying, PORT):
        await shop.lead(service("s1", SHOP, tasks=(nobody, TASKS[0])))
        assert {(await client.post(URL)).status for _ in range(6)} == {200}
        await shop.lead(service("s1", SHOP, tasks=(dying, TASKS[0])))
        assert {(await client.get(URL)).status for _ in range(6)} == {200}
        assert {*begun} == {"GET"}
        answers = [await post() for _ in range(6)]
        assert (answers.count(200), answers.count(502)) == (3, 3)
        assert begun.count("POST") == 3


async def test_a_renewed_certificate_costs_no_request_and_no_websocket(shop: Front) -> None:
    async def shown() -> str:
        _, writer = await asyncio.open_connection(HERE, 443, ssl=_anything(), server_hostname="shop.example.com")
        try:
            return str(writer.get_extra_info("ssl_object").getpeercert(True).hex())
        finally:
            writer.close()

    failures: list[str] = []
    process, seen = shop.proxy.processes.id, [await shown()]
    async with through(HERE) as client, client.ws_connect(f"{URL}socket") as socket, load(failures):
        for _ in range(5):
            pem = provisional("shop.example.com").decode()
            start = pem.index("-----BEGIN PRIVATE")
            chain = pem[:start] + "\n\nset server x/y state maint\n"
            one = Certificate(names=["shop.example.com"], chain=chain, key=pem[start:])
            await shop.lead(service("s1", SHOP, tasks=TASKS[:2]), needs=Needs(certificates={"c1": one}))
            seen.append(await shown())
        await socket.send_str("still here")
        assert (await socket.receive_str()).endswith("still here")
    assert failures == []
    assert len({*seen}) == 6
    assert shop.proxy.processes.id == process


async def test_a_certificate_that_is_too_weak_harms_no_other_address(shop: Front) -> None:
    key = rsa.generate_private_key(65537, 1024)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "weak.example.com")])
    now = datetime.now(UTC)
    pem = signed(certificate(subject, key.public_key(), (now, now + timedelta(days=1))), key)
    one = Certificate(names=["weak.example.com"], chain=pem, key=private_text(key))
    addresses = [WebAddress(host=f"{name}.example.com", certificate=id) for name, id in (("weak", "c1"), ("good", ""))]
    await shop.lead(service("s1", *addresses, tasks=TASKS[:1]), needs=Needs(certificates={"c1": one}))
    assert [(await shop.get(f"https://{address.host}/")).status for address in addresses] == [200, 200]


async def test_a_killed_proxy_is_there_again_and_refuses_nobody(shop: Front) -> None:
    process = shop.proxy.processes.id
    os.kill(process, signal.SIGKILL)
    assert (await shop.get(URL)).status == 200
    assert shop.proxy.processes.id not in (0, process)


async def test_a_machine_without_haproxy_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proxy, "PROGRAM", "no-such-program")
    async with front(tmp_path) as shop:
        await shop.lead(service("s1", SHOP))
        assert shop.proxy.trouble == "no-such-program is not installed: `shoald setup` does that"


async def test_a_configuration_that_haproxy_refuses_changes_nothing(shop: Front) -> None:
    """It is tried again later, and tasks change all the same. Managers let nobody write such a network."""
    bad = WebAddress(host="bad.example.com", allow=["no network"])
    for tasks in (TASKS[:1], TASKS[1:2]):
        await shop.lead(service("s1", SHOP, bad, tasks=tasks))
        assert {(await shop.get(URL)).seen["task"] for _ in range(3)} == {*tasks}
        assert "'no network'" in shop.proxy.trouble
    await shop.lead(service("s1", SHOP, WebAddress(host="good.example.com"), tasks=TASKS[:1]))
    assert ((await shop.get("https://good.example.com/")).status, shop.proxy.trouble) == (200, "")


async def test_the_next_daemon_goes_on_with_the_proxy(shop: Front) -> None:
    failures: list[str] = []
    process = shop.proxy.processes.id
    async with load(failures):
        shop.restart()
        await shop.proxy.program([service("s1", SHOP, tasks=TASKS[1:2])], None, (), lambda address: True)
        assert {(await shop.get(URL)).seen["task"] for _ in range(3)} == {TASKS[1]}, "before it hears a manager"
        await shop.lead(service("s1", SHOP, tasks=TASKS[:2]))
        assert shop.proxy.processes.id == process
        await shop.lead(service("s1", SHOP, WebAddress(host="new.example.com", port=PORT), tasks=TASKS[:2]))
        assert (await shop.get("https://new.example.com/")).status == 200
    assert failures == []


async def test_local_names_cost_nothing_until_somebody_asks(tmp_path: Path) -> None:
    async with front(tmp_path, TASKS[0]) as shop:
        await shop.lead(service("s1", WebAddress(host="shop.localhost")))
        assert shop.proxy.processes.id == 0
        assert (await shop.get("https://shop.localhost/")).status == 200
        assert (await shop.get("https://shop.localhost/", outside=True)).status == 0
        (tmp_path / "ca.pem").write_text(Authority(tmp_path / "root").certificate)
        checked = await asyncio.create_subprocess_exec(
            *("curl", "-s", "--cacert", str(tmp_path / "ca.pem"), "--resolve", f"shop.localhost:443:{HERE}"),
            *("-o", "/dev/null", "https://shop.localhost/"),
        )
        assert await checked.wait() == 0


def _anything() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
