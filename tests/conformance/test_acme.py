"""Tests certificate orders against Pebble, a real ACME server."""

import asyncio
import socketserver
import struct
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import Any, ClassVar
from unittest.mock import Mock

import dns.message
import dns.tsigkeyring
import dns.update
import pytest
from acme import messages
from cryptography import x509
from msgspec.structs import replace

from common.model import Service, ServiceSpec, WebCertificate, WebCertificateSpec, WebRoute
from manager.context import Context
from manager.controllers.certificates import acme_client, issuing
from manager.controllers.certificates import controller as certifying
from manager.controllers.certificates.account import AcmeAccount, AcmeError
from manager.controllers.certificates.controller import AcmeContactUpdater, CertificateIssuer, CertificatePlanner
from manager.controllers.certificates.dns01 import change_txt_record
from manager.controllers.certificates.persistence import ACCOUNT_KEY_SEAL_ID, update_web_config
from manager.controllers.runner import run_controllers
from manager.state.web.web_certificates import get_web_config
from manager.store.base import PutObject
from tests.harness.acme import ChallengeServer, challenge_server, configured_manager
from tests.harness.pebble import EAB_CREDENTIALS, Pebble, pebble
from tests.harness.wait import eventually, until


@pytest.fixture(scope="module")
def web() -> Iterator[ChallengeServer]:
    with challenge_server() as instance:
        yield instance


@pytest.fixture(scope="module")
def server(web: ChallengeServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    with pebble(tmp_path_factory.mktemp("pebble"), web.port, bound=True) as instance:
        yield instance
        # A canceled controller's last call continues in its thread. If Pebble is killed between that call's TCP and TLS
        # handshakes, the ssl module leaks the socket, and the resulting warning fails a later test.
        until(lambda: not is_acme_call_running(), "all ACME calls have finished", timeout=300)


def is_acme_call_running() -> bool:
    return any(thread.name == "ACME" for thread in threading.enumerate())


@pytest.fixture(scope="module")
def registered_account(server: Pebble) -> AcmeAccount:
    unregistered = AcmeAccount(
        directory=server.directory, key=acme_client.generate_pem_private_key(), roots=server.roots
    )
    url = acme_client.register_acme_account(unregistered, "ops@example.com", *EAB_CREDENTIALS)
    assert acme_client.register_acme_account(unregistered, "", *EAB_CREDENTIALS) == url  # the key is already registered
    return AcmeAccount(directory=unregistered.directory, key=unregistered.key, url=url, roots=unregistered.roots)


@pytest.fixture
def account(registered_account: AcmeAccount, web: ChallengeServer) -> AcmeAccount:
    """Make the web server respond to HTTP challenges for this account; other tests point it at their own."""
    web.thumbprint = acme_client.acme_key_thumbprint(registered_account.key)
    return registered_account


def registered_emails(account: AcmeAccount) -> tuple[str, ...]:
    with acme_client._open_client(account) as acme:
        return acme.query_registration(messages.RegistrationResource(body=messages.Registration())).body.emails


def certificate_dns_names(chain: str) -> list[str]:
    leaf = x509.load_pem_x509_certificates(chain.encode())[0]
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return sorted(names.get_values_for_type(x509.DNSName))


def test_http01_challenge_issues_certificate(account: AcmeAccount) -> None:
    order = acme_client.create_acme_order(
        account, ["shop.example.com", "www.example.com"], acme_client.generate_pem_private_key(), ""
    )
    chain = acme_client.complete_acme_order(account, order, {}, {})
    assert certificate_dns_names(chain) == ["shop.example.com", "www.example.com"]
    not_before, not_after = acme_client.validity_period(chain)
    assert (not_after - not_before).days >= 89


def test_wildcard_names_require_dns01_challenge(account: AcmeAccount, server: Pebble) -> None:
    order = acme_client.create_acme_order(
        account, ["*.example.com", "example.com"], acme_client.generate_pem_private_key(), ""
    )
    with pytest.raises(AcmeError, match=r"the CA offers no HTTP-01 challenge for \*\.example\.com"):
        acme_client.complete_acme_order(account, order, {}, {})

    for challenge in acme_client.list_dns_challenges(account, order):
        server.configure_dns("set-txt", host=f"{challenge.name}.", value=challenge.value)
    names = ["*.example.com", "example.com"]
    assert certificate_dns_names(acme_client.complete_acme_order(account, order, dict.fromkeys(names, ""), {})) == names


def test_hostname_outside_the_dns_providers_zones_uses_http01(account: AcmeAccount) -> None:
    def complete(*names: str) -> str:
        order = acme_client.create_acme_order(account, names, acme_client.generate_pem_private_key(), "")
        return acme_client.complete_acme_order(account, order, {}, dict.fromkeys(names, "no such zone"))

    assert certificate_dns_names(complete("customer.example.net")) == ["customer.example.net"]
    with pytest.raises(AcmeError, match="no such zone") as failure:
        complete("*.example.net", "example.net")
    assert failure.value.failed_names == ["*.example.net"]


def test_system_trust_store_verifies_the_ca(
    account: AcmeAccount, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(AcmeError, match="CERTIFICATE_VERIFY_FAILED"):
        acme_client.is_acme_account_deactivated(replace(account, roots=""))
    (tmp_path / "roots.pem").write_text(account.roots)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "roots.pem"))
    assert not acme_client.is_acme_account_deactivated(replace(account, roots=""))


