"""Simulates fencing in virtual time with the primary of two colocated volumes, two replica nodes and three managers, under any faults.

The decisions come from production code: the managers' liveness, heartbeat tracking and volume placement loop, the primary's deadlines
and watchdog, the verdict on a suspended writer, and the promises that replicas make and end. sole_manager_world.py
adds the clusters with one manager.

Raft is reduced to its weakest guarantees: a deposed leader keeps acting as leader until it learns
of the new term, however long that takes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from pathlib import Path
from random import Random
from typing import Any, NamedTuple, cast

import msgspec
from msgspec.structs import replace

from common.errors import Conflict
from common.model import EPOCH, SECOND, Node, NodeStatus, Service, Version, VolumePlacement, VolumeState
from common.model.volume_placement import ReplicaLag
from common.specs.volume_labels import mount_placement_labels, parse_placement_spec
from manager.dispatcher.heartbeat_acks import SessionHeartbeat
from manager.dispatcher.heartbeat_forwarder import HeartbeatForwarder
from manager.dispatcher.liveness import DEFAULT_GRACE_PERIOD, NodeLiveness
from manager.dispatcher.readiness import ManagerReadiness
from manager.dispatcher.remote.managers import NoRemoteManagers
from manager.dispatcher.volume_placements import volume_placement_for_node
from manager.loops.volumes.failover_decision import LeaderAges
from manager.loops.volumes.volume_failover import VolumePlacementLoop
from manager.store.base import PutObject, Store
from manager.store.tables import ObjectTables
from manager.store.view import LiveStoreView
from tests.simulation.volumes import service_with_volumes
from worker.storage.fencing.deadline_file import FencingDeadline
from worker.storage.fencing.deadlines import (
    VolumeLeaseClock,
    fencing_stop_signal_delay,
    seconds_until_stop,
    select_acceptable_timeout_changes,
    select_leased_volumes,
    volume_lease_duration,
)
from worker.storage.fencing.guard import FencingWatchdog
from worker.storage.fencing.held_promises import HeldPromises
from worker.storage.fencing.isolation import is_volume_at_risk
from worker.storage.fencing.offer_file import OfferFile
from worker.storage.fencing.peer_lease_server import (
    GrantedPromise,
    NoFailoverPromiseRequest,
    StoredNoFailoverPromises,
    VolumePeerLeaseServer,
)
from worker.storage.fencing.promise_releases import RELEASE_INTERVAL
from worker.storage.fencing.suspension import SuspensionVerdict, VolumeEpochs, judge_suspension, record_epochs

STEP_SECONDS = 0.2  # seconds
MANAGERS, NODES = ("m1", "m2", "m3"), ("a", "b", "c")
VOLUMES = ("data", "logs")
SHORT_TIMEOUTS = ("15s", "20s", "60s")
HEARTBEAT_INTERVAL = 1.0
SUSPEND_AFTER = 4.0  # seconds without a renewal
STOP_GRACE_PERIOD = 10.0  # seconds
CONNECTION_TIMEOUT = 20.0  # seconds until a message on a cut link is dropped


def with_primary(placement: VolumePlacement, primary: str, epoch: int) -> VolumePlacement:
    """Return the placement with a current replica on each other node, because replication is not simulated."""
    replicas = sorted({placement.primary, *placement.replicas, *placement.states} - {primary})
    snapshot = VolumeState(epoch=epoch, taken_at=EPOCH + timedelta(seconds=1))
    states = {
        name: replace(snapshot, promise_seconds=placement.states.get(name, snapshot).promise_seconds)
        for name in replicas
    }
    states[primary] = replace(placement.states.get(primary, VolumeState()), epoch=epoch, taken_at=EPOCH)
    return replace(placement, primary=primary, epoch=epoch, replicas=replicas, states=states, losses=[])


class CommittedState:
    """Holds the managers' committed state at one revision."""

    def __init__(self, tables: ObjectTables) -> None:
        self.tables = tables
        self.revision = tables.revision

    def view(self, seconds: float = 0.0) -> LiveStoreView:
        return LiveStoreView(self.tables, EPOCH + timedelta(seconds=seconds))

    def with_objects(self, objects: Iterable[Any]) -> CommittedState:
        tables = self.tables.copy()
        tables.revision = self.revision + 1
        for object in objects:
            before = self.view().get(type(object), object.id)
            tables.set(before, replace(object, version=Version(index=tables.revision)))
        return CommittedState(tables)

    @cached_property
    def nodes(self) -> dict[str, Node]:
        return {node.id: node for node in self.view().all(Node)}

    @cached_property
    def placements(self) -> dict[str, VolumePlacement]:
        return {placement.id: placement for placement in self.view().all(VolumePlacement)}

    @cached_property
    def assigned_placements(self) -> dict[str, VolumePlacement]:
        """Return the placements as all nodes receive them."""
        return {name: cast(VolumePlacement, volume_placement_for_node(self.view(), name, "a")) for name in VOLUMES}

    @property
    def placement(self) -> VolumePlacement:
        return self.placements["data"]

    def is_ready(self, node_id: str) -> bool:
        return self.nodes[node_id].status.is_reachable


