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
    BlobLocationIndex,
    BlobSourceChoice,
)

A, B = b"a" * 32, b"b" * 32
UPSTREAM, NO_SOURCE = BlobSourceChoice(upstream=True), BlobSourceChoice()


class IndexHarness:
    """An index with a fake clock and a set of dead nodes."""

    def __init__(self) -> None:
        self.dead: set[str] = set()
        self.index = BlobLocationIndex(lambda node: node not in self.dead)
        self.now = 0.0

    def request_source(self, node: str, digest: bytes = A, **options: object) -> BlobSourceChoice:
        choice = self.index.choose_source(node, digest, self.now, proved=True, **options)  # type: ignore[arg-type]
        validate(self.index)
        return choice


def validate(index: BlobLocationIndex) -> None:
    """Assert the invariants that must hold after every step."""
    for blob in index._blobs.values():
        chain = list(_chain(blob.last))
        assert {receiver.node: receiver for receiver in chain} == blob.receivers
        assert len(chain) == len(blob.receivers)
        assert {receiver.position: receiver for receiver in chain} == blob.by_position
        positions = [receiver.position for receiver in chain]
        assert positions == sorted(positions, reverse=True)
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
    ancestors = list[str]()
    while (node := parents.get(node, "")) and node not in ancestors:
        ancestors.append(node)
    return ancestors


def test_first_node_uses_upstream_and_later_ones_the_newest_downloader() -> None:
    harness = IndexHarness()
    assert harness.request_source("1") == UPSTREAM
    assert harness.request_source("2") == BlobSourceChoice(node="1")
    assert harness.request_source("3") == BlobSourceChoice(node="2")
    assert harness.request_source("4", B) == UPSTREAM


def test_repeated_request_keeps_the_chain_position() -> None:
    harness = IndexHarness()
    for node in "1234":
        harness.request_source(node)
    assert harness.request_source("3") == BlobSourceChoice(node="2")
    assert harness.request_source("3", avoid=["2"]) == BlobSourceChoice(node="1")
    assert harness.request_source("5") == BlobSourceChoice(node="4")
    assert harness.request_source("1") == UPSTREAM


def test_chain_skips_a_dead_node() -> None:
    harness = IndexHarness()
    for node in "1234":
        harness.request_source(node)
    harness.dead.add("2")
    assert harness.request_source("3", avoid=["2"]) == BlobSourceChoice(node="1")
    harness.dead.add("1")
    assert harness.request_source("3", avoid=["1", "2"]) == UPSTREAM
    assert harness.request_source("4") == BlobSourceChoice(node="3")


def test_idle_holder_is_preferred_over_the_end_of_the_chain() -> None:
    harness = IndexHarness()
    for node in "123":
        harness.request_source(node)
    harness.index.add_holder("1", A, public=False)
    assert harness.request_source("4") == BlobSourceChoice(node="3"), "node 2 is still fetching from node 1"
    harness.index.add_holder("2", A, public=False)
    assert harness.request_source("5") == BlobSourceChoice(node="1")
    assert harness.request_source("6") == BlobSourceChoice(node="5"), "1 and 2 are busy"


def test_node_whose_upstream_fails_moves_to_the_end_of_the_chain() -> None:
    harness = IndexHarness()
    for node in "123":
        harness.request_source(node)
    assert harness.request_source("1", upstream=False) == BlobSourceChoice(node="3")
    assert harness.request_source("2", avoid=["1"]) == UPSTREAM
    assert harness.request_source("1", upstream=False, avoid=["3"]) == BlobSourceChoice(node="2")


def test_no_source_without_a_holder_or_upstream() -> None:
    harness = IndexHarness()
    assert harness.request_source("1", upstream=False) == NO_SOURCE
    assert len(harness.index) == 0


def test_lookup_without_joining_does_not_extend_the_chain() -> None:
    harness = IndexHarness()
    assert harness.request_source("1", joins=False) == UPSTREAM
    assert harness.request_source("2") == UPSTREAM
    harness.index.add_holder("2", A, public=False)
    assert harness.request_source("1", joins=False) == BlobSourceChoice(node="2")
    assert harness.request_source("3") == BlobSourceChoice(node="2")


def test_private_blob_is_offered_only_to_authorized_nodes() -> None:
    harness = IndexHarness()
    harness.index.add_holder("1", A, public=False)
    assert harness.index.choose_source("2", A, 0.0) == UPSTREAM
    assert harness.index.choose_source("3", A, 0.0, proved=True).node == "1"
    harness.index.add_holder("4", A, public=True)
    assert harness.index.choose_source("5", A, 0.0).node == "4"
    assert harness.index.choose_source("6", A, 0.0).node == "4", "even if a private holder is less busy"


def test_private_download_is_not_a_source_for_unauthorized_nodes() -> None:
    harness = IndexHarness()
    harness.request_source("1")
    harness.request_source("2", public=True)
    assert harness.index.choose_source("3", A, 0.0).node == "2"
    assert harness.index.choose_source("4", A, 0.0, avoid=["2"]) == UPSTREAM


def test_silent_node_is_dropped_from_the_chain() -> None:
    harness = IndexHarness()
    harness.request_source("1")
    harness.request_source("2")
    harness.now = DOWNLOAD_REPORT_TIMEOUT - 1
    harness.index.record_downloads("2", [IncomingBlob(A), IncomingBlob(B)], harness.now)
    harness.now = DOWNLOAD_REPORT_TIMEOUT + 1
    assert harness.request_source("3") == BlobSourceChoice(node="2")
    assert harness.request_source("2", avoid=[]) == UPSTREAM, "node 1 has stopped reporting"


