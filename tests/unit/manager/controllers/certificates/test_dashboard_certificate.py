"""The dashboard's certificate shares nothing with those of routes, and never reaches a node."""

from msgspec.structs import replace

from common.model import Cluster, WebCertificate
from common.model.dashboard_domain import DashboardDomain
from common.model.web import ChallengeRecord
from manager.controllers.certificates.desired import separate_dashboard_key
from manager.dispatcher.proxy_config import load_proxy_certificate
from manager.state.web.dashboard_domain import find_dashboard_certificate
from manager.state.web.web_certificates import find_serving_certificate, names_in_use
from manager.store.base import PutObject
from manager.store.store import StateStore
from tests.unit.manager.controllers.certificates.desired_state import (
    VAULT,
    certificate,
    reconcile_certificates,
    set_routes,
    validity,
)

HOST = "shoal.a.example"


async def set_domain(store: StateStore, id: str) -> None:
    cluster = next(iter(store.view().all(Cluster)), Cluster(id="cluster"))
    domain = DashboardDomain(hostname=HOST, id=id) if id else None
    await store.commit([PutObject(replace(cluster, dashboard_domain=domain))])


async def issue(store: StateStore, **fields: object) -> WebCertificate:
    await set_domain(store, "first")
    await reconcile_certificates(store)
    ordered = find_dashboard_certificate(store.view())
    assert ordered
    issued = replace(ordered, sealed_key=VAULT.seal(ordered.id, b"key"), **validity(store, 80), **fields)
    issued = separate_dashboard_key(issued, VAULT)
    await store.commit([PutObject(issued)])
    return issued


async def test_is_not_batched_with_routes(store: StateStore) -> None:
    await set_routes(store, "www.a.example")
    await set_domain(store, "first")
    assert await reconcile_certificates(store) == [[HOST], ["www.a.example"]]


async def test_reuses_no_certificate_that_nodes_have_seen(store: StateStore) -> None:
    await store.commit([PutObject(certificate(name, **validity(store, 80))) for name in (HOST, "*.a.example")])
    await set_domain(store, "first")
    assert await reconcile_certificates(store) == [["*.a.example"], [HOST], [HOST]]
    own = find_dashboard_certificate(store.view())
    assert own
    assert (own.chain, names_in_use(store.view(), own)) == ("", [HOST])


async def test_is_kept_but_not_sent_to_nodes(store: StateStore) -> None:
    issued = await issue(store)
    assert await reconcile_certificates(store) == [[HOST]]
    assert load_proxy_certificate(store.view(), issued.id, VAULT.unseal_secret, VAULT.unseal) is None


async def test_manager_that_does_not_know_the_mark_sends_no_key(store: StateStore) -> None:
    issued = await issue(store)
    assert VAULT.unseal(issued.id, issued.sealed_dashboard_key) == b"key"

    stored = store.view().get(WebCertificate, issued.id)
    assert stored
    await store.commit([PutObject(replace(stored, dashboard_domain_id="", sealed_dashboard_key=b""))])
    assert load_proxy_certificate(store.view(), issued.id, VAULT.unseal_secret, VAULT.unseal) is None


async def test_new_domain_id_replaces_it(store: StateStore) -> None:
    issued = await issue(store)
    await set_domain(store, "second")
    assert await reconcile_certificates(store) == [[HOST]]
    assert store.view().get(WebCertificate, issued.id) is None


async def test_later_route_gets_its_own_while_dns_records_delay_the_deletion(store: StateStore) -> None:
    issued = await issue(store, dns_records=[ChallengeRecord(hostname=HOST, name="_acme", value="v", provider="p")])
    await set_domain(store, "")
    await set_routes(store, HOST)
    assert await reconcile_certificates(store) == [[HOST], [HOST]]
    serving = find_serving_certificate(store.view(), HOST)
    assert serving
    assert serving.id != issued.id

    retired = store.view().get(WebCertificate, issued.id)
    assert retired
    assert names_in_use(store.view(), retired) == []
    await store.commit([PutObject(replace(retired, dns_records=[]))])
    assert await reconcile_certificates(store) == [[HOST]]