class NodeReport(NamedTuple):
    """Holds the parts of a node's volume states that concern fencing, by volume name."""

    accepted_changes: Mapping[str, datetime]
    promise_durations: Mapping[str, int]
    replica_lags: Mapping[str, dict[str, ReplicaLag]]


class Host:
    """Models a machine whose clock has a random offset and drift. It is frozen until `frozen_until`, but its clock keeps running."""

    def __init__(self, world: FencingWorld, name: str) -> None:
        self.world, self.name = world, name
        self.frozen_until = 0.0
        self._clock_rate = 1 + world.rng.uniform(-0.002, 0.002)
        self._clock_offset = world.rng.uniform(1, 1e6)

    def clock(self) -> float:
        return self._clock_offset + self.world.now * self._clock_rate

    @property
    def is_running(self) -> bool:
        return self.world.now >= self.frozen_until

    @property
    def is_responsive(self) -> bool:
        return self.is_running


class Manager(Host):
    """Models a manager, and also acts as the store for its own components."""

    def __init__(self, world: FencingWorld, name: str) -> None:
        super().__init__(world, name)
        self.leader_term = 0  # term in which it believes it leads, or 0
        self.start()

    def start(self) -> None:
        self.leader_term = 0
        self.state = self.world.states[0]
        self._converged_state: CommittedState | None = None
        store = cast(Store, self)
        readiness = ManagerReadiness(store, self.clock)
        self.liveness = NodeLiveness(store, self.clock, readiness)
        self.forwarder = HeartbeatForwarder(store, self.clock, NoRemoteManagers(store), readiness, self.liveness)

    def term(self) -> int:
        return self.leader_term

    def is_leader(self) -> bool:
        return self.leader_term > 0

    def view(self) -> LiveStoreView:
        return self.state.view(self.world.now)

    def step(self) -> None:
        world, acks = self.world, self.liveness.acks
        if world.reaches_quorum(self):
            self.state = world.states[-1] if world.rng.random() < 0.7 else self.state
            if self.leader_term != world.term:
                self.leader_term = 0  # it learns of the new term
        self.liveness.restart_grace_if_stalled(DEFAULT_GRACE_PERIOD)
        if self.leader_term and world.rng.random() < 0.15:
            requested_at, term = self.clock(), self.leader_term
            if world.reaches_quorum(self) and term == world.term:
                world.call_later(self, lambda: setattr(acks, "_confirmed", (term, requested_at)))
        if world.rng.random() < 0.3:
            self._forward_heartbeats()
        if self.leader_term:
            self._run_leader_loops()

    def _forward_heartbeats(self) -> None:
        """Forward received heartbeats to a manager that believes it leads, which may be a deposed leader."""
        node_ids, heartbeats = sorted(self.forwarder._unforwarded), self.liveness.acks.take_pending()
        self.forwarder._unforwarded.clear()
        leaders = [other for other in self.world.managers if other.leader_term and other is not self]
        if self.leader_term or not leaders:
            self.liveness.acks.record_leader_receipt(heartbeats, self.liveness.record_heartbeats(()))
            return
        leader = self.world.rng.choice(leaders)

        def deliver_to_leader() -> None:
            receipt = leader.liveness.record_heartbeats(node_ids)
            self.world.send(leader, self, lambda: self.liveness.acks.record_leader_receipt(heartbeats, receipt))

        self.world.send(self, leader, deliver_to_leader)

    def _run_leader_loops(self) -> None:
        state = self.state
        for node_id, status in self.liveness.decide(self.view(), DEFAULT_GRACE_PERIOD).statuses.items():
            self.world.commit(self, [replace(state.nodes[node_id], status=status)])
        if state is not self._converged_state and self.world.rng.random() < 0.5:
            self._reconcile_placements()

    def _reconcile_placements(self) -> None:
        liveness = self.liveness
        ages = LeaderAges(liveness.heartbeat_age, liveness.contact_age, liveness.leader_age, liveness.has_reconnected)
        loop = VolumePlacementLoop(ages)
        changes = loop.reconcile(self.view(), "home:data")
        if objects := [change.object for change in changes if isinstance(change, PutObject)]:
            self.world.commit(self, objects)
        elif self.state.is_ready(self.state.placement.primary):
            self._converged_state = self.state

    def record_report(self, node_id: str, report: NodeReport) -> None:
        updated = []
        for name, placement in self.state.placements.items():
            state = replace(
                placement.states[node_id],
                accepted_timeout_change=report.accepted_changes.get(name, EPOCH),
                promise_seconds=report.promise_durations.get(name, 0),
                replica_lags=report.replica_lags.get(name, {}),
            )
            if state != placement.states[node_id]:
                updated.append(replace(placement, states={**placement.states, node_id: state}))
        if updated:
            self.world.commit(self, updated, leading=False)


