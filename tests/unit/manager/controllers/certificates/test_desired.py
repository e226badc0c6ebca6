"""Tests which ACME certificates are ordered, and when."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.model import (
    EPOCH,
    Cluster,
    Service,
    ServiceSpec,
    WebCertificate,
    WebCertificateSpec,
    WebConfig,
    WebRoute,
)
from common.model.web import LETS_ENCRYPT
from manager.controllers.certificates import desired
from manager.controllers.certificates.account import AcmeError
from manager.state.bootstrap import bootstrap_changes
from manager.state.web.web_certificates import find_serving_certificate, names_in_use
from manager.store.base import Change, DeleteObject, PutObject
from manager.store.store import StateStore
from tests.unit.manager.controllers.certificates.desired_state import (
    DAY,
    VAULT,
    certificate,
    reconcile_certificates,
    set_routes,
    validity,
)


def shared_certificate(*names: str, **fields: object) -> WebCertificate:
    return replace(certificate(names[0], **fields), spec=WebCertificateSpec(name=names[0], names=[*names]))


def certificates_in(changes: list[Change]) -> list[WebCertificate]:
    return [change.object for change in changes if isinstance(change.object, WebCertificate)]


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


async def test_unissued_certificate_is_deleted_with_its_last_hostname(store: StateStore) -> None:
    await set_routes(store, "shop.example.com", "api.example.com")
    await reconcile_certificates(store)
    await set_routes(store, "api.example.com")
    ((hostnames),) = await reconcile_certificates(store)
    assert hostnames == ["api.example.com", "shop.example.com"]  # the unused name is dropped on renewal
    (cert,) = store.view().all(WebCertificate)
    assert names_in_use(store.view(), cert) == ["api.example.com"]
    await set_routes(store)
    assert await reconcile_certificates(store) == []


def test_renewal_time_follows_lifetime_or_ca_suggestion() -> None:
    for days, renew_after_days in ((90, 60), (6, 3)):
        issued = desired.record_issuance(
            certificate(), LETS_ENCRYPT, "chain", b"key", (EPOCH, EPOCH + days * DAY), None
        )
        assert issued.renew_at == EPOCH + renew_after_days * DAY
    advised = desired.record_issuance(
        certificate(), LETS_ENCRYPT, "chain", b"key", (EPOCH, EPOCH + 90 * DAY), EPOCH + 9 * DAY
    )
    assert advised.renew_at == EPOCH + 9 * DAY


def test_backoff_allows_five_attempts_in_the_first_hour() -> None:
    """Let's Encrypt allows only five failed validations per hostname and hour."""
    cert, attempts = certificate(), [EPOCH]
    for _ in range(12):
        (change,) = desired.record_order_failure(cert, attempts[-1], AcmeError("no such name", ["a.example"]), VAULT)
        assert isinstance(change, PutObject)
        assert isinstance(change.object, WebCertificate)
        cert = change.object
        attempts.append(cert.retry_at)
    assert sum(at - EPOCH < timedelta(hours=1) for at in attempts) == 5
    assert attempts[-1] - attempts[-2] == desired.MAX_RETRY_DELAY


def test_hostname_that_fails_validation_is_split_off_with_its_chain_and_key() -> None:
    both = shared_certificate("a.example", "b.example", chain="chain", sealed_key=VAULT.seal("a.example", b"key"))
    good, bad = certificates_in(desired.record_order_failure(both, EPOCH, AcmeError("no DNS", ["b.example"]), VAULT))
    assert (good.spec.names, good.retry_at, good.error) == (["a.example"], EPOCH, "")
    assert (bad.spec.names, bad.failures, bad.error) == (["b.example"], 1, "no DNS")
    assert good.id != bad.id
    assert {(cert.chain, VAULT.unseal(cert.id, cert.sealed_key)) for cert in (good, bad)} == {("chain", b"key")}


