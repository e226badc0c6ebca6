"""Simulates fencing in virtual time with a volume's primary, two replica nodes and three managers, under arbitrary faults.

The decisions come from production code: the managers' liveness and heartbeat tracking, the primary's deadlines and watchdog, the
verdict on a suspended writer, and the leases that replicas grant.

Raft is reduced to its weakest guarantees: a deposed leader keeps acting as leader until it learns
of the new term, however long that takes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, cast

from msgspec.structs import replace

from common.errors import Conflict
from common.model import SECOND, Node, NodeStatus, Version, VolumePlacement, VolumePlacementSpec
from manager.dispatcher.heartbeat_acks import SessionHeartbeat
from manager.dispatcher.liveness import DEFAULT_GRACE_PERIOD, NodeLiveness
from manager.dispatcher.readiness import ManagerReadiness
from manager.dispatcher.remote.managers import NoRemoteManagers
from manager.store.base import Store
from worker.storage.fencing.deadline_file import FencingDeadline
from worker.storage.fencing.deadlines import (
    VolumeLeaseClock,
    fencing_stop_signal_delay,
    select_leased_volumes,
    volume_lease_duration,
)
from worker.storage.fencing.guard import FencingWatchdog
from worker.storage.fencing.peer_lease_server import NoFailoverPromiseRequest, VolumePeerLeaseServer
from worker.storage.fencing.suspension import SuspensionVerdict, VolumeEpochs, judge_suspension, record_epochs

STEP_SECONDS = 0.2  # seconds
MANAGERS, NODES = ("m1", "m2", "m3"), ("a", "b", "c")
HEARTBEAT_INTERVAL = 1.0
SUSPEND_AFTER = 4.0  # seconds without a renewal
STOP_GRACE_PERIOD = 10.0  # seconds
CONNECTION_TIMEOUT = 20.0  # seconds until a message on a cut link is dropped


class CommittedState:
    """Holds the managers' committed state at one revision."""

    def __init__(self, revision: int, nodes: dict[str, Node], home: VolumePlacement) -> None:
        self.revision, self.nodes, self.placement = revision, nodes, home

    def all(self, kind: type[Any]) -> Iterable[Any]:
        return self.nodes.values() if kind is Node else ()

    def is_ready(self, node_id: str) -> bool:
        return self.nodes[node_id].status.state == "ready"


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
        store = cast(Store, self)
        self.liveness = NodeLiveness(store, self.clock, NoRemoteManagers(store), ManagerReadiness(store, self.clock))

    def term(self) -> int:
        return self.leader_term

    def is_leader(self) -> bool:
        return self.leader_term > 0

    def view(self) -> CommittedState:
        return self.state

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
        node_ids, heartbeats = sorted(self.liveness._unforwarded), self.liveness.acks.take_pending()
        self.liveness._unforwarded.clear()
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
        state, placement = self.state, self.state.placement
        for node_id, status in self.liveness.find_status_changes(cast(Any, state), DEFAULT_GRACE_PERIOD).items():
            self.world.commit(self, node=replace(state.nodes[node_id], status=status))
        if (
            not state.is_ready(placement.primary)
            and self.liveness.heartbeat_age(placement.primary) >= placement.spec.failover_after / SECOND
        ):
            ready = [id for id in placement.replicas if state.is_ready(id)]
            if ready:
                replicas = [id for id in NODES if id != ready[0]]
                promoted = replace(placement, epoch=placement.epoch + 1, primary=ready[0], replicas=replicas)
                self.world.commit(self, node=state.nodes[placement.primary], placement=promoted)


class Session:
    def __init__(self, manager: Manager, life: int) -> None:
        self.manager, self.generation = manager, life
        self.heartbeat = SessionHeartbeat()
        self.sent_placement: VolumePlacement | None = None