class Session:
    def __init__(self, manager: Manager, life: int) -> None:
        self.manager, self.generation = manager, life
        self.heartbeat = SessionHeartbeat()
        self.sent_placements: Mapping[str, VolumePlacement] = {}


@dataclass
class Writer:
    """Models a task that mounts the volumes. Its memory matches the data of `epoch`."""

    epoch: int
    is_frozen: bool = False
    suspended_epochs: VolumeEpochs | None = None  # the marker, which survives a daemon restart
    lease_expires_at: float = 0.0  # also in the marker
    exits_at: float = float("inf")  # the end of its grace period


class Worker(Host):
    """Models a worker. `is_writing` is true while its task that mounts the volume runs.

    The watchdog keeps running when the daemon is dead, and pauses only when the whole host is frozen.
    """

    def __init__(self, world: FencingWorld, name: str) -> None:
        super().__init__(world, name)
        self.hung_until = 0.0  # the daemon is hung or dead until this time
        self.writer: Writer | None = None
        self._watchdog_wake_time = 0.0
        self.is_old_release = False  # it then never accepts a timeout or an offer, and releases no promise
        self.misses_welcome = False  # a manager then receives its Hello, but no session begins
        self.disk_fails_until = 0.0  # it is stalled or full
        self._lease_directory = world.directory / f"{name}.lease"  # it survives a reboot, as if it were on a disk
        self._boot_count = 0
        self.lease_clock = VolumeLeaseClock()
        self.placements = world.states[0].assigned_placements
        self._watchdog_volumes = self._volumes  # those whose deadlines the watchdog has
        self._was_renewed = False  # whether they had a start time
        self.watchdog = FencingWatchdog(lambda term: None, self._kill_task)
        self.start()

    def start(self) -> None:
        """Start a new daemon, which keeps only the state on disk and the watchdog's timestamps."""
        self.session: Session | None = None
        self._confirmed = False
        self._fresh_after = self.clock()
        self._last_heartbeat_at = 0.0
        self._release_requested_at = 0.0
        self.held_promises = HeldPromises(self.clock, OfferFile(self._lease_directory, f"boot {self._boot_count}"))
        self._lease_requested_at = dict.fromkeys(VOLUMES, 0.0)
        self._last_contact_at = self.world.now
        self.replica_lags: Mapping[str, dict[str, ReplicaLag]] = {}  # by volume name; faults set them
        self._accepted_changes: Mapping[str, datetime] = {}
        inherited = self.lease_clock.lease_start(self._watchdog_volumes.values()) if self._watchdog_volumes else 0.0
        self.lease_clock = VolumeLeaseClock(inherited)
        self.promises = VolumePeerLeaseServer(
            self.world.directory / self.name,
            lambda: self.name,
            lambda: self.placements,
            lambda: self.session is not None and self.world.now - self._last_contact_at < 2,
            self.clock,
        )

    def reboot(self) -> None:
        """Restart the host. Its clock starts again near 0, and only the placements and the promises survive."""
        self._clock_offset += 1 - self.clock()
        self._boot_count += 1
        self.writer = None
        self.lease_clock = VolumeLeaseClock()
        if self.promises.file.exists():
            stored = msgspec.json.decode(self.promises.file.read_bytes(), type=StoredNoFailoverPromises)
            self.promises.file.write_bytes(msgspec.json.encode(replace(stored, boot="previous boot")))
        self.start()

    @property
    def is_primary(self) -> bool:
        return all(placement.primary == self.name for placement in self.placements.values())

    @property
    def is_responsive(self) -> bool:
        return self.is_running and self.world.now >= self.hung_until

    @property
    def is_writing(self) -> bool:
        return self.writer is not None and not self.writer.is_frozen

    def _kill_task(self, deadline: FencingDeadline) -> bool:
        writer = self.writer
        assert not (writer and writer.is_frozen), "the watchdog has killed a frozen writer"
        self.writer = None
        return writer is not None

    @property
    def _volumes(self) -> dict[str, VolumePlacement]:
        return select_leased_volumes(self.placements, self.name)

    def _lease(self, volumes: Mapping[str, VolumePlacement]) -> tuple[float, FencingDeadline]:
        """Return the start of the lease on these volumes, and the writer's deadline."""
        duration = volume_lease_duration(volumes.values())
        stop_after = fencing_stop_signal_delay(duration, STOP_GRACE_PERIOD)
        return self.lease_clock.lease_start(volumes.values()), FencingDeadline(stop_after, duration, 15, "", "data", "")

    @property
    def _may_start(self) -> bool:
        if not self._volumes:
            return True
        lease_start, deadline = self._lease(self._volumes)
        return seconds_until_stop(lease_start, deadline.stop_after, self.clock()) > 0

    def step(self) -> None:
        if self.writer and self.world.now >= self.writer.exits_at:
            self.writer = None
        if self._watchdog_volumes and self.clock() >= self._watchdog_wake_time:
            self._watchdog_wake_time = self.watchdog.enforce_deadlines(
                [self._lease(self._watchdog_volumes)], self.clock(), self.find_suspended_cgroups()
            )
        if self.is_responsive:
            self._step_daemon()

    def find_suspended_cgroups(self) -> list[str]:
        return ["data"] if self.writer and self.writer.suspended_epochs and self.writer.is_frozen else []

    def _step_daemon(self) -> None:
        world, session = self.world, self.session
        if session is None:
            self._dial()
        elif world.now - self._last_contact_at > (2 if world.rng.random() < 0.5 else 10):
            self.session = None
        elif world.now - self._last_heartbeat_at > HEARTBEAT_INTERVAL:
            self._last_heartbeat_at, sent_at = world.now, self.clock()
            accepted = {} if self.is_old_release else self._accepted_changes
            report = NodeReport(accepted, self.promises.promise_durations(), self.replica_lags)
            world.send(self, session.manager, lambda: self._on_heartbeat(session, sent_at, report))
        self._request_leases_if_due()
        self._request_releases_if_due()
        self.promises.discard_expired_promises()
        self.promises.update_reservations()
        self.save_promises()
        self._step_writer()
        self._sync_watchdog()

    def save_promises(self) -> bool:
        """Return whether the disk has the promises."""
        if self.world.now < self.disk_fails_until:
            return False
        if self.promises.has_unsaved_changes():
            self.promises._save()
        return True

    def _sync_watchdog(self) -> None:
        volumes = self._volumes
        is_renewed = self.lease_clock.last_acked_heartbeat > 0
        if (volumes, is_renewed) != (self._watchdog_volumes, self._was_renewed):
            self._watchdog_volumes = volumes
            self._was_renewed = is_renewed
            self._watchdog_wake_time = 0.0
        has_suspended = bool(self.writer and self.writer.suspended_epochs)
        self._accepted_changes = select_acceptable_timeout_changes(
            self.placements, self.name, self.lease_clock, has_suspended=has_suspended
        )

    def _step_writer(self) -> None:
        writer = self.writer
        if writer and writer.suspended_epochs:
            self._review_suspension(writer, writer.suspended_epochs)
        elif not self.is_primary:
            self.stop_writer()
        elif not self._may_start:
            return
        elif writer is None:
            epoch = self.placements["data"].epoch
            if epoch == 1 or all(self.promises.seconds_until_promotable(name) <= 0 for name in VOLUMES):
                self.writer = Writer(epoch)
                self._watchdog_wake_time = 0.0
        elif self._is_isolated() and writer.exits_at == float("inf"):
            lease_start, deadline = self._lease(self._volumes)
            writer.suspended_epochs = record_epochs(self._volumes.values())
            writer.lease_expires_at = lease_start + deadline.kill_after
            writer.is_frozen = self.world.rng.random() < 0.9  # a freeze may never complete
            self._fresh_after = self.clock()

    def _is_isolated(self) -> bool:
        if not self._volumes or not self.lease_clock.last_acked_heartbeat:
            return False
        if self.clock() - self.lease_clock.lease_start(self._volumes.values()) < SUSPEND_AFTER:
            return False
        world = self.world
        others = (host for host in world.hosts if host is not self)
        responses = {host.name: world.is_linked(self, host) and world.is_linked(host, self) for host in others}
        addresses = {worker.name: worker.name for worker in world.workers if worker is not self}
        return any(
            is_volume_at_risk(replace(each, addresses=addresses), self.held_promises, world.manager_names, responses)
            for each in self._volumes.values()
        )

    def _review_suspension(self, writer: Writer, epochs: VolumeEpochs) -> None:
        verdict = judge_suspension(
            epochs,
            self.placements,
            self.lease_clock,
            node_id=self.name,
            confirmed=self._confirmed,
            fresh_after=self._fresh_after,
        )
        if verdict is SuspensionVerdict.KILL:
            assert self.world.states[-1].placement.epoch > writer.epoch, "a writer was killed without a failover"
            self.world.outcomes["killed after a failover"] += 1
            self.writer = None
        elif verdict is SuspensionVerdict.RESUME and self._may_start:
            self.world.outcomes["outlived its lease"] += self.clock() > writer.lease_expires_at
            self.thaw(writer)

    def thaw(self, writer: Writer) -> None:
        writer.suspended_epochs = None
        writer.is_frozen = False
        self.world.record_write(self.name, writer)  # queued requests are handled before the watchdog can react

    def stop_writer(self) -> None:
        """Stop the task on request, or for a shutdown."""
        writer = self.writer
        if writer is None:
            return
        if not self.is_primary or (writer.suspended_epochs and self.is_past_deadline(writer)):
            self.writer = None
            return
        if writer.suspended_epochs:
            self.thaw(writer)
        writer.exits_at = min(writer.exits_at, self.world.now + STOP_GRACE_PERIOD)

    def is_past_deadline(self, writer: Writer) -> bool:
        return self.clock() >= writer.lease_expires_at

    def _dial(self) -> None:
        manager = self.world.rng.choice(self.world.managers)
        if (
            self.world.is_linked(self, manager)
            and self.world.is_linked(manager, self)
            and self.world.reaches_quorum(manager)
        ):
            manager.state = self.world.states[-1]  # read barrier
            manager.forwarder.record_heartbeat(self.name)
            if not self.misses_welcome:
                self._begin_session(manager)

    def _begin_session(self, manager: Manager) -> None:
        self.held_promises.begin_session()
        self.session = Session(manager, self.world.generations[manager.name])
        self._last_contact_at = self.world.now

    def _on_heartbeat(self, session: Session, sent_at: float, report: NodeReport) -> None:
        """Handle a heartbeat on the manager, as a dispatcher session does."""
        manager, state = session.manager, session.manager.state
        if session.generation != self.world.generations[manager.name]:
            return
        manager.forwarder.record_heartbeat(self.name)
        manager.liveness.record_session_heartbeat(self.name)
        manager.liveness.acks.record_heartbeat(session.heartbeat, sent_at)
        manager.record_report(self.name, report)
        if session.sent_placements != state.assigned_placements:
            if self.world.rng.random() < 0.5:  # otherwise the update is sent later
                session.sent_placements = placements = state.assigned_placements
                self.world.send(manager, self, lambda: self._on_placements(session, placements), after=session)
            acked_at = 0.0
        else:
            confirmed = state.revision >= session.heartbeat.revision and state.is_ready(self.name)
            acked_at = session.heartbeat.acked_at if confirmed else 0.0
        self.world.send(manager, self, lambda: self._on_heartbeat_ack(session, acked_at), after=session)

    def _on_placements(self, session: Session, placements: dict[str, VolumePlacement]) -> None:
        if self.session is session:
            self.placements = placements
            self._confirmed = True

    def _on_heartbeat_ack(self, session: Session, acked_at: float) -> None:
        if self.session is session:
            self._last_contact_at = self.world.now
            self.lease_clock.last_acked_heartbeat = max(self.lease_clock.last_acked_heartbeat, acked_at)

    def _request_leases_if_due(self) -> None:
        acked_at = self.lease_clock.last_acked_heartbeat
        for name, placement in self._volumes.items():
            duration = volume_lease_duration([placement])
            is_silent = acked_at > 0 and self.clock() - acked_at > duration / 4
            if is_silent and self.clock() - self._lease_requested_at[name] >= duration / 12:
                self._request_leases(placement)

    def _request_leases(self, placement: VolumePlacement) -> None:
        """Request a lease from every replica that could be promoted, as worker/storage/fencing/peer_lease_client.py does."""
        requested_at = self._lease_requested_at[placement.spec.name] = self.held_promises.begin_renewal(placement)
        pending = {*self.held_promises.list_nodes_without_offer(placement)}
        lease_clock = self.lease_clock  # a response to a previous daemon has no effect
        if not pending:
            lease_clock.renew_from_replica_promises(placement, requested_at)

        def request_lease(other: Worker) -> None:
            try:
                needs_write = other.promises.grant_no_failover_promise(
                    self.name,
                    NoFailoverPromiseRequest(
                        other.name, placement.spec.name, placement.epoch, placement.spec.failover_after / SECOND
                    ),
                )
            except Conflict:
                return
            if not needs_write or other.save_promises():
                self.world.send(other, self, lambda: on_lease_granted(other.name))

        def on_lease_granted(name: str) -> None:
            pending.discard(name)
            if not pending:
                lease_clock.renew_from_replica_promises(placement, requested_at)

        for other in self.world.workers:
            if other.name in pending:
                self.world.send(self, other, lambda other=other: request_lease(other))  # type: ignore[misc]

    def _request_releases_if_due(self) -> None:
        if self.world.now - self._release_requested_at < RELEASE_INTERVAL:
            return
        self._release_requested_at = self.world.now
        for name, promises in self.promises.group_promises_by_primary().items():
            self._request_release(self.world.find_worker(name), promises)

    def _request_release(self, primary: Worker, promises: Mapping[str, GrantedPromise]) -> None:
        """Ask a primary to give up promises, as worker/storage/fencing/promise_releases.py does."""
        server = self.promises  # a response to a previous daemon has no effect

        def release() -> None:
            last_ack = primary.lease_clock.last_acked_heartbeat
            needed = primary.held_promises.release(self.name, promises, primary.placements, last_ack).seconds
            self.world.send_or_hold("release", primary, self, lambda: server.shorten_promises(promises, needed))

        if not primary.is_old_release:
            self.world.send(self, primary, release)


