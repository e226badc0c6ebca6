"""Simulates fencing in virtual time with a volume's primary, two replica nodes and three managers, under arbitrary faults.

The decisions come from production code: the managers' liveness and heartbeat tracking, the primary's deadlines and watchdog, and
the leases that replicas grant. Raft is reduced to its weakest guarantees: a deposed leader keeps acting as leader until it learns
of the new term, however long that takes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from random import Random
from typing import Any, cast

from msgspec.structs import replace

from common.errors import Conflict
from common.model import SECOND, Node, NodeStatus, Version, VolumePlacement, VolumePlacementSpec
from manager.dispatcher.heartbeat_acks import SessionHeartbeat
from manager.dispatcher.liveness import DEFAULT_GRACE_PERIOD, NodeLiveness
from manager.dispatcher.readiness import ManagerReadiness
from manager.dispatcher.remote.managers import NoManagers
from manager.store.base import Store
from worker.storage.fencing.deadline_file import FencingDeadline
from worker.storage.fencing.deadlines import LeaseClock, lease_duration, select_leased_volumes, stop_signal_delay
from worker.storage.fencing.guard import FencingWatchdog
from worker.storage.fencing.peer_lease_server import PeerLeaseServer, PromiseRequest

STEP_SECONDS = 0.2  # seconds
MANAGERS, NODES = ("m1", "m2", "m3"), ("a", "b", "c")
HEARTBEAT_INTERVAL = 1.0
CONNECTION_TIMEOUT = 20.0  # seconds until a message on a cut link is dropped


class CommittedState:
    """Holds the managers' committed state at one revision."""

    def __init__(self, revision: int, nodes: dict[str, Node], home: VolumePlacement) -> None:
        self.revision, self.nodes, self.home = revision, nodes, home

    def all(self, kind: type[Any]) -> Iterable[Any]:
        return self.nodes.values() if kind is Node else ()

    def ready(self, node_id: str) -> bool:
        return self.nodes[node_id].status.state == "ready"


class Host:
    """Models a machine whose clock has a random offset and drift. It is frozen until `frozen_until`, but its clock keeps running."""

    def __init__(self, world: FencingWorld, name: str) -> None:
        self.world, self.name = world, name
        self.frozen = 0.0
        self._pace = 1 + world.rng.uniform(-0.002, 0.002)
        self._start = world.rng.uniform(1, 1e6)

    def clock(self) -> float:
        return self._start + self.world.now * self._pace

    @property
    def moves(self) -> bool:
        return self.world.now >= self.frozen

    @property
    def listens(self) -> bool:
        return self.moves


class Manager(Host):
    """Models a manager, and also acts as the store for its own components."""

    def __init__(self, world: FencingWorld, name: str) -> None:
        super().__init__(world, name)
        self.believes = 0  # term in which it believes it leads, or 0
        self.start()

    def start(self) -> None:
        self.believes = 0
        self.state = self.world.states[0]
        store = cast(Store, self)
        self.liveness = NodeLiveness(store, self.clock, NoManagers(store), ManagerReadiness(store, self.clock))

    def term(self) -> int:
        return self.believes

    def is_leader(self) -> bool:
        return self.believes > 0

    def view(self) -> CommittedState:
        return self.state

    def step(self) -> None:
        world, certainty = self.world, self.liveness.acks
        if world.reaches_quorum(self):
            self.state = world.states[-1] if world.rng.random() < 0.7 else self.state
            if self.believes != world.term:
                self.believes = 0  # it learns of the new term
        self.liveness.account_for_stalls(DEFAULT_GRACE_PERIOD)
        if self.believes and world.rng.random() < 0.15:
            asked, term = self.clock(), self.believes
            if world.reaches_quorum(self) and term == world.term:
                world.later(self, lambda: setattr(certainty, "_confirmed", (term, asked)))
        if world.rng.random() < 0.3:
            self._pass_on()
        if self.believes:
            self._lead()

    def _pass_on(self) -> None:
        """Forward received heartbeats to a manager that believes it leads, which may be a deposed leader."""
        news, signs = sorted(self.liveness._unforwarded), self.liveness.acks.take_pending()
        self.liveness._unforwarded.clear()
        leaders = [other for other in self.world.managers if other.believes and other is not self]
        if self.believes or not leaders:
            self.liveness.acks.record_leader_receipt(signs, self.liveness.record_heartbeats(()))
            return
        leader = self.world.rng.choice(leaders)

        def deliver_to_leader() -> None:
            hearing = leader.liveness.record_heartbeats(news)
            self.world.send(leader, self, lambda: self.liveness.acks.record_leader_receipt(signs, hearing))

        self.world.send(self, leader, deliver_to_leader)

    def _lead(self) -> None:
        state, home = self.state, self.state.home
        for node_id, status in self.liveness.find_status_changes(cast(Any, state), DEFAULT_GRACE_PERIOD).items():
            self.world.commit(self, node=replace(state.nodes[node_id], status=status))
        if (
            not state.ready(home.primary)
            and self.liveness.heartbeat_age(home.primary) >= home.spec.failover_after / SECOND
        ):
            ready = [id for id in home.replicas if state.ready(id)]
            if ready:
                copies = [id for id in NODES if id != ready[0]]
                taken = replace(home, epoch=home.epoch + 1, primary=ready[0], replicas=copies)
                self.world.commit(self, node=state.nodes[home.primary], home=taken)


