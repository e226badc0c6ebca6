"""Runs each duty's real loop, with one step of its work replaced by a fault."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from common.aio.supervise import run_with_restarts
from common.model import SECOND, BackupSchedule, Config, ConfigSpec, Target, VolumePlacement, VolumePlacementSpec
from common.model.duty import Duty
from common.model.shared import HealthConfig
from common.net.tunnel_api import NodeLocation
from common.protocol.wire import Assignments
from common.settings import DaemonSettings
from manager.controllers.all import all_controllers
from manager.controllers.runner import Controller, ControllerRunner
from manager.loops.driver import ControlLoopDriver
from manager.loops.services.schedules import CronLoop
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from worker.agent import preview_removal
from worker.agent.volumes import volume_removal
from worker.builder.pruning import BuildCache
from worker.disk.image_collector import UnusedImageCollector
from worker.disk.pressure import DiskPressureMonitor
from worker.engine.container.log_archive import TaskLogArchive
from worker.engine.container.record import ContainerHealth, ContainerState, HealthProbeResult
from worker.engine.lifecycle import health
from worker.images.p2p.sharing import PeerBlobSharing
from worker.images.registry.replicator import BlobReplicator
from worker.images.registry.uploads import BlobUploadStore
from worker.membership import certificates
from worker.membership.membership import NodeMembership
from worker.storage.backups import repo_sync
from worker.storage.backups.scheduler import BackupScheduler
from worker.storage.recovery.saving import ClusterBackupWriter
from worker.storage.replication.replicator import VolumeReplicator
from worker.storage.replication.schedule import VolumeSyncCost


@dataclass
class Setup:
    """Gives a case its tools. It calls `fault` where the duty does its work."""

    fault: Callable[[], Awaitable[None]]
    patch: pytest.MonkeyPatch
    directory: Path

    def step(self, result: Any = None) -> Callable[..., Awaitable[Any]]:
        """Return a replacement for an asynchronous step, which returns `result` unless the fault intervenes."""

        async def run(*_: Any, **__: Any) -> Any:
            await self.fault()
            return result

        return run


Case = Callable[[Setup], Awaitable[None]]


def wall_clock() -> float:
    return datetime(2027, 1, 1, tzinfo=UTC).timestamp() + asyncio.get_running_loop().time()


def create_bare(kind: type[Any], **attributes: Any) -> Any:
    """Create a component with only the attributes that its loop uses."""
    component = object.__new__(kind)
    vars(component).update(attributes)
    return component


def create_set_event() -> asyncio.Event:
    event = asyncio.Event()
    event.set()
    return event


async def probe_health(setup: Setup) -> None:
    now = datetime.now(UTC)
    setup.patch.setattr(health, "_probe", setup.step(HealthProbeResult(start=now, end=now, exit_code=0, output="")))
    container = Mock(paused=False, suspended=False, frozen_until=0.0, labels={})
    container.name = "web"
    container.state = ContainerState(health=ContainerHealth())
    container.config.healthcheck = HealthConfig(test=["CMD", "true"])
    container.record.has_startup_probes = False
    container.ended.next_occurrence = asyncio.Future
    await health.watch_health(Mock(), container)


async def run_backup_scheduler(setup: Setup, back_up: Callable[[], Any], apply_retention: Callable[..., Any]) -> None:
    async def stream_backup(*_: Any, **__: Any) -> AsyncIterator[dict[str, Any]]:
        await back_up()
        yield {"aux": {"Size": 1}}

    backups = AsyncMock(back_up=stream_backup, apply_retention=apply_retention, targets=Mock())
    backups.volume_lineage = lambda name: ""
    backups.list_snapshots.return_value = []
    backups.targets.find.return_value = Target(name="offsite", repository="/backups", key="k")
    schedule = BackupSchedule(to="offsite", every=3600 * SECOND)
    placement = VolumePlacement(id="data", spec=VolumePlacementSpec(name="data", backup=schedule), primary="a")
    epochs = {placement.spec.name: placement.epoch}
    scheduler = BackupScheduler(backups, setup.directory, lambda: placement.primary, lambda: epochs, wall_clock)
    scheduler.set_desired({placement.id: placement}, {})
    await scheduler.run()


async def back_up_volume(setup: Setup) -> None:
    await run_backup_scheduler(setup, setup.step(), AsyncMock())


async def apply_retention(setup: Setup) -> None:
    await run_backup_scheduler(setup, AsyncMock(), setup.step())


async def sync_repository(setup: Setup) -> None:
    setup.patch.setattr(repo_sync, "sync_backup_repositories", setup.step(frozenset()))
    sync = repo_sync.BackupRepoSync(Mock(), Mock(sync_needed=asyncio.Event()), create_peers(), lambda: "a")
    nodes = [NodeLocation(node_id="a", host="a", address="")]
    sync.set_desired({"spare": Target(name="spare", repository="nodes:a", key="k", nodes=nodes)})
    await sync.run()


def create_peers() -> MagicMock:
    peers = MagicMock()
    peers.keep_open.return_value.__aexit__.return_value = False
    return peers


async def sync_volume(setup: Setup) -> None:
    placement = VolumePlacement(id="data", spec=VolumePlacementSpec(name="data"), primary="a", replicas=["b"])
    name = placement.spec.name
    volumes = MagicMock(replicas_dir=setup.directory / "replicas")
    replicator = VolumeReplicator(volumes, Mock(), create_peers(), lambda: placement.primary)
    replicator.set_desired({name: placement}, {})
    result = Mock(failed={}, size=0, is_idle=False)
    sync = Mock(run=setup.step({name: result}), cost=VolumeSyncCost(), failed={}, deferred=set())
    setup.patch.setattr(replicator, "_create_sync", lambda *_, **__: sync)
    setup.patch.setattr(replicator.roles, "prepare_for_sync", AsyncMock(return_value=True))
    for module in ("replicator", "schedule"):
        setup.patch.setattr(f"worker.storage.replication.{module}.time", Mock(monotonic=wall_clock), raising=False)
    await replicator._supervise_sync_loop(replicator._grouping.get(name))


async def renew_node_certificate(setup: Setup) -> None:
    identity = Mock(role="worker", certificate="", node_id="a")
    setup.patch.setattr(certificates, "renew_identity", setup.step(identity))
    setup.patch.setattr("worker.membership.membership.set_log_node", Mock())
    setup.patch.setattr("worker.membership.membership._build_tls", lambda _: None)
    for name in ("is_standalone", "is_locked"):
        setup.patch.setattr(NodeMembership, name, False)
    membership = NodeMembership(DaemonSettings(state=setup.directory), Mock(unlock_key=None), identity, Mock())
    setup.patch.setattr(membership, "managers", list)
    await membership.run()


async def collect_images(setup: Setup) -> None:
    collector = create_bare(
        UnusedImageCollector,
        _policy=Mock(removed=timedelta(hours=1)),
        _catalog=Mock(collectible_image_added=asyncio.Event()),
        collect=setup.step(),
    )
    await run_with_restarts("collect images", collector.run)


async def trim_blob_cache(setup: Setup) -> None:
    sharing = create_bare(PeerBlobSharing, _components=Mock(garbage=Mock(collect_if_needed=setup.step())))
    await run_with_restarts("blob cache", sharing.trim_cache_periodically)


async def maintain_build_cache(setup: Setup) -> None:
    await create_bare(
        BuildCache, _components=Mock(), _wake=create_set_event(), _space_requests=asyncio.Queue(), maintain=setup.step()
    ).run()


async def trim_logs(setup: Setup) -> None:
    setup.patch.setattr(asyncio, "to_thread", setup.step())  # virtual time stands still while a thread runs
    await run_with_restarts("log archive", create_bare(TaskLogArchive, _grown=asyncio.Event()).run)


async def expire_uploads(setup: Setup) -> None:
    setup.patch.setattr(asyncio, "to_thread", setup.step())
    await run_with_restarts("registry upload cleanup", create_bare(BlobUploadStore).expire_periodically)


async def release_orphaned_blobs(setup: Setup) -> None:
    replicator = create_bare(BlobReplicator, release_orphans=setup.step())
    await run_with_restarts("registry replication", replicator._poll_orphans)


async def remove_volumes(setup: Setup) -> None:
    setup.patch.setattr(volume_removal, "_matches_request", lambda *_: True)
    remover = volume_removal.VolumeRemover(Mock(remove=setup.step()), lambda: "a")
    request = Mock(spec=["spec"])
    request.spec = Mock(labels={})
    request.spec.name = "data"
    remover.set_desired(Assignments(volumes={"request": request}), confirmed=True)
    await run_with_restarts("remove volumes", remover.run)


async def remove_previews(setup: Setup) -> None:
    setup.patch.setattr(preview_removal, "read_preview_id", lambda labels: "preview")
    remover = preview_removal.PreviewDataRemover(Mock(list=list), AsyncMock(), Mock(), setup.step(), list, Mock())
    setup.patch.setattr(remover, "_iter_preview_volumes", list)
    remover.set_desired(Assignments(volumes={"request": MagicMock()}), confirmed=True)
    await run_with_restarts("remove previews", remover.run)


async def reclaim_disk_space(setup: Setup) -> None:
    monitor = create_bare(
        DiskPressureMonitor,
        _pressure=create_set_event(),
        _got_worse=asyncio.Event(),
        can_reclaim=True,
        _min_free=Mock(resolve=lambda size: 1),
        _check_disk=lambda: Mock(f_blocks=1, f_frsize=1, f_bavail=0),
        _reclaimers=[setup.step()],
    )
    await run_with_restarts("disk pressure", monitor._reclaim_under_pressure)


async def schedule_jobs(setup: Setup) -> None:
    """Inject the fault into the commit. The loop itself is pure, so it can fail but not wait."""
    loop = CronLoop()
    setup.patch.setattr(loop, "start", lambda view: ["job"])
    setup.patch.setattr(loop, "reconcile", lambda view, key: [PutObject(Config(id=key, spec=ConfigSpec(name=key)))])
    async with open_store(InMemoryConsensusLog()) as store:
        setup.patch.setattr(store, "commit", setup.step())
        driver = ControlLoopDriver(store, [loop])
        await run_with_restarts("manager process", driver.run)  # as the daemon restarts a manager that exits


def create_controllers() -> list[Controller]:
    context = Mock()
    context.store.view.return_value = MagicMock()
    return all_controllers(context, Mock(), Mock(), Mock(), 0.0)


def list_controller_duties() -> dict[str, Duty | None]:
    async def list_duties() -> dict[str, Duty | None]:
        return {controller.name: controller.duty for controller in create_controllers()}

    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        return runner.run(list_duties())


async def run_controller(name: str, setup: Setup) -> None:
    [controller] = [each for each in create_controllers() if each.name == name]
    setup.patch.setattr(controller, "start", lambda view: ["key"])
    setup.patch.setattr(controller, "sync", setup.step())
    setup.patch.setattr(controller, "record_failure", AsyncMock())
    setup.patch.setattr(controller, "retry_delay", lambda key, failures: 1.0)
    async with open_store(InMemoryConsensusLog()) as store:
        await ControllerRunner(store, controller, lambda name, seconds: None).run()


async def back_up_cluster_on_daemon(setup: Setup) -> None:
    """The leader's controller retries, but the daemon's attempt is the one that sees restic."""
    writer = ClusterBackupWriter(Mock(), Mock(), Mock())
    setup.patch.setattr(writer, "_save", setup.step())
    await run_with_restarts("cluster backups", partial(writer.save, Mock()))


CONTROLLER_DUTIES = list_controller_duties()
CASES: dict[str, tuple[Duty, Case]] = {
    case.__name__: (duty, case)
    for duty, case in (
        (Duty.HEALTH_PROBE, probe_health),
        (Duty.VOLUME_BACKUP, back_up_volume),
        (Duty.CLUSTER_BACKUP, back_up_cluster_on_daemon),
        (Duty.BACKUP_RETENTION, apply_retention),
        (Duty.REPOSITORY_SYNC, sync_repository),
        (Duty.VOLUME_SYNC, sync_volume),
        (Duty.NODE_CERTIFICATE, renew_node_certificate),
        (Duty.IMAGE_CLEANUP, collect_images),
        (Duty.BLOB_CLEANUP, trim_blob_cache),
        (Duty.BUILD_CACHE_CLEANUP, maintain_build_cache),
        (Duty.LOG_CLEANUP, trim_logs),
        (Duty.UPLOAD_CLEANUP, expire_uploads),
        (Duty.REGISTRY_CLEANUP, release_orphaned_blobs),
        (Duty.VOLUME_CLEANUP, remove_volumes),
        (Duty.PREVIEW_CLEANUP, remove_previews),
        (Duty.DISK_RECLAIM, reclaim_disk_space),
        (Duty.SCHEDULE, schedule_jobs),
    )
} | {name: (duty, partial(run_controller, name)) for name, duty in CONTROLLER_DUTIES.items() if duty}
