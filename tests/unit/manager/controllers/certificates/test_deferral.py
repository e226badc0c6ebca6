"""A development node places no first HTTP-01 order for a hostname that does not reach it."""

import pytest
from msgspec.structs import replace

from common.model import Cluster, Node, NodeDescription, WebCertificate
from manager.controllers.certificates import issuing
from manager.controllers.certificates.account import AcmeError
from manager.controllers.certificates.controller import CertificateIssuer
from manager.controllers.certificates.deferral import MAX_PROBE_INTERVAL
from manager.state.bootstrap import bootstrap_changes
from manager.store.base import PutObject, StoreView
from manager.store.store import StateStore
from manager.web_probe import HostnameReachability
from tests.unit.manager.controllers.certificates.desired_state import (
    VAULT,
    reconcile_certificates,
    set_routes,
    validity,
)

HOST = "shop.example.com"
REACHES = HostnameReachability(reaches_cluster=True)


class Laptop:
    """Runs the issuer against a CA that records each order and fails it."""

    def __init__(self, store: StateStore) -> None:
        self.store = store
        self.reachability: dict[str, HostnameReachability] = {}
        self.orders: list[list[str]] = []
        self.issuer = CertificateIssuer(store, VAULT, self._probe)

    async def _probe(self, _view: StoreView, host: str) -> HostnameReachability:
        return self.reachability.get(host, HostnameReachability(reaches_cluster=False))

    async def place_order(self, _store: StateStore, _vault: object, certificate: WebCertificate) -> None:
        self.orders.append(certificate.spec.names)
        raise AcmeError("validation failed")

    @property
    def certificate(self) -> WebCertificate:
        (only,) = self.store.view().all(WebCertificate)
        return only

    async def sync(self) -> None:
        for _ in range(3):
            for certificate in [*self.store.view().all(WebCertificate)]:
                await self.issuer.sync(certificate.id)

    async def update_certificate(self, **fields: object) -> None:
        await self.store.commit([PutObject(replace(self.certificate, **fields))])

    async def update_settings(self, **fields: object) -> None:
        (cluster,) = self.store.view().all(Cluster)
        await self.store.commit([PutObject(replace(cluster, web=replace(cluster.web, **fields)))])

    async def set_development(self, is_development: bool) -> None:
        (node,) = self.store.view().all(Node)
        await self.store.commit([PutObject(replace(node, description=NodeDescription(is_development=is_development)))])


@pytest.fixture
async def laptop(store: StateStore, monkeypatch: pytest.MonkeyPatch) -> Laptop:
    if not store.view().count(Node):
        await store.commit(bootstrap_changes(store.view(), "node0", ["10.0.0.0/8"]))
    laptop = Laptop(store)
    monkeypatch.setattr(issuing, "obtain_acme_certificate", laptop.place_order)
    await laptop.set_development(True)
    await set_routes(store, HOST)
    await reconcile_certificates(store)
    return laptop


async def test_first_order_waits_until_the_hostname_reaches_the_node(laptop: Laptop) -> None:
    await laptop.sync()
    assert laptop.certificate.is_deferred
    assert not laptop.orders

    laptop.reachability[HOST] = REACHES
    await laptop.sync()
    assert not laptop.certificate.is_deferred
    assert laptop.orders == [[HOST]]


async def test_deferred_order_writes_nothing_and_probes_rarely(laptop: Laptop) -> None:
    await laptop.sync()
    deferred = laptop.certificate

    delays = [await laptop.issuer.sync(deferred.id) for _ in range(12)]
    assert laptop.certificate is deferred
    assert delays[-1] == MAX_PROBE_INTERVAL


async def test_hostname_that_reaches_the_node_is_ordered_without_the_others(laptop: Laptop) -> None:
    await laptop.update_certificate(spec=replace(laptop.certificate.spec, names=[HOST, "tunnel.example.com"]))
    await set_routes(laptop.store, HOST, "tunnel.example.com")
    laptop.reachability["tunnel.example.com"] = REACHES

    await laptop.sync()
    assert laptop.orders == [["tunnel.example.com"]]


async def test_entry_in_the_hosts_file_counts_only_for_a_private_ca(laptop: Laptop) -> None:
    laptop.reachability[HOST] = HostnameReachability(reaches_cluster=True, is_loopback=True)
    await laptop.sync()
    assert not laptop.orders

    await laptop.update_settings(directory="https://ca.internal/directory")
    await laptop.sync()
    assert laptop.orders


async def test_renewal_is_ordered(laptop: Laptop) -> None:
    await laptop.update_certificate(**validity(laptop.store, 10))
    await laptop.sync()
    assert laptop.orders


async def test_order_with_a_dns_provider_is_placed(laptop: Laptop) -> None:
    await laptop.sync()
    await laptop.update_settings(dns="/usr/local/bin/dns-hook")
    await laptop.sync()
    assert laptop.orders


async def test_request_places_one_order_and_shows_its_failure(laptop: Laptop) -> None:
    await laptop.sync()
    await laptop.update_certificate(is_requested=True)
    await laptop.sync()
    assert laptop.certificate.error == "validation failed"

    await laptop.update_certificate(retry_at=laptop.store.view().now)
    await laptop.sync()
    assert len(laptop.orders) == 1
    assert (laptop.certificate.is_deferred, laptop.certificate.error) == (True, "")


async def test_node_that_becomes_a_server_orders(laptop: Laptop) -> None:
    await laptop.sync()
    await laptop.set_development(False)
    await laptop.sync()
    assert laptop.orders
    assert not laptop.certificate.is_deferred
