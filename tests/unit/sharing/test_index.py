"""From whom a node is to get a blob: one chain per blob, that heals whoever dies."""

import random
from collections.abc import Iterator
from graphlib import TopologicalSorter

from hypothesis import given, settings
from hypothesis import strategies as st

from common.wire import Arriving
from manager.sharing.index import HOLDERS, SEGMENT, SILENCE, Choice, Index

A, B = b"a" * 32, b"b" * 32
UPSTREAM, NOBODY = Choice(upstream=True), Choice()


class World:
    """An index, and which nodes are dead."""

    def __init__(self) -> None:
        self.dead: set[str] = set()
        self.index = Index(lambda node: node not in self.dead)
        self.now = 0.0

    def ask(self, node: str, digest: bytes = A, **options: object) -> Choice:
        choice = self.index.ask(node, digest, self.now, proved=True, **options)  # type: ignore[arg-type]
        validate(self.index)
        return choice


def validate(index: Index) -> None:
    """What holds after every step."""
    for blob in index._blobs.values():
        chain = list(_chain(blob.last))
        assert {receiver.node: receiver for receiver in chain} == blob.receivers
        assert len(chain) == len(blob.receivers)
        assert {receiver.number: receiver for receiver in chain} == blob.numbers
        numbers = [receiver.number for receiver in chain]
        assert numbers == sorted(numbers, reverse=True)
        children = [receiver.parent for receiver in chain if receiver.parent]
        assert blob.children == {parent: children.count(parent) for parent in children}
        assert not blob.holders.keys() & blob.receivers.keys()
        assert len(blob.holders) <= HOLDERS
        TopologicalSorter({receiver.node: [receiver.parent] for receiver in chain}).prepare()  # no circle


def _chain(receiver: object) -> Iterator[object]:
    while receiver is not None:
        assert receiver.before is None or receiver.before.after is receiver  # type: ignore[attr-defined]
        yield receiver
        receiver = receiver.before  # type: ignore[attr-defined]


def _ancestors(parents: dict[str, str], node: str) -> list[str]:
    found = list[str]()
    while (node := parents.get(node, "")) and node not in found:
        found.append(node)
    return found


def test_the_first_asks_the_upstream_and_each_later_one_the_newest() -> None:
    world = World()
    assert world.ask("1") == UPSTREAM
    assert world.ask("2") == Choice(node="1")
    assert world.ask("3") == Choice(node="2")
    assert world.ask("4", B) == UPSTREAM


def test_who_asks_again_keeps_its_place() -> None:
    world = World()
    for node in "1234":
        world.ask(node)
    assert world.ask("3") == Choice(node="2")
    assert world.ask("3", avoid=["2"]) == Choice(node="1")
    assert world.ask("5") == Choice(node="4")
    assert world.ask("1") == UPSTREAM


def test_the_chain_closes_over_a_node_that_died() -> None:
    world = World()
    for node in "1234":
        world.ask(node)
    world.dead.add("2")
    assert world.ask("3", avoid=["2"]) == Choice(node="1")
    world.dead.add("1")
    assert world.ask("3", avoid=["1", "2"]) == UPSTREAM
    assert world.ask("4") == Choice(node="3")


def test_a_node_that_has_all_of_it_is_taken_where_nobody_fetches_from_it() -> None:
    world = World()
    for node in "123":
        world.ask(node)
    world.index.gained("1", A, public=False)
    assert world.ask("4") == Choice(node="3"), "2 fetches from 1 still"
    world.index.gained("2", A, public=False)
    assert world.ask("5") == Choice(node="1")
    assert world.ask("6") == Choice(node="5"), "1 and 2 are busy"


def test_a_node_that_the_upstream_fails_goes_behind_the_others() -> None:
    world = World()
    for node in "123":
        world.ask(node)
    assert world.ask("1", upstream=False) == Choice(node="3")
    assert world.ask("2", avoid=["1"]) == UPSTREAM
    assert world.ask("1", upstream=False, avoid=["3"]) == Choice(node="2")


def test_where_nobody_has_it_and_the_upstream_is_no_choice_the_answer_is_nobody() -> None:
    world = World()
    assert world.ask("1", upstream=False) == NOBODY
    assert len(world.index) == 0


def test_who_only_looks_takes_no_place() -> None:
    world = World()
    assert world.ask("1", joins=False) == UPSTREAM
    assert world.ask("2") == UPSTREAM
    world.index.gained("2", A, public=False)
    assert world.ask("1", joins=False) == Choice(node="2")
    assert world.ask("3") == Choice(node="2")


def test_what_is_private_goes_only_to_who_proved_that_it_may_have_it() -> None:
    world = World()
    world.index.gained("1", A, public=False)
    assert world.index.ask("2", A, 0.0) == UPSTREAM
    assert world.index.ask("3", A, 0.0, proved=True).node == "1"
    world.index.gained("4", A, public=True)
    assert world.index.ask("5", A, 0.0).node == "4"
    assert world.index.ask("6", A, 0.0).node == "4", "also where another one is less busy"


