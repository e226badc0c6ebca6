"""Tests that a primary keeps writing while the only manager reboots or cannot write, and that no promise allows two writers."""

from collections.abc import Callable, Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from common.model import SECOND
from common.model.node import CUT_OFF_MESSAGE
from manager.api.volumes.volume_choice import ChooseVolumeRequest, choose_volume
from tests.simulation.fencing_faults import FaultInjector, about, seconds_until_failover, simulate
from tests.simulation.fencing_world import SHORT_TIMEOUTS, VOLUMES
from tests.simulation.sole_manager_world import Server, SoleManagerWorld
from worker.storage.fencing.held_promises import HeldPromises, PromiseReleaseResponse
from worker.storage.fencing.offer_file import OfferFile
from worker.storage.fencing.peer_lease_server import VolumePeerLeaseServer

pytestmark = pytest.mark.long

TIMEOUT = 60  # seconds
OUTAGE_TIMEOUT = 300  # seconds
FOREVER = float("inf")


class ServerFaultInjector(FaultInjector):
    world: SoleManagerWorld

    def inject(self) -> None:
        faults = (
            *(self.reboot_manager, self.reboot_manager, self.reboot_cleanly, self.cut_power),
            *(self.stall_disk, self.fill_disk, self.kill_daemon, self.kill_manager, self.change_manager_count),
            *(self.cut_link, self.heal, self.heal, self.hold_messages, self.hang, self.freeze),
            *(self.force_failover, self.force_failover, self.change_timeouts),
            self.restart_primary_daemon,
        )
        self.rng.choice(faults)()

    def _duration(self) -> float:
        return self.rng.choice((5, 40, 150)) * self.rng.random()

    def _any_server(self) -> Server:
        return self.world.server(self.rng.choice(self.world.workers).name)

    def reboot_manager(self) -> None:
        self.world.server("b").shut_down(self._duration())

    def reboot_cleanly(self) -> None:
        self._any_server().shut_down(self._duration())

    def cut_power(self) -> None:
        self._any_server().lose_power(self._duration())

    def stall_disk(self) -> None:
        stall_manager_disk(self.world, self._duration())

    def fill_disk(self) -> None:
        fill_manager_disk(self.world, self._duration())

    def kill_daemon(self) -> None:
        server = self._any_server()
        if not server.is_off:
            server.start()
            if server.name == "b":
                self.world.restart_manager()

    def restart_primary_daemon(self) -> None:
        server = self.world.server(self.world.states[-1].placement.primary)
        if not server.is_off and server.name != "b":
            server.start()

    def kill_manager(self) -> None:
        self.world.restart_manager(after=self._duration())

    def change_manager_count(self) -> None:
        self.world.has_one_manager = self.rng.random() < 0.7

    def cut_link(self) -> None:
        one, other = self.rng.sample([worker.name for worker in self.world.workers], 2)
        self.world.cut |= self.rng.choice(({(one, other)}, {(one, other), (other, one)}))

    def heal(self) -> None:
        super().heal()
        self.world.deliver_held()

    def hold_messages(self) -> None:
        self.world.held_kinds.add(self.rng.choice(("offer", "release")))

    def force_failover(self) -> None:
        self.world.force_failover(self._any_server().name)

    def change_timeouts(self) -> None:
        self.world.deploy(self.rng.choices(SHORT_TIMEOUTS, k=len(VOLUMES)))


def run(world: SoleManagerWorld, seconds: float) -> None:
    simulate(world, seconds, faults=False)


@pytest.mark.parametrize("seed", range(8))
def test_volume_never_has_two_writers(seed: int, tmp_path: Path) -> None:
    world = SoleManagerWorld(seed, tmp_path, nodes="abc" if seed % 4 == 1 else "ab")
    world.workers[0].is_old_release = seed % 8 == 0
    injector = ServerFaultInjector(world)
    while world.now < 900:
        run(world, world.rng.expovariate(1 / 15))
        injector.inject()

    injector.heal()
    world.max_delay = 0.0
    run(world, 300)
    before = sum(world.write_counts.values())
    run(world, 5)
    assert sum(world.write_counts.values()) > before, "writes must resume once all faults are healed"


def start_world(directory: Path, nodes: Sequence[str] = "ab") -> SoleManagerWorld:
    world = SoleManagerWorld(1, directory, [f"{TIMEOUT}s"] * len(VOLUMES), nodes)
    world.max_delay = 0.0
    run(world, 10)
    assert world.workers[0].is_writing
    return world


def reboot_manager(world: SoleManagerWorld, seconds: float) -> None:
    world.server("b").shut_down(seconds)


