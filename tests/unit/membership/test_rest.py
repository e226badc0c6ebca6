"""When a manager rests and wakes, on a clock on which hours pass in a moment."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, cast

import msgspec

from common.errors import Unavailable
from common.rest import PATH, Duty
from tests.harness import clockwork
from worker.membership.rest import INFO, LINGER, LONGEST, PATIENCE, SOON, Left, Rest
from worker.session.usage import EVERY, KEPT

START, SESSION = 0.5, 0.1  # seconds until the manager listens, and from then until its node is back


class Node:
    """The membership, and the client of its manager."""

    def __init__(self) -> None:
        self.alone = self.idle = True
        self.changing = asyncio.Lock()
        self.time = asyncio.get_running_loop().time
        self.listens_at: float | None = 0.0
        self.start = START
        self.starts = 0
        self.asked: Callable[[str], Awaitable[object]] = lambda path: asyncio.sleep(0.001)

    @property
    def runs(self) -> bool:
        return self.listens_at is not None

    async def pause_manager(self) -> None:
        await asyncio.sleep(0.2)
        self.listens_at = None

    def run_manager(self) -> None:
        assert not self.runs
        self.listens_at = self.time() + self.start
        self.starts += 1

    async def ask(self, method: str, address: str, path: str) -> bytes:
        if self.listens_at is None or self.time() < self.listens_at:
            raise Unavailable("nobody listens")
        await self.asked(path)
        duty = Duty(session=self.time() >= self.listens_at + SESSION, idle=self.idle, networks={"n1": "host"})
        return msgspec.json.encode({PATH: duty, INFO: {"Nodes": 1}, "/networks": [{"Name": "ingress"}]}[path])


@asynccontextmanager
async def running() -> AsyncIterator[tuple[Node, Rest]]:
    node = Node()
    rest = Rest(cast(Any, node), cast(Any, node), "unix:///manager.sock")
    async with asyncio.TaskGroup() as group:
        task = group.create_task(rest.run())
        yield node, rest
        task.cancel()


def trial(test: Callable[[Node, Rest], Awaitable[None]]) -> Callable[[], None]:
    async def work(_: object) -> None:
        async with running() as parts:
            await test(*parts)

    return lambda: clockwork.run(work)


async def request(rest: Rest, *, lingers: bool = True, seconds: float = 0) -> None:
    async with rest.use(lingers=lingers):
        await asyncio.sleep(seconds)


@trial
async def test_a_request_wakes_it_and_waits_for_the_session(node: Node, rest: Rest) -> None:
    await asyncio.sleep(SOON + 1)
    assert (node.runs, rest.left) == (False, Left({"Nodes": 1}, [{"Name": "ingress"}], {"n1": "host"}))
    listener, began = asyncio.ensure_future(rest.over()), node.time()
    await asyncio.sleep(10)
    assert (node.runs, listener.done()) == (False, False)
    requests = asyncio.gather(*(request(rest, lingers=False) for _ in range(3)))
    await listener
    assert not requests.done()
    await requests
    assert node.time() - began >= 10 + START + SESSION
    assert (node.starts, rest.left) == (1, None)
    await asyncio.sleep(LINGER - 1)
    assert node.runs
    await asyncio.sleep(LINGER)
    assert not node.runs


@trial
async def test_look_ups_do_not_keep_it_and_requests_do(node: Node, rest: Rest) -> None:
    for _ in range(10):
        await request(rest)
        await asyncio.sleep(LINGER - 1)
    await request(rest, seconds=10 * LINGER)
    assert (node.runs, node.starts) == (True, 0)
    while rest.left is None:
        await request(rest, lingers=False)
        await asyncio.sleep(1.01)
        assert node.time() < 23 * LINGER


@trial
async def test_it_stays_with_work_and_in_a_cluster(node: Node, rest: Rest) -> None:
    for node.alone, node.idle in ((True, False), (False, True)):
        await asyncio.sleep(LONGEST)
        assert (node.runs, node.starts) == (True, 0)
    node.alone = True
    async with node.changing:
        await asyncio.sleep(LONGEST)
        assert node.runs
    await asyncio.sleep(1)
    assert not node.runs


@trial
async def test_a_change_between_its_last_answers_keeps_it(node: Node, rest: Rest) -> None:
    async def change(path: str) -> None:
        if path == "/networks":
            await request(rest)

    node.asked = change
    await asyncio.sleep(SOON + 1)
    assert (node.runs, rest.left) == (True, None)


@trial
async def test_a_request_while_it_ends_meets_the_next_one(node: Node, rest: Rest) -> None:
    await asyncio.sleep(SOON + 0.1)
    assert node.runs
    assert rest.left
    await request(rest)
    assert (node.runs, node.starts) == (True, 1)


@trial
async def test_requests_do_not_wait_for_ever_for_one_that_does_not_come(node: Node, rest: Rest) -> None:
    await asyncio.sleep(SOON + 1)
    node.start = LONGEST
    async with asyncio.timeout(PATIENCE + 1):
        await request(rest)
        await rest.over()
    assert rest.left is None


@trial
async def test_it_comes_for_what_the_node_used_before_that_is_lost(node: Node, rest: Rest) -> None:
    await asyncio.sleep((KEPT - 1) * EVERY)
    assert (node.runs, node.starts) == (False, 1)
