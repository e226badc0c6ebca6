"""Implements `DatabaseCluster` in virtual time, with the real control loops, deploy planner and API transactions.

Machines act in a random order, and send their descriptions, volume states and task states separately. Partitions are not simulated:
tests/simulation/test_fencing.py covers them.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta, tzinfo
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from unittest.mock import patch

from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.errors import Conflict, NotFound
from common.model import (
    EPOCH,
    Deployment,
    Network,
    NetworkSpec,
    Node,
    Service,
    Task,
    TaskState,
    Volume,
    VolumePlacement,
)
from common.protocol.cluster_backup import ClusterBackupContent
from common.protocol.wire import Assignments
from manager.api.backups.backup_targets import check_restore_destination, promote_restored_volume
from manager.api.volumes.salvage import SalvageVolumeRequest, build_salvage_job
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from manager.api.volumes.volume_losses import RevertVolumeRequest, revert_volume, select_set_aside_volume
from manager.api.volumes.volumes import move_volume
from manager.auth.ca.removal import node_removal_changes
from manager.dispatcher.volume_placements import volume_placement_for_node
from manager.dispatcher.volume_states import volume_placement_changes
from manager.recovery.backup.restoring import build_restored_state
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.removal.teardown import plan_stack_removal
from manager.stacks.revisions import deployment_from_revision, find_stack, get_stack_revision
from manager.state.overlay_view import UncommittedChangesView
from manager.state.references import find_references
from manager.state.removal.node_data import record_node_losses
from manager.state.tasks.specs import task_spec
from manager.state.vault import Vault
from manager.state.volumes.volume_losses import acknowledge_volume_losses
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import Change, DeleteObject, PutObject, StoreView
from manager.store.store import StoreStateMachine
from tests.harness.storage import erase_lineages
from tests.simulation.cluster import Simulation
from tests.simulation.data_safety.machine import ROWS_FILE, VOLUME, DirectReplicator, SimulatedMachine
from tests.simulation.data_safety.model import FAILOVER_AFTER, ReportedLoss, StackSettings
from worker.volumes.base import FIRST_CREATED
from worker.volumes.epoch_record import VolumeIdentity

STACK = "shop"
CLUSTER_KEY = bytes(32)
DOWN_AFTER = 10  # seconds without a heartbeat
FINE_TICKS, COARSE_TICK = (
    4,
    8,
)  # each wait starts with this many one-second ticks, and continues with ticks of this many seconds
_MODULES_WITH_CLOCKS = (
    "worker.volumes.local",
    "worker.storage.replication.replicator",
    "manager.recovery.backup.restoring",
)
_REMOVAL_FUNCTIONS = (
    "worker.volumes.local.remove_tree",
    "worker.storage.replication.replica_store.remove_tree",
    "worker.storage.replication.replica_store.remove_tree_for_reuse",
)


class VolumeBackup(NamedTuple):
    content: str
    identity: VolumeIdentity


class RestorableSimulation(Simulation):
    """Adds cluster backups, and heartbeat ages that start again with each leader."""

    def __init__(self, seed: int) -> None:
        self.heard_at: dict[str, datetime] = {}
        self._leader_since = datetime(2026, 1, 1, tzinfo=UTC)
        super().__init__(seed)

    def heartbeat_age(self, node_id: str) -> float:
        return (self.now - max(self.heard_at.get(node_id, EPOCH), self._leader_since)).total_seconds()

    def leader_age(self) -> float:
        return (self.now - self._leader_since).total_seconds()

    def change_leader(self) -> None:
        self._leader_since = self.now
        super().change_leader()

    def capture(self) -> ClusterBackupContent:
        state = self._machine.snapshot_for_new_log()()
        return ClusterBackupContent(cluster_key=CLUSTER_KEY, revision=self.view.revision, state=state)

    def restore(self, content: ClusterBackupContent) -> None:
        restored = build_restored_state(content, "manager", "manager:2377")
        self._machine = StoreStateMachine()
        self._machine.restore(restored.index, restored.state)
        self.change_leader()

    def roll_back(self, content: ClusterBackupContent) -> None:
        """Restart the only manager from an earlier copy of its disk. Unlike after `restore`, nothing marks the state as old."""
        self._machine = StoreStateMachine()
        self._machine.restore(content.revision, content.state)
        self.change_leader()


class SimulatedDatabaseCluster:
    nodes = ("a", "b", "c")

    def __init__(self, seed: int, directory: Path, runner: asyncio.Runner) -> None:
        self.cluster = RestorableSimulation(seed)
        self._run, self._random = runner.run, self.cluster.random
        self.machines = {
            name: SimulatedMachine(name, directory / name, self._find_peer, lambda: self.cluster.now)
            for name in self.nodes
        }
        self._connected: set[str] = set()  # machines that have sent their description to this leader
        self._backup: VolumeBackup | None = None
        self._states_at_snapshots: dict[str, ClusterBackupContent] = {}  # by machine
        self._cluster_backup: ClusterBackupContent | None = None

    @property
    def view(self) -> StoreView:
        return self.cluster.view

    @property
    def placement(self) -> VolumePlacement | None:
        return find_volume_placement(self.view, VOLUME)

    def _find_peer(self, node_id: str) -> DirectReplicator | None:
        return next((m.replicator for m in self.machines.values() if m.node_id == node_id and m.is_on), None)

    def _find_node(self, name: str) -> Node | None:
        return self.view.get(Node, self.machines[name].node_id)

    def _request(self, build: Callable[[], Sequence[Change]]) -> bool:
        """Commit the changes of an API request, and return whether it was accepted."""
        try:
            self._commit(*build())
        except (Conflict, NotFound):
            return False
        return True

    def _commit(self, *changes: Change) -> None:
        if changes:
            self.cluster.commit(*changes)
            self.cluster.settle()

    # -- time

    def now(self) -> float:
        self.cluster.now += timedelta(microseconds=1)
        return self.cluster.now.timestamp()

    def wait(self, seconds: float) -> None:
        elapsed = 0
        while elapsed < seconds:
            tick = 1 if elapsed < FINE_TICKS else COARSE_TICK
            elapsed += tick
            self.cluster.now += timedelta(seconds=tick)
            self._detect_failures()
            self.cluster.settle()
            for machine in self._random.sample([*self.machines.values()], len(self.machines)):
                if machine.is_on and (tick > 1 or self._random.random() < 0.8):
                    self._step(machine)

    def _detect_failures(self) -> None:
        self.cluster.heard_at |= {self.machines[name].node_id: self.cluster.now for name in self._connected}
        for node in [*self.view.all(Node)]:
            if node.status.state == "ready" and self.cluster.heartbeat_age(node.id) > DOWN_AFTER:
                self.cluster.set_node(node.id, state="down")

    def _step(self, machine: SimulatedMachine) -> None:
        if machine.name not in self._connected:
            self._send_description(machine)
            self._connected.add(machine.name)
        updates = self._run(machine.apply(self._build_assignments(machine.node_id)))
        for task, state in updates:
            if current := self.view.get(Task, task.id):
                self.cluster.report(current, state)
        for send in self._random.sample((self._send_description, self._send_volume_state), 2):
            send(machine)
        self.cluster.settle()

    def _build_assignments(self, node_id: str) -> Assignments:
        view, tasks = self.view, {}
        for task in view.find(Task, "node", node_id):
            service = view.get(Service, task.service_id)
            if task.status.state.order >= TaskState.ASSIGNED.order and not task.status.state.terminal:
                labels = service.spec.labels if service else None
                tasks[task.id] = replace(task, spec=task_spec(view, task), service_annotations=labels)
        placement = self.placement and volume_placement_for_node(view, self.placement.id, node_id)
        removals = {removal.id: removal for removal in view.all(Volume)}
        return Assignments(tasks=tasks, homes={placement.id: placement} if placement else {}, volumes=removals)

    def _send_description(self, machine: SimulatedMachine) -> None:
        node = self._find_node(machine.name)
        assert node is not None
        self.cluster.heard_at[node.id] = self.cluster.now
        if node.status.state != "ready":
            self.cluster.reconnected_at[node.id] = self.cluster.now
        updated = replace(
            node, description=machine.describe(node.description), status=replace(node.status, state="ready")
        )
        if updated != node:
            self._commit(PutObject(updated))

    def _send_volume_state(self, machine: SimulatedMachine) -> None:
        self._commit(*volume_placement_changes(self.view, {(machine.node_id, VOLUME): machine.volume_state()}))

    def is_connected(self, node: str) -> bool:
        return node in self._connected

    # -- the database

    def find_database(self) -> SimulatedMachine | None:
        """Return the machine whose task receives the clients' requests."""
        serving = [
            machine
            for machine in self.machines.values()
            for id in machine.running
            if (task := self.view.get(Task, id)) and task.desired_state is task.status.state is TaskState.RUNNING
        ]
        assert len(serving) < 2, "two tasks serve the database"
        return serving[0] if serving else None

    def read_rows(self) -> set[int] | None:
        machine = self.find_database()
        return {*map(int, machine.rows_path.read_text().split())} if machine else None

    def insert_row(self, row: int) -> bool:
        if (machine := self.find_database()) is None:
            return False
        with machine.rows_path.open("a") as file:
            print(row, file=file)
        return True

    def list_losses(self) -> Sequence[ReportedLoss]:
        return [
            ReportedLoss(
                f"{loss.cause} at {loss.at:%X.%f}",
                max(loss.replica_taken_at.timestamp(), 0),
                is_node_removal=loss.cause.endswith("was removed"),
            )
            for loss in (self.placement.losses if self.placement else ())
        ]

    def acknowledge_losses(self) -> None:
        if self.placement:
            self._commit(PutObject(acknowledge_volume_losses(self.placement)))

    def waiting_reason(self) -> str:
        pending = self.view.find(Task, "state", TaskState.PENDING)
        return next((task.status.err for task in pending if task.desired_state.order <= TaskState.RUNNING.order), "")

    # -- commands

    def up(self, settings: StackSettings) -> bool:
        deploy = {
            "replicas": settings.replicas,
            "labels": {COMPOSE_MODE_LABEL: "true"},
            "restart_policy": {"condition": "any"},
        }
        service = {"image": "db", "volumes": ["data:/data"], "deploy": deploy}
        options = {"copies": settings.copies, "failover_after": f"{FAILOVER_AFTER}s"} if settings.copies else {}
        if settings.has_backup_schedule:
            options["backup"] = {"to": "offsite", "every": "6h"}
        volume = {"x-shoal": options} if options else {}
        return self._deploy(
            lambda: Deployment(project={"services": {settings.service: service}, "volumes": {"data": volume}})
        )

    def rollback(self) -> bool:
        if (stack := find_stack(self.view, STACK)) is None:
            return False
        number = stack.current_revision.number - 1
        return self._deploy(
            lambda: deployment_from_revision(stack, get_stack_revision(stack, number), Vault(CLUSTER_KEY), "")
        )

    def _deploy(self, build: Callable[[], Deployment]) -> bool:
        ids, vault = self.cluster.new_id, Vault(CLUSTER_KEY)
        return self._request(lambda: plan_deploy(self.view, prepare_deployment(STACK, build()), vault, ids=ids).changes)

    def down(self, *, volumes: bool) -> bool:
        return self._request(lambda: plan_stack_removal(self.view, STACK, volumes=volumes, ids=self.cluster.new_id)[0])

    def stop(self) -> bool:
        return self._request(lambda: [PutObject(replace(service, stopped=True)) for service in self.view.all(Service)])

    def prune(self, node: str) -> bool:
        if not self.is_connected(node):
            return False
        volumes = self.machines[node].volumes
        for name in [*volumes.names()]:
            if not volumes.containers_using(name) and not find_references(self.view, "volume", name):
                self._run(volumes.remove(name))
        return True

    def set_availability(self, node: str, availability: str) -> bool:
        if member := self._find_node(node):
            self._commit(PutObject(replace(member, spec=replace(member.spec, availability=availability))))
        return member is not None

    def move(self, node: str) -> bool:
        return self._request(lambda: move_volume(self.view, VOLUME, self.machines[node].node_id))

    def salvage(self) -> bool:
        """Write to a copy of the set-aside data and remove it, which must change no other data."""
        request = SalvageVolumeRequest()
        view = UncommittedChangesView(self.view)
        view.put(Network(id="none", spec=NetworkSpec(name="none", driver="null", scope="swarm")))
        try:
            job, response = build_salvage_job(view, Vault(CLUSTER_KEY), "salvage", VOLUME, request)
        except (Conflict, NotFound):
            return False
        node_id = select_set_aside_volume(self.view, self.placement, request).node_id
        machine = next((each for each in self.machines.values() if each.node_id == node_id and each.is_on), None)
        if machine is None or response["Copies"][0] not in machine.volumes.names():
            return False
        self._run(machine.salvage(job))
        return True

    def revert(self) -> bool:
        self.salvage()  # as the loss report suggests
        return self._request(lambda: revert_volume(self.view, VOLUME, RevertVolumeRequest()))

    def choose(self, node: str, *, empty: bool) -> bool:
        request = ChooseVolumeRequest(node=self.machines[node].node_id, empty=empty)
        return self._request(lambda: choose_volume(self.view, VOLUME, request))

    def remove_node(self, node: str) -> bool:
        self.crash(node)
        if member := self._find_node(node):
            self._remove_member(member)
        return member is not None

    def remove_former_nodes(self) -> bool:
        current = {"manager", *(machine.node_id for machine in self.machines.values())}
        while member := next((node for node in self.view.all(Node) if node.id not in current), None):
            self._remove_member(member)
        return True

    def _remove_member(self, member: Node) -> None:
        self._commit(*node_removal_changes(self.view, member), *record_node_losses(self.view, member))

    def run_container(self, node: str) -> bool:
        if (machine := self.machines[node]).is_on:
            self._run(machine.volumes.create(VOLUME))
        return machine.is_on

    def back_up(self) -> bool:
        if machine := self.find_database():
            self._backup = VolumeBackup(machine.rows_path.read_text(), machine.volumes.ensure_identity(VOLUME))
        return machine is not None

    def restore(self, node: str) -> bool:
        self.stop()
        self.wait(FINE_TICKS)
        primary = self.placement.primary if self.placement else ""
        holders = (
            m
            for m in self.machines.values()
            if self.is_connected(m.name) and (m.node_id == primary or (not primary and VOLUME in m.volumes.names()))
        )
        machine = next(holders, self.machines[node])

        def restore_and_promote() -> Sequence[Change]:
            check_restore_destination(self.view, VOLUME, machine.node_id)
            self._run(self._write_backup_to(machine))
            return promote_restored_volume(self.view, VOLUME, machine.node_id)

        return self.is_connected(machine.name) and self._request(restore_and_promote)

    async def _write_backup_to(self, machine: SimulatedMachine) -> None:
        assert self._backup is not None
        labels, (lineage, epoch) = {FIRST_CREATED: "2026-01-01T00:00:00Z"}, self._backup.identity
        async with machine.volumes.restore_into(
            VOLUME, set_aside=True, labels=labels, lineage=lineage, epoch=epoch
        ) as data:
            (data / ROWS_FILE).write_text(self._backup.content)

    def back_up_cluster(self) -> bool:
        self._cluster_backup = self.cluster.capture()
        return True

    def restore_cluster(self) -> bool:
        if self._cluster_backup is None:
            return False
        self.cluster.restore(self._cluster_backup)
        self._connected.clear()
        for name in self.nodes:
            if self._find_node(name) is None:  # it joined after the backup
                self.crash(name)
        return True

    def upgrade(self) -> bool:
        """Erase the lineages, or all placement records as in the first releases. The cluster must be healthy and at rest."""
        self.wait(COARSE_TICK)
        placement = self.placement
        if len(self._connected) < len(self.nodes) or not self.find_database() or not placement or placement.move_target:
            return False
        has_placements = self._random.random() < 0.5
        nodes = [replace(n, description=replace(n.description, volume_copies=None)) for n in self.view.all(Node)]
        self.cluster.commit(
            PutObject(replace(placement, lineage="")) if has_placements else DeleteObject(placement),
            *map(PutObject, nodes),
        )
        for name, machine in self.machines.items():
            self.crash(name)
            erase_lineages(machine.disk / "volumes", keep_epochs=has_placements)
            self.boot(name)
        self._cluster_backup = None  # its lineage no longer exists
        self.cluster.change_leader()
        return True

    # -- failures

    def crash(self, node: str) -> bool:
        was_on = self.machines[node].is_on
        self.machines[node].power_off()
        self._connected.discard(node)
        return was_on

    def boot(self, node: str) -> bool:
        if (machine := self.machines[node]).is_on:
            return False
        self._run(machine.boot())
        if self._find_node(node) is None:
            machine.node_id = f"{node}{self.cluster.new_id()}"
            self.cluster.add_node(machine.node_id)
            self._send_description(machine)
        return True

    def wipe(self, node: str) -> bool:
        self.crash(node)
        shutil.rmtree(self.machines[node].disk, ignore_errors=True)
        return True

    def snapshot_disk(self, node: str) -> bool:
        disk = self.machines[node].disk
        _replace_tree(disk, disk.with_suffix(".snapshot"))
        self._states_at_snapshots[node] = self.cluster.capture()
        return True

    def restore_disk(self, node: str, *, is_manager: bool = False) -> bool:
        """Restart the node from its last disk snapshot. If it `is_manager`, the cluster state returns to that time too."""
        if node not in self._states_at_snapshots:
            return False
        self.crash(node)
        disk = self.machines[node].disk
        _replace_tree(disk.with_suffix(".snapshot"), disk)
        if is_manager:
            self.cluster.roll_back(self._states_at_snapshots[node])
            self._connected.clear()
        return self.boot(node)

    def read_stored_rows(self) -> set[int]:
        return {row for machine in self.machines.values() for row in machine.read_stored_rows()}

    def outage(self) -> bool:
        for name in self.nodes:
            self.crash(name)
        self.cluster.change_leader()
        return True


@contextmanager
def simulated_database_cluster(seed: int) -> Iterator[SimulatedDatabaseCluster]:
    """Yield a cluster of three running machines. Their disks are in memory, because the volume store syncs whole file systems."""
    with (
        TemporaryDirectory(dir="/dev/shm", prefix="shoal-model-") as directory,
        asyncio.Runner() as runner,
        ExitStack() as stack,
    ):
        world = SimulatedDatabaseCluster(seed, Path(directory), runner)

        class VirtualDatetime(datetime):
            @classmethod
            def now(cls, tz: tzinfo | None = None) -> Any:
                return world.cluster.now

        for module in _MODULES_WITH_CLOCKS:
            stack.enter_context(patch(f"{module}.datetime", VirtualDatetime))
        for function in _REMOVAL_FUNCTIONS:
            stack.enter_context(patch(function, _remove_tree_in_process))
        for name in world.nodes:
            world.boot(name)
        yield world


async def _remove_tree_in_process(*paths: Path) -> None:
    for path in paths:
        shutil.rmtree(path, ignore_errors=True)


def _replace_tree(source: Path, destination: Path) -> None:
    shutil.rmtree(destination, ignore_errors=True)
    shutil.copytree(source, destination)
