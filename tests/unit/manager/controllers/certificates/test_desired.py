"""Tests which ACME certificates are ordered, and when."""

from collections.abc import AsyncIterator
from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.model import (
    EPOCH,
    Node,
    NodeDescription,
    NodeSpec,
    Service,
    ServiceSpec,
    WebCertificate,
    WebCertificateSpec,
    WebRoute,
)
from common.model.node import EngineDescription
from manager.controllers.certificates import desired
from manager.store.base import DeleteObject, PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store

DAY = timedelta(days=1)


@pytest.fixture
async def store() -> AsyncIterator[StateStore]:
    async with open_store(InMemoryConsensusLog()) as opened:
        yield opened


async def set_routes(store: StateStore, *hosts: str, name: str = "web", **fields: object) -> None:
    old = store.view().get(Service, name)
    spec = ServiceSpec(name=name, web=[WebRoute(host=host, **fields) for host in hosts])  # type: ignore[arg-type]
    await store.commit([PutObject(replace(old, spec=spec) if old else Service(id=name, spec=spec))])


async def reconcile_certificates(store: StateStore) -> list[list[str]]:
    """Apply the pending changes and return the hostnames of each certificate."""
    if changes := [*desired.reconcile_certificates(store.view())]:
        await store.commit(changes)
    assert [*desired.reconcile_certificates(store.view())] == []
    return sorted(cert.spec.names for cert in store.view().all(WebCertificate))


def certificate(name: str = "a.example", **fields: object) -> WebCertificate:
    return WebCertificate(id=name, spec=WebCertificateSpec(name=name, names=[name]), **fields)  # type: ignore[arg-type]


async def test_hostnames_of_one_domain_added_together_share_a_certificate(store: StateStore) -> None:
    await set_routes(store, "shop.example.com", "api.example.com", "example.org", redirect_from=["www.example.org"])
    assert await reconcile_certificates(store) == [
        ["api.example.com", "shop.example.com"],
        ["example.org", "www.example.org"],
    ]
    await set_routes(store, "new.example.com", name="other")
    assert ["new.example.com"] in await reconcile_certificates(store)


async def test_no_certificate_for_local_plain_http_or_custom_certificate_routes(store: StateStore) -> None:
    await set_routes(store, "web.shop.localhost", "shop.internal")
    await set_routes(store, "plain.example.com", name="plain", tls="off")
    await set_routes(store, "own.example.com", name="own", certificate="mine")
    assert await reconcile_certificates(store) == []


async def test_wildcard_covers_direct_subdomains_only(store: StateStore) -> None:
    await set_routes(store, "*.example.com", "shop.example.com", "example.com", "a.b.example.com")
    assert await reconcile_certificates(store) == [["*.example.com", "a.b.example.com", "example.com"]]


async def test_certificate_is_deleted_with_its_last_hostname(store: StateStore) -> None:
    await set_routes(store, "shop.example.com", "api.example.com")
    await reconcile_certificates(store)
    await set_routes(store, "api.example.com")
    ((hostnames),) = await reconcile_certificates(store)
    assert hostnames == ["api.example.com", "shop.example.com"]  # the unused name is dropped on renewal
    (cert,) = store.view().all(WebCertificate)
    assert desired.hostnames_still_needed(cert, desired.hostnames_needing_certificates(store.view())) == [
        "api.example.com"
    ]
    await set_routes(store)
    assert await reconcile_certificates(store) == []


def test_renewal_time_follows_lifetime_or_ca_suggestion() -> None:
    for days, renew_after_days in ((90, 60), (6, 3)):
        issued = desired.record_issuance(
            certificate(), ["a.example"], "chain", b"key", (EPOCH, EPOCH + days * DAY), None
        )
        assert issued.renew_at == EPOCH + renew_after_days * DAY
    advised = desired.record_issuance(
        certificate(), ["a.example"], "chain", b"key", (EPOCH, EPOCH + 90 * DAY), EPOCH + 9 * DAY
    )
    assert advised.renew_at == EPOCH + 9 * DAY


def test_backoff_allows_five_attempts_in_the_first_hour() -> None:
    """Let's Encrypt allows only five failed validations per hostname and hour."""
    cert, attempts = certificate(), [EPOCH]
    for _ in range(12):
        (change,) = desired.record_order_failure(cert, attempts[-1], "no such name", ["a.example"])
        assert isinstance(change, PutObject)
        assert isinstance(change.object, WebCertificate)
        cert = change.object
        attempts.append(cert.retry_at)
    assert sum(at - EPOCH < timedelta(hours=1) for at in attempts) == 5
    assert attempts[-1] - attempts[-2] == desired.MAX_RETRY_DELAY


def test_hostnames_that_fail_validation_are_split_off() -> None:
    both = replace(certificate(), spec=WebCertificateSpec(name="a.example", names=["a.example", "b.example"]))
    good, bad = (
        change.object for change in desired.record_order_failure(both, EPOCH, "b.example: no such name", ["b.example"])
    )
    assert isinstance(good, WebCertificate)
    assert isinstance(bad, WebCertificate)
    assert (good.spec.names, good.retry_at, good.error) == (["a.example"], EPOCH, "")
    assert (bad.spec.names, bad.failures, bad.error) == (["b.example"], 1, "b.example: no such name")
    assert good.id != bad.id


async def test_orders_respect_weekly_rate_limit_per_domain(store: StateStore) -> None:
    now = store.view().now
    issued = [
        certificate(f"{number}.example.com", chain="chain", not_before=now - timedelta(hours=number))
        for number in range(desired.MAX_CERTIFICATES_PER_WEEK)
    ]
    await store.commit(map(PutObject, issued[1:]))
    new = certificate("new.example.com")
    assert desired.next_acme_order_time(store.view(), new) == EPOCH
    await store.commit([PutObject(issued[0])])
    assert desired.next_acme_order_time(store.view(), new) == issued[-1].not_before + desired.WEEK
    assert desired.next_acme_order_time(store.view(), certificate("new.example.org")) == EPOCH


async def test_removing_service_deletes_its_certificates(store: StateStore) -> None:
    await set_routes(store, "shop.example.com")
    await reconcile_certificates(store)
    service = store.view().get(Service, "web")
    assert service is not None
    await store.commit([DeleteObject(service)])
    assert await reconcile_certificates(store) == []


async def test_no_certificate_is_stored_while_a_manager_runs_an_older_release(store: StateStore) -> None:
    await set_routes(store, "shop.example.com")
    old = NodeDescription(hostname="n1", engine=EngineDescription(engine_version="29.7.0"))
    await store.commit([PutObject(Node(id="n1", spec=NodeSpec(role="manager"), description=old))])
    assert await reconcile_certificates(store) == []
