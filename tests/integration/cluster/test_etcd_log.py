"""Tests the etcd log with several replicas against a real etcd member. The conformance suite covers only a single replica."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest

from common.errors import InvalidArgument, ShoalError, Unavailable
from common.net import tls_trust
from common.settings import DaemonSettings
from manager.store.etcd import client as client_module
from manager.store.etcd import proposer
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.factory import create_etcd_log as from_settings
from manager.store.etcd.keys import EtcdKeyLayout
from manager.store.etcd.log import EtcdLog, EtcdLogOptions
from manager.store.etcd.wire import Op, RangeResponse, delete_op, prefix_end, put_op
from tests.harness.certificates import CertificateAuthority
from tests.harness.etcd import EtcdCluster, etcd
from tests.harness.logs import Recorder, etcd_log
from tests.harness.wait import eventually, until

LONG_LEASE_TTL = 60  # seconds; long enough that a leader on a busy machine keeps its lease and takes snapshots
LARGE_ENTRY_TIMEOUT = 120  # seconds; on a busy machine, entries of several MiB take longer than the default allows


@pytest.fixture(scope="module")
def server() -> Iterator[EtcdCluster]:
    with etcd() as running:
        yield running


@pytest.fixture
def prefix(tmp_path: Path) -> str:
    return str(tmp_path)


@pytest.fixture
async def client(server: EtcdCluster) -> AsyncIterator[EtcdClient]:
    async with EtcdClient(server.urls) as etcd_client:
        yield etcd_client


@asynccontextmanager
async def open_replicas(
    server: EtcdCluster, prefix: str, *names: str, **options: float
) -> AsyncIterator[list[tuple[EtcdLog, Recorder]]]:
    async with AsyncExitStack() as stack:
        replicas = []
        for name in names:
            log, machine = etcd_log(server.urls, prefix, name, **options), Recorder()
            await stack.enter_async_context(log.run(machine))
            replicas.append((log, machine))
        yield replicas


async def stored_keys(client: EtcdClient, keys: EtcdKeyLayout) -> list[bytes]:
    response = await client.range(keys.all, prefix_end(keys.all))
    return [kv.key for kv in response.kvs]


async def test_replicas_apply_the_same_entries_at_the_same_indexes(server: EtcdCluster, prefix: str) -> None:
    async with open_replicas(server, prefix, "a", "b", "c") as replicas:
        proposals = [log.propose(b"%d.%d" % (n, at)) for n in range(100) for at, (log, _) in enumerate(replicas)]
        indices = await asyncio.gather(*proposals)
        await asyncio.gather(*(log.barrier() for log, _ in replicas))
        first, second, third = (machine.applied for _, machine in replicas)
    assert first == second == third
    assert sorted(indices) == [index for index, _ in first] == list(range(1, 301))


async def test_a_barrier_sees_what_another_replica_committed(server: EtcdCluster, prefix: str) -> None:
    async with open_replicas(server, prefix, "a", "b") as ((first, _), (other, machine)):
        for n in range(50):
            await first.propose(b"%d" % n)
            await other.barrier()
            assert machine.data[-1] == b"%d" % n


async def test_single_leader_hands_over_immediately_on_resign(server: EtcdCluster, prefix: str) -> None:
    async with open_replicas(server, prefix, "b") as [(second, _)], open_replicas(server, prefix, "a") as [(late, _)]:
        assert second.is_leader()
        assert not late.is_leader()
        with pytest.raises(Unavailable, match="no longer the leader"):
            await late.propose(b"x", leading=True)
        assert await late.propose(b"from a follower") == 1
        assert await second.propose(b"from the leader", leading=True) == 2
    async with open_replicas(server, prefix, "a", "b") as ((first, _), (second, machine)):
        assert first.is_leader()
        async with asyncio.timeout(30):
            await first._require_components().election.resign()
            await second.wait_for_leadership(True)
            await second.propose(b"now me", leading=True)
        assert machine.data[-1] == b"now me"


async def test_follower_takes_over_when_leader_port_is_closed(server: EtcdCluster, prefix: str) -> None:
    """The takeover does not wait for the lease, which this test keeps alive indefinitely."""
    reached = asyncio.Event()

    async def accept_connection(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        reached.set()
        writer.close()

    port = await asyncio.start_server(accept_connection, "127.0.0.1", 0)
    address = f"127.0.0.1:{port.sockets[0].getsockname()[1]}"
    options = EtcdLogOptions(ttl=60)
    first, second = (EtcdLog(server.urls, prefix, name, address=address, options=options) for name in ("one", "two"))
    async with first.run(Recorder()), second.run(machine := Recorder()):
        async with port:
            assert first.is_leader()
            await reached.wait()
        async with asyncio.timeout(30):
            await second.wait_for_leadership(True)
            await first.wait_for_leadership(False)
        with pytest.raises(Unavailable, match="no longer the leader"):
            await first.propose(b"from the dead", leading=True)
        await second.propose(b"now me", leading=True)
        assert machine.data == [b"now me"]


async def test_restarted_member_does_not_wait_for_its_old_lease(
    server: EtcdCluster, prefix: str, client: EtcdClient
) -> None:
    lease = await client.grant_lease(600)
    old_key = EtcdKeyLayout(prefix).election + b"%016x" % lease.id
    await client.txn([], [put_op(old_key, b"a", lease.id)])
    async with open_replicas(server, prefix, "a") as [(log, _)]:
        assert log.is_leader()
        assert old_key not in await stored_keys(client, EtcdKeyLayout(prefix))


async def test_leader_writes_are_rejected_after_its_election_key_is_deleted(
    server: EtcdCluster, prefix: str, client: EtcdClient
) -> None:
    keys = EtcdKeyLayout(prefix)
    async with open_replicas(server, prefix, "a") as [(log, machine)]:
        await log.propose(b"before", leading=True)
        await client.txn([], [delete_op(keys.election, prefix_end(keys.election))])
        with pytest.raises(Unavailable, match="no longer the leader"):
            await log.confirm_leadership()
        with pytest.raises(Unavailable, match="no longer the leader"):
            await log.propose(b"after", leading=True)
        async with asyncio.timeout(10):
            await log.wait_for_leadership(False)
            await log.wait_for_leadership(True)  # it ran for election again
        await log.propose(b"again", leading=True)
        assert machine.data == [b"before", b"again"]


async def test_stalled_leader_is_reelected_after_its_lease_expires(server: EtcdCluster, prefix: str) -> None:
    async with open_replicas(server, prefix, "a") as [(log, _)]:
        while log.is_leader():
            time.sleep(0.05)  # noqa: ASYNC251 - blocks the event loop on purpose
        async with asyncio.timeout(30):
            await log.wait_for_leadership(True)
        assert log.is_leader()


async def test_managers_register_themselves_and_only_the_leader_removes_them(server: EtcdCluster, prefix: str) -> None:
    async with open_replicas(server, prefix, "a") as [(log, _)]:
        async with open_replicas(server, prefix, "b", "c") as ((other, _), (third, _)):
            await eventually(lambda: [m.id for m in log.members() if m.reachable] == ["a", "b", "c"])
            assert [m.id for m in log.members() if m.leader] == ["a"]
            with pytest.raises(Unavailable, match="is not the leader"):
                await other.remove("c")
            await log.remove("c")
            await eventually(lambda: [m.id for m in log.members()] == ["a", "b"])
            await third.barrier()  # it can keep reading until it is stopped
            with pytest.raises(Unavailable, match="no longer the leader"):
                await log.remove("a")
            async with asyncio.timeout(30):
                await other.wait_for_leadership(True)
            await other.remove("a")
            assert not third.is_leader()
            await other.add("a", "10.0.0.1:2377")
            await eventually(
                lambda: [m.address for m in other.members() if m.id == "a" and m.reachable] == ["10.0.0.1:2377"]
            )
        async with asyncio.timeout(30):
            await log.wait_for_leadership(True)
        await eventually(lambda: [m.reachable for m in log.members() if m.id == "b"] == [False])


async def test_an_entry_larger_than_a_request_is_split(server: EtcdCluster, prefix: str) -> None:
    large = bytes(range(256)) * (5 << 12) + b"end"  # 5 MiB
    async with open_replicas(server, prefix, "a", "b", request_timeout=LARGE_ENTRY_TIMEOUT) as (
        (first, first_machine),
        (other, other_machine),
    ):
        assert await first.propose(b"small") == 1
        assert await first.propose(large) == 2
        await other.barrier()
        assert first_machine.data == other_machine.data == [b"small", large]
    async with open_replicas(server, prefix, "c", request_timeout=LARGE_ENTRY_TIMEOUT) as [(_, restored)]:
        assert restored.data == [b"small", large]


async def test_orphaned_entry_parts_are_ignored_and_deleted(
    server: EtcdCluster, prefix: str, client: EtcdClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = EtcdKeyLayout(prefix)
    options = {"ttl": LONG_LEASE_TTL, "request_timeout": LARGE_ENTRY_TIMEOUT, "snapshot_every": 5}
    async with open_replicas(server, prefix, "a", **options) as [(log, machine)]:
        await log.propose(b"x")

        class Crash(Exception): ...

        async def crash(compare: list[Op], success: list[Op], failure: object = ()) -> None:
            raise Unavailable("crash")

        log_proposer = log._require_components().proposer
        real = log_proposer._client
        async with EtcdClient(server.urls) as crashing_client:
            txn, sent = crashing_client.txn, 0

            async def crash_after_two(compare: list[Op], success: list[Op], failure: list[Op] = []) -> object:  # noqa: B006
                nonlocal sent
                sent += 1
                return await (txn if sent <= 2 else crash)(compare, success, failure)  # type: ignore[operator]

            monkeypatch.setattr(crashing_client, "txn", crash_after_two)
            log_proposer._client = crashing_client
            with pytest.raises(Unavailable, match="crash"):
                await log.propose(b"y" * (3 << 20))
            log_proposer._client = real
        orphans = await client.range(keys.parts, prefix_end(keys.parts))
        assert len(orphans.kvs) == 2
        assert machine.data == [b"x"]
        for n in range(30):
            await log.propose(b"%d" % n)
        await eventually(lambda: log._require_components().compactor.snapshots_taken >= 2)
        assert not (await client.range(keys.parts, prefix_end(keys.parts))).kvs
        assert len(machine.data) == 31


async def test_snapshots_delete_the_entries_they_cover(server: EtcdCluster, prefix: str, client: EtcdClient) -> None:
    keys = EtcdKeyLayout(prefix)
    async with open_replicas(server, prefix, "a", ttl=LONG_LEASE_TTL, snapshot_every=10) as [(log, machine)]:
        for n in range(200):
            await log.propose(b"%d" % n)
        await eventually(lambda: log._require_components().compactor.snapshots_taken >= 5)
        frames = await client.range(keys.entries, prefix_end(keys.entries))
        assert len(frames.kvs) < 100
        ids = {kv.key.split(b"/")[-2] for kv in (await client.range(keys.snapshots, prefix_end(keys.snapshots))).kvs}
        assert len(ids) <= 2
    async with open_replicas(server, prefix, "b") as [(_, restored)]:
        assert restored.applied == machine.applied
        assert restored.restored


async def test_a_large_state_is_read_in_pages(
    server: EtcdCluster, prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Some etcd releases limit gateway responses to 4 MiB, which this test simulates."""
    large = b"x" * (3 << 20)
    options = {"ttl": LONG_LEASE_TTL, "request_timeout": LARGE_ENTRY_TIMEOUT, "snapshot_every": 6}
    async with open_replicas(server, prefix, "a", **options) as [(log, machine)]:
        for n in range(6):  # 18 MiB: more than one page
            await log.propose(b"%d" % n + large)
        await eventually(lambda: log._require_components().compactor.snapshots_taken > 0)
        await log.propose(b"last" + large)
    real, refused = EtcdClient._attempt, 0

    async def limit_response_size(self: EtcdClient, url: str, data: bytes, kind: type) -> object:
        nonlocal refused
        response = await real(self, url, data, kind)
        if isinstance(response, RangeResponse) and sum(len(kv.value) for kv in response.kvs) > 4 << 20:
            refused += 1
            raise client_module._parse_error(
                b'{"code": 8, "error": "grpc: received message larger than max (5 vs. 4)"}'
            )
        return response

    monkeypatch.setattr(EtcdClient, "_attempt", limit_response_size)
    async with open_replicas(server, prefix, "b", request_timeout=LARGE_ENTRY_TIMEOUT) as [(_, restored)]:
        assert restored.applied == machine.applied
        assert restored.restored
    assert refused


