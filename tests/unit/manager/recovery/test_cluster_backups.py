"""Tests what a scheduled cluster backup saves, when it runs, and the state that a recovery builds from it."""

import dataclasses
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from common.errors import Conflict, Unavailable
from common.identity.csr import generate_key_and_csr
from common.identity.requests import JoinRequest, request_join
from common.model import (
    SECOND,
    BackupSchedule,
    BackupTarget,
    Cluster,
    ClusterBackupPlan,
    ClusterBackupStatus,
    ContainerSpec,
    Node,
    RegistryBlob,
    RegistryContent,
    RegistryManifest,
    RegistryTag,
    Service,
    ServiceSpec,
    Target,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    VolumePlacement,
    VolumePlacementSpec,
)
from common.model.cluster_backups import CLUSTER_BACKUP_PASSPHRASE_CONTEXT
from common.model.shared import Mount
from common.protocol.cluster_backup import RecoveredData, RecoveredVolume, unpack_backup
from common.protocol.cluster_recovery import SaveBackupRequest, SaveBackupResponse
from common.version import VERSION
from manager.controllers.all import all_controllers
from manager.controllers.cluster_backups import ClusterBackupController
from manager.findings.overdue import cluster_backup_findings
from manager.recovery.backup.inventory import list_backup_inventory, needed_blob_sizes
from manager.recovery.backup.restoring import build_restored_state, capture_backup, load_backup_state
from manager.recovery.backup.schedule import describe_cluster_backup_problem, next_cluster_backup_time
from manager.state.backups.backup_targets import seal_backup_target, unseal_backup_key, unseal_backup_target
from manager.store.base import StoredObject, StoreView
from manager.store.view import LiveStoreView
from tests.harness.controllers import SteppedController
from tests.harness.manager import MANAGER_ID, Manager, manager

TAKEN_AT = datetime(2026, 5, 1, tzinfo=UTC)
HOURLY = BackupSchedule(to="offsite", every=3600 * SECOND)


def image(name: str) -> list[StoredObject]:
    """Return the records of the image NAME:1, whose manifest and layer have the digests sha256:NAME and sha256:NAME-layer."""
    digest, layer = f"sha256:{name}", f"sha256:{name}-layer"
    return [
        RegistryTag(id=f"{name}:1", repository=name, tag="1", digest=digest),
        RegistryManifest(
            id=f"{name}@{digest}", repository=name, digest=digest, content=digest, size=1, media_type="", blobs=[layer]
        ),
        RegistryBlob(id=f"{name}@{layer}", repository=name, digest=layer, content=layer, size=1),
        *(RegistryContent(id=id, size=1, holders=[MANAGER_ID]) for id in (digest, layer)),
    ]


def service_spec(name: str, image: str, *mounts: Mount) -> ServiceSpec:
    return ServiceSpec(name=name, task_template=TaskSpec(container_spec=ContainerSpec(image=image, mounts=[*mounts])))


@pytest.fixture
async def server() -> AsyncIterator[Manager]:
    async with manager() as server:
        vault = server.context.vault
        passphrase = vault.seal(CLUSTER_BACKUP_PASSPHRASE_CONTEXT, b"hush")
        data, files = Mount(type="volume", source="data", target="/d"), Mount(type="bind", source="/srv", target="/f")
        await server.put(
            replace(server.cluster, backup_plan=ClusterBackupPlan(schedule=HOURLY, passphrase=passphrase)),
            seal_backup_target(vault, Target(name="offsite", repository="/old", key="key:cluster:hush")),
            *(record for name in ("current", "previous", "tagged", "unused") for record in image(name)),
            Service(
                id="db",
                spec=service_spec("db", "localhost:5000/current@sha256:current", data),
                previous_spec=service_spec("db", "localhost:5000/previous@sha256:previous"),
            ),
            Service(id="web", spec=service_spec("web", "localhost:5000/tagged:1", files), stopped=True),
            Task(id="running", service_id="db", node_id=MANAGER_ID, status=TaskStatus(state=TaskState.RUNNING)),
            Task(id="complete", service_id="web", node_id=MANAGER_ID, status=TaskStatus(state=TaskState.COMPLETE)),
            VolumePlacement(id="v", spec=VolumePlacementSpec(name="data"), primary=MANAGER_ID, epoch=3, lineage="a1"),
        )
        yield server


async def recover(server: Manager, volumes: dict[str, RecoveredVolume], stopped: set[str]) -> StoreView:
    content = unpack_backup((await capture_backup(server.store, server.context.vault)).data)
    recovered = RecoveredData(
        source=Target(name="source", repository="/copy", key="key"),
        hostname="new",
        volumes=volumes,
        blobs={*needed_blob_sizes(server.store.view())},
        stopped_services=stopped,
    )
    restored = build_restored_state(content, "new", "10.0.0.9:2377", recovered)
    machine = load_backup_state(replace(content, revision=restored.index, state=restored.state))
    return LiveStoreView(machine.tables, TAKEN_AT)


async def test_backup_includes_the_images_of_stopped_services_and_rollbacks(server: Manager) -> None:
    expected = {f"sha256:{name}{part}" for name in ("current", "previous", "tagged") for part in ("", "-layer")}
    assert needed_blob_sizes(server.store.view()).keys() == expected


