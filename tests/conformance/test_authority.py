"""Orders for certificates, with a real server for ACME."""

import asyncio
import socketserver
import struct
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar

import dns.message
import dns.tsigkeyring
import dns.update
import pytest
from aiohttp.test_utils import TestClient, TestServer
from cryptography import x509

from common.model import Service, ServiceSpec, WebAddress, WebCertificate
from manager.api.context import Context
from manager.api.server import application
from manager.api.web import PATH
from manager.certificates import authority, issuing
from manager.certificates import certifier as certifying
from manager.certificates.account import Account, Refused
from manager.certificates.certifier import Certifier
from manager.certificates.endpoints import WebSettings
from manager.certificates.noting import config
from manager.certificates.proving import zone
from manager.dispatcher.dispatcher import Dispatcher
from manager.members import Alone
from manager.state.bootstrap import seed
from manager.state.vault import Vault
from manager.store.base import Put
from manager.store.memory_log import MemoryLog
from manager.store.store import open_store
from tests.harness.pebble import BINDING, Pebble, pebble
from tests.harness.wait import eventually


class Web:
    """A web server that answers the authority's questions as every node does."""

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


@pytest.fixture(scope="module")
def web() -> Iterator[Web]:
    made = Web()
    thread = threading.Thread(target=made.server.serve_forever)
    thread.start()
    yield made
    made.server.shutdown()
    made.server.server_close()
    thread.join()