def fill_manager_disk(world: SoleManagerWorld, seconds: float) -> None:
    world.server("b").disk_fails_until = world.now + seconds
    world.managers[0].frozen_until = world.now + seconds


def stall_manager_disk(world: SoleManagerWorld, seconds: float) -> None:
    fill_manager_disk(world, seconds)
    world.server("b").blocked_until = world.now + seconds


def seconds_of_writing(world: SoleManagerWorld, limit: float) -> float:
    """Return for how long node a's task keeps running, neither paused nor stopped."""
    start = world.now
    writer = world.workers[0].writer
    while world.now < start + limit and world.workers[0].writer is writer and writer and not writer.suspended_epochs:
        run(world, 0.1)
    return world.now - start


def wait_for_boot(world: SoleManagerWorld, name: str) -> None:
    while not world.server(name).is_off:
        run(world, 0.1)
    while world.server(name).is_off:
        run(world, 0.1)


@pytest.mark.parametrize("nodes", ["ab", "abc"])
@pytest.mark.parametrize("disturb", [reboot_manager, stall_manager_disk, fill_manager_disk])
def test_primary_keeps_writing_through_the_managers_outage(disturb, nodes: str, tmp_path: Path) -> None:
    world = start_world(tmp_path, nodes)
    disturb(world, 200)
    assert seconds_of_writing(world, 300) >= 300
    assert not world.failovers
    assert not world.server("b").promises.promise_durations()


