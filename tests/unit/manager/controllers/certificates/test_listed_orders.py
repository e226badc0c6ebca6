"""Runs the probes and orders of listed hostnames in virtual time, against a CA that validates only correct DNS."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from functools import wraps
from typing import Any

import pytest
from msgspec.structs import replace

from common.model import ListedHostname, Service, ServiceSpec, WebCertificate, WebRoute
from common.model.web import HTTP_01, LETS_ENCRYPT
from manager.controllers.certificates import desired, issuing
from manager.controllers.certificates.account import AcmeError
from manager.controllers.certificates.listed_orders import create_listed_issuers
from manager.controllers.certificates.listed_probes import ListedHostnameProber
from manager.controllers.certificates.persistence import update_certificate
from manager.controllers.runner import run_controllers
from manager.findings.listed_hostnames import HostnameState, assess_listed_hostname
from manager.loops.driver import ControlLoopDriver
from manager.loops.listed_hostnames import ListedHostnameLoop
from manager.state.bootstrap import bootstrap_changes
from manager.state.web.certificate_records import new_certificate
from manager.state.web.listed_hostnames import find_served_entry
from manager.store.base import DeleteObject, PutObject, StoreView
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from manager.web_probe import HostnameReachability
from tests.harness.virtual_time import VirtualTimeLoop
from tests.unit.manager.controllers.certificates.desired_state import VAULT

START = datetime(2030, 1, 1, tzinfo=UTC)
ROUTE = WebRoute(host="app.example.com", hostnames_from="http://saas/domains")
ORDER_DURATION = 3.0  # seconds
VALIDATION_TIMEOUT = 30.0  # seconds


class Saas:
    def __init__(self, store: StateStore) -> None:
        self.store = store
        self.wrong: set[str] = set()
        self.is_behind_nat = False
        self.orders: list[str] = []
        self._interrupted: set[str] = set()  # orders that the next leader resumes, as it does the stored ones
        self._controllers: asyncio.Task[None] | None = None

    async def _probe(self, _view: StoreView, name: str) -> HostnameReachability:
        if name not in self.wrong and not self.is_behind_nat:
            return HostnameReachability(reaches_cluster=True)
        await asyncio.sleep(4)
        return HostnameReachability(False, frozenset(["192.0.2.9" if name in self.wrong else "203.0.113.1"]))

    async def order(self, store: StateStore, _vault: object, certificate: WebCertificate) -> None:
        name = certificate.spec.name
        if name in self._interrupted:
            self._interrupted.remove(name)
        else:
            self.orders.append(name)

        try:
            await self._complete_order(store, certificate)
        except asyncio.CancelledError:
            self._interrupted.add(name)
            raise

    async def _complete_order(self, store: StateStore, certificate: WebCertificate) -> None:
        name = certificate.spec.name
        if name in self.wrong:
            await asyncio.sleep(VALIDATION_TIMEOUT)
            raise AcmeError("validation timed out", [name], failed_challenge=HTTP_01)

        await asyncio.sleep(ORDER_DURATION)
        now = store.view().now
        result = (LETS_ENCRYPT, f"chain of {name}", b"", (now, now + timedelta(days=90)), None)
        await update_certificate(
            store, certificate.id, lambda cert: [PutObject(desired.record_issuance(cert, *result))]
        )

    def start_term(self, group: asyncio.TaskGroup) -> None:
        self.end_term()
        store = self.store
        controllers = [ListedHostnameProber(store, self._probe), *create_listed_issuers(store, VAULT, self._probe)]
        self._controllers = group.create_task(run_controllers(store, lambda: controllers))

    def end_term(self) -> None:
        if self._controllers:
            self._controllers.cancel()

    async def add(self, names: Iterable[str], *, is_bulk: bool = False) -> None:
        entries = (ListedHostname(id=name, service_id="saas", hostname=name, is_bulk=is_bulk) for name in names)
        await self.store.commit([*map(PutObject, entries)])

    def assess(self, name: str) -> HostnameState:
        entry = find_served_entry(self.store.view(), name)
        assert entry is not None
        return assess_listed_hostname(self.store.view(), entry)


@asynccontextmanager
async def run_saas(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Saas, asyncio.TaskGroup]]:
    clock = asyncio.get_running_loop().time
    async with (
        open_store(InMemoryConsensusLog(), lambda: START + timedelta(seconds=clock())) as store,
        asyncio.TaskGroup() as group,
    ):
        await store.commit(bootstrap_changes(store.view(), "node0", ["10.0.0.0/8"]))
        await store.commit([PutObject(Service(id="saas", spec=ServiceSpec(name="saas", web=[ROUTE])))])
        saas = Saas(store)
        monkeypatch.setattr(issuing, "obtain_acme_certificate", saas.order)
        loops = group.create_task(ControlLoopDriver(store, [ListedHostnameLoop(VAULT)]).run())
        saas.start_term(group)
        yield saas, group
        saas.end_term()
        loops.cancel()


def in_virtual_time(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    @wraps(test)
    def run(**fixtures: object) -> None:
        with asyncio.Runner(loop_factory=lambda: VirtualTimeLoop(lambda: 0.0)) as runner:
            runner.run(test(**fixtures))

    return run


def certificate_id(saas: Saas, name: str) -> str:
    return saas.store.view().find(WebCertificate, "hostname", name)[0].id


def customers(count: int, kind: str = "customer") -> list[str]:
    return [f"shop.{kind}{number}.com" for number in range(count)]


@in_virtual_time
async def test_wrong_dns_takes_neither_the_slots_nor_the_budget_of_other_names(monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_saas(monkeypatch) as (saas, group):
        saas.wrong = {*customers(80, "typo")}
        await saas.add(saas.wrong)
        await asyncio.sleep(1800)
        assert saas.assess("shop.typo0.com")[:2] == ("failed", "resolves to 192.0.2.9, where port 80 does not respond")
        assert saas.wrong.intersection(saas.orders), "only the CA's view counts"

        await saas.add(customers(190))
        await asyncio.sleep(190 * ORDER_DURATION / 4)
        assert {saas.assess(name).state for name in customers(190)} == {"active"}

        saas.wrong.remove("shop.typo0.com")
        await asyncio.sleep(90)
        assert saas.assess("shop.typo0.com")[:2] == ("active", "")

        failed = next(name for name in saas.orders if name in saas.wrong)
        await update_certificate(
            saas.store, certificate_id(saas, failed), lambda cert: [PutObject(replace(cert, failures=4))]
        )
        saas.wrong.remove(failed)
        saas.start_term(group)
        await asyncio.sleep(90)
        assert saas.assess(failed).state == "active"


@in_virtual_time
@pytest.mark.parametrize("is_behind_nat", [False, True])
async def test_import_stays_within_the_accounts_limit_and_delays_no_new_name(
    monkeypatch: pytest.MonkeyPatch, is_behind_nat: bool
) -> None:
    async with run_saas(monkeypatch) as (saas, group):
        saas.is_behind_nat = is_behind_nat
        await saas.add(customers(300), is_bulk=True)
        await asyncio.sleep(20)
        await saas.add(["first.example"])
        await asyncio.sleep(10)
        assert saas.assess("first.example").state == "active"

        await asyncio.sleep(300)
        saas.start_term(group)
        await saas.add(["second.example"])
        await asyncio.sleep(30)
        assert saas.assess("second.example").state == "active"
        assert 225 <= len(saas.orders) <= 250

        await asyncio.sleep(2 * 3600)
        assert sorted(saas.orders) == sorted([*customers(300), "first.example", "second.example"])


@in_virtual_time
async def test_names_of_one_domain_leave_the_weekly_reserve_to_declared_routes(monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_saas(monkeypatch) as (saas, _):
        names = [f"tenant{number}.example.com" for number in range(60)]
        await saas.add(names)
        await asyncio.sleep(600)
        assert 35 <= len(saas.orders) < 45
        waiting = next(name for name in names if name not in saas.orders)
        assert "example.com has reached the CA's weekly limit" in saas.assess(waiting).reason

        view = saas.store.view()
        assert desired.next_acme_order_time(view, new_certificate(["blog.example.com"])) <= view.now


@in_virtual_time
async def test_declared_route_orders_first(monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_saas(monkeypatch) as (saas, _):
        declared = new_certificate([ROUTE.host])
        await saas.store.commit([PutObject(declared)])
        await saas.add(["shop.example"])
        await asyncio.sleep(60)
        assert not saas.orders

        await update_certificate(saas.store, declared.id, lambda cert: [PutObject(replace(cert, order=b"placed"))])
        await asyncio.sleep(10)
        assert saas.orders == ["shop.example"]


@in_virtual_time
async def test_name_that_returns_within_a_week_costs_no_order_and_is_renewed(monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_saas(monkeypatch) as (saas, _):
        await saas.add(["back.example", "gone.example"])
        await asyncio.sleep(10)
        await saas.store.commit([*map(DeleteObject, saas.store.view().all(ListedHostname))])
        await asyncio.sleep(timedelta(days=6.9).total_seconds())
        await saas.add(["back.example"])
        await asyncio.sleep(timedelta(days=0.2).total_seconds())
        assert [each.spec.name for each in saas.store.view().all(WebCertificate)] == ["back.example"]
        assert (saas.assess("back.example").state, len(saas.orders)) == ("active", 2)

        (certificate,) = saas.store.view().all(WebCertificate)
        await saas.store.commit([PutObject(replace(certificate, renew_at=saas.store.view().now + timedelta(hours=2)))])
        await asyncio.sleep(2 * 3600 + 10)
        assert saas.orders[2:] == ["back.example"]


@in_virtual_time
async def test_staging_copy_does_not_take_the_names_while_production_is_down(monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_saas(monkeypatch) as (saas, _):
        store, name = saas.store, "shop.customer.com"
        await saas.add([name])
        await asyncio.sleep(10)
        staging = Service(id="staging", spec=ServiceSpec(name="staging", web=[replace(ROUTE, host="test.example.com")]))
        await store.commit(
            [PutObject(staging), PutObject(ListedHostname(id="copy", service_id="staging", hostname=name))]
        )
        await asyncio.sleep(timedelta(days=1).total_seconds())

        (production,) = store.view().find(Service, "name", "saas")
        await store.commit([DeleteObject(production)])
        await asyncio.sleep(10)
        assert find_served_entry(store.view(), name) is None

        await store.commit([PutObject(Service(id="saas", spec=production.spec))])
        await saas.add([name])
        await asyncio.sleep(10)
        served = [entry.service_id for entry in store.view().all(ListedHostname) if entry.is_served]
        assert (served, saas.assess(name).state, saas.orders) == (["saas"], "active", [name])