def test_rejected_hostname_is_isolated_even_if_the_ca_does_not_name_it() -> None:
    cert, error = shared_certificate(*(f"{n}.example" for n in range(9))), AcmeError("no", is_hostname_rejected=True)
    while not cert.error:
        parts = certificates_in(desired.record_order_failure(cert, EPOCH, error, VAULT))
        (cert,) = (part for part in parts if "3.example" in part.spec.names)
        assert all(part.retry_at == EPOCH for part in parts if part is not cert)
    assert cert.spec.names == ["3.example"]


def test_ca_outage_does_not_split_a_certificate() -> None:
    both = shared_certificate("a.example", "b.example")
    (cert,) = certificates_in(desired.record_order_failure(both, EPOCH, AcmeError("unreachable"), VAULT))
    assert (cert.spec, cert.failures) == (both.spec, 1)


async def test_unused_certificate_is_kept_until_it_expires_and_no_rollback_needs_it(store: StateStore) -> None:
    previous = ServiceSpec(name="web", web=[WebRoute(host="rollback.example")])
    objects = [
        Service(id="web", spec=ServiceSpec(name="web"), previous_spec=previous),
        certificate("valid.example", **validity(store, 1)),
        certificate("expired.example", **validity(store, -1)),
        certificate("rollback.example", **validity(store, -1)),
    ]
    await store.commit(map(PutObject, objects))
    assert await reconcile_certificates(store) == [["rollback.example"], ["valid.example"]]
    assert not any(names_in_use(store.view(), cert) for cert in store.view().all(WebCertificate))


@pytest.mark.parametrize(("days_left", "has_own"), [(None, True), (10, True), (29, False)])
async def test_failing_wildcard_does_not_hold_up_the_hostnames_it_covers(
    store: StateStore, days_left: int | None, has_own: bool
) -> None:
    await set_routes(store, "*.example.com", "shop.example.com")
    fields = validity(store, days_left) if days_left else {}
    await store.commit([PutObject(certificate("*.example.com", error="no DNS provider", **fields))])
    assert await reconcile_certificates(store) == [["*.example.com"], *[["shop.example.com"]] * has_own]
    serving = find_serving_certificate(store.view(), "shop.example.com")
    assert serving is not None
    assert serving.spec.name == ("*.example.com" if days_left else "shop.example.com")


async def test_wildcard_stays_in_use_for_the_hostnames_it_covers(store: StateStore) -> None:
    wildcard = certificate("*.example.com", **validity(store, 10))
    await store.commit([PutObject(wildcard)])
    await set_routes(store, "shop.example.com")
    assert await reconcile_certificates(store) == [["*.example.com"]]
    assert names_in_use(store.view(), wildcard) == ["*.example.com"]


@pytest.mark.parametrize("directory", ["", LETS_ENCRYPT], ids=["earlier release", "current release"])
async def test_changing_the_ca_makes_certificates_due_and_changing_it_back_does_not(
    store: StateStore, directory: str
) -> None:
    await store.commit(bootstrap_changes(store.view(), "node0", ["10.0.0.0/8"]))
    failed = {"error": "refused", "failures": 9, "retry_at": store.view().now + DAY}
    issued = certificate(directory=directory, **validity(store, 80), **failed)
    await store.commit([PutObject(issued)])
    for config, due in ((WebConfig(directory="https://ca.example/dir"), EPOCH), (WebConfig(), issued.renew_at)):
        (cluster,) = store.view().all(Cluster)
        retries = desired.apply_settings_change(store.view(), cluster.web, config)
        await store.commit([PutObject(replace(cluster, web=config)), *retries])
        (cert,) = store.view().all(WebCertificate)
        assert (desired.next_acme_order_time(store.view(), cert), cert.chain) == (due, "chain")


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


async def test_removing_service_cancels_its_pending_certificates(store: StateStore) -> None:
    await set_routes(store, "shop.example.com")
    await reconcile_certificates(store)
    service = store.view().get(Service, "web")
    assert service is not None
    await store.commit([DeleteObject(service)])
    assert await reconcile_certificates(store) == []
