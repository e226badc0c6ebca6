"""Extends the fencing simulation to a cluster whose only manager runs on node b, which has the replicas of node a."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from common.errors import Conflict
from common.model import SECOND, VolumePlacement
from tests.simulation.fencing_world import NODES, FencingWorld, Host, NodeReport, Session, Worker, with_primary
from worker.storage.fencing.held_promises import OfferedPromise, OfferTicket, PromiseOffer
from worker.storage.fencing.promise_offers import STALL_OFFER_INTERVAL

SHUTDOWN_SECONDS = 3.0  # from the offer until the power is off


class Server(Worker):
    """Models a worker whose host can be off, and whose event loop can be blocked while its other threads run."""

    world: SoleManagerWorld

    def __init__(self, world: SoleManagerWorld, name: str) -> None:
        self.is_off = False
        self.last_heard_at = 0.0  # by the manager
        self._boots_at = 0.0
        self._stall_offer_at = 0.0
        super().__init__(world, name)

    def start(self) -> None:
        super().start()
        self.blocked_until = 0.0
        self._powers_off_at = float("inf")
        self.promises.is_only_manager = lambda: self.name == "b" and self.world.has_one_manager

    @property
    def is_responsive(self) -> bool:
        return super().is_responsive and not self.is_off and self.world.now >= self.blocked_until

    def shut_down(self, downtime: float) -> None:
        """Shut the host down cleanly, and boot it after `downtime` seconds."""
        if self.is_responsive:
            self._powers_off_at = self.world.now + SHUTDOWN_SECONDS
            self._boots_at = self._powers_off_at + downtime
            self._offer_promises(self._promise_for_reboot)

    def lose_power(self, downtime: float) -> None:
        self._powers_off_at = self.world.now
        self._boots_at = self.world.now + downtime

    def step(self) -> None:
        if self.world.now >= self._powers_off_at:
            self.is_off = True
            self.writer = None
        if not self.is_off:
            self._step_stall_thread()
            super().step()
        elif self.world.now >= self._boots_at:
            self.is_off = False
            self.reboot()
            if self.name == "b":
                self.world.restart_manager()

    def _step_stall_thread(self) -> None:
        if self._stall_offer_at <= self.world.now < self.blocked_until:
            self._stall_offer_at = self.world.now + STALL_OFFER_INTERVAL
            self._offer_promises(self.promises.promise_for_stall)

    def _promise_for_reboot(self, placements: Sequence[VolumePlacement]) -> list[OfferedPromise]:
        promises = self.promises.promise_for_reboot(placements)
        return promises if self.save_promises() else []

    def _offer_promises(self, promise: Callable[[Sequence[VolumePlacement]], list[OfferedPromise]]) -> None:
        """Send the messages of worker/storage/fencing/promise_offers.py."""
        world = self.world
        server = self.promises
        placements = server.list_dependent_volumes()
        if not placements:
            return
        primary = world.find_worker(placements[0].primary)

        def issue_ticket() -> None:
            ticket = primary.held_promises.issue_ticket()
            world.send(primary, self._any_thread, lambda: make_offer(ticket))

        def make_offer(ticket: OfferTicket) -> None:
            if self.promises is server and not self.is_off:
                offer = PromiseOffer(ticket, promise(placements))
                world.send_or_hold("offer", self, primary, lambda: accept(offer))

        def accept(offer: PromiseOffer) -> None:
            with suppress(Conflict):
                primary.held_promises.accept_offer(self.name, offer)

        if not primary.is_old_release:
            world.send(self, primary, issue_ticket)

    @property
    def _any_thread(self) -> Host:
        """Return a receiver on this host that does not depend on the event loop."""
        return Host(self.world, self.name)

    def _request_releases_if_due(self) -> None:
        if self._powers_off_at == float("inf"):
            super()._request_releases_if_due()

    def _on_heartbeat(self, session: Session, sent_at: float, report: NodeReport) -> None:
        self.last_heard_at = self.world.now
        super()._on_heartbeat(session, sent_at, report)


class SoleManagerWorld(FencingWorld):
    manager_names = ("m1",)
    has_one_manager = True  # as far as node b knows

    def __init__(self, seed: int, folder: Path, timeouts: Sequence[str] = (), nodes: Sequence[str] = NODES) -> None:
        super().__init__(seed, folder, timeouts, nodes)
        node = self.states[-1].nodes["b"]
        self._apply([replace(node, spec=replace(node.spec, role="manager"))])

    def create_worker(self, name: str) -> Server:
        return Server(self, name)

    def server(self, name: str) -> Server:
        server = self.find_worker(name)
        assert isinstance(server, Server)
        return server

    def is_linked(self, sender: Host, receiver: Host) -> bool:
        link = (_server_name(sender), _server_name(receiver))
        return link not in self.cut and not any(self.server(name).is_off for name in link)

    def restart_manager(self, after: float = 0.0) -> None:
        self.generations["m1"] += 1
        self.managers[0].start()
        self.managers[0].frozen_until = self.now + after

    def force_failover(self, successor: str) -> None:
        """Promote a replica as soon as the leader's acknowledgments allow it, without any of the leader's other waits.

        That is the worst that `volume choose`, `node rm`, a promoted manager or a forced new cluster can do.
        """
        state = self.states[-1]
        timeout = max(placement.failover_timeout for placement in state.placements.values()) / SECOND
        if (
            state.placement.primary != successor
            and self.now - self.server(state.placement.primary).last_heard_at > timeout
        ):
            self._apply([with_primary(each, successor, each.epoch + 1) for each in state.placements.values()])
            self.managers[0].state = self.states[-1]


def _server_name(host: Host) -> str:
    return "b" if host.name == "m1" else host.name
