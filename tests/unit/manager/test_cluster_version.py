"""Tests the window of supported releases, and the gate that holds a feature back until all nodes are upgraded."""

import pytest

from common.errors import Conflict
from common.model import Node
from common.model.node import EngineDescription, NodeDescription, NodeStatus
from common.version import OLDEST_SUPPORTED_VERSION, VERSION, parse_version
from manager.state.cluster_version import check_cluster_version, find_cluster_version
from manager.store.base import PutObject, StoreView
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store


def make_node(name: str, version: str, state: str = "ready") -> Node:
    engine = EngineDescription(engine_version=f"29.7.0+shoal.{version}" if version else "")
    return Node(id=name, description=NodeDescription(hostname=name, engine=engine), status=NodeStatus(state=state))


async def view_of(*nodes: Node) -> StoreView:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(node) for node in nodes])
        return store.frozen_view()


def test_window_starts_at_the_previous_minor_release() -> None:
    current = parse_version(VERSION)
    assert f"{current.major}.{current.minor - 1}.0" == OLDEST_SUPPORTED_VERSION


async def test_feature_is_refused_with_the_names_of_all_older_nodes() -> None:
    view = await view_of(
        make_node("new", "0.10.0"),
        make_node("old", "0.8.1"),
        make_node("lost", "0.7.0", state="down"),
        make_node("joining", ""),
    )

    assert find_cluster_version(view) == "0.7.0"
    with pytest.raises(Conflict, match=r"^--flag needs Shoal 0\.9\.0 on all nodes, .* runs on lost(,| and) old: "):
        check_cluster_version(view, "0.9.0", "--flag")


@pytest.mark.parametrize("version", ["0.9.0.dev0", "0.9.0.dev20270108000000", "0.9.0", "0.9.3", "0.10.0"])
async def test_feature_is_allowed_once_the_last_node_is_upgraded(version: str) -> None:
    upgraded = make_node("first", "0.9.0")
    with pytest.raises(Conflict, match="runs on last: "):
        check_cluster_version(await view_of(upgraded, make_node("last", "0.8.0")), "0.9.0", "--flag")

    check_cluster_version(await view_of(upgraded, make_node("last", version)), "0.9.0", "--flag")
