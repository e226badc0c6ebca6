"""Tests the wait for DNS-01 records against Pebble, with name servers that lag or hang. Time passes by backdating the records."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from datetime import timedelta
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from msgspec.structs import replace

from common.model import EPOCH, WebCertificate, WebRoute
from common.model.web import RECORD_MISSING, RECORD_PRESENT, RECORD_UNKNOWN
from manager.context import Context
from manager.controllers.certificates import acme_client, desired, dns_lookup, dns_records, issuing
from manager.controllers.certificates.account import AcmeUnreachableError
from manager.controllers.certificates.controller import CertificateIssuer
from manager.controllers.certificates.persistence import DNS_SETTINGS_SEAL_ID, update_web_config
from manager.findings.route_problems import find_acme_problems
from manager.state.web.web_certificates import get_web_config
from manager.store.base import PutObject
from manager.web_dns import HostnameChecker
from tests.harness.acme import ChallengeServer, challenge_server, configured_manager
from tests.harness.dns_front import PRIMARY, RESOLVER, SECONDARY, DnsFront, dns_front
from tests.harness.pebble import Pebble, pebble
from tests.unit.manager.controllers.certificates.desired_state import reconcile_certificates, set_routes

WILDCARD, SHOP = "*.example.com", "shop.example.com"
HOOK = """#!/bin/sh
[ ! -e "$DIR/broken" ] || exit 1
echo "$1 $2" >>"$DIR/calls"
[ ! -e "$DIR/ignore" ] || exit 0
[ "$1" = add ] && path=set-txt || path=clear-txt
curl -sf -d "{\\"host\\":\\"$2.\\",\\"value\\":\\"$3\\"}" "$SERVER/$path"
"""


@pytest.fixture(scope="module")
def web() -> Iterator[ChallengeServer]:
    with challenge_server() as instance:
        yield instance


@pytest.fixture(scope="module")
def server(web: ChallengeServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    with pebble(tmp_path_factory.mktemp("pebble"), web.port, bound=True) as instance:
        yield instance


@pytest.fixture
def front(server: Pebble, monkeypatch: pytest.MonkeyPatch) -> Iterator[DnsFront]:
    with dns_front(server.dns, monkeypatch) as instance:
        yield instance


class Cluster:
    """Runs the certificate controllers step by step. Every step is taken by a new leader."""

    def __init__(self, context: Context, directory: Path) -> None:
        self.store = context.store
        self.vault = context.vault
        self.directory = directory

    async def use_provider(self, provider: str, **settings: str) -> None:
        sealed = self.vault.seal(DNS_SETTINGS_SEAL_ID, msgspec.json.encode(settings))
        await update_web_config(self.store, lambda config: replace(config, dns=provider, sealed_dns=sealed))

    async def route(self, *hosts: str) -> None:
        await set_routes(self.store, *hosts)
        await self.advance(0)

    async def advance(self, seconds: float) -> None:
        """Let time pass, and run the controllers until they only wait."""
        if certificates := self.store.view().all(WebCertificate):
            await self.store.commit([PutObject(backdate(each, timedelta(seconds=seconds))) for each in certificates])

        before = None
        while before != (before := [*self.store.view().all(WebCertificate)]):
            await reconcile_certificates(self.store)
            issuer = CertificateIssuer(self.store, self.vault, HostnameChecker().probe_reachability)
            for key in issuer.start(self.store.view()):
                await issuer.sync(key)

    def certificate(self, host: str) -> WebCertificate:
        (match,) = (each for each in self.store.view().all(WebCertificate) if host in each.spec.names)
        return match

    def problem(self, host: str) -> str:
        return " ".join(problem.text for problem in find_acme_problems(self.store.view(), WebRoute(host=host)))

    def provider_actions(self) -> list[str]:
        return (self.directory / "calls").read_text().split()[::2]


def backdate(certificate: WebCertificate, age: timedelta) -> WebCertificate:
    records = [
        replace(
            each,
            published_at=each.published_at and each.published_at - age,
            remove_at=each.remove_at and each.remove_at - age,
        )
        for each in certificate.dns_records
    ]
    return replace(certificate, dns_records=records, retry_at=max(certificate.retry_at - age, EPOCH))


@pytest.fixture
async def cluster(
    server: Pebble, web: ChallengeServer, front: DnsFront, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Cluster]:
    """Yield a cluster that the CA cannot reach over HTTP. Its clock stands still."""
    monkeypatch.setattr(issuing, "THUMBPRINT_PROPAGATION_DELAY", 0)
    hook = tmp_path / "hook"
    hook.write_text(HOOK)
    hook.chmod(0o755)
    web.thumbprint = "another"
    async with configured_manager(server) as context:
        now = context.store.view().now
        monkeypatch.setattr(type(context.store.view()), "now", now)
        instance = Cluster(context, tmp_path)
        await instance.use_provider(str(hook), DIR=str(tmp_path), SERVER=server.dns_management_url)
        yield instance


async def open_port_80(cluster: Cluster, web: ChallengeServer) -> None:
    await issuing.ensure_account(cluster.store, cluster.vault)
    web.thumbprint = get_web_config(cluster.store.view()).thumbprint


async def test_order_waits_for_the_slowest_server_across_leaders_and_a_ca_outage(
    cluster: Cluster, front: DnsFront, monkeypatch: pytest.MonkeyPatch
) -> None:
    front.lagging = {SECONDARY}
    await cluster.route(WILDCARD)
    monkeypatch.setattr(acme_client, "create_acme_order", None)
    await cluster.advance(3000)
    assert cluster.problem(WILDCARD).endswith("waiting for DNS record _acme-challenge.example.com to propagate")

    front.lagging = set()
    with monkeypatch.context() as outage:
        outage.setattr(acme_client, "complete_acme_order", Mock(side_effect=AcmeUnreachableError("timed out")))
        await cluster.advance(5)
    assert "timed out; the next attempt is at 20" in cluster.problem(WILDCARD)

    await cluster.advance(120)
    assert cluster.certificate(WILDCARD).chain
    assert cluster.provider_actions() == ["add", "remove"]
    assert (RESOLVER, "_acme-challenge.example.com.") not in front.queries


async def test_order_is_validated_after_an_hour_even_if_the_servers_hang_meanwhile(
    cluster: Cluster, front: DnsFront, monkeypatch: pytest.MonkeyPatch
) -> None:
    front.lagging = {PRIMARY, SECONDARY}
    await cluster.route(WILDCARD)
    await cluster.advance(5)
    front.silent = {PRIMARY, SECONDARY}
    monkeypatch.setattr(dns_lookup, "LOOKUP_TIMEOUT", 0.05)
    await cluster.advance(3590)
    assert not cluster.certificate(WILDCARD).chain
    await cluster.advance(5)
    assert cluster.certificate(WILDCARD).chain


async def test_slow_wildcard_delays_no_other_hostname(cluster: Cluster, front: DnsFront, web: ChallengeServer) -> None:
    await open_port_80(cluster, web)
    front.lagging = {SECONDARY}
    await cluster.route(WILDCARD, "example.com", SHOP)
    await cluster.advance(115)
    assert not cluster.certificate("example.com").chain
    await cluster.advance(5)
    assert cluster.certificate("example.com").chain
    await cluster.advance(120)
    assert cluster.certificate(SHOP).chain
    assert not cluster.certificate(WILDCARD).chain

    await cluster.route()
    actions = cluster.provider_actions()
    assert actions.count("add") == actions.count("remove")
    assert not any(each.dns_records for each in cluster.store.view().all(WebCertificate))


async def test_private_cluster_waits_for_dns_after_http01_has_failed(cluster: Cluster, front: DnsFront) -> None:
    front.lagging = {SECONDARY}
    await cluster.route(SHOP)
    await cluster.advance(120)
    assert "HTTP-01 was used because DNS record" in cluster.problem(SHOP)
    await cluster.advance(120)
    await cluster.advance(1800)
    assert cluster.certificate(SHOP).failures == 1
    front.lagging = set()
    await cluster.advance(5)
    assert cluster.certificate(SHOP).chain


async def test_default_wait_applies_without_name_servers_and_http01_follows_its_failure(
    cluster: Cluster, web: ChallengeServer
) -> None:
    host = "shop.example.org"  # the resolver knows no name servers for it
    await open_port_80(cluster, web)
    (cluster.directory / "ignore").touch()
    await cluster.route(host)
    await cluster.advance(29)
    assert not cluster.certificate(host).error
    await cluster.advance(1)
    assert "set `wait`" in cluster.problem(host)
    await cluster.advance(120)
    assert cluster.certificate(host).chain
    assert cluster.provider_actions() == ["add", "remove"]


async def test_explicit_wait_sends_no_queries_and_failed_removal_is_retried(
    cluster: Cluster, front: DnsFront, server: Pebble
) -> None:
    hook = get_web_config(cluster.store.view()).dns
    await cluster.use_provider(hook, DIR=str(cluster.directory), SERVER=server.dns_management_url, wait="300")
    await cluster.route(SHOP)
    await cluster.advance(299)
    assert not cluster.certificate(SHOP).chain

    (cluster.directory / "broken").touch()
    await cluster.advance(1)
    assert cluster.certificate(SHOP).chain
    assert front.queries == []
    (cluster.directory / "broken").unlink()
    await cluster.advance(1800)
    assert cluster.provider_actions() == ["add", "remove"]


async def test_record_is_removed_if_the_leader_stopped_while_adding_it(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(dns_records, "call_blocking", AsyncMock(side_effect=asyncio.CancelledError))
        with pytest.raises(asyncio.CancelledError):
            await cluster.route(WILDCARD)
    await cluster.route()
    assert cluster.provider_actions() == ["remove"]
    assert not cluster.store.view().count(WebCertificate)


async def test_new_dns_settings_restart_the_wait(cluster: Cluster, front: DnsFront) -> None:
    front.lagging = {SECONDARY}
    await cluster.route(WILDCARD)
    config = get_web_config(cluster.store.view())
    await cluster.store.commit(
        [*desired.apply_settings_change(cluster.store.view(), replace(config, dns="old"), config)]
    )
    await cluster.advance(0)
    assert cluster.provider_actions() == ["add", "remove", "add"]


async def test_record_is_published_at_the_target_of_a_cname(
    cluster: Cluster, server: Pebble, monkeypatch: pytest.MonkeyPatch
) -> None:
    module = Mock()
    provider = module.Provider.return_value
    provider.create_record = lambda rtype, name, content: server.configure_dns(
        "set-txt", host=f"{name}.", value=content
    )
    monkeypatch.setattr("lexicon._private.discovery.load_provider_module", lambda _: module)
    server.configure_dns("set-cname", host="_acme-challenge.alias.example.com", target="_alias.example.net")
    await cluster.use_provider("cloudflare", zone="example.net")

    await cluster.route("*.alias.example.com")
    (record,) = cluster.certificate("*.alias.example.com").dns_records
    assert await dns_lookup.check_record_visibility("_acme-challenge.alias.example.com", record.value) == RECORD_PRESENT
    await cluster.advance(5)
    assert cluster.certificate("*.alias.example.com").chain
    provider.delete_record.assert_called_once_with(rtype="TXT", name="_alias.example.net", content=record.value)


async def test_wildcard_cname_is_not_a_delegation(front: DnsFront) -> None:
    name = "_acme-challenge.wild.example.com"
    front.wildcard_target = "balancer.example.org."
    assert await dns_lookup.resolve_challenge_alias(name) == name
    assert await dns_lookup.check_record_visibility(name, "x") == RECORD_MISSING


async def test_lookup_follows_a_delegation_and_ignores_dead_servers(front: DnsFront, server: Pebble) -> None:
    name = "_acme-challenge.own.example.com"
    server.configure_dns("set-txt", host=f"{name}.", value="x")
    front.silent = {PRIMARY}
    assert await dns_lookup.check_record_visibility(name, "x") == RECORD_PRESENT

    front.silent = set()
    front.delegated = {f"{name}."}
    assert await dns_lookup.check_record_visibility(name, "x") == RECORD_PRESENT
    assert await dns_lookup.check_record_visibility(name, "y") == RECORD_MISSING
    assert await dns_lookup.check_record_visibility("_acme-challenge.example.org", "x") == RECORD_UNKNOWN