def test_failed_challenge_reports_hostname_and_reason(account: AcmeAccount, web: ChallengeServer) -> None:
    original, web.thumbprint = web.thumbprint, "another"
    try:
        order = acme_client.create_acme_order(
            account, ["elsewhere.example.com"], acme_client.generate_pem_private_key(), ""
        )
        with pytest.raises(AcmeError, match=r"ACME challenge failed for elsewhere\.example\.com: ") as refused:
            acme_client.complete_acme_order(account, order, {}, {})
        assert refused.value.failed_names == ["elsewhere.example.com"]
    finally:
        web.thumbprint = original


def test_non_acme_server_gives_clear_error(account: AcmeAccount, web: ChallengeServer) -> None:
    misconfigured = AcmeAccount(directory=f"http://127.0.0.1:{web.port}/dir", key=account.key)
    with pytest.raises(AcmeError, match="ACME request failed"):
        acme_client.register_acme_account(misconfigured, "", "", "")


def stored_certificate(context: Context) -> WebCertificate | None:
    return next(iter(context.store.view().all(WebCertificate)), None)


@asynccontextmanager
async def running_certifier(context: Context) -> AsyncIterator[None]:
    """Run the leader's certificate controller during the block."""
    store = context.store
    task = asyncio.create_task(
        run_controllers(
            store,
            lambda: [
                CertificatePlanner(store),
                CertificateIssuer(store, context.vault, context.hostname_checker.probe_reachability),
                AcmeContactUpdater(store, context.vault),
            ],
        )
    )
    try:
        yield
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def test_new_leader_resumes_pending_order(
    server: Pebble, web: ChallengeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(certifying, "BATCH_DELAY", 0.01)
    monkeypatch.setattr(issuing, "THUMBPRINT_PROPAGATION_DELAY", 0.01)
    release = threading.Event()
    finish = acme_client.complete_acme_order

    def block_then_fail(*args: Any) -> str:
        """Simulate a leader that stops after creating the order and before completing the challenge."""
        release.wait()
        raise AcmeError("this leader has stopped")

    async with configured_manager(server) as context:
        monkeypatch.setattr(acme_client, "complete_acme_order", block_then_fail)
        async with running_certifier(context):
            await eventually(lambda: bool((certificate := stored_certificate(context)) and certificate.order))
        release.set()
        pending = stored_certificate(context)
        assert pending is not None

        monkeypatch.setattr(acme_client, "complete_acme_order", finish)
        monkeypatch.setattr(acme_client, "create_acme_order", None)  # must reuse the existing order
        web.thumbprint = get_web_config(context.store.view()).thumbprint
        async with running_certifier(context):
            await eventually(lambda: bool((certificate := stored_certificate(context)) and certificate.chain))
        issued = stored_certificate(context)
        assert issued is not None
        assert certificate_dns_names(issued.chain) == ["shop.example.com"]
        assert b"PRIVATE KEY" in context.vault.unseal(issued.id, issued.sealed_key)
        assert (issued.order, issued.error) == (b"", "")
        assert issued.not_before < issued.renew_at < issued.not_after


async def test_stored_account_is_used_until_the_ca_rejects_it(server: Pebble, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(issuing, "THUMBPRINT_PROPAGATION_DELAY", 0.01)
    async with configured_manager(server) as context:
        store, vault = context.store, context.vault

        async def place_order(name: str = "shop.example.com") -> AcmeAccount:
            certificate = WebCertificate(id="c1", spec=WebCertificateSpec(name=name, names=[name]))
            account, _ = await issuing._place_order(store, vault, certificate)
            assert get_web_config(store.view()).account == account.url
            return account

        first = await place_order()
        with monkeypatch.context() as patch:
            post = Mock(wraps=acme_client._NonceRetryingNetwork.post)
            patch.setattr(acme_client._NonceRetryingNetwork, "post", lambda *args, **options: post(*args, **options))
            assert await place_order() == first
        assert not any(call.args[1].endswith("/sign-me-up") for call in post.call_args_list)

        with pytest.raises(AcmeError, match="illegal character"):
            await place_order("bad_name.example.com")
        await update_web_config(store, lambda config: replace(config, account=f"{first.url}0000"))
        assert await place_order() == first

        with acme_client._open_client(first) as acme:
            acme.deactivate_registration(messages.RegistrationResource(uri=first.url, body=messages.Registration()))
        second = await place_order()
        assert second.key != first.key

        unknown_key = vault.seal(ACCOUNT_KEY_SEAL_ID, acme_client.generate_pem_private_key())
        await update_web_config(store, lambda config: replace(config, sealed_account_key=unknown_key))
        third = await place_order()
        assert len({first.url, second.url, third.url}) == 3


async def test_suspended_account_is_kept_if_the_ca_refuses_a_new_one(
    server: Pebble, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(issuing, "THUMBPRINT_PROPAGATION_DELAY", 0)
    certificate = WebCertificate(id="c1", spec=WebCertificateSpec(name="a.example.com", names=["a.example.com"]))
    async with configured_manager(server) as context:
        first = await issuing.ensure_account(context.store, context.vault)
        config = get_web_config(context.store.view())
        with monkeypatch.context() as suspension:
            refusal = Mock(side_effect=messages.Error.with_code("unauthorized"))
            suspension.setattr(acme_client._NonceRetryingNetwork, "post", refusal)
            with pytest.raises(AcmeError, match="registering the account again failed"):
                await issuing._place_order(context.store, context.vault, certificate)

        assert get_web_config(context.store.view()) == config
        account, _ = await issuing._place_order(context.store, context.vault, certificate)
        assert account == first


async def test_renewal_leaves_an_unused_hostname_its_certificate_and_a_new_email_reaches_the_ca(
    server: Pebble, web: ChallengeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(certifying, "BATCH_DELAY", 0.01)
    monkeypatch.setattr(issuing, "THUMBPRINT_PROPAGATION_DELAY", 0.01)
    async with configured_manager(server) as context:
        store, vault = context.store, context.vault
        account = await issuing.ensure_account(store, vault)
        web.thumbprint = get_web_config(store.view()).thumbprint
        spec = WebCertificateSpec(name="down.example.com", names=["down.example.com", "shop.example.com"])
        expiry = store.view().now + timedelta(days=1)
        due = WebCertificate(id="c1", spec=spec, chain="old", sealed_key=vault.seal("c1", b"key"), not_after=expiry)
        await store.commit([PutObject(due)])

        def has_old_chain() -> dict[str, bool]:
            return {" ".join(cert.spec.names): cert.chain == "old" for cert in store.view().all(WebCertificate)}

        async with running_certifier(context):
            await eventually(lambda: has_old_chain() == {"down.example.com": True, "shop.example.com": False})
            await update_web_config(store, lambda config: replace(config, email="new@example.com"))
            await eventually(lambda: registered_emails(account) == ("new@example.com",))

            routes = [WebRoute(host="down.example.com")]
            await store.commit([PutObject(Service(id="up", spec=ServiceSpec(name="up", web=routes)))])
            await eventually(lambda: not has_old_chain()["down.example.com"])


async def test_ca_error_is_recorded_and_retry_is_scheduled(
    server: Pebble, web: ChallengeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(certifying, "BATCH_DELAY", 0.01)
    monkeypatch.setattr(issuing, "THUMBPRINT_PROPAGATION_DELAY", 0.01)
    web.thumbprint = "another"
    async with configured_manager(server) as context, running_certifier(context):
        await eventually(lambda: bool((certificate := stored_certificate(context)) and certificate.error))
        failed = stored_certificate(context)
        assert failed is not None
        assert failed.error.startswith("ACME challenge failed for shop.example.com: ")
        assert failed.retry_at > context.store.view().now


async def test_unexpected_exception_is_recorded_on_the_certificate(
    server: Pebble, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(certifying, "BATCH_DELAY", 0.01)
    monkeypatch.setattr(acme_client, "generate_pem_private_key", None)
    async with configured_manager(server) as context, running_certifier(context):
        await eventually(
            lambda: bool((certificate := stored_certificate(context)) and "TypeError" in certificate.error)
        )


def test_dns_hook_failure_reports_reason(tmp_path: Path) -> None:
    hook = tmp_path / "dns"
    hook.write_text('#!/bin/sh\necho "wrong token" >&2\nexit 3\n')
    hook.chmod(0o755)
    for path, reason in ((str(hook), "wrong token"), ("/nowhere/dns", "No such file")):
        with pytest.raises(AcmeError, match=reason):
            change_txt_record(path, {}, "add", ("_acme-challenge.a.example", "x"))


class _DnsUpdateHandler(socketserver.BaseRequestHandler):
    """Accepts and records DNS updates signed with the TSIG key "shoal"."""

    updates: ClassVar[list[str]] = []

    def handle(self) -> None:
        (length,) = struct.unpack("!H", self.request.recv(2))
        keys = dns.tsigkeyring.from_text({"shoal": ("hmac-sha256", "c2VjcmV0")})
        update = dns.message.from_wire(self.request.recv(length), keyring=keys)
        self.updates.extend(str(record) for record in update.sections[dns.update.UpdateSection.UPDATE])
        response = dns.message.make_response(update).to_wire()
        self.request.sendall(struct.pack("!H", len(response)) + response)


def test_rfc2136_provider_sends_signed_updates() -> None:
    with socketserver.TCPServer(("127.0.0.1", 0), _DnsUpdateHandler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        port = str(server.server_address[1])
        settings = {"server": "127.0.0.1", "port": port, "zone": "example.com", "key": "shoal", "secret": "c2VjcmV0"}
        for action in ("add", "remove"):
            change_txt_record("rfc2136", settings, action, ("_acme-challenge.a.example.com", "proof"))
        server.shutdown()
        thread.join()
    name = "_acme-challenge.a.example.com."
    assert _DnsUpdateHandler.updates == [f'{name} 60 IN TXT "proof"', f'{name} 0 NONE TXT "proof"']
    with pytest.raises(AcmeError, match="rfc2136 requires the setting key"):
        change_txt_record("rfc2136", {}, "add", ("_acme-challenge.a.example.com", "proof"))


async def test_renewal_information_triggers_early_renewal(
    server: Pebble, web: ChallengeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Pebble provides no renewal information, so this simulates a CA that is about to revoke the certificate."""
    monkeypatch.setattr(certifying, "BATCH_DELAY", 0.01)
    monkeypatch.setattr(issuing, "THUMBPRINT_PROPAGATION_DELAY", 0.01)
    async with configured_manager(server) as context:
        async with running_certifier(context):
            await eventually(lambda: bool(get_web_config(context.store.view()).thumbprint))
            web.thumbprint = get_web_config(context.store.view()).thumbprint
            await eventually(
                lambda: bool((certificate := stored_certificate(context)) and certificate.chain), timeout=300
            )
        first = stored_certificate(context)
        assert first is not None
        monkeypatch.setattr(acme_client, "suggested_renewal_time", lambda *_: context.store.view().now)
        create_order = Mock(wraps=acme_client.create_acme_order)
        monkeypatch.setattr(acme_client, "create_acme_order", create_order)
        async with running_certifier(context):
            await eventually(
                lambda: bool(
                    (certificate := stored_certificate(context)) and certificate.not_before > first.not_before
                ),
                timeout=300,
            )
        assert create_order.call_args_list[0].args[-1] == first.chain  # for `replaces`
