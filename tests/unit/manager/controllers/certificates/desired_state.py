"""Stores routes and certificates, and reconciles the desired certificates."""

from datetime import timedelta

from msgspec.structs import replace

from common.model import Service, ServiceSpec, WebCertificate, WebCertificateSpec, WebRoute
from manager.controllers.certificates import desired
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.store.store import StateStore

DAY = timedelta(days=1)
VAULT = Vault(bytes(32))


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


def validity(store: StateStore, days_left: int) -> dict[str, object]:
    """Return the fields of an issued 90-day certificate."""
    end = store.view().now + days_left * DAY
    return {"chain": "chain", "not_before": end - 90 * DAY, "not_after": end, "renew_at": end - 30 * DAY}
