"""Tests that a busy cluster sends no alert, and that each real overload alerts once and recovers once."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from common.model.web import RequestFailure
from tests.harness.virtual_time import VirtualTimeLoop, run
from tests.simulation.load_world import (
    BUILD,
    DAY,
    HOUR,
    NODE_NAMES,
    PREVIEW,
    PREVIEW_TASK,
    SHOP,
    WEB,
    Event,
    LoadWorld,
    Minute,
    open_load_world,
)
from worker.agent.status.load.summary import Workload

pytestmark = pytest.mark.long

NEIGHBOR = Workload("container miner")


def simulate(directory: Path, scenario: Callable[[LoadWorld], Awaitable[None]], seed: int = 1) -> None:
    async def run_world(_: VirtualTimeLoop) -> None:
        async with open_load_world(directory, seed) as world:
            await scenario(world)

    run(run_world)


def build(node: str, minute: Minute) -> None:
    minute.cpu[BUILD] = 3.0
    minute.memory[BUILD] = 0.5


def back_up(node: str, minute: Minute) -> None:
    minute.host_cpu += 0.5


def run_broken_preview(node: str, minute: Minute) -> None:
    minute.cpu[PREVIEW_TASK] = 1.0
    minute.memory[PREVIEW_TASK] = 0.125
    minute.requests[PREVIEW] = (20, 8)


def restart_tasks(node: str, minute: Minute) -> None:
    minute.cpu[WEB] = 1.0
    minute.memory[WEB] = 0.49
    minute.requests[SHOP] = (100, 30)


def fail_all_requests(node: str, minute: Minute) -> None:
    minute.requests[SHOP] = (30, 30)


async def run_healthy_day(world: LoadWorld) -> None:
    """Run a backup at night, and then other events in a random order and at random times."""

    async def run_for(minutes: int, *events: Event) -> None:
        await world.run(minutes, *events, poll_every=4)  # each sample is still judged while it is the latest

    async def deploy() -> None:
        await run_for(world.random.randint(3, 25), build)
        await run_for(2, restart_tasks)

    async def maintain() -> None:
        await world.set_maintenance(True)
        await run_for(30, fail_all_requests)
        await world.set_maintenance(False)

    async def preview() -> None:
        await run_for(HOUR, run_broken_preview)

    async def restart_leader() -> None:
        world.change_leader()
        world.random.choice(world.nodes).restart_daemon()

    start = world.store.view().now
    await run_for(2 * HOUR)
    await run_for(40, back_up)
    for event in world.random.sample([*[deploy] * 4, maintain, preview, restart_leader, restart_leader], k=8):
        await run_for(world.random.randint(HOUR, 2 * HOUR))
        await event()
    await run_for(DAY - round((world.store.view().now - start).total_seconds() / 60))


def test_healthy_busy_cluster_sends_no_alert_in_a_week(tmp_path: Path) -> None:
    async def scenario(world: LoadWorld) -> None:
        for _ in range(7):
            await run_healthy_day(world)
        assert world.notifications == []

        await world.run(20, use_cpu(110))
        assert world.fired == ["node2 (CPU)"]

    simulate(tmp_path, scenario)


def use_cpu(level: float) -> Event:
    """Like the functions below, this takes the level in percent of the threshold."""

    def event(node: str, minute: Minute) -> None:
        if node == "node2":
            minute.cpu = {WEB: 0.2, NEIGHBOR: 0.009 * level - 0.2 - minute.host_cpu}

    return event


def use_memory(level: float) -> Event:
    def event(node: str, minute: Minute) -> None:
        if node == "node2":
            minute.memory = {WEB: 0.2, NEIGHBOR: 0.009 * level - 0.3}

    return event


def use_connections(level: float) -> Event:
    def event(node: str, minute: Minute) -> None:
        if node == "node2":
            minute.proxy = 0.009 * level

    return event


def use_memory_limit(level: float) -> Event:
    def event(node: str, minute: Minute) -> None:
        if node == "node1":
            minute.memory[WEB] = 0.0045 * level

    return event


def fail_some_requests(level: float) -> Event:
    def event(node: str, minute: Minute) -> None:
        minute.requests[SHOP] = (400, round(0.2 * level))

    return event


OVERLOADS = {
    "node2 (CPU)": (use_cpu, "the largest consumer is container miner"),
    "node2 (memory)": (use_memory, "the largest consumer is container miner"),
    "node2 (proxy connections)": (use_connections, f"the largest consumer is route {SHOP}"),
    "shop_web (memory limit)": (use_memory_limit, "(99% when detected)"),
    f"{SHOP} (5xx)": (fail_some_requests, "(6% when detected)"),
}


@pytest.mark.parametrize("subject", OVERLOADS)
def test_overload_alerts_once_and_recovers_once(tmp_path: Path, subject: str) -> None:
    overload, text = OVERLOADS[subject]

    async def scenario(world: LoadWorld) -> None:
        await world.run(world.random.randint(20, 24))
        await world.run(9, overload(110))
        assert world.fired == []
        await world.run(13, overload(110))
        assert world.fired == [subject]
        assert world.notifications[0].faults[0].text.endswith(text)

        for level in (95, 105, 95, 105):
            world.change_leader()
            world.random.choice(world.nodes).restart_daemon()
            await world.run(20, overload(level))

        world.unreachable = {*NODE_NAMES[:2]}
        await world.run(30, overload(110))
        world.unreachable.clear()

        for node in world.nodes:
            node.is_silent = True
        await world.run(30, overload(110))
        assert (world.fired, world.recovered) == ([subject], [])

        for node in world.nodes:
            node.is_silent = False
        await world.run(25)
        assert world.recovered == [subject]

        world.change_leader()
        await world.run(30)
        assert (world.fired, world.recovered) == ([subject], [subject])

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("delay", range(5))
def test_burst_of_failures_does_not_alert_wherever_it_starts(tmp_path: Path, delay: int) -> None:
    async def scenario(world: LoadWorld) -> None:
        await world.run(20 + delay)
        await world.run(5, fail_all_requests)
        await world.run(20)
        assert world.notifications == []

    simulate(tmp_path, scenario)


def test_route_that_mostly_fails_gets_only_its_error(tmp_path: Path) -> None:
    async def scenario(world: LoadWorld) -> None:
        failure = RequestFailure(since=world.store.view().now, failed=50, total=50)
        await world.update_service("shop_web", request_failures={SHOP: failure})
        await world.run(30, fail_all_requests)
        await world.update_service("shop_web", request_failures={})
        await world.run(30)
        assert (world.fired, world.recovered) == (["shop_web"], ["shop_web"])

    simulate(tmp_path, scenario)