def _database(timeouts: Sequence[str]) -> Service:
    labels = {name: {"copies": "2", "after": timeout} for name, timeout in zip(VOLUMES, timeouts, strict=True)}
    return Service(id="db", spec=service_with_volumes(labels))


def _initial_state(timeouts: Sequence[str], nodes: Sequence[str]) -> CommittedState:
    service = _database(timeouts)
    objects: list[Any] = [service, *(Node(id=name, status=NodeStatus(state="ready")) for name in nodes)]
    for mount in service.spec.task_template.container_spec.mounts:
        spec = parse_placement_spec(mount.source, mount_placement_labels(mount))
        objects.append(
            with_primary(VolumePlacement(id=mount.source, spec=spec, primary="a", replicas=[*nodes[1:]]), "a", 1)
        )
    return CommittedState(ObjectTables()).with_objects(objects)


def _check_promotions(state: CommittedState, objects: Sequence[Any]) -> None:
    """Assert that the managers promote no replica that was reported as outdated, unless a user chose it."""
    for after in (each for each in objects if isinstance(each, VolumePlacement)):
        before = state.placements[after.id]
        report = before.states[before.primary].replica_lags.get(after.primary)
        is_chosen = before.failover_request is not None and before.failover_request.node_id == after.primary
        if report and not is_chosen:
            lag = report.at - before.states[after.primary].taken_at
            assert lag <= before.spec.max_lag, f"an outdated replica of {after.id} is promoted"