@dataclass
class Writer:
    """Models a task that mounts the volume. Its memory matches the data of `epoch`."""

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
        self.lease_clock, self.placement = VolumeLeaseClock(), world.states[0].placement
        self.watchdog = FencingWatchdog(lambda term: None, self._kill_task)
        self.start()

    def start(self) -> None:
        """Start a new daemon, which keeps only the state on disk and the watchdog's timestamps."""
        self.session: Session | None = None
        self._confirmed = False
        self._fresh_after = self.clock()
        self._last_heartbeat_at = 0.0
        self._lease_requested_at = 0.0
        self._last_contact_at = self.world.now
        self.lease_clock = VolumeLeaseClock(self.lease_clock.lease_start([self.placement]))
        self.promises = VolumePeerLeaseServer(
            self.world.directory / self.name,
            lambda: self.name,
            lambda: {"data": self.placement},
            lambda: self.session is not None and self.world.now - self._last_contact_at < 2,
            self.clock,
        )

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
        return select_leased_volumes({"data": self.placement}, self.name)

    @property
    def _deadline(self) -> FencingDeadline:
        duration = volume_lease_duration([self.placement])
        return FencingDeadline(fencing_stop_signal_delay(duration, STOP_GRACE_PERIOD), duration, 15, "", "data", "")

    @property
    def _lease_start(self) -> float:
        return self.lease_clock.lease_start([self.placement])

    @property
    def _has_valid_lease(self) -> bool:
        return self.clock() < self._lease_start + self._deadline.stop_after

    def step(self) -> None:
        if self.writer and self.world.now >= self.writer.exits_at:
            self.writer = None
        if self._volumes and self.clock() >= self._watchdog_wake_time:
            self._watchdog_wake_time = self.watchdog.enforce_deadlines(
                [(self._lease_start, self._deadline)], self.clock(), self.find_suspended_cgroups()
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
            world.send(self, session.manager, lambda: self._on_heartbeat(session, sent_at))
        if (
            self._volumes
            and self.clock() - self.lease_clock.last_acked_heartbeat > volume_lease_duration([self.placement]) / 4
        ):
            self._request_leases()
        if self.promises.discard_expired_promises():
            self.promises._save()
        self._step_writer()

    def _step_writer(self) -> None:
        writer = self.writer
        if writer and writer.suspended_epochs:
            self._review_suspension(writer, writer.suspended_epochs)
        elif self.placement.primary != self.name:
            self.stop_writer()
        elif not self._has_valid_lease:
            return
        elif writer is None:
            if self.placement.epoch == 1 or self.promises.seconds_until_promotable("data") <= 0:
                self.writer = Writer(self.placement.epoch)
                self._watchdog_wake_time = 0.0
        elif self._is_isolated() and writer.exits_at == float("inf"):
            writer.suspended_epochs = record_epochs([self.placement])
            writer.lease_expires_at = self._lease_start + self._deadline.kill_after
            writer.is_frozen = self.world.rng.random() < 0.9  # a freeze may never complete
            self._fresh_after = self.clock()

    def _is_isolated(self) -> bool:
        if self.clock() - self._lease_start < SUSPEND_AFTER:
            return False
        others = (host for host in self.world.hosts if host is not self)
        return not any(self.world.is_linked(self, host) and self.world.is_linked(host, self) for host in others)

    def _review_suspension(self, writer: Writer, epochs: VolumeEpochs) -> None:
        verdict = judge_suspension(
            epochs,
            {"data": self.placement},
            self.lease_clock,
            node_id=self.name,
            confirmed=self._confirmed,
            fresh_after=self._fresh_after,
        )
        if verdict is SuspensionVerdict.KILL:
            assert self.world.states[-1].placement.epoch > writer.epoch, "a writer was killed without a failover"
            self.world.outcomes["killed after a failover"] += 1
            self.writer = None
        elif verdict is SuspensionVerdict.RESUME and self._has_valid_lease:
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
        if self.placement.primary != self.name or (writer.suspended_epochs and self.is_past_deadline(writer)):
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
            self.session, self._last_contact_at = Session(manager, self.world.generations[manager.name]), self.world.now
            manager.liveness.record_local_heartbeat(self.name)

    def _on_heartbeat(self, session: Session, sent_at: float) -> None:
        """Handle a heartbeat on the manager, as a dispatcher session does."""
        manager, state = session.manager, session.manager.state
        if session.generation != self.world.generations[manager.name]:
            return
        manager.liveness.record_local_heartbeat(self.name)
        manager.liveness.acks.record_heartbeat(session.heartbeat, sent_at)
        if session.sent_placement != state.placement:
            if self.world.rng.random() < 0.5:  # otherwise the update is sent later
                session.sent_placement = placement = state.placement
                self.world.send(manager, self, lambda: self._on_placement(session, placement), after=session)
            acked_at = 0.0
        else:
            confirmed = state.revision >= session.heartbeat.revision and state.is_ready(self.name)
            acked_at = session.heartbeat.acked_at if confirmed else 0.0
        self.world.send(manager, self, lambda: self._on_heartbeat_ack(session, acked_at), after=session)

    def _on_placement(self, session: Session, placement: VolumePlacement) -> None:
        if self.session is session:
            self.placement = placement
            self._confirmed = True

    def _on_heartbeat_ack(self, session: Session, acked_at: float) -> None:
        if self.session is session:
            self._last_contact_at = self.world.now
            self.lease_clock.last_acked_heartbeat = max(self.lease_clock.last_acked_heartbeat, acked_at)

    def _request_leases(self) -> None:
        """Request a lease from every replica that could be promoted, as worker/storage/fencing/peer_lease_client.py does."""
        if self.clock() - self._lease_requested_at < volume_lease_duration([self.placement]) / 12:
            return
        requested_at = self._lease_requested_at = self.clock()
        pending, placement = {*self.placement.replicas}, self.placement

        def request_lease(other: Worker) -> None:
            try:
                other.promises.grant_no_failover_promise(
                    self.name,
                    NoFailoverPromiseRequest(
                        other.name, "data", placement.epoch, placement.spec.failover_after / SECOND
                    ),
                )
            except Conflict:
                return
            other.promises._save()
            self.world.send(other, self, lambda: on_lease_granted(other.name))

        def on_lease_granted(name: str) -> None:
            pending.discard(name)
            if not pending and self.placement == placement:
                self.lease_clock.renew_from_replica_promises(placement, requested_at)

        for other in self.world.workers:
            if other.name in pending:
                self.world.send(self, other, lambda other=other: request_lease(other))  # type: ignore[misc]


class FencingWorld:
    def __init__(self, seed: int, folder: Path) -> None:
        self.rng = Random(seed)
        self.directory = folder
        self.now = 0.0
        self.cut: set[tuple[str, str]] = set()  # (from, to)
        self.max_delay = 2.0  # maximum message delay in seconds
        self.term = 0
        self.generations = dict.fromkeys(MANAGERS, 0)
        failover_after = self.rng.choice((15, 20, 60))
        placement = VolumePlacement(
            id="v",
            spec=VolumePlacementSpec(name="data", failover_after=failover_after * SECOND),
            primary="a",
            replicas=["b", "c"],
        )
        nodes = {name: Node(id=name, status=NodeStatus(state="ready"), version=Version(index=1)) for name in NODES}
        self.states = [CommittedState(1, nodes, placement)]
        self._in_flight: list[tuple[float, Host, Host, Callable[[], None]]] = []
        self._last_arrival: dict[int, float] = {}  # last arrival time per session, to preserve order
        self.managers = [Manager(self, name) for name in MANAGERS]
        self.workers = [Worker(self, name) for name in NODES]
        self.write_counts = dict.fromkeys(NODES, 0)
        self.failovers = 0
        self.outcomes = Counter[str]()  # of suspensions
        self._written_epoch = 0

    @property
    def hosts(self) -> Iterator[Host]:
        yield from (*self.managers, *self.workers)

    # -- consensus

    def reaches_quorum(self, manager: Manager) -> bool:
        reachable = [
            m for m in self.managers if m.is_running and self.is_linked(manager, m) and self.is_linked(m, manager)
        ]
        return len(reachable) > 1 and manager.is_running

    def elect(self) -> None:
        candidates = [manager for manager in self.managers if self.reaches_quorum(manager)]
        if candidates:
            self.term += 1
            leader = self.rng.choice(candidates)
            leader.leader_term, leader.state = self.term, self.states[-1]

    def commit(self, manager: Manager, node: Node, placement: VolumePlacement | None = None) -> None:
        """Commit after a delay, unless the node record, the term or the volume's epoch has changed, or quorum is lost by then."""
        term = manager.leader_term

        def apply_commit() -> None:
            last = self.states[-1]
            current = last.nodes[node.id].version == node.version and (
                placement is None or placement.epoch > last.placement.epoch
            )
            if term == self.term and self.reaches_quorum(manager) and current:
                revision = last.revision + 1
                nodes = {**last.nodes, node.id: replace(node, version=Version(index=revision))}
                self.states.append(CommittedState(revision, nodes, placement or last.placement))
                self.failovers += placement is not None

        self.call_later(manager, apply_commit)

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