class Session:
    def __init__(self, manager: Manager, life: int) -> None:
        self.manager, self.life = manager, life
        self.sign = SessionHeartbeat()
        self.told: VolumePlacement | None = None


class Worker(Host):
    """Models a worker. `is_writing` is true while its task that mounts the volume runs.

    The watchdog keeps running when the daemon is dead, and pauses only when the whole host is frozen.
    """

    def __init__(self, world: FencingWorld, name: str) -> None:
        super().__init__(world, name)
        self.hung = 0.0  # the daemon is hung or dead until this time
        self.writes = False
        self.known, self.home = LeaseClock(), world.states[0].home
        self.guard = FencingWatchdog(lambda term: None, self._end)
        self.start()

    def start(self) -> None:
        """Start a new daemon, which keeps only the state on disk and the watchdog's timestamps."""
        self.session: Session | None = None
        self._beat = 0.0
        self._asked = 0.0
        self._heard = self.world.now
        self.known = LeaseClock(self.known.lease_start([self.home]))
        self.promises = PeerLeaseServer(
            self.world.folder / self.name,
            lambda: self.name,
            lambda: {"data": self.home},
            lambda: self.session is not None and self.world.now - self._heard < 2,
            self.clock,
        )

    @property
    def listens(self) -> bool:
        return self.moves and self.world.now >= self.hung

    def _end(self, term: FencingDeadline) -> bool:
        there, self.writes = self.writes, False
        return there

    @property
    def _volumes(self) -> dict[str, VolumePlacement]:
        return select_leased_volumes({"data": self.home}, self.name)

    def step(self) -> None:
        if self._volumes:
            whole = lease_duration([self.home])
            term = FencingDeadline(stop_signal_delay(whole, 10), whole, 15, "", "data", "")
            self.guard.enforce_deadlines([(self.known.lease_start([self.home]), term)], self.clock())
        if self.listens:
            self._work()

    def _work(self) -> None:
        world, session = self.world, self.session
        if session is None:
            self._dial()
        elif world.now - self._heard > (2 if world.rng.random() < 0.5 else 10):
            self.session = None
        elif world.now - self._beat > HEARTBEAT_INTERVAL:
            self._beat, at = world.now, self.clock()
            world.send(self, session.manager, lambda: self._arrived(session, at))
        if self._volumes and self.clock() - self.known.last_acked_heartbeat > lease_duration([self.home]) / 4:
            self._ask()
        if self.home.primary != self.name:
            self.writes = False
        elif (
            self._volumes
            and self.known.lease_start([self.home]) + stop_signal_delay(lease_duration([self.home]), 10) > self.clock()
        ):
            self.writes = self.writes or self.home.epoch == 1 or self.promises.time_remaining("data") <= 0

    def _dial(self) -> None:
        manager = self.world.rng.choice(self.world.managers)
        if self.world.linked(self, manager) and self.world.linked(manager, self) and self.world.reaches_quorum(manager):
            manager.state = self.world.states[-1]  # read barrier
            self.session, self._heard = Session(manager, self.world.lives[manager.name]), self.world.now
            manager.liveness.record_local_heartbeat(self.name)

    def _arrived(self, session: Session, at: float) -> None:
        """Handle a heartbeat on the manager, as a dispatcher session does."""
        manager, state = session.manager, session.manager.state
        if session.life != self.world.lives[manager.name]:
            return
        manager.liveness.record_local_heartbeat(self.name)
        manager.liveness.acks.record_heartbeat(session.sign, at)
        if session.told != state.home:
            if self.world.rng.random() < 0.5:  # otherwise the update is sent later
                session.told = home = state.home
                self.world.send(manager, self, lambda: self._told(session, home), after=session)
            known = 0.0
        else:
            sure = state.revision >= session.sign.revision and state.ready(self.name)
            known = session.sign.acked_at if sure else 0.0
        self.world.send(manager, self, lambda: self._answered(session, known), after=session)

    def _told(self, session: Session, home: VolumePlacement) -> None:
        if self.session is session:
            self.home = home

    def _answered(self, session: Session, known: float) -> None:
        if self.session is session:
            self._heard = self.world.now
            self.known.last_acked_heartbeat = max(self.known.last_acked_heartbeat, known)

    def _ask(self) -> None:
        """Request a lease from every replica that could be promoted, as worker/storage/fencing/peer_lease_client.py does."""
        if self.clock() - self._asked < lease_duration([self.home]) / 12:
            return
        asked = self._asked = self.clock()
        left, home = {*self.home.replicas}, self.home

        def request_lease(other: Worker) -> None:
            try:
                other.promises.grant_promise(
                    self.name, PromiseRequest(other.name, "data", home.epoch, home.spec.failover_after / SECOND)
                )
            except Conflict:
                return
            other.promises._save()
            self.world.send(other, self, lambda: on_lease_granted(other.name))

        def on_lease_granted(name: str) -> None:
            left.discard(name)
            if not left and self.home == home:
                self.known.record_promises(home, asked)

        for other in self.world.workers:
            if other.name in left:
                self.world.send(self, other, lambda other=other: request_lease(other))  # type: ignore[misc]