def test_a_private_download_is_no_parent_of_who_proved_nothing() -> None:
    world = World()
    world.ask("1")
    world.ask("2", public=True)
    assert world.index.ask("3", A, 0.0).node == "2"
    assert world.index.ask("4", A, 0.0, avoid=["2"]) == UPSTREAM


def test_a_node_that_fell_silent_loses_its_place() -> None:
    world = World()
    world.ask("1")
    world.ask("2")
    world.now = SILENCE - 1
    world.index.receiving("2", [Arriving(A), Arriving(B)], world.now)
    world.now = SILENCE + 1
    assert world.ask("3") == Choice(node="2")
    assert world.ask("2", avoid=[]) == UPSTREAM, "1 said nothing any more"


def test_a_new_leader_hears_who_fetches_from_the_upstream() -> None:
    world = World()
    world.index.receiving("1", [Arriving(A, public=True, upstream=True)], 0.0)
    world.index.receiving("2", [Arriving(A, public=True)], 0.0)
    assert world.index.ask("3", A, 0.0).node == "1"
    world.index.gained("1", A, public=True)
    world.index.receiving("1", [Arriving(A, public=True, upstream=True)], 0.0)
    validate(world.index)


def test_what_a_node_lost_is_not_looked_for_there() -> None:
    world = World()
    world.index.gained("1", A, public=True)
    world.index.lost("1", A)
    assert world.ask("2") == UPSTREAM
    world.index.lost("2", A)
    world.index.lost("2", B)
    assert len(world.index) == 0


def test_a_holder_that_asks_evidently_does_not_hold_it() -> None:
    world = World()
    world.index.gained("1", A, public=True)
    assert world.ask("1") == UPSTREAM


def test_a_long_chain_branches_and_is_not_deep() -> None:
    world, depth, children = World(), dict[str, int](), dict[str, int]()
    for number in range(2000):
        choice = world.index.ask(str(number), A, 0.0, proved=True)
        depth[str(number)] = depth[choice.node] + 1 if choice.node else 0
        children[choice.node] = children.get(choice.node, 0) + 1
    validate(world.index)
    assert max(depth.values()) < 4 * SEGMENT
    assert max(children.values()) <= 2


def test_only_so_many_holders_are_remembered_and_dead_ones_go_first() -> None:
    world = World()
    for number in range(HOLDERS):
        world.index.gained(str(number), A, public=True)
    world.dead.add("7")
    world.index.gained("new", A, public=True)
    assert "new" in world.index.holders(A)
    assert "0" in world.index.holders(A)
    assert len(world.index.holders(A)) == HOLDERS
    world.index.gained("newer", A, public=True)
    assert "0" not in world.index.holders(A)
    validate(world.index)


@settings(max_examples=300, deadline=None)
@given(st.integers(0, 1 << 32), st.integers(2, 12))
def test_whoever_dies_all_others_get_the_blob_and_the_upstream_is_asked_once_per_death_at_most(
    seed: int, count: int
) -> None:
    """Nodes come, follow their parents byte by byte, die in the middle, and end with all of it. Leaders change meanwhile."""
    chance, world, size = random.Random(seed), World(), 10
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
            assert node not in _ancestors(parents, node), "a circle"
            fetches += not choice.node
            continue
        parent = parents[node]
        if parent in world.dead:
            avoided[node].append(parents.pop(node))
        elif not parent or done[parent] > done[node]:
            done[node] += 1
            if done[node] == size:
                world.index.gained(node, A, public=False)
                validate(world.index)
        if chance.random() < 0.02 and len(world.dead) < count - 1:
            victim = chance.choice([other for other in nodes if other not in world.dead])
            world.dead.add(victim)
            deaths += 1
        if chance.random() < 0.02:
            world.index.clear()
            for other in chance.sample(nodes, count):
                if done[other] == size:
                    world.index.gained(other, A, public=False)
                elif other in parents:
                    world.index.receiving(other, [Arriving(A, upstream=not parents[other])], world.now)
                validate(world.index)
    assert all(done[node] == size for node in nodes if node not in world.dead)
    assert fetches <= 1 + deaths


def test_who_was_taken_for_a_holder_is_not_sent_to_those_that_wait_for_it() -> None:
    """All remove an image and pull it again at once, before the leader has heard of the removal."""
    world = World()
    world.index.gained("old", A, public=True)
    assert world.ask("first") == Choice(node="old")
    assert world.ask("second") == Choice(node="first")
    assert world.ask("old") == UPSTREAM


def test_without_an_upstream_a_node_does_not_go_behind_its_own_followers() -> None:
    world = World()
    world.index.gained("holder", A, public=True)
    assert world.ask("first", upstream=False) == Choice(node="holder")
    assert world.ask("second") == Choice(node="first")
    assert world.ask("first", upstream=False, avoid=["holder"]) == NOBODY
