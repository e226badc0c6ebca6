"""Builds the list of control loops that the leader runs."""

from __future__ import annotations

from collections.abc import Callable

from common.ids import random_object_id
from common.model.image_collection import ImageRetentionPolicy
from manager.loops.backup_repositories import BackupRepositoryLoop
from manager.loops.base import ControlLoop
from manager.loops.cluster.clock_repair import ClockRepairLoop
from manager.loops.cluster.key_rotation import KeyRotationLoop
from manager.loops.cluster.roles import NodeRoleChangeLoop
from manager.loops.cluster.root_rotation import RootCARotationLoop
from manager.loops.cluster.upgrade_lease import UpgradeLeaseLoop
from manager.loops.images.blob_replication import BlobGarbageCollector, BlobReplicationLoop
from manager.loops.images.manifest_gc import ManifestGarbageCollector
from manager.loops.listed_hostnames import ListedHostnameLoop
from manager.loops.networks.allocator import NetworkAllocationLoop
from manager.loops.previews import PreviewRemovalLoop
from manager.loops.services.dependencies import ServiceDependencyLoop
from manager.loops.services.globals import GlobalServiceLoop
from manager.loops.services.jobs import JobLoop
from manager.loops.services.one_offs import OneOffGarbageCollector
from manager.loops.services.ordered_stop import OrderedStopLoop
from manager.loops.services.replicated import ReplicatedServiceLoop
from manager.loops.services.restart import TaskRestartLoop
from manager.loops.services.schedules import CronLoop
from manager.loops.stacks.deployments import DeploymentLoop
from manager.loops.stacks.node_policy import NodePolicyLoop
from manager.loops.stacks.stack_gc import StackGarbageCollector
from manager.loops.tasks.balance import TaskRebalancer
from manager.loops.tasks.exclusive import ExclusiveTaskLoop
from manager.loops.tasks.finishing import FinishingTaskLoop
from manager.loops.tasks.misplaced import MisplacedTaskLoop
from manager.loops.tasks.node_waits import NodeWaitLoop
from manager.loops.tasks.orphans import OrphanedTaskLoop
from manager.loops.tasks.reaper import TaskReaper
from manager.loops.tasks.scheduler import Scheduler
from manager.loops.tasks.slot_hostnames import SlotHostnameLoop
from manager.loops.traefik_middlewares import TraefikMiddlewareLoop
from manager.loops.updates.job_releases import JobReleaseLoop
from manager.loops.updates.rollback import KeepValues
from manager.loops.updates.update_gaps import UpdateGapLoop
from manager.loops.updates.updater import RollingUpdateLoop
from manager.loops.volumes.failover_decision import LeaderAges
from manager.loops.volumes.slot_pins import SlotPinLoop
from manager.loops.volumes.slot_volume_moves import SlotVolumeMoveLoop
from manager.loops.volumes.volume_failover import VolumePlacementLoop
from manager.loops.volumes.volume_lineage import VolumeLineageLoop
from manager.scheduling.scheduler.usage import NodeLoadCache
from manager.state.tasks.slots import IdGenerator
from manager.state.vault import Vault


def create_control_loops(
    ids: IdGenerator = random_object_id,
    vault: Vault | None = None,
    heartbeat_age: Callable[[str], float] = lambda node_id: 0.0,
    leader_age: Callable[[], float] = lambda: 0.0,
    image_retention: ImageRetentionPolicy | None = None,
    keep_values: KeepValues | None = None,
    contact_age: Callable[[str], float] = lambda node_id: 0.0,
    has_reconnected: Callable[[str], bool] = lambda node_id: False,
) -> list[ControlLoop]:
    """Return one instance of each loop, in pipeline order. Those that handle keys are included only if there is a `vault`."""
    usage = NodeLoadCache()
    return [
        ClockRepairLoop(),
        NodePolicyLoop(),
        SlotPinLoop(),
        SlotVolumeMoveLoop(),
        ExclusiveTaskLoop(),
        NodeWaitLoop(),
        SlotHostnameLoop(),
        VolumeLineageLoop(),
        VolumePlacementLoop(LeaderAges(heartbeat_age, contact_age, leader_age, has_reconnected)),
        TraefikMiddlewareLoop(),
        *([ListedHostnameLoop(vault)] if vault else []),
        OrderedStopLoop(),
        ReplicatedServiceLoop(ids),
        GlobalServiceLoop(ids),
        CronLoop(),
        JobLoop(ids),
        RollingUpdateLoop(ids, keep_values),
        ServiceDependencyLoop(),
        JobReleaseLoop(),
        FinishingTaskLoop(),
        TaskRestartLoop(ids, leader_age),
        UpdateGapLoop(),
        NetworkAllocationLoop(),
        TaskRebalancer(usage, ids),
        Scheduler(usage),
        MisplacedTaskLoop(usage),
        OrphanedTaskLoop(heartbeat_age),
        TaskReaper(),
        OneOffGarbageCollector(),
        StackGarbageCollector(),
        PreviewRemovalLoop(),
        DeploymentLoop(),
        *([RootCARotationLoop(vault)] if vault else []),
        NodeRoleChangeLoop(),
        UpgradeLeaseLoop(),
        ManifestGarbageCollector(image_retention),
        BlobReplicationLoop(),
        BlobGarbageCollector(),
        BackupRepositoryLoop(),
        *([KeyRotationLoop(vault)] if vault else []),
    ]