def test_primary_keeps_writing_if_its_daemon_restarts_during_the_managers_reboot(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_manager(world, 200)
    for _ in range(5):
        assert seconds_of_writing(world, 50) >= 50
        world.server("a").start()
    assert not world.failovers
    assert not world.server("b").promises.promise_durations()


def test_restart_of_the_primarys_daemon_does_not_extend_the_promise(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_manager(world, FOREVER)
    run(world, 100)
    world.server("a").start()
    assert seconds_of_writing(world, 900) == about(OUTAGE_TIMEOUT - TIMEOUT - 100)


def test_primary_is_fenced_if_the_manager_does_not_boot(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_manager(world, FOREVER)
    assert seconds_of_writing(world, 900) == about(OUTAGE_TIMEOUT - TIMEOUT)


@pytest.mark.parametrize("cause", ["power failure", "full disk", "old primary"])
def test_primary_is_paused_if_it_gets_no_promise_for_the_reboot(cause: str, tmp_path: Path) -> None:
    world = start_world(tmp_path)
    world.workers[0].is_old_release = cause == "old primary"
    world.server("b").disk_fails_until = FOREVER if cause == "full disk" else 0
    if cause == "power failure":
        world.server("b").lose_power(30)
    else:
        reboot_manager(world, 30)
    assert seconds_of_writing(world, 30) < 10
    run(world, 40)
    assert world.workers[0].is_writing


def test_failover_is_on_time_if_the_primary_dies_just_after_the_manager_returns(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_manager(world, 30)
    wait_for_boot(world, "b")
    run(world, 1)
    world.server("a").lose_power(FOREVER)
    assert seconds_until_failover(world, 2 * TIMEOUT) == about(TIMEOUT)
    assert world.server("b").is_writing


def test_failover_waits_for_the_promise_if_the_primary_dies_during_the_reboot(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_manager(world, 30)
    run(world, 10)
    world.server("a").lose_power(FOREVER)
    wait_for_boot(world, "b")
    run(world, 20)
    assert world.states[-1].placement.failover_wait.promising_node == "b"
    assert seconds_until_failover(world, 900) == about(OUTAGE_TIMEOUT - 20)
    assert world.server("b").is_writing


def test_primary_that_reconnects_late_after_the_reboot_loses_nothing(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_and_stay_cut_off(world)
    assert seconds_of_writing(world, 200) >= 200
    world.cut.clear()
    assert seconds_of_writing(world, 30) >= 30
    assert not world.failovers


def test_primary_that_reboots_under_a_promise_waits_for_the_manager(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_manager(world, 100)
    run(world, 10)
    world.server("a").shut_down(20)
    run(world, 80)
    assert not world.workers[0].is_writing
    run(world, 40)
    assert world.workers[0].is_writing
    assert not world.server("b").promises.promise_durations()


# -- a restored disk has forgotten the promise for the reboot


def reboot_from_snapshot(world: SoleManagerWorld, *, has_reservations: bool = False) -> None:
    """Shut the manager down cleanly, and restore its disk. It boots 5 seconds later. Version 0.7.0 stored no reservations."""
    file = world.server("b").promises.file
    snapshot = file.read_bytes()
    reboot_manager(world, 5)
    while not world.server("b").is_off:
        run(world, 0.1)
    if has_reservations:
        file.write_bytes(snapshot)
    else:
        file.unlink()


@pytest.mark.parametrize("has_reservations", [False, True])
def test_restored_manager_outwaits_the_promise_that_it_forgot(has_reservations: bool, tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_from_snapshot(world, has_reservations=has_reservations)
    cut_off_primary(world)
    wait_for_boot(world, "b")
    assert seconds_until_failover(world, 900) == about(OUTAGE_TIMEOUT)
    assert world.server("b").is_writing


def test_restored_manager_waits_again_after_its_process_restarts(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_from_snapshot(world)
    cut_off_primary(world)
    run(world, 40)
    world.restart_manager()
    assert seconds_until_failover(world, 900) == about(OUTAGE_TIMEOUT)


def test_longer_wait_is_recorded_for_status(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_from_snapshot(world)
    cut_off_primary(world)
    run(world, 100)
    waits = {placement.failover_wait.timeout for placement in world.states[-1].placements.values()}
    assert waits == {OUTAGE_TIMEOUT * SECOND}


def test_primary_gives_up_the_forgotten_promise_when_it_reconnects(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_from_snapshot(world)
    run(world, 30)
    cut_off_primary(world)
    assert seconds_until_failover(world, 900) == about(TIMEOUT)
    assert world.server("b").is_writing


def test_offer_that_arrives_after_the_reconnection_is_refused(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    world.held_kinds.add("offer")
    reboot_from_snapshot(world)
    run(world, 30)
    world.deliver_held()
    run(world, 1)
    cut_off_primary(world)
    assert seconds_until_failover(world, 900) == about(TIMEOUT)


def test_hello_without_a_session_does_not_shorten_the_restored_managers_wait(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_from_snapshot(world)
    world.server("a").misses_welcome = True
    run(world, 30)
    cut_off_primary(world)
    assert seconds_until_failover(world, 900) == about(OUTAGE_TIMEOUT)


def test_choice_during_the_restored_managers_wait_outwaits_the_forgotten_promise(tmp_path: Path) -> None:
    world = start_world(tmp_path)
    reboot_from_snapshot(world)
    cut_off_primary(world)
    wait_for_boot(world, "b")
    run(world, 10)

    primary = world.states[-1].nodes["a"]
    world._apply([replace(primary, status=replace(primary.status, state="ready", message=CUT_OFF_MESSAGE))])
    view = world.states[-1].view(world.now)
    liveness = world.managers[0].liveness
    changes = choose_volume(
        view, "data", ChooseVolumeRequest(node="b"), liveness.heartbeat_age, liveness.has_reconnected
    )
    world._apply([change.object for change in changes])
    due_at = world.states[-1].placement.failover_request.due_at
    assert (due_at - view.now).total_seconds() == about(OUTAGE_TIMEOUT - 10)
    assert seconds_until_failover(world, 900) == about(OUTAGE_TIMEOUT - 10)


# -- scenarios that end with a promotion at the earliest possible moment


def cut_off_primary(world: SoleManagerWorld) -> None:
    world.cut = {("a", "b"), ("b", "a")}


def promote_early(world: SoleManagerWorld, successor: str = "b") -> None:
    while not world.server(successor).is_writing:
        assert world.now < 1500, "the volume must fail over"
        world.force_failover(successor)
        run(world, 1)


def reboot_and_stay_cut_off(world: SoleManagerWorld) -> None:
    reboot_manager(world, 30)
    run(world, 10)
    cut_off_primary(world)


def crash_after_promises_from_memory(world: SoleManagerWorld) -> None:
    fill_manager_disk(world, FOREVER)
    run(world, 2 * TIMEOUT)
    world.server("a").hung_until = FOREVER  # its task runs until the watchdog kills it
    world.server("b").start()
    world.restart_manager()


def crash_without_a_reservation(world: SoleManagerWorld) -> None:
    world.has_one_manager = False
    run(world, 1)
    crash_after_promises_from_memory(world)


def cut_off_after_the_release(world: SoleManagerWorld) -> None:
    world.server("a").misses_welcome = True  # a new session would end the offer too
    reboot_manager(world, 30)
    wait_for_boot(world, "b")
    run(world, 10)
    cut_off_primary(world)


def restart_daemon_after_the_release(world: SoleManagerWorld) -> None:
    cut_off_after_the_release(world)
    world.server("a").start()


def restart_daemon_after_a_session_with_the_restored_manager(world: SoleManagerWorld) -> None:
    reboot_from_snapshot(world)
    run(world, 30)
    cut_off_primary(world)
    world.server("a").start()


def release_before_the_manager_is_up(world: SoleManagerWorld) -> None:
    reboot_manager(world, 2 * TIMEOUT)
    wait_for_boot(world, "b")
    world.restart_manager(after=2)
    run(world, 1.5)
    world.server("a").hung_until = FOREVER


def release_after_the_primarys_daemon_restarts(world: SoleManagerWorld) -> None:
    reboot_manager(world, 2 * TIMEOUT)
    wait_for_boot(world, "b")
    world.server("a").start()
    world.restart_manager(after=2)
    run(world, 1.5)
    world.server("a").hung_until = FOREVER


def deliver_offer_after_the_release(world: SoleManagerWorld) -> None:
    world.held_kinds.add("offer")
    reboot_manager(world, 1)
    run(world, 20)
    world.deliver_held()
    run(world, 1)
    cut_off_primary(world)


def deliver_release_after_a_new_promise(world: SoleManagerWorld) -> None:
    world.held_kinds.add("release")
    reboot_manager(world, 1)
    run(world, 20)
    world.restart_manager(after=2 * TIMEOUT)
    run(world, 2 * TIMEOUT - 1)
    world.server("a").hung_until = FOREVER
    world.deliver_held()


def _restore_without_reservations(server, restore=VolumePeerLeaseServer._restore_promises):
    server._stored = replace(server._stored, reserved={})
    restore(server)


def _offer_from_memory(server, placements):
    server.disk_fails_until = FOREVER
    return server.promises.promise_for_reboot(placements)


def _release_but_keep_offers(held, *args, release=HeldPromises.release):
    offers = held._offers
    response = release(held, *args)
    held._offers = offers
    return response


def _release_unconditionally(held, node_id, names, *args, release=HeldPromises.release):
    release(held, node_id, names, *args)
    return PromiseReleaseResponse(dict.fromkeys(names, 0))


def _forget_previous_daemon(held, *args, init=HeldPromises.__init__):
    init(held, *args)
    held._created_at = 0.0


def _date_offer_on_arrival(held, node_id, offer, accept=HeldPromises.accept_offer):
    accept(held, node_id, replace(offer, ticket=held.issue_ticket()))


def _shorten_newer_promises(server, _, needed, shorten=VolumePeerLeaseServer.shorten_promises):
    shorten(server, dict(server._promises), needed)


# the replaced attribute, and the scenario that exposes it
INJECTED_BUGS: dict[str, tuple[tuple[object, str, object], Callable[[SoleManagerWorld], None]]] = {
    "a restart forgets the promises from memory": (
        (VolumePeerLeaseServer, "_restore_promises", _restore_without_reservations),
        crash_after_promises_from_memory,
    ),
    "a promise needs no reservation": (
        (VolumePeerLeaseServer, "_is_reserved", lambda *_: True),
        crash_without_a_reservation,
    ),
    "the promise for a reboot is not stored": (
        (Server, "_promise_for_reboot", _offer_from_memory),
        reboot_and_stay_cut_off,
    ),
    "a released offer is still used": ((HeldPromises, "release", _release_but_keep_offers), cut_off_after_the_release),
    "a released offer returns with the next daemon": (
        (OfferFile, "delete", lambda _: None),
        restart_daemon_after_the_release,
    ),
    "an offer that a session has ended returns with the next daemon": (
        (OfferFile, "delete", lambda _: None),
        restart_daemon_after_a_session_with_the_restored_manager,
    ),
    "a release ignores the current lease": (
        (HeldPromises, "release", _release_unconditionally),
        release_before_the_manager_is_up,
    ),
    "a release ignores an inherited lease": (
        (HeldPromises, "__init__", _forget_previous_daemon),
        release_after_the_primarys_daemon_restarts,
    ),
    "an offer counts from its arrival": (
        (HeldPromises, "accept_offer", _date_offer_on_arrival),
        deliver_offer_after_the_release,
    ),
    "a late release ends a newer promise": (
        (VolumePeerLeaseServer, "shorten_promises", _shorten_newer_promises),
        deliver_release_after_a_new_promise,
    ),
}


@pytest.mark.parametrize("bug", INJECTED_BUGS)
def test_simulation_detects_injected_bug(bug: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    override, scenario = INJECTED_BUGS[bug]
    world = start_world(tmp_path / "correct")
    scenario(world)
    promote_early(world)

    monkeypatch.setattr(*override)
    world = start_world(tmp_path / "broken")
    scenario(world)
    with pytest.raises(AssertionError, match=r"write concurrently|after its successor"):
        promote_early(world)


def test_offer_of_one_node_does_not_bind_another(tmp_path: Path) -> None:
    world = start_world(tmp_path, "abc")
    reboot_and_stay_cut_off(world)
    promote_early(world, "c")
    assert not world.workers[0].is_writing
