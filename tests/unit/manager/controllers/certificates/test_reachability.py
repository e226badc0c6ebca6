"""A failing certificate is ordered as soon as its hostname reaches the cluster, within the CA's limits."""

import asyncio
from datetime import timedelta

import pytest
from msgspec.structs import replace

from common.model import WebCertificate
from common.model.web import HTTP_01
from manager.controllers.certificates import desired, reachability
from manager.controllers.certificates.account import AcmeError, AcmeProcessingError
from manager.controllers.certificates.reachability import FailingHostnameProber
from manager.store.base import PutObject, StoreView
from manager.store.store import StateStore
from manager.web_probe import HostnameReachability
from tests.unit.manager.controllers.certificates.desired_state import DAY, VAULT, certificate, set_routes

HOST = "a.example"
MINUTE = timedelta(minutes=1)
VALIDATION_ERROR = AcmeError("wrong address", [HOST], failed_challenge=HTTP_01)


class Probe:
    def __init__(self, *, reaches: bool) -> None:
        self.reaches = reaches
        self.silent_addresses: set[str] = set()

    async def __call__(self, view: StoreView, host: str) -> HostnameReachability:
        return HostnameReachability(self.reaches, frozenset(self.silent_addresses))


def stored(store: StateStore) -> WebCertificate:
    (only,) = store.view().all(WebCertificate)
    return only


async def fail(store: StateStore, error: AcmeError = VALIDATION_ERROR) -> None:
    await store.commit(desired.record_order_failure(stored(store), store.view().now, error, VAULT))


@pytest.fixture(autouse=True)
async def long_failing_certificate(store: StateStore) -> None:
    await set_routes(store, HOST)
    await store.commit([PutObject(certificate(HOST, failures=20))])


async def test_prober_has_no_work_while_no_certificate_fails(store: StateStore) -> None:
    prober = FailingHostnameProber(store, Probe(reaches=True))
    assert [*prober.start(store.view())] == []
    assert await prober.sync(HOST) is None

    events = store.watch()
    await fail(store)
    assert [key for change in (await anext(events)).changes for key in prober.keys(change)] == [HOST]
    assert [*prober.start(store.view())] == [HOST]


async def test_order_is_due_once_the_hostname_reaches_the_cluster(store: StateStore) -> None:
    probe = Probe(reaches=False)
    prober = FailingHostnameProber(store, probe)
    await fail(store)
    assert await prober.sync(HOST) == 60
    assert stored(store).retry_at > store.view().now + DAY / 3

    probe.reaches = True
    await prober.sync(HOST)
    assert desired.next_acme_order_time(store.view(), stored(store)) <= store.view().now

    await fail(store)  # the CA still has the old address
    assert stored(store).retry_at <= store.view().now + 4 * MINUTE


async def test_hostname_that_fails_although_it_reaches_the_cluster_is_retried_early_once(
    store: StateStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reachability, "PROBE_INTERVAL", 0)
    prober = FailingHostnameProber(store, Probe(reaches=True))
    for is_due in (True, False):
        await fail(store)
        await prober.sync(HOST)
        assert (stored(store).retry_at <= store.view().now) == is_due


@pytest.mark.parametrize("before", [set(), {"192.0.2.1"}])
async def test_order_is_due_once_if_the_hostname_moves_to_an_address_behind_nat(
    store: StateStore, monkeypatch: pytest.MonkeyPatch, before: set[str]
) -> None:
    monkeypatch.setattr(reachability, "PROBE_INTERVAL", 0)
    probe = Probe(reaches=False)
    prober = FailingHostnameProber(store, probe)
    after = {"192.0.2.2"}
    lookup_failed: set[str] = set()
    for addresses, is_due in ((before, False), (after, True), (after, False), (lookup_failed, False), (after, False)):
        await fail(store, AcmeError("no response"))
        probe.silent_addresses = addresses
        await prober.sync(HOST)
        assert (stored(store).retry_at <= store.view().now) == is_due


async def test_flapping_hostname_is_retried_with_backoff(store: StateStore, monkeypatch: pytest.MonkeyPatch) -> None:
    probe = Probe(reaches=False)
    prober = FailingHostnameProber(store, probe)
    await fail(store)
    loop = asyncio.get_running_loop()
    clock = [loop.time()]
    monkeypatch.setattr(loop, "time", lambda: clock[0])

    end = clock[0] + DAY.total_seconds()
    versions = set()
    while clock[0] < end:
        probe.reaches = not probe.reaches
        clock[0] += await prober.sync(HOST) or 0
        versions.add(stored(store).version)
    assert 5 < len(versions) < 15


async def test_early_retry_respects_the_limit_on_failed_validations(store: StateStore) -> None:
    start = store.view().now
    for _ in range(4):
        await fail(store)
    now = store.view().now
    assert desired.advance_retry(stored(store), now, was_fixed=True).retry_at == now

    await fail(store)
    assert desired.advance_retry(stored(store), now, was_fixed=True).retry_at >= start + 12 * MINUTE


async def test_early_retry_respects_the_time_that_the_ca_names(store: StateStore) -> None:
    now = store.view().now
    await fail(store, AcmeError("too many certificates", retry_after=now + DAY))
    assert desired.advance_retry(stored(store), now, was_fixed=True).retry_at == now + DAY


async def test_order_that_the_ca_is_processing_is_kept_after_any_number_of_failures(store: StateStore) -> None:
    await store.commit([PutObject(replace(stored(store), order=b"sealed"))])
    await fail(store, AcmeProcessingError("not issued yet"))
    assert stored(store).order == b"sealed"

    await fail(store, AcmeError("the order expired"))
    assert not stored(store).order
