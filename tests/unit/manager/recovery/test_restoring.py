"""Tests restoring a cluster backup, which yields a single manager, demotes the former ones and skips ahead to unused revisions."""

from datetime import UTC, datetime

from msgspec.structs import replace

from common.model import Cluster, Node, Secret, SecretSpec
from common.protocol.cluster_backup import BackupContent
from manager.auth.ca.authority import unseal_root_key
from manager.recovery.backup.restoring import REVISION_GAP, build_restored_state, capture_backup
from manager.state.bootstrap import bootstrap_changes
from manager.state.vault import Vault
from manager.store.codec import decode_snapshot, encode_transaction
from manager.store.store import StateMachine
from manager.store.view import LiveView
from tests.harness.manager import CLUSTER, MANAGER_ID, manager

ADDRESS = "10.0.0.9:2377"


async def test_restore_demotes_former_managers_and_keeps_other_state() -> None:
    async with manager() as server:
        worker = await server.join("worker")
        vault = server.context.vault
        await server.put(Secret(id="s", spec=SecretSpec(name="s", data=vault.seal("s", b"hush"))))
        cluster, content = await capture_backup(server.store, vault)
    made = build_restored_state(content, "new", ADDRESS)
    revision, received, left, _ = decode_snapshot(made.state)
    found = {(type(o), o.id): o for o, _ in received}
    assert (made.index, left) == (content.revision + REVISION_GAP, None)
    assert revision == made.index
    kept = found[Cluster, CLUSTER]
    assert isinstance(kept, Cluster)
    assert kept.grant_salt != cluster.grant_salt  # former managers know the keys derived from it
    stamped = {"version": cluster.version, "updated_at": cluster.updated_at, "grant_salt": cluster.grant_salt}
    assert replace(kept, **stamped) == cluster
    assert vault.unseal_secret(found[Secret, "s"]).spec.data == b"hush"  # type: ignore[arg-type]
    old, own, same = (found[Node, id] for id in (MANAGER_ID, "new", worker.node_id))
    for found_node in (old, own, same):
        assert isinstance(found_node, Node)
    assert (old.spec.role, old.manager_status, old.was_manager) == ("worker", None, False)
    assert old.demoted_at.timestamp() > 0
    assert own.manager_status is not None
    assert (own.spec.role, own.manager_status.addr, own.was_manager) == ("manager", ADDRESS, True)
    assert same.version.index <= content.revision


def test_restoring_standalone_node_creates_joinable_cluster() -> None:
    machine, vault, now = StateMachine(), Vault(bytes(32)), datetime.now(UTC)
    changes = bootstrap_changes(LiveView(machine.tables, now), "old", ["10.0.0.0/8"])
    machine.apply(1, encode_transaction(changes, now, machine.unknown_fields))
    made = build_restored_state(
        BackupContent(cluster_key=vault.key, revision=1, state=machine.seed_snapshot()()), "new", ADDRESS
    )
    assert made.cluster.root_ca is not None
    assert not made.cluster.implicit
    assert "PRIVATE KEY" in unseal_root_key(made.cluster.root_ca, vault)
