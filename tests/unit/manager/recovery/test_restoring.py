"""Tests restoring a cluster backup, which yields a single manager, demotes the former ones and skips ahead to unused revisions."""

from datetime import UTC, datetime

from msgspec.structs import replace

from common.model import Cluster, Node, Secret, SecretSpec, WebCertificate, WebCertificateSpec
from common.model.dashboard_domain import DashboardDomain
from common.protocol.cluster_backup import ClusterBackupContent, unpack_backup
from manager.auth.ca.authority import unseal_root_key
from manager.recovery.backup.restoring import REVISION_GAP, build_restored_state, capture_backup
from manager.state.bootstrap import bootstrap_changes
from manager.state.vault import Vault
from manager.store.codec import decode_snapshot, encode_transaction
from manager.store.store import StoreStateMachine
from manager.store.view import LiveStoreView
from tests.harness.manager import CLUSTER, MANAGER_ID, manager

ADDRESS = "10.0.0.9:2377"


async def test_restore_demotes_former_managers_and_keeps_other_state() -> None:
    async with manager() as server:
        worker = await server.join("worker")
        vault = server.context.vault
        await server.put(Secret(id="s", spec=SecretSpec(name="s", data=vault.seal("s", b"hush"))))
        cluster, content = server.cluster, unpack_backup((await capture_backup(server.store, vault)).data)
    restored = build_restored_state(content, "new", ADDRESS)
    revision, entries, migration, _ = decode_snapshot(restored.state)
    objects = {(type(o), o.id): o for o, _ in entries}
    assert (restored.index, migration) == (content.revision + REVISION_GAP, None)
    assert revision == restored.index
    restored_cluster = objects[Cluster, CLUSTER]
    assert isinstance(restored_cluster, Cluster)
    assert restored_cluster.grant_salt != cluster.grant_salt  # former managers know the keys derived from it
    stamped = {"version": cluster.version, "updated_at": cluster.updated_at, "grant_salt": cluster.grant_salt}
    assert [branch.parent for branch in restored_cluster.backup_branches] == [cluster.id]
    assert replace(restored_cluster, **stamped, backup_branches=[]) == cluster
    assert vault.unseal_secret(objects[Secret, "s"]).spec.data == b"hush"  # type: ignore[arg-type]
    former_manager, new_manager, worker_node = (objects[Node, id] for id in (MANAGER_ID, "new", worker.node_id))
    for node in (former_manager, new_manager, worker_node):
        assert isinstance(node, Node)
    assert (former_manager.spec.role, former_manager.manager_status, former_manager.was_manager) == (
        "worker",
        None,
        False,
    )
    assert former_manager.demoted_at.timestamp() > 0
    assert new_manager.manager_status is not None
    assert (new_manager.spec.role, new_manager.manager_status.addr, new_manager.was_manager) == (
        "manager",
        ADDRESS,
        True,
    )
    assert (worker_node.spec.role, worker_node.description.from_backup) == ("worker", True)


async def test_restore_keeps_the_domain_of_the_dashboard_and_its_certificate() -> None:
    domain = DashboardDomain(hostname="shoal.example.com", allow=["203.0.113.0/24"], id="d")
    async with manager() as server:
        await server.put(replace(server.cluster, dashboard_domain=domain))
        await server.put(WebCertificate(id="c", spec=WebCertificateSpec(name="c"), dashboard_domain_id=domain.id))
        content = unpack_backup((await capture_backup(server.store, server.context.vault)).data)
    restored = build_restored_state(content, "new", ADDRESS)
    assert restored.cluster.dashboard_domain == domain
    _, entries, _, _ = decode_snapshot(restored.state)
    assert [each.dashboard_domain_id for each, _ in entries if isinstance(each, WebCertificate)] == [domain.id]


def test_restoring_standalone_node_creates_joinable_cluster() -> None:
    machine, vault, now = StoreStateMachine(), Vault(bytes(32)), datetime.now(UTC)
    changes = bootstrap_changes(LiveStoreView(machine.tables, now), "old", ["10.0.0.0/8"])
    machine.apply(1, encode_transaction(changes, now, machine.unknown_fields))
    restored = build_restored_state(
        ClusterBackupContent(cluster_key=vault.active_cluster_key, revision=1, state=machine.snapshot_for_new_log()()),
        "new",
        ADDRESS,
    )
    assert restored.cluster.root_ca is not None
    assert not restored.cluster.implicit
    assert "PRIVATE KEY" in unseal_root_key(restored.cluster.root_ca, vault)