class FencingWorld:
    def __init__(self, seed: int, folder: Path) -> None:
        self.rng = Random(seed)
        self.folder = folder
        self.now = 0.0
        self.cut: set[tuple[str, str]] = set()  # (from, to)
        self.slow = 2.0  # maximum message delay in seconds
        self.term = 0
        self.lives = dict.fromkeys(MANAGERS, 0)
        after = self.rng.choice((15, 20, 60))
        home = VolumePlacement(
            id="v",
            spec=VolumePlacementSpec(name="data", failover_after=after * SECOND),
            primary="a",
            replicas=["b", "c"],
        )
        nodes = {name: Node(id=name, status=NodeStatus(state="ready"), version=Version(index=1)) for name in NODES}
        self.states = [CommittedState(1, nodes, home)]
        self._mail: list[tuple[float, Host, Host, Callable[[], None]]] = []
        self._last: dict[int, float] = {}  # last arrival time per session, to preserve order
        self.managers = [Manager(self, name) for name in MANAGERS]
        self.workers = [Worker(self, name) for name in NODES]
        self.written = dict.fromkeys(NODES, 0)
        self.moves = 0

    @property
    def hosts(self) -> Iterator[Host]:
        yield from (*self.managers, *self.workers)

    # -- consensus

    def reaches_quorum(self, manager: Manager) -> bool:
        there = [m for m in self.managers if m.moves and self.linked(manager, m) and self.linked(m, manager)]
        return len(there) > 1 and manager.moves

    def elect(self) -> None:
        able = [manager for manager in self.managers if self.reaches_quorum(manager)]
        if able:
            self.term += 1
            leader = self.rng.choice(able)
            leader.believes, leader.state = self.term, self.states[-1]

    def commit(self, manager: Manager, node: Node, home: VolumePlacement | None = None) -> None:
        """Commit after a delay, unless the node record, the term or the volume's epoch has changed, or quorum is lost by then."""
        term = manager.believes

        def apply_commit() -> None:
            last = self.states[-1]
            current = last.nodes[node.id].version == node.version and (home is None or home.epoch > last.home.epoch)
            if term == self.term and self.reaches_quorum(manager) and current:
                revision = last.revision + 1
                nodes = {**last.nodes, node.id: replace(node, version=Version(index=revision))}
                self.states.append(CommittedState(revision, nodes, home or last.home))
                self.moves += home is not None

        self.later(manager, apply_commit)

    # -- time and messages

    def linked(self, one: Host, other: Host) -> bool:
        return one is other or (one.name, other.name) not in self.cut

    def later(self, host: Host, action: Callable[[], None]) -> None:
        self.send(host, host, action)

    def send(self, one: Host, other: Host, action: Callable[[], None], after: object = None) -> None:
        """Queue a message, which waits while the link is cut or the receiver is paused.

        Messages with the same `after` key keep their order.
        """
        arrives = self.now + self.rng.choice((0.0, 0.0, 0.1, self.slow)) * self.rng.random()
        if after is not None:
            arrives = self._last[id(after)] = max(arrives, self._last.get(id(after), 0.0))
        self._mail.append((arrives, one, other, action))

    def step(self) -> None:
        self.now += STEP_SECONDS
        mail, self._mail = self._mail, []
        for letter in mail:
            arrives, one, other, action = letter
            if (
                arrives > self.now
                or (not self.linked(one, other) and self.now < arrives + CONNECTION_TIMEOUT)
                or not other.listens
            ):
                self._mail.append(letter)
            elif self.linked(one, other):
                action()
        for host in self.hosts:
            if host.moves:
                cast(Any, host).step()
        self.validate()

    def validate(self) -> None:
        writers = [worker.name for worker in self.workers if worker.writes and worker.moves]
        assert len(writers) < 2, f"{' and '.join(writers)} write concurrently at {self.now:.1f} s"
        for name in writers:
            self.written[name] += 1