class FencingWorld:
    manager_names: Sequence[str] = MANAGERS

    def __init__(self, seed: int, folder: Path, timeouts: Sequence[str] = (), nodes: Sequence[str] = NODES) -> None:
        """`timeouts` holds the `failover_after` of each volume. By default, they are random."""
        self.rng = Random(seed)
        self.directory = folder
        self.now = 0.0
        self.cut: set[tuple[str, str]] = set()  # (from, to)
        self.max_delay = 2.0  # maximum message delay in seconds
        self.term = 0
        self.generations = dict.fromkeys(self.manager_names, 0)
        self.states = [_initial_state(timeouts or self.rng.choices(SHORT_TIMEOUTS, k=len(VOLUMES)), nodes)]
        self._in_flight: list[tuple[float, Host, Host, Callable[[], None]]] = []
        self._last_arrival: dict[int, float] = {}  # last arrival time per session, to preserve order
        self.held_kinds: set[str] = set()  # messages of these kinds are delayed until `deliver_held`
        self._held: list[tuple[Host, Host, Callable[[], None]]] = []
        self.managers = [Manager(self, name) for name in self.manager_names]
        self.workers = [self.create_worker(name) for name in nodes]
        self.write_counts = dict.fromkeys(nodes, 0)
        self.failovers = 0
        self.outcomes = Counter[str]()  # of suspensions
        self._written_epoch = 0

    def create_worker(self, name: str) -> Worker:
        return Worker(self, name)

    def find_worker(self, name: str) -> Worker:
        return next(worker for worker in self.workers if worker.name == name)

    @property
    def hosts(self) -> Iterator[Host]:
        yield from (*self.managers, *self.workers)

    # -- consensus

    def reaches_quorum(self, manager: Manager) -> bool:
        reachable = [
            m for m in self.managers if m.is_running and self.is_linked(manager, m) and self.is_linked(m, manager)
        ]
        return 2 * len(reachable) > len(self.managers) and manager.is_running

    def elect(self) -> None:
        candidates = [manager for manager in self.managers if self.reaches_quorum(manager)]
        if candidates:
            self.term += 1
            leader = self.rng.choice(candidates)
            leader.leader_term, leader.state = self.term, self.states[-1]

    def deploy(self, timeouts: Sequence[str]) -> None:
        """Declare a new `failover_after` for each volume."""
        self.states.append(self.states[-1].with_objects([_database(timeouts)]))

    def commit(self, manager: Manager, objects: Sequence[Any], *, leading: bool = True) -> None:
        """Commit after a delay, unless one of the objects has changed, or quorum is lost by then, or the term of a `leading` commit."""
        term = manager.leader_term

        def apply_commit() -> None:
            view = self.states[-1].view()
            is_current = all(view.get(type(each), each.id).version == each.version for each in objects)
            if is_current and self.reaches_quorum(manager) and (term == self.term or not leading):
                _check_promotions(self.states[-1], objects)
                self._apply(objects)

        self.call_later(manager, apply_commit)

    def _apply(self, objects: Sequence[Any]) -> None:
        before = self.states[-1]
        after = before.with_objects(
            with_primary(each, each.primary, each.epoch) if isinstance(each, VolumePlacement) else each
            for each in objects
        )
        self.states.append(after)
        self.failovers += after.placement.epoch != before.placement.epoch
        primaries = {placement.primary for placement in after.placements.values()}
        assert len(primaries) == 1, f"a volume fails over without its group at {self.now:.1f} s"

    # -- time and messages

    def is_linked(self, sender: Host, receiver: Host) -> bool:
        return sender is receiver or (sender.name, receiver.name) not in self.cut

    def call_later(self, host: Host, action: Callable[[], None]) -> None:
        self.send(host, host, action)

    def send(self, one: Host, other: Host, action: Callable[[], None], after: object = None) -> None:
        """Queue a message, which waits while the link is cut or the receiver is paused.

        Messages with the same `after` key keep their order.
        """
        arrival = self.now + self.rng.choice((0.0, 0.0, 0.1, self.max_delay)) * self.rng.random()
        if after is not None:
            arrival = self._last_arrival[id(after)] = max(arrival, self._last_arrival.get(id(after), 0.0))
        self._in_flight.append((arrival, one, other, action))

    def send_or_hold(self, kind: str, one: Host, other: Host, action: Callable[[], None]) -> None:
        if kind in self.held_kinds:
            self._held.append((one, other, action))
        else:
            self.send(one, other, action)

    def deliver_held(self) -> None:
        for message in self._held:
            self.send(*message)
        self._held.clear()
        self.held_kinds.clear()

    def step(self) -> None:
        self.now += STEP_SECONDS
        messages, self._in_flight = self._in_flight, []
        for message in messages:
            arrival, sender, receiver, action = message
            if (
                arrival > self.now
                or (not self.is_linked(sender, receiver) and self.now < arrival + CONNECTION_TIMEOUT)
                or not receiver.is_responsive
            ):
                self._in_flight.append(message)
            elif self.is_linked(sender, receiver):
                action()
        for host in self.hosts:
            if host.is_running:
                cast(Any, host).step()
        self.validate()

    def validate(self) -> None:
        writers = [worker.name for worker in self.workers if worker.is_writing and worker.is_running]
        assert len(writers) < 2, f"{' and '.join(writers)} write concurrently at {self.now:.1f} s"
        for worker in self.workers:
            if worker.writer and worker.name in writers:
                self.record_write(worker.name, worker.writer)

    def record_write(self, name: str, writer: Writer) -> None:
        assert writer.epoch >= self._written_epoch, f"{name} writes after its successor at {self.now:.1f} s"
        self._written_epoch = writer.epoch
        self.write_counts[name] += 1
