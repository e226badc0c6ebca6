"""Tests choosing a node's source for a blob. Downloaders form one chain per blob, which survives any node failure."""

import random
from collections.abc import Iterator
from graphlib import TopologicalSorter

from hypothesis import given, settings
from hypothesis import strategies as st

from common.protocol.wire import IncomingBlob
from manager.dispatcher.p2p.index import (
    DOWNLOAD_REPORT_TIMEOUT,
    MAX_HOLDERS_PER_BLOB,
    SEGMENT_LENGTH,
    BlobIndex,
    SourceChoice,
)

A, B = b"a" * 32, b"b" * 32
UPSTREAM, NO_SOURCE = SourceChoice(upstream=True), SourceChoice()


class IndexHarness:
    """An index with a fake clock and a set of dead nodes."""

    def __init__(self) -> None:
        self.dead: set[str] = set()
        self.index = BlobIndex(lambda node: node not in self.dead)
        self.now = 0.0

    def ask(self, node: str, digest: bytes = A, **options: object) -> SourceChoice:
        choice = self.index.choose_source(node, digest, self.now, proved=True, **options)  # type: ignore[arg-type]
        validate(self.index)
        return choice


def validate(index: BlobIndex) -> None:
    """Assert the invariants that must hold after every step."""
    for blob in index._blobs.values():
        chain = list(_chain(blob.last))
        assert {receiver.node: receiver for receiver in chain} == blob.receivers
        assert len(chain) == len(blob.receivers)
        assert {receiver.position: receiver for receiver in chain} == blob.by_position
        numbers = [receiver.position for receiver in chain]
        assert numbers == sorted(numbers, reverse=True)
        children = [receiver.parent for receiver in chain if receiver.parent]
        assert blob.children == {parent: children.count(parent) for parent in children}
        assert not blob.holders.keys() & blob.receivers.keys()
        assert len(blob.holders) <= MAX_HOLDERS_PER_BLOB
        TopologicalSorter({receiver.node: [receiver.parent] for receiver in chain}).prepare()  # raises on a cycle


def _chain(receiver: object) -> Iterator[object]:
    while receiver is not None:
        assert receiver.previous is None or receiver.previous.next is receiver  # type: ignore[attr-defined]
        yield receiver
        receiver = receiver.previous  # type: ignore[attr-defined]


def _ancestors(parents: dict[str, str], node: str) -> list[str]:
    found = list[str]()
    while (node := parents.get(node, "")) and node not in found:
        found.append(node)
    return found


def test_first_node_uses_upstream_and_later_ones_the_newest_downloader() -> None:
    world = IndexHarness()
    assert world.ask("1") == UPSTREAM
    assert world.ask("2") == SourceChoice(node="1")
    assert world.ask("3") == SourceChoice(node="2")
    assert world.ask("4", B) == UPSTREAM


def test_repeated_request_keeps_the_chain_position() -> None:
    world = IndexHarness()
    for node in "1234":
        world.ask(node)
    assert world.ask("3") == SourceChoice(node="2")
    assert world.ask("3", avoid=["2"]) == SourceChoice(node="1")
    assert world.ask("5") == SourceChoice(node="4")
    assert world.ask("1") == UPSTREAM


def test_chain_skips_a_dead_node() -> None:
    world = IndexHarness()
    for node in "1234":
        world.ask(node)
    world.dead.add("2")
    assert world.ask("3", avoid=["2"]) == SourceChoice(node="1")
    world.dead.add("1")
    assert world.ask("3", avoid=["1", "2"]) == UPSTREAM
    assert world.ask("4") == SourceChoice(node="3")


def test_idle_holder_is_preferred_over_the_end_of_the_chain() -> None:
    world = IndexHarness()
    for node in "123":
        world.ask(node)
    world.index.add_holder("1", A, public=False)
    assert world.ask("4") == SourceChoice(node="3"), "node 2 is still fetching from node 1"
    world.index.add_holder("2", A, public=False)
    assert world.ask("5") == SourceChoice(node="1")
    assert world.ask("6") == SourceChoice(node="5"), "1 and 2 are busy"


def test_node_whose_upstream_fails_moves_to_the_end_of_the_chain() -> None:
    world = IndexHarness()
    for node in "123":
        world.ask(node)
    assert world.ask("1", upstream=False) == SourceChoice(node="3")
    assert world.ask("2", avoid=["1"]) == UPSTREAM
    assert world.ask("1", upstream=False, avoid=["3"]) == SourceChoice(node="2")


def test_no_source_without_a_holder_or_upstream() -> None:
    world = IndexHarness()
    assert world.ask("1", upstream=False) == NO_SOURCE
    assert len(world.index) == 0


def test_lookup_without_joining_does_not_extend_the_chain() -> None:
    world = IndexHarness()
    assert world.ask("1", joins=False) == UPSTREAM
    assert world.ask("2") == UPSTREAM
    world.index.add_holder("2", A, public=False)
    assert world.ask("1", joins=False) == SourceChoice(node="2")
    assert world.ask("3") == SourceChoice(node="2")


def test_private_blob_is_offered_only_to_authorized_nodes() -> None:
    world = IndexHarness()
    world.index.add_holder("1", A, public=False)
    assert world.index.choose_source("2", A, 0.0) == UPSTREAM
    assert world.index.choose_source("3", A, 0.0, proved=True).node == "1"
    world.index.add_holder("4", A, public=True)
    assert world.index.choose_source("5", A, 0.0).node == "4"
    assert world.index.choose_source("6", A, 0.0).node == "4", "even if a private holder is less busy"