async def test_resent_transaction_is_applied_once(
    server: EtcdCluster, prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Simulate a connection that breaks after etcd accepted the request, which is resent immediately and again much later."""
    async with open_replicas(server, prefix, "a", "b", ttl=LONG_LEASE_TTL, snapshot_every=7) as (
        (log, machine),
        (other, _),
    ):
        etcd_client = log._require_components().proposer._client
        real, requests = etcd_client._attempt, []

        async def send_twice(url: str, data: bytes, kind: type) -> object:
            if url.endswith("/txn"):
                requests.append((url, data, kind))
                await real(url, data, kind)
            return await real(url, data, kind)

        monkeypatch.setattr(etcd_client, "_attempt", send_twice)
        for n in range(40):
            assert await log.propose(b"%d" % n) == n + 1
        for request in requests:
            await real(*request)
        await other.barrier()
        await log.barrier()
        assert machine.data == [b"%d" % n for n in range(40)]


async def test_clusters_with_different_prefixes_are_isolated(server: EtcdCluster, prefix: str) -> None:
    prefixes = [prefix, prefix + "/log", prefix + "2", prefix + "/log/entry"]
    async with AsyncExitStack() as stack:
        replicas = []
        for cluster_prefix in prefixes:
            replicas += await stack.enter_async_context(
                open_replicas(server, cluster_prefix, "a", ttl=LONG_LEASE_TTL, snapshot_every=5)
            )
        for n in range(40):
            await asyncio.gather(
                *(log.propose(f"{p} {n}".encode()) for (log, _), p in zip(replicas, prefixes, strict=True))
            )
        for (log, machine), cluster_prefix in zip(replicas, prefixes, strict=True):
            assert log.is_leader()
            assert machine.data == [f"{cluster_prefix} {n}".encode() for n in range(40)]


async def test_compacted_watch_resumes_without_a_gap(
    server: EtcdCluster, prefix: str, client: EtcdClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Pause a replica while another writes and etcd compacts, once with the missed entries retained and once with only a snapshot."""
    async with open_replicas(server, prefix, "a", "b", ttl=LONG_LEASE_TTL, snapshot_every=20) as (
        (log, machine),
        (sleeper, slow),
    ):
        applier = sleeper._require_components().barriers._applier
        real = applier._client.watch
        for count in (5, 100):
            monkeypatch.setattr(applier._client, "watch", _failing_watch)
            applier.restart_watch()
            await eventually(lambda: applier._watch_timeout is None)
            for n in range(count):
                await log.propose(b"%d %d" % (count, n))
            await asyncio.to_thread(server.members[0].compact)
            await asyncio.to_thread(server.members[0].defragment)
            assert len(slow.applied) < len(machine.applied)
            monkeypatch.setattr(applier._client, "watch", real)
            await sleeper.barrier()
            assert slow.applied == machine.applied
        assert slow.restored


async def _failing_watch(*args: object, **options: object) -> AsyncIterator[None]:
    raise Unavailable("asleep")
    yield


async def test_wiped_etcd_is_rejected_with_a_clear_error(prefix: str) -> None:
    with (
        etcd() as server,
        pytest.raises(ShoalError, match=r"etcd was recreated or restored|lost data or was restored"),
    ):
        await _run_through_wipe(server, prefix)


async def _run_through_wipe(server: EtcdCluster, prefix: str) -> None:
    async with open_replicas(server, prefix, "a") as [(log, _)]:
        await log.propose(b"x")
        await asyncio.to_thread(_wipe_and_restart, server)
        async with asyncio.timeout(20):
            await asyncio.get_running_loop().create_future()


def _wipe_and_restart(server: EtcdCluster) -> None:
    server.members[0].wipe()
    server.start()


async def test_etcd_over_tls_requires_a_client_certificate(tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path / "ca")
    cert, key = ca.issue("etcd", use="both")  # etcd's gateway is a client of etcd
    client_cert, client_key = ca.issue("node", use="client")
    flags = ("--cert-file", str(cert), "--key-file", str(key), "--client-cert-auth", "--trusted-ca-file", str(ca.file))
    with etcd(1, *flags, scheme="https") as server:
        store = "etcd://" + server.urls[0].removeprefix("https://")
        trusted = {"store_ca": str(ca.file), "store_cert": str(client_cert), "store_key": str(client_key)}
        context = tls_trust.create_tls_client_context(ca.file)
        context.load_cert_chain(client_cert, client_key)
        until(lambda: server.members[0].healthy(context), "etcd responds")
        machine = Recorder()
        log = from_settings(DaemonSettings(store=store, **trusted), "a")
        async with log.run(machine):
            await log.propose(b"x", leading=True)
        assert machine.data == [b"x"]
        anonymous_context = tls_trust.create_tls_client_context(ca.file)
        anonymous_log = EtcdLog(
            server.urls, "/shoal", "b", context=anonymous_context, options=EtcdLogOptions(request_timeout=1)
        )
        with pytest.raises(Unavailable, match=r"etcd at .* is unavailable"):
            async with anonymous_log.run(Recorder()):
                pass
    with pytest.raises(InvalidArgument, match="failed to load the etcd certificates"):
        from_settings(DaemonSettings(store="etcd://a:1", store_ca=str(client_key)), "a")


async def test_proposals_are_batched_into_few_transactions(
    server: EtcdCluster, prefix: str, client: EtcdClient
) -> None:
    async with open_replicas(server, prefix, "a") as [(log, machine)]:
        await asyncio.gather(*(log.propose(b"%d" % n) for n in range(3000)))
        frames = await client.range(EtcdKeyLayout(prefix).entries, prefix_end(EtcdKeyLayout(prefix).entries))
    assert len(machine.data) == 3000
    assert len(frames.kvs) < 100
    assert proposer.MAX_FRAME_ENTRIES > 100