@pytest.fixture(scope="module")
def server(web: Web, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    with pebble(tmp_path_factory.mktemp("pebble"), web.port, bound=True) as made:
        yield made


@pytest.fixture(scope="module")
def registered_account(server: Pebble) -> Account:
    unknown = Account(directory=server.directory, key=authority.new_key(), roots=server.roots)
    url = authority.register(unknown, "ops@example.com", *BINDING)
    assert authority.register(unknown, "", *BINDING) == url  # the key is known by now
    return Account(directory=unknown.directory, key=unknown.key, url=url, roots=unknown.roots)


@pytest.fixture
def account(registered_account: Account, web: Web) -> Account:
    """Make the web server respond to HTTP challenges for this account; other tests point it at their own."""
    web.thumbprint = authority.thumbprint(registered_account.key)
    return registered_account


def names_in(chain: str) -> list[str]:
    leaf = x509.load_pem_x509_certificates(chain.encode())[0]
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return sorted(names.get_values_for_type(x509.DNSName))


def test_names_are_proved_by_http(account: Account) -> None:
    order = authority.order(account, ["shop.example.com", "www.example.com"], authority.new_key(), "")
    chain = authority.finish(account, order, None)
    assert names_in(chain) == ["shop.example.com", "www.example.com"]
    since, until = authority.life(chain)
    assert (until - since).days >= 89


def test_names_with_a_star_are_proved_by_dns(account: Account, server: Pebble) -> None:
    order = authority.order(account, ["*.example.com", "example.com"], authority.new_key(), "")
    with pytest.raises(Refused, match=r"\*\.example\.com can be proved by DNS alone"):
        authority.finish(account, order, None)

    def publish(records: object) -> None:
        for name, value in records:  # type: ignore[attr-defined]
            server.tell("set-txt", host=f"{name}.", value=value)

    assert names_in(authority.finish(account, order, publish)) == ["*.example.com", "example.com"]


def test_a_name_that_leads_elsewhere_is_named_with_the_reason(account: Account, web: Web) -> None:
    right, web.thumbprint = web.thumbprint, "another"
    try:
        order = authority.order(account, ["elsewhere.example.com"], authority.new_key(), "")
        with pytest.raises(Refused, match=r"elsewhere\.example\.com could not be proved: ") as refused:
            authority.finish(account, order, None)
        assert refused.value.names == ["elsewhere.example.com"]
    finally:
        web.thumbprint = right


def test_what_is_no_authority_is_told_in_a_sentence(account: Account, web: Web) -> None:
    lost = Account(directory=f"http://127.0.0.1:{web.port}/dir", key=account.key)
    with pytest.raises(Refused, match="the authority does not answer as it should"):
        authority.register(lost, "", "", "")


@asynccontextmanager
async def cluster(server: Pebble) -> AsyncIterator[Context]:
    """A manager's state with a service at shop.example.com, and the settings for this authority."""
    async with open_store(MemoryLog()) as store:
        await store.commit(seed(store.view(), "node0", ["10.0.0.0/8"]))
        vault = Vault(bytes(32))
        context = Context(store, Dispatcher(store), vault, Alone("node0"), "node0", ["10.0.0.0/8"])
        app = application(WebSettings(context).routes(), store)
        async with TestClient(TestServer(app)) as client:
            wish = {
                "Directory": server.directory,
                "Roots": server.roots,
                "Email": "ops@example.com",
                "Binding": BINDING[0],
                "BindingKey": BINDING[1],
            }
            assert (await client.post(f"{PATH}/settings", json=wish)).status == 204
            shown = await (await client.get(f"{PATH}/settings")).text()
            assert server.directory in shown
            assert BINDING[1] not in shown
        await store.commit(
            [Put(Service(id="web", spec=ServiceSpec(name="web", web=[WebAddress(host="shop.example.com")])))]
        )
        yield context


def certificate(context: Context) -> WebCertificate | None:
    return next(iter(context.store.view().all(WebCertificate)), None)


@asynccontextmanager
async def certifier(context: Context) -> AsyncIterator[None]:
    """It leads, until the end of the block."""
    work = asyncio.create_task(Certifier(context).run())
    try:
        yield
    finally:
        work.cancel()
        with suppress(asyncio.CancelledError):
            await work


async def test_the_leader_gets_a_certificate_and_the_next_one_goes_on(
    server: Pebble, web: Web, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(certifying, "TOGETHER", 0.01)
    monkeypatch.setattr(issuing, "SPREAD", 0.01)
    held = threading.Event()
    finish = authority.finish

    def slow(*given: Any) -> str:
        """The leader ends when the order stands, and before it is proved."""
        held.wait()
        raise Refused("this leader is gone")

    async with cluster(server) as context:
        monkeypatch.setattr(authority, "finish", slow)
        async with certifier(context):
            await eventually(lambda: bool((one := certificate(context)) and one.order))
        held.set()
        begun = certificate(context)
        assert begun is not None

        monkeypatch.setattr(authority, "finish", finish)
        monkeypatch.setattr(authority, "order", None)  # there is one
        web.thumbprint = config(context.store.view()).thumbprint
        async with certifier(context):
            await eventually(lambda: bool((one := certificate(context)) and one.chain))
        done = certificate(context)
        assert done is not None
        assert names_in(done.chain) == ["shop.example.com"]
        assert b"PRIVATE KEY" in context.vault.unseal(done.id, done.sealed_key)
        assert (done.order, done.trouble) == (b"", "")
        assert done.since < done.renew_at < done.until


async def test_what_the_authority_says_stands_with_the_address(
    server: Pebble, web: Web, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(certifying, "TOGETHER", 0.01)
    monkeypatch.setattr(issuing, "SPREAD", 0.01)
    web.thumbprint = "another"
    async with cluster(server) as context, certifier(context):
        await eventually(lambda: bool((one := certificate(context)) and one.trouble))
        failed = certificate(context)
        assert failed is not None
        assert failed.trouble.startswith("shop.example.com could not be proved: ")
        assert failed.next_try > context.store.view().now


def test_a_program_puts_proofs_into_dns(account: Account, server: Pebble, tmp_path: Path) -> None:
    program = tmp_path / "dns"
    program.write_text(
        '#!/bin/sh\n[ "$1" = add ] && path=set-txt || path=clear-txt\n'
        'echo "$1 $2" >>"$SEEN"\n'
        'curl -sf -d "{\\"host\\":\\"$2.\\",\\"value\\":\\"$3\\"}" "$SERVER/$path"\n'
    )
    program.chmod(0o755)
    settings = {"wait": "0", "SEEN": str(tmp_path / "seen"), "SERVER": server.dns_told}
    with zone(str(program), settings) as publish:
        order = authority.order(account, ["*.shop.example.org"], authority.new_key(), "")
        assert names_in(authority.finish(account, order, publish)) == ["*.shop.example.org"]
    name = "_acme-challenge.shop.example.org"
    assert (tmp_path / "seen").read_text() == f"add {name}\nremove {name}\n"


def test_a_program_that_fails_says_why(tmp_path: Path) -> None:
    program = tmp_path / "dns"
    program.write_text('#!/bin/sh\necho "wrong token" >&2\nexit 3\n')
    program.chmod(0o755)
    for path, why in ((str(program), "wrong token"), ("/nowhere/dns", "No such file")):
        with zone(path, {"wait": "0"}) as publish, pytest.raises(Refused, match=why):
            publish([("_acme-challenge.a.example", "x")])


class _Updates(socketserver.BaseRequestHandler):
    """A DNS server that takes updates signed by the key "shoal", and notes them."""

    seen: ClassVar[list[str]] = []

    def handle(self) -> None:
        (length,) = struct.unpack("!H", self.request.recv(2))
        keys = dns.tsigkeyring.from_text({"shoal": ("hmac-sha256", "c2VjcmV0")})
        asked = dns.message.from_wire(self.request.recv(length), keyring=keys)
        self.seen.extend(str(record) for record in asked.sections[dns.update.UpdateSection.UPDATE])
        answer = dns.message.make_response(asked).to_wire()
        self.request.sendall(struct.pack("!H", len(answer)) + answer)


def test_a_dns_server_gets_signed_updates() -> None:
    with socketserver.TCPServer(("127.0.0.1", 0), _Updates) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        port = str(server.server_address[1])
        settings = {"server": "127.0.0.1", "port": port, "zone": "example.com", "key": "shoal", "secret": "c2VjcmV0"}
        with zone("rfc2136", {**settings, "wait": "0"}) as publish:
            publish([("_acme-challenge.a.example.com", "proof")])
        server.shutdown()
        thread.join()
    name = "_acme-challenge.a.example.com."
    assert _Updates.seen == [f'{name} 60 IN TXT "proof"', f'{name} 0 NONE TXT "proof"']
    with zone("rfc2136", {"wait": "0"}) as publish, pytest.raises(Refused, match="rfc2136 needs the setting key"):
        publish([("_acme-challenge.a.example.com", "proof")])


async def test_the_authority_may_want_a_certificate_renewed_sooner(
    server: Pebble, web: Web, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Pebble gives no advice: this one has to revoke what it gave."""
    monkeypatch.setattr(certifying, "TOGETHER", 0.01)
    monkeypatch.setattr(issuing, "SPREAD", 0.01)
    async with cluster(server) as context:
        async with certifier(context):
            await eventually(lambda: bool(config(context.store.view()).thumbprint))
            web.thumbprint = config(context.store.view()).thumbprint
            await eventually(lambda: bool((one := certificate(context)) and one.chain), timeout=300)
        first = certificate(context)
        assert first is not None
        monkeypatch.setattr(authority, "advice", lambda *_: context.store.view().now)
        async with certifier(context):
            await eventually(lambda: bool((one := certificate(context)) and one.since > first.since), timeout=300)