def test_private_download_is_not_a_source_for_unauthorized_nodes() -> None:
    world = IndexHarness()
    world.ask("1")
    world.ask("2", public=True)
    assert world.index.choose_source("3", A, 0.0).node == "2"
    assert world.index.choose_source("4", A, 0.0, avoid=["2"]) == UPSTREAM


def test_silent_node_is_dropped_from_the_chain() -> None:
    world = IndexHarness()
    world.ask("1")
    world.ask("2")
    world.now = DOWNLOAD_REPORT_TIMEOUT - 1
    world.index.record_downloads("2", [IncomingBlob(A), IncomingBlob(B)], world.now)
    world.now = DOWNLOAD_REPORT_TIMEOUT + 1
    assert world.ask("3") == SourceChoice(node="2")
    assert world.ask("2", avoid=[]) == UPSTREAM, "node 1 has stopped reporting"


def test_new_leader_learns_which_node_fetches_from_upstream() -> None:
    world = IndexHarness()
    world.index.record_downloads("1", [IncomingBlob(A, public=True, upstream=True)], 0.0)
    world.index.record_downloads("2", [IncomingBlob(A, public=True)], 0.0)
    assert world.index.choose_source("3", A, 0.0).node == "1"
    world.index.add_holder("1", A, public=True)
    world.index.record_downloads("1", [IncomingBlob(A, public=True, upstream=True)], 0.0)
    validate(world.index)


def test_node_that_lost_a_blob_is_not_a_source() -> None:
    world = IndexHarness()
    world.index.add_holder("1", A, public=True)
    world.index.remove_holder("1", A)
    assert world.ask("2") == UPSTREAM
    world.index.remove_holder("2", A)
    world.index.remove_holder("2", B)
    assert len(world.index) == 0


def test_holder_that_requests_the_blob_is_no_longer_a_source() -> None:
    world = IndexHarness()
    world.index.add_holder("1", A, public=True)
    assert world.ask("1") == UPSTREAM


def test_long_chain_branches_to_bound_its_depth() -> None:
    world, depth, children = IndexHarness(), dict[str, int](), dict[str, int]()
    for number in range(2000):
        choice = world.index.choose_source(str(number), A, 0.0, proved=True)
        depth[str(number)] = depth[choice.node] + 1 if choice.node else 0
        children[choice.node] = children.get(choice.node, 0) + 1
    validate(world.index)
    assert max(depth.values()) < 4 * SEGMENT_LENGTH
    assert max(children.values()) <= 2


def test_holder_count_is_capped_and_dead_holders_are_evicted_first() -> None:
    world = IndexHarness()
    for number in range(MAX_HOLDERS_PER_BLOB):
        world.index.add_holder(str(number), A, public=True)
    world.dead.add("7")
    world.index.add_holder("new", A, public=True)
    assert "new" in world.index.holders(A)
    assert "0" in world.index.holders(A)
    assert len(world.index.holders(A)) == MAX_HOLDERS_PER_BLOB
    world.index.add_holder("newer", A, public=True)
    assert "0" not in world.index.holders(A)
    validate(world.index)


@settings(max_examples=300, deadline=None)
@given(st.integers(0, 1 << 32), st.integers(2, 12))
def test_survivors_get_the_blob_with_at_most_one_extra_fetch_per_failure(seed: int, count: int) -> None:
    """Nodes join, copy from their parents byte by byte, and either die or finish, while the leader changes."""
    chance, world, size = random.Random(seed), IndexHarness(), 10
    nodes = [str(number) for number in range(count)]
    parents: dict[str, str] = {}
    avoided: dict[str, list[str]] = {node: [] for node in nodes}
    done = dict.fromkeys(nodes, 0)
    deaths = fetches = 0
    for _ in range(100 * count):
        waiting = [node for node in nodes if node not in world.dead and done[node] < size]
        if not waiting:
            break
        node = chance.choice(waiting)
        if node not in parents:
            choice = world.ask(node, avoid=avoided[node])
            parents[node] = choice.node
            assert node not in _ancestors(parents, node), "the chain has a cycle"
            fetches += not choice.node
            continue
        parent = parents[node]
        if parent in world.dead:
            avoided[node].append(parents.pop(node))
        elif not parent or done[parent] > done[node]:
            done[node] += 1
            if done[node] == size:
                world.index.add_holder(node, A, public=False)
                validate(world.index)
        if chance.random() < 0.02 and len(world.dead) < count - 1:
            victim = chance.choice([other for other in nodes if other not in world.dead])
            world.dead.add(victim)
            deaths += 1
        if chance.random() < 0.02:
            world.index.clear()
            for other in chance.sample(nodes, count):
                if done[other] == size:
                    world.index.add_holder(other, A, public=False)
                elif other in parents:
                    world.index.record_downloads(other, [IncomingBlob(A, upstream=not parents[other])], world.now)
                validate(world.index)
    assert all(done[node] == size for node in nodes if node not in world.dead)
    assert fetches <= 1 + deaths


def test_stale_holder_is_not_sent_to_its_own_descendants() -> None:
    """The nodes remove an image and immediately pull it again, before the leader learns of the removal."""
    world = IndexHarness()
    world.index.add_holder("old", A, public=True)
    assert world.ask("first") == SourceChoice(node="old")
    assert world.ask("second") == SourceChoice(node="first")
    assert world.ask("old") == UPSTREAM


def test_node_without_upstream_is_not_sent_to_its_own_descendants() -> None:
    world = IndexHarness()
    world.index.add_holder("holder", A, public=True)
    assert world.ask("first", upstream=False) == SourceChoice(node="holder")
    assert world.ask("second") == SourceChoice(node="first")
    assert world.ask("first", upstream=False, avoid=["holder"]) == NO_SOURCE