async def test_inventory_names_the_services_that_depend_on_data(server: Manager) -> None:
    inventory = list_backup_inventory(server.store.view(), server.context.vault)
    assert [(item.name, item.lineage, item.services) for item in inventory.volumes] == [("data", "a1", ["db"])]
    assert (inventory.host_paths, inventory.other_targets) == ({"web": ["/srv"]}, {})


async def test_recovered_state_refers_only_to_the_new_node_and_its_data(server: Manager) -> None:
    view = await recover(server, {"data": RecoveredVolume(epoch=7, taken_at=TAKEN_AT)}, set())
    (cluster,), (placement,), (target,) = view.all(Cluster), view.all(VolumePlacement), view.all(BackupTarget)
    assert ([node.id for node in view.all(Node)], [*cluster.removed_nodes]) == (["new"], [MANAGER_ID])
    assert [task.id for task in view.all(Task)] == ["complete"]
    assert (placement.primary, placement.epoch, placement.unverified) == ("new", 7, False)
    assert [(loss.from_backup, loss.replica_taken_at) for loss in placement.losses] == [(True, TAKEN_AT)]
    assert sorted(tag.repository for tag in view.all(RegistryTag)) == ["current", "previous", "tagged"]
    assert not view.find(RegistryBlob, "repository", "unused")
    assert {tuple(content.holders) for content in view.all(RegistryContent)} == {("new",)}
    unsealed = unseal_backup_target(view, server.context.vault.unseal, target)
    assert (unsealed.name, unsealed.repository, cluster.recoveries) == ("offsite", "/copy", 1)
    assert (unsealed.key, unseal_backup_key(server.context.vault, target).format()) == ("key", "key:cluster:hush")


async def test_recovery_without_a_volume_stops_its_service_and_reports_the_loss(server: Manager) -> None:
    view = await recover(server, {}, {"db"})
    (placement,) = view.all(VolumePlacement)
    assert (placement.primary, len(placement.losses)) == (MANAGER_ID, 1)
    assert all(service.stopped for service in view.all(Service))


async def test_failed_backup_is_reported_until_a_retry_succeeds(server: Manager) -> None:
    requests: list[SaveBackupRequest] = []

    async def save(request: SaveBackupRequest) -> SaveBackupResponse:
        requests.append(request)
        if len(requests) == 1:
            raise Unavailable("the server is down")
        return SaveBackupResponse(snapshot_id="abc")

    def findings() -> list[str]:
        return [finding.text for finding in cluster_backup_findings(server.store.view())]

    store, vault = server.store, server.context.vault
    stepped = SteppedController(
        store, ClusterBackupController(store, vault, partial(capture_backup, store, vault), save)
    )
    await stepped.advance()
    assert findings() == ["the cluster backup to offsite failed (last success: never): the server is down"]
    await stepped.advance(120)
    await stepped.advance(120)  # the next backup is not due yet
    assert (findings(), [request.passphrase for request in requests]) == ([], [b"hush", b"hush"])
    late = server.cluster.backup_status.last_success_at + timedelta(hours=3)
    assert "is overdue" in describe_cluster_backup_problem(server.cluster, late)


async def test_first_backup_of_a_volume_is_followed_by_one_cluster_backup(server: Manager) -> None:
    save = AsyncMock(return_value=SaveBackupResponse(snapshot_id="abc"))
    store, vault = server.store, server.context.vault
    stepped = SteppedController(
        store, ClusterBackupController(store, vault, partial(capture_backup, store, vault), save)
    )
    await stepped.advance()
    assert save.await_count == 1

    for hours in (1, 2):
        (placement,) = store.view().all(VolumePlacement)
        await server.put(replace(placement, backups_by_node={MANAGER_ID: TAKEN_AT + timedelta(hours=hours)}))
        await stepped.advance(120)
        await stepped.advance(120)
        assert save.await_count == 2


async def test_rehearsal_runs_no_controller_with_effects_outside_the_cluster(server: Manager) -> None:
    await server.put(replace(server.cluster, is_rehearsal=True))
    context = dataclasses.replace(server.context, dispatcher=Mock())
    names = {type(controller).__name__ for controller in all_controllers(context, Mock(), Mock(), Mock(), 60)}
    assert names == {
        "ManagerMembershipController",
        "RegistryCredentialRefresher",
        "Autoscaler",
        "RequestFailureController",
        "LoadController",
        "ReleaseCountController",
        "UpdateResponseController",
        "StopTimeoutController",
        "VolumeRestoreController",
        "ComposeImportController",
    }


async def test_only_nodes_that_use_the_backup_id_join_a_recovered_cluster(server: Manager) -> None:
    await server.put(replace(server.cluster, backup_id="cluster0.copy", is_rehearsal=True))
    join = partial(request_join, server.address, server.cluster.tls_info.trust_root)
    request = JoinRequest(token=server.tokens.worker, csr=generate_key_and_csr()[1])
    with pytest.raises(Conflict, match="upgrade it to"):
        await join(request)
    response = await join(replace(request, version=VERSION))
    assert (response.backup_id, response.is_rehearsal) == ("cluster0.copy", True)


def test_cluster_backup_dated_in_the_future_is_repeated() -> None:
    status = ClusterBackupStatus(last_success_at=TAKEN_AT + timedelta(days=20))
    assert next_cluster_backup_time(ClusterBackupPlan(schedule=HOURLY), status, TAKEN_AT) <= TAKEN_AT