def test_new_leader_learns_which_node_fetches_from_upstream() -> None:
    harness = IndexHarness()
    harness.index.record_downloads("1", [IncomingBlob(A, public=True, upstream=True)], 0.0)
    harness.index.record_downloads("2", [IncomingBlob(A, public=True)], 0.0)
    assert harness.index.choose_source("3", A, 0.0).node == "1"
    harness.index.add_holder("1", A, public=True)
    harness.index.record_downloads("1", [IncomingBlob(A, public=True, upstream=True)], 0.0)
    validate(harness.index)


def test_node_that_lost_a_blob_is_not_a_source() -> None:
    harness = IndexHarness()
    harness.index.add_holder("1", A, public=True)
    harness.index.remove_holder("1", A)
    assert harness.request_source("2") == UPSTREAM
    harness.index.remove_holder("2", A)
    harness.index.remove_holder("2", B)
    assert len(harness.index) == 0


def test_holder_that_requests_the_blob_is_no_longer_a_source() -> None:
    harness = IndexHarness()
    harness.index.add_holder("1", A, public=True)
    assert harness.request_source("1") == UPSTREAM


def test_long_chain_branches_to_bound_its_depth() -> None:
    harness, depth, children = IndexHarness(), dict[str, int](), dict[str, int]()
    for number in range(2000):
        choice = harness.index.choose_source(str(number), A, 0.0, proved=True)
        depth[str(number)] = depth[choice.node] + 1 if choice.node else 0
        children[choice.node] = children.get(choice.node, 0) + 1
    validate(harness.index)
    assert max(depth.values()) < 4 * SEGMENT_LENGTH
    assert max(children.values()) <= 2


def test_holder_count_is_capped_and_dead_holders_are_evicted_first() -> None:
    harness = IndexHarness()
    for number in range(MAX_HOLDERS_PER_BLOB):
        harness.index.add_holder(str(number), A, public=True)
    harness.dead.add("7")
    harness.index.add_holder("new", A, public=True)
    assert "new" in harness.index.holders(A)
    assert "0" in harness.index.holders(A)
    assert len(harness.index.holders(A)) == MAX_HOLDERS_PER_BLOB
    harness.index.add_holder("newer", A, public=True)
    assert "0" not in harness.index.holders(A)
    validate(harness.index)


@settings(max_examples=300, deadline=None)
@given(st.integers(0, 1 << 32), st.integers(2, 12))
def test_survivors_get_the_blob_with_at_most_one_extra_fetch_per_failure(seed: int, count: int) -> None:
    """Nodes join, copy from their parents byte by byte, and either die or finish, while the leader changes."""
    rng, harness, size = random.Random(seed), IndexHarness(), 10
    nodes = [str(number) for number in range(count)]
    parents: dict[str, str] = {}
    avoided: dict[str, list[str]] = {node: [] for node in nodes}
    progress = dict.fromkeys(nodes, 0)
    deaths = fetches = 0
    for _ in range(100 * count):
        incomplete = [node for node in nodes if node not in harness.dead and progress[node] < size]
        if not incomplete:
            break
        node = rng.choice(incomplete)
        if node not in parents:
            choice = harness.request_source(node, avoid=avoided[node])
            parents[node] = choice.node
            assert node not in _ancestors(parents, node), "the chain has a cycle"
            fetches += not choice.node
            continue
        parent = parents[node]
        if parent in harness.dead:
            avoided[node].append(parents.pop(node))
        elif not parent or progress[parent] > progress[node]:
            progress[node] += 1
            if progress[node] == size:
                harness.index.add_holder(node, A, public=False)
                validate(harness.index)
        if rng.random() < 0.02 and len(harness.dead) < count - 1:
            victim = rng.choice([other for other in nodes if other not in harness.dead])
            harness.dead.add(victim)
            deaths += 1
        if rng.random() < 0.02:
            harness.index.clear()
            for other in rng.sample(nodes, count):
                if progress[other] == size:
                    harness.index.add_holder(other, A, public=False)
                elif other in parents:
                    harness.index.record_downloads(other, [IncomingBlob(A, upstream=not parents[other])], harness.now)
                validate(harness.index)
    assert all(progress[node] == size for node in nodes if node not in harness.dead)
    assert fetches <= 1 + deaths


def test_stale_holder_is_not_sent_to_its_own_descendants() -> None:
    """The nodes remove an image and immediately pull it again, before the leader learns of the removal."""
    harness = IndexHarness()
    harness.index.add_holder("old", A, public=True)
    assert harness.request_source("first") == BlobSourceChoice(node="old")
    assert harness.request_source("second") == BlobSourceChoice(node="first")
    assert harness.request_source("old") == UPSTREAM


def test_node_without_upstream_is_not_sent_to_its_own_descendants() -> None:
    harness = IndexHarness()
    harness.index.add_holder("holder", A, public=True)
    assert harness.request_source("first", upstream=False) == BlobSourceChoice(node="holder")
    assert harness.request_source("second") == BlobSourceChoice(node="first")
    assert harness.request_source("first", upstream=False, avoid=["holder"]) == NO_SOURCE
