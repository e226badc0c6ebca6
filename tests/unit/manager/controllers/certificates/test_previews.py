"""Tests the certificates of previews: the group's wildcard, the weekly budget, and their separation from production's."""

import asyncio
from datetime import timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import (
    EPOCH,
    Cluster,
    PreviewGroup,
    PreviewGroupSpec,
    Service,
    ServiceSpec,
    WebCertificate,
    WebConfig,
    WebRoute,
)
from manager.controllers.certificates import desired, issuing
from manager.controllers.certificates.controller import CertificateIssuer, PreviewCertificateIssuer
from manager.findings.route_problems import find_acme_problems
from manager.state.web.certificate_budget import MAX_PREVIEW_ORDERS, WEEK, find_budget_wait
from manager.store.base import DeleteObject, PutObject
from manager.store.store import StateStore
from manager.web_dns import HostnameChecker
from tests.unit.manager.controllers.certificates.desired_state import (
    VAULT,
    certificate,
    reconcile_certificates,
    set_routes,
    validity,
)

DNS_CLUSTER = Cluster(id="cluster", web=WebConfig(dns="hook"))


def group(name: str = "pr", **fields: Any) -> PreviewGroup:
    return PreviewGroup(id=name, spec=PreviewGroupSpec(name=name, domain=f"{name}.example.com", **fields))


def preview(number: int, group: str = "pr", prefix: str = "") -> Service:
    stack = f"{group}-{number}"
    routes = [WebRoute(host=f"{prefix}{number}.{group}.example.com")]
    return Service(id=stack, spec=ServiceSpec(name=f"{stack}_web", labels={STACK_LABEL: stack}, web=routes))


async def put(store: StateStore, *objects: Any) -> list[list[str]]:
    await store.commit([*map(PutObject, objects)])
    return await reconcile_certificates(store)


async def delete_all(store: StateStore, kind: type[Any]) -> list[list[str]]:
    await store.commit([*map(DeleteObject, store.view().all(kind))])
    return await reconcile_certificates(store)


async def place_orders(store: StateStore, kind: type[CertificateIssuer] = PreviewCertificateIssuer) -> list[str]:
    """Sync all certificates concurrently, as a new leader does, and return those that it orders. No order completes."""
    names = []

    async def record_order(_store: object, _vault: object, ordered: WebCertificate) -> None:
        names.append(ordered.spec.name)

    issuer = kind(store, VAULT, HostnameChecker().probe_reachability)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(issuing, "obtain_acme_certificate", record_order)
        await asyncio.gather(*map(issuer.sync, issuer.start(store.view())))
    return sorted(names)


async def test_group_holds_one_wildcard_that_needs_no_budget(store: StateStore) -> None:
    previews = preview(1), preview(2, prefix="api-"), preview(3, prefix="api.")
    names = await put(store, DNS_CLUSTER, group(max_certificates=0), *previews)
    assert names == [["*.pr.example.com"], ["api.3.pr.example.com"]]
    assert await place_orders(store) == ["*.pr.example.com"]

    assert await delete_all(store, Service) == [["*.pr.example.com"]]
    assert await place_orders(store) == ["*.pr.example.com"]
    await delete_all(store, PreviewGroup)
    assert await place_orders(store) == []


async def test_production_shares_neither_orders_nor_an_issuer_with_previews(store: StateStore) -> None:
    await set_routes(store, "shop.example.com")
    await put(store, group(), preview(1), preview(2))
    assert await place_orders(store, CertificateIssuer) == ["shop.example.com"]
    assert await place_orders(store) == ["1.pr.example.com", "2.pr.example.com"]


@pytest.mark.parametrize("host", ["docs.pr.example.com", "*.pr.example.com"])
async def test_production_does_not_wait_for_the_wildcard_of_a_group(store: StateStore, host: str) -> None:
    await put(store, DNS_CLUSTER, group())
    await set_routes(store, host)
    await reconcile_certificates(store)
    assert await place_orders(store, CertificateIssuer) == [host]


async def test_budget_survives_removals_and_leader_changes_for_a_week(store: StateStore) -> None:
    await put(store, group(max_certificates=2), *map(preview, range(4)))
    ordered = await place_orders(store)
    assert len(ordered) == 2
    assert await place_orders(store) == ordered, "a retry reuses its share"

    await delete_all(store, Service)
    await delete_all(store, PreviewGroup)
    await put(store, group(max_certificates=2), preview(9))
    assert await place_orders(store) == []
    (problem,) = find_acme_problems(store.view(), preview(9).spec.web[0])
    assert "waiting for a certificate: preview group pr has reached its limit of 2 per week" in problem.text

    counted = [each for each in store.view().all(WebCertificate) if each.ordered_at != EPOCH]
    aged = (replace(each, ordered_at=each.ordered_at - WEEK - timedelta(seconds=1)) for each in counted)
    assert await put(store, *aged) == [["9.pr.example.com"]]
    assert await place_orders(store) == ["9.pr.example.com"]


async def test_all_groups_together_leave_production_its_share(store: StateStore) -> None:
    await set_routes(store, "shop.example.com")
    await put(store, *map(group, "abc"), *(preview(number, name) for number in range(16) for name in "abc"))
    assert len(await place_orders(store)) == MAX_PREVIEW_ORDERS
    assert desired.next_acme_order_time(store.view(), certificate("shop.example.com")) == EPOCH


async def test_previews_leave_the_last_certificates_of_a_busy_week(store: StateStore) -> None:
    issued = (certificate(f"{n}.example.com", **validity(store, 89) | {"chain": str(n)}) for n in range(35))
    await put(store, group(), *issued)
    wait = find_budget_wait(store.view(), certificate("1.pr.example.com", preview_group="pr"))
    assert wait is not None
    assert "reserved for production" in wait.reason


@pytest.mark.parametrize(
    ("production", "limit", "orders"),
    [
        ("shop.example.com", None, 20),
        ("shop.example.com", 25, 25),
        ("shop.example.com", 100, 35),
        ("shop.example.org", None, 45),
        ("shop.example.org", 20, 20),
    ],
)
async def test_default_limit_applies_only_on_the_domain_of_production(
    store: StateStore, production: str, limit: int | None, orders: int
) -> None:
    await set_routes(store, production)
    limited = replace(group(max_certificates=limit), is_max_certificates_set=True) if limit else group()
    await put(store, limited, *map(preview, range(47)))
    assert len(await place_orders(store)) == orders
