"""Builds the list of control loops that the leader runs."""

from __future__ import annotations

from collections.abc import Callable

from common.ids import random_object_id
from common.model.image_collection import ImageRetentionPolicy
from manager.loops.allocator import NetworkAllocationLoop
from manager.loops.backup_repositories import BackupRepositoryLoop
from manager.loops.balance import TaskRebalancer
from manager.loops.base import ControlLoop
from manager.loops.blob_replication import BlobGarbageCollector, BlobReplicationLoop
from manager.loops.clock_repair import ClockRepairLoop
from manager.loops.dependencies import ServiceDependencyLoop
from manager.loops.deployments import DeploymentLoop
from manager.loops.enforcer import ConstraintEnforcer
from manager.loops.failover_decision import LeaderAges
from manager.loops.globals import GlobalServiceLoop
from manager.loops.jobs import JobLoop
from manager.loops.key_rotation import KeyRotationLoop
from manager.loops.manifest_gc import ManifestGarbageCollector
from manager.loops.node_policy import NodePolicyLoop
from manager.loops.node_waits import NodeWaitLoop
from manager.loops.one_offs import OneOffGarbageCollector
from manager.loops.ordered_stop import OrderedStopLoop
from manager.loops.orphans import OrphanedTaskLoop
from manager.loops.previews import PreviewRemovalLoop
from manager.loops.reaper import TaskReaper
from manager.loops.replicated import ReplicatedServiceLoop
from manager.loops.restart import TaskRestartLoop
from manager.loops.roles import NodeRoleChangeLoop
from manager.loops.rollback import KeepValues
from manager.loops.root_rotation import RootCARotationLoop
from manager.loops.scheduler import Scheduler
from manager.loops.schedules import CronLoop
from manager.loops.slot_hostnames import SlotHostnameLoop
from manager.loops.slot_pins import SlotPinLoop
from manager.loops.slot_volume_moves import SlotVolumeMoveLoop
from manager.loops.socket_groups import SocketGroupLoop
from manager.loops.stack_gc import StackGarbageCollector
from manager.loops.traefik_middlewares import TraefikMiddlewareLoop
from manager.loops.update_gaps import UpdateGapLoop
from manager.loops.updater import RollingUpdateLoop
from manager.loops.upgrade_lease import UpgradeLeaseLoop
from manager.loops.volume_failover import VolumePlacementLoop
from manager.loops.volume_lineage import VolumeLineageLoop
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
) -> list[ControlLoop]:
    """Return one instance of each loop, in pipeline order. Key rotation is included only if there is a `vault`."""
    usage = NodeLoadCache()
    return [
        ClockRepairLoop(),
        NodePolicyLoop(),
        SlotPinLoop(),
        SlotVolumeMoveLoop(),
        NodeWaitLoop(),
        SlotHostnameLoop(),
        VolumeLineageLoop(),
        VolumePlacementLoop(LeaderAges(heartbeat_age, contact_age, leader_age)),
        TraefikMiddlewareLoop(),
        ConstraintEnforcer(),
        OrderedStopLoop(),
        ReplicatedServiceLoop(ids),
        GlobalServiceLoop(ids),
        CronLoop(),
        JobLoop(ids),
        RollingUpdateLoop(ids, keep_values),
        ServiceDependencyLoop(),
        TaskRestartLoop(ids, leader_age),
        UpdateGapLoop(),
        NetworkAllocationLoop(),
        TaskRebalancer(usage, ids),
        SocketGroupLoop(usage),
        Scheduler(usage),
        OrphanedTaskLoop(),
        TaskReaper(),
        OneOffGarbageCollector(),
        StackGarbageCollector(),
        PreviewRemovalLoop(),
        DeploymentLoop(),
        RootCARotationLoop(),
        NodeRoleChangeLoop(),
        UpgradeLeaseLoop(),
        ManifestGarbageCollector(image_retention),
        BlobReplicationLoop(),
        BlobGarbageCollector(),
        BackupRepositoryLoop(),
        *([KeyRotationLoop(vault)] if vault else []),
    ]
